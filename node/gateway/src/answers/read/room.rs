//! The room of gets and lists: from which view of the store they are read, and what flow control learns of them.

use std::sync::Arc;

use api::status::Status;
use protocol::UnixMillis;
use protocol::store::ObjectStore;

use crate::answers::read;
use crate::custom::versions::Versions;
use crate::doorway::fairness::Fairness;
use crate::request::path::Target;
use crate::request::{ApiRequest, ApiResponse};

/// What reads need from their surroundings.
pub(crate) struct Reads {
    pub store: Arc<dyn ObjectStore>,
    pub versions: Arc<Versions>,
    pub fairness: Arc<Fairness>,
}

impl Reads {
    /// The object that a path names, in the version that it names.
    pub async fn stored(&self, target: &Target) -> Result<Arc<protocol::Object>, Status> {
        let key = read::key_of(target);
        let view = target.kind.custom.and_then(|_| self.versions.of(target.kind, false));
        let store = view.as_deref().unwrap_or(self.store.as_ref());
        let stored = store.read(&key).await.map_err(read::read_status)?;
        stored.ok_or_else(|| Status::not_found(target.kind, &key.name))
    }

    pub async fn get(&self, request: &ApiRequest, target: &Target, now: UnixMillis) -> Result<ApiResponse, Status> {
        let stored = self.stored(target).await?;
        read::one(request, target.kind, 200, &stored, now)
    }

    pub async fn scale(&self, target: &Target) -> Result<ApiResponse, Status> {
        let stored = self.stored(target).await?;
        let value = target.kind.served(stored.value().map_err(Status::internal)?);
        Ok(ApiResponse::value(200, &api::write::scale_of(target.kind, &value)?))
    }

    pub async fn list(&self, request: &ApiRequest, target: &Target, now: UnixMillis) -> Result<ApiResponse, Status> {
        let view = self.versions.for_request(target.kind, request);
        let store = view.as_deref().unwrap_or(self.store.as_ref());
        if read::is_passed_on(request, target.kind)? {
            return self.pass_list_on(store, request, target).await;
        }
        let page = read::list(store, request, target).await?;
        self.note_list(request, target, &page);
        read::page(request, target.kind, &page, now)
    }

    /// The next list of the resource is weighed by what this one held.
    fn note_list(&self, request: &ApiRequest, target: &Target, page: &protocol::store::ListPage) {
        let is_whole = request.parameter("limit").is_empty() && target.namespace.is_empty();
        if is_whole || page.items.len() > 100 {
            let objects = page.items.len() as u64 + page.remaining.unwrap_or(0);
            self.fairness.note_list(target.kind.resource(), objects);
        }
    }

    /// A whole list of what is stored. The next list of the resource is weighed by what this one held.
    async fn pass_list_on(
        &self,
        store: &dyn ObjectStore,
        request: &ApiRequest,
        target: &Target,
    ) -> Result<ApiResponse, Status> {
        let list = read::list_request(request, target)?;
        let bodies = store.bodies(list).await.map_err(read::read_status)?;
        let (fairness, resource) = (Arc::clone(&self.fairness), target.kind.resource());
        let is_whole = target.namespace.is_empty();
        let note = move |objects: u64| {
            if is_whole || objects > 100 {
                fairness.note_list(resource, objects);
            }
        };
        read::passed_on(request, target.kind, bodies, note).await
    }
}
