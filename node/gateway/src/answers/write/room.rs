//! The room of writes: gives each its instant and its random bits, the view of the store that it is about, and to the `Writer` by its verb.

use std::sync::Arc;

use access::User;
use api::kinds::Subresource;
use api::status::Status;
use protocol::store::{ProposeError, Write};
use protocol::{Cause, Draft, Uid, UnixMillis};
use serde_json::json;

use super::{Circumstances, Writer};
use crate::custom::versions::Versions;
use crate::request::path::{Target, reads_object};
use crate::request::{ApiRequest, ApiResponse, Now, Random};

/// A `Writer`, and what makes the circumstances of its writes.
pub(crate) struct Writes {
    pub writer: Writer,
    pub versions: Arc<Versions>,
    pub now: Now,
    pub random: Random,
}

impl Writes {
    pub async fn answer(
        &self,
        request: &ApiRequest,
        target: &Target,
        verb: &str,
        now: UnixMillis,
    ) -> Result<ApiResponse, Status> {
        let with = self.circumstances(request, now)?;
        if let Some(view) = self.versions.for_request(target.kind, request) {
            return by_verb(&self.writer.over(view), request, target, verb, &with).await;
        }
        by_verb(&self.writer, request, target, verb, &with).await
    }

    /// Lets admission judge a connection to a pod.
    pub async fn connect(
        &self,
        request: &ApiRequest,
        target: &Target,
        pairs: &[(String, String)],
    ) -> Result<(), Status> {
        let with = self.circumstances(request, (self.now)())?;
        self.writer.connect(target, pairs, &with).await
    }

    /// Lets admission judge an actor's write.
    pub async fn review(&self, write: &Write, author: &User, cause: Cause) -> Result<Option<Draft>, ProposeError> {
        let random = (self.random)();
        let uid = Uid::from_bits(random).to_string();
        let with = Circumstances::of_actor(author, (self.now)(), uid, random as u64, cause);
        self.writer.review(write, &with).await
    }

    fn circumstances(&self, request: &ApiRequest, now: UnixMillis) -> Result<Circumstances, Status> {
        let random = (self.random)();
        let uid = Uid::from_bits(random).to_string();
        Circumstances::of(request, now, uid, random as u64 ^ (random >> 64) as u64)
    }
}

async fn by_verb(
    writer: &Writer,
    request: &ApiRequest,
    target: &Target,
    verb: &str,
    with: &Circumstances,
) -> Result<ApiResponse, Status> {
    match (verb, target.subresource) {
        ("create", None) if target.name.is_none() => writer.create(request, target, with).await,
        ("create", Some(Subresource::Binding)) => writer.bind(request, target, with).await,
        ("create", Some(Subresource::Eviction)) => {
            writer.delete(request, target, with).await?;
            let done = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
            Ok(ApiResponse::value(201, &done))
        }
        ("update", below)
            if reads_object(below) || matches!(below, Some(Subresource::Scale | Subresource::Finalize)) =>
        {
            writer.update(request, target, with).await
        }
        ("patch", below) if reads_object(below) || below == Some(Subresource::Scale) => {
            writer.patch(request, target, with).await
        }
        ("delete", None) => writer.delete(request, target, with).await,
        ("deletecollection", None) => writer.delete_collection(request, target, with).await,
        _ => Err(Status::method_not_allowed_path()),
    }
}
