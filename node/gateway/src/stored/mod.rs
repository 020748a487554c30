//! What all rooms need of the store beside the objects that are asked for: resources that are followed, the cluster's own keys, and how
//! its refusals are told.

pub(crate) mod cluster_secret;
pub mod follow;

use std::sync::Arc;

use api::cause::Cause;
use api::status::Status;
use parking_lot::RwLock;
use protocol::store::ReadError;

/// How a refused read looks to a client.
pub fn read_status(error: ReadError) -> Status {
    match error {
        ReadError::Compacted { requested, compacted } => Status::too_old_resource_version(requested.0, compacted.0),
        ReadError::Ahead { requested, current } => {
            let mut status = Status::timeout(format!("Too large resource version: {requested}, current: {current}"));
            status.details.causes.push(Cause {
                field: String::new(),
                reason: "ResourceVersionTooLarge".into(),
                message: "Too large resource version".to_owned(),
            });
            status.details.retry_after_seconds = 1;
            status
        }
        ReadError::Unavailable { reason } => try_again(format!("the store does not answer: {reason}")),
        ReadError::Storage { reason } => Status::internal(format!("the store cannot be read: {reason}")),
        ReadError::Conversion { reason } => crate::custom::versions::conversion_status(reason),
        ReadError::Forbidden { reason } => Status::forbidden_path(reason),
        ReadError::Sealed { reason } => Status::internal(reason),
    }
}

/// Nothing was done and the same request may succeed in a moment: clients repeat it by themselves.
pub fn try_again(why: String) -> Status {
    let mut status = Status::service_unavailable(why);
    status.details.retry_after_seconds = 1;
    status
}

/// The certificates of the cluster's CA, PEM, as they are published. Clones share them.
#[derive(Clone)]
pub struct ClusterCa(Arc<RwLock<String>>);

impl ClusterCa {
    /// As they are at present.
    pub fn pem(&self) -> String {
        self.0.read().clone()
    }

    /// One CA follows another.
    pub fn replace(&self, pem: &str) {
        pem.clone_into(&mut self.0.write());
    }
}

impl From<String> for ClusterCa {
    fn from(pem: String) -> ClusterCa {
        ClusterCa(Arc::new(RwLock::new(pem)))
    }
}
