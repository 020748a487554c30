//! The four ways into the API: for an answer, a session, the proxy, and another server's protocol. Each leads through the doorway and hands
//! on to the route. The HTTP edge comes here, and so do tests and the node itself, without a socket.

use std::sync::Arc;
use std::time::Instant;

use api::kinds::Subresource;
use futures::future::BoxFuture;
use protocol::node::NodeDoor;
use tokio::runtime::Handle;
use tokio::task::JoinError;

use super::counts::{self, Counts};
use super::{Doorway, SessionRecord, pretty};
use crate::answers::aggregation::Switched;
use crate::answers::proxy::ProxyPlan;
use crate::answers::streams::plan::Plan;
use crate::request::{ApiRequest, ApiResponse};
use crate::route::{Route, Router, legacy_watch};

/// A session that may begin, and the way to the pod's node; or an answer.
pub type Planned = Result<(Plan, Arc<dyn NodeDoor>, SessionRecord), ApiResponse>;

/// An aggregated API's agreement to another protocol, with more headers of the answer and the record of what follows;
/// or an answer.
pub type Switching = Result<
    (
        http::Response<hyper::body::Incoming>,
        Vec<(&'static str, String)>,
        SessionRecord,
    ),
    ApiResponse,
>;

/// The API of a node. `service` puts one together.
pub struct Api {
    pub(crate) doorway: Doorway,
    pub(crate) counts: Arc<Counts>,
    pub(crate) router: Router,
}

impl Api {
    /// Serves one request. It never fails: a refusal is an answer.
    pub fn handle(&self, request: ApiRequest) -> BoxFuture<'_, ApiResponse> {
        let request = as_query(request);
        let route = self.router.route(&request);
        self.handle_routed(request, route)
    }

    /// The same for a worker of the HTTP server: what may take its time, and a write, which must not end with its client, is
    /// served on `runtime`; a get of one object costs less than the way there.
    ///
    /// # Errors
    ///
    /// Serving has panicked.
    pub async fn handle_beside(
        self: &Arc<Self>,
        request: ApiRequest,
        runtime: &Handle,
    ) -> Result<ApiResponse, JoinError> {
        let request = as_query(request);
        let route = self.router.route(&request);
        if is_brief(&request, &route) {
            return Ok(self.handle_routed(request, route).await);
        }
        let api = Arc::clone(self);
        runtime
            .spawn(async move { api.handle_routed(request, route).await })
            .await
    }

    /// In a place of its own: the future is large, and would be moved into the task that it becomes.
    fn handle_routed(&self, mut request: ApiRequest, route: Route) -> BoxFuture<'_, ApiResponse> {
        Box::pin(async move {
            let begun = Instant::now();
            let about = counts::about(&request, &route);
            let response = self.answer(&mut request, route).await;
            self.counts.note(about, response.code, begun.elapsed());
            if pretty::is_wanted(&request) {
                return pretty::indented(response);
            }
            response
        })
    }

    async fn answer(&self, request: &mut ApiRequest, route: Route) -> ApiResponse {
        let passage = match self.doorway.enter(request, &route, (self.router.now)()).await {
            Ok(passage) => passage,
            Err(refused) => return refused,
        };
        let served = self.router.serve(request, route).await;
        let mut response = served.unwrap_or_else(ApiResponse::from);
        if passage.wants_body() {
            response = response.whole().await;
        }
        passage.leave(response).await
    }

    /// Whether a request is answered with what happens, a watch or a log, which a WebSocket may carry as well as a
    /// body.
    pub fn is_read_as_it_comes(&self, request: &ApiRequest) -> bool {
        let request = as_query(request.clone());
        match self.router.route(&request) {
            Route::Resource(target) => match target.subresource {
                None => request.flag("watch"),
                below => below == Some(Subresource::Log),
            },
            _ => false,
        }
    }

    /// What a request for exec, attach or port-forward may begin, and the way to the pod's node.
    pub fn plan_session<'a>(
        &'a self,
        mut request: ApiRequest,
        pairs: &'a [(String, String)],
    ) -> BoxFuture<'a, Planned> {
        Box::pin(async move {
            let route = self.router.route(&request);
            let passage = self.doorway.enter(&mut request, &route, (self.router.now)()).await?;
            match self.router.session(&request, &route, pairs).await {
                Ok((plan, nodes)) => Ok((plan, nodes, passage.session(101).await)),
                Err(status) => Err(passage.leave(ApiResponse::from(status)).await),
            }
        })
    }

    /// Asks the server of an aggregated API for a WebSocket or SPDY; `None` where this server answers for the path itself.
    pub async fn switch_aggregated(
        &self,
        mut request: ApiRequest,
        handshake: &[(String, String)],
    ) -> Option<Switching> {
        let remote = self.router.aggregation.remote(&request.path)?;
        let route = self.router.route(&request);
        let passage = match self.doorway.enter(&mut request, &route, (self.router.now)()).await {
            Ok(passage) => passage,
            Err(refused) => return Some(Err(refused)),
        };
        Some(
            match self.router.aggregation.switch(&request, &remote, handshake).await {
                Ok(Switched::Protocol(answer)) => Ok((answer, passage.headers(), passage.session(101).await)),
                Ok(Switched::Answer(response)) => Err(passage.leave(response).await),
                Err(status) => Err(passage.leave(ApiResponse::from(status)).await),
            },
        )
    }

    /// Where a request of the `proxy` subresource goes on to.
    pub async fn plan_proxy(&self, mut request: ApiRequest) -> Result<ProxyPlan, ApiResponse> {
        let route = self.router.route(&request);
        let passage = self.doorway.enter(&mut request, &route, (self.router.now)()).await?;
        match self.router.proxy(&request, &route).await {
            Ok(plan) => Ok(ProxyPlan {
                headers: passage.headers(),
                record: passage.session(200).await,
                ..plan
            }),
            Err(status) => Err(passage.leave(ApiResponse::from(status)).await),
        }
    }
}

/// A watch by an older path as one that says so in its query.
fn as_query(mut request: ApiRequest) -> ApiRequest {
    if let Some((path, name)) = legacy_watch(&request.path) {
        let fields = request.parameter("fieldSelector");
        let name = name.map(|name| format!("metadata.name={name}"));
        let all: Vec<&str> = name.as_deref().into_iter().chain([fields]).collect();
        let fields = all.join(",");
        request.query.insert("fieldSelector".to_owned(), fields);
        request.query.insert("watch".to_owned(), "true".to_owned());
        request.path = path;
    }
    request
}

/// Whether a request reads one object, or asks whether the node is well.
fn is_brief(request: &ApiRequest, route: &Route) -> bool {
    let asks_for_one = match route {
        Route::Resource(target) => {
            target.name.is_some()
                && target.subresource.is_none()
                && !target.kind.is_virtual
                && target.kind.told_as_stored()
                && !request.flag("watch")
        }
        Route::Health(_) => true,
        _ => false,
    };
    request.method == "GET" && asks_for_one
}
