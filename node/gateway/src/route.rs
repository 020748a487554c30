//! The route of a request that the doorway has let in: whether its user may, and which room of `answers` it goes on to. Nothing is answered
//! here but refusals.

pub use crate::request::path::*;

use std::borrow::Cow;
use std::sync::Arc;

use api::kinds::Subresource;
use api::status::Status;
use protocol::admin::AdminDoor;
use protocol::node::NodeDoor;

use crate::answers::admin;
use crate::answers::aggregation::Aggregation;
use crate::answers::documents::Documents;
use crate::answers::proxy::{Proxies, ProxyPlan};
use crate::answers::read::Reads;
use crate::answers::streams::{Streams, plan::Plan};
use crate::answers::unstored::Unstored;
use crate::answers::watch::Watches;
use crate::answers::write::Writes;
use crate::custom::Custom;
use crate::request::{ApiRequest, ApiResponse, Now};
use crate::rights::Rights;

/// The rooms, and what says which one a request goes to.
pub(crate) struct Router {
    pub custom: Arc<Custom>,
    pub rights: Arc<Rights>,
    pub now: Now,
    pub reads: Arc<Reads>,
    pub writes: Arc<Writes>,
    pub watches: Watches,
    pub streams: Streams,
    pub unstored: Unstored,
    pub documents: Documents,
    pub admin: Arc<dyn AdminDoor>,
    pub aggregation: Arc<Aggregation>,
    pub proxies: Proxies,
}

impl Router {
    /// What a request is about, as far as this node knows the kinds.
    pub fn route(&self, request: &ApiRequest) -> Route {
        route(&request.path, self.custom.kinds())
    }

    /// A path that leads nowhere may be that of a kind that was defined a moment ago. The store is asked only for those who
    /// have proven who they are.
    async fn looked_up(&self, request: &ApiRequest, known: Route) -> Result<Route, Status> {
        let may_ask = known == Route::Unknown && request.user.is_some();
        if may_ask && self.custom.look_up(&request.path).await? {
            return Ok(self.route(request));
        }
        Ok(known)
    }

    /// Hands on a request whose answer is a body.
    pub async fn serve(&self, request: &ApiRequest, route: Route) -> Result<ApiResponse, Status> {
        let route = self.looked_up(request, route).await?;
        if let Some(remote) = self.aggregation.remote(&request.path) {
            return Box::pin(self.aggregation.serve(request, &remote)).await;
        }
        let verb = match &route {
            Route::Resource(target) => {
                let watches = request.flag("watch");
                verb(&request.method, target, watches).ok_or_else(Status::method_not_allowed_path)?
            }
            _ => verb_of(request, &route),
        };
        self.rights
            .authorize(request.user.as_ref(), verb, request, &route)
            .await?;
        match route {
            Route::Resource(target) => {
                let served = self.resource(request, &target, verb).await;
                let mut response = served.unwrap_or_else(ApiResponse::from);
                response.warnings.extend(target.kind.deprecation().map(Cow::into_owned));
                Ok(response)
            }
            Route::Admin => admin::message(self.admin.as_ref(), request).await,
            Route::Unknown => Err(Status::no_such_resource()),
            _ if !matches!(request.method.as_str(), "GET" | "HEAD") => Err(Status::method_not_allowed_path()),
            Route::Backup => admin::backup(self.admin.as_ref()).await,
            other => Box::pin(self.documents.answer(request, &other)).await,
        }
    }

    async fn resource(&self, request: &ApiRequest, target: &Target, verb: &str) -> Result<ApiResponse, Status> {
        let now = (self.now)();
        if !offers(target, verb) {
            return Err(Status::method_not_allowed_path());
        }
        if target.kind.is_virtual {
            return Box::pin(self.unstored.answer(request, target, verb, now)).await;
        }
        // What takes its time has a place of its own: a get of one object would carry room for it.
        match (verb, target.subresource) {
            ("get", Some(Subresource::Log)) => Box::pin(self.streams.logs(request, target, now)).await,
            (_, Some(Subresource::Proxy)) => Err(Status::bad_request("the proxy is reached over HTTPS alone")),
            (_, Some(Subresource::Exec | Subresource::Attach | Subresource::PortForward)) => Err(Status::bad_request(
                "unable to upgrade: the request does not ask for a WebSocket",
            )),
            ("get", Some(Subresource::Scale)) => self.reads.scale(target).await,
            ("get", below) if reads_object(below) && request.flag("watch") => {
                Box::pin(self.watches.answer(request, target)).await
            }
            ("get", below) if reads_object(below) => self.reads.get(request, target, now).await,
            ("create", Some(Subresource::Token)) => Box::pin(self.unstored.token(request, target, now)).await,
            ("watch", None) => Box::pin(self.watches.answer(request, target)).await,
            ("list", None) => Box::pin(self.reads.list(request, target, now)).await,
            _ => Box::pin(self.writes.answer(request, target, verb, now)).await,
        }
    }

    /// Hands on a request for exec, attach or port-forward.
    pub async fn session(
        &self,
        request: &ApiRequest,
        route: &Route,
        pairs: &[(String, String)],
    ) -> Result<(Plan, Arc<dyn NodeDoor>), Status> {
        // Kubernetes asks for the right to create, whichever method carries the upgrade (since 1.35).
        let target = self.allowed(request, route, "create").await?;
        self.streams.session(request, target, pairs).await
    }

    /// Hands on a request of the `proxy` subresource.
    pub async fn proxy(&self, request: &ApiRequest, route: &Route) -> Result<ProxyPlan, Status> {
        let target = self.allowed(request, route, verb_of(request, route)).await?;
        self.proxies.plan(target).await
    }

    async fn allowed<'r>(&self, request: &ApiRequest, route: &'r Route, verb: &str) -> Result<&'r Target, Status> {
        self.rights
            .authorize(request.user.as_ref(), verb, request, route)
            .await?;
        match route {
            Route::Resource(target) => Ok(target),
            _ => Err(Status::no_such_resource()),
        }
    }
}
