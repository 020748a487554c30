//! The room of logs and sessions: reads the pod, and says what its node is to be asked.

use std::sync::Arc;

use api::status::Status;
use protocol::UnixMillis;
use protocol::node::NodeDoor;

use super::logs;
use super::plan::{Plan, plan};
use crate::answers::read::Reads;
use crate::answers::write::Writes;
use crate::request::path::Target;
use crate::request::{ApiRequest, ApiResponse};

/// What streams need from their surroundings.
pub(crate) struct Streams {
    pub reads: Arc<Reads>,
    pub writes: Arc<Writes>,
    pub nodes: Arc<dyn NodeDoor>,
}

impl Streams {
    pub async fn logs(&self, request: &ApiRequest, target: &Target, now: UnixMillis) -> Result<ApiResponse, Status> {
        let pod = self.reads.stored(target).await?.value().map_err(Status::internal)?;
        logs::open(self.nodes.as_ref(), request, &pod, now).await
    }

    /// What a request for exec, attach or port-forward may begin, and the way to the pod's node.
    pub async fn session(
        &self,
        request: &ApiRequest,
        target: &Target,
        pairs: &[(String, String)],
    ) -> Result<(Plan, Arc<dyn NodeDoor>), Status> {
        let Some(subresource) = target.subresource else {
            return Err(Status::bad_request(
                "this resource has nothing that a connection could be upgraded to",
            ));
        };
        let stored = self.reads.stored(target).await?;
        self.writes.connect(request, target, pairs).await?;
        let pod = stored.value().map_err(Status::internal)?;
        Ok((plan(subresource, request, pairs, &pod)?, Arc::clone(&self.nodes)))
    }
}
