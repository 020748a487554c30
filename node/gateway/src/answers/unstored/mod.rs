//! Kinds that are stored nowhere: what is asked is answered from what the node knows, or can ask the others.

pub mod reviews;
mod usage;
pub mod virtual_kind;

use std::sync::Arc;

use api::status::Status;
use protocol::node::NodeDoor;
use protocol::store::ObjectStore;
use protocol::{Uid, UnixMillis};
use serde_json::json;

use crate::answers::documents::Readiness;
use crate::answers::read;
use crate::answers::write::{Writes, parse_body};
use crate::request::path::Target;
use crate::request::{ApiRequest, ApiResponse, Random};
use crate::rights::Rights;
use crate::tokens::issuer::Issuer;

/// Who knows the answers.
pub(crate) struct Unstored {
    pub store: Arc<dyn ObjectStore>,
    pub nodes: Arc<dyn NodeDoor>,
    pub readiness: Readiness,
    pub rights: Arc<Rights>,
    pub issuer: Arc<Issuer>,
    pub writes: Arc<Writes>,
    pub random: Random,
}

impl Unstored {
    pub async fn answer(
        &self,
        request: &ApiRequest,
        target: &Target,
        verb: &str,
        now: UnixMillis,
    ) -> Result<ApiResponse, Status> {
        match (target.kind.group, target.kind.plural, verb) {
            ("", "componentstatuses", "list") => {
                let parts = virtual_kind::components((self.readiness)());
                let meta = json!({"resourceVersion": ""});
                read::shown_list(request, target.kind, &parts, meta, now)
            }
            ("", "componentstatuses", "get") => {
                let name = target.name.as_deref().unwrap_or_default();
                let parts = virtual_kind::components((self.readiness)());
                let part = parts.iter().find(|part| part["metadata"]["name"] == name);
                let part = part.ok_or_else(|| Status::not_found(target.kind, name))?;
                read::shown(request, target.kind, 200, part, now)
            }
            ("metrics.k8s.io", _, "list") => {
                let (store, nodes) = (self.store.as_ref(), self.nodes.as_ref());
                let measured = usage::list(store, nodes, request, target, now).await?;
                read::shown_list(request, target.kind, &measured, json!({}), now)
            }
            ("metrics.k8s.io", _, "get") => {
                let (store, nodes) = (self.store.as_ref(), self.nodes.as_ref());
                let measured = usage::get(store, nodes, target, now).await?;
                read::shown(request, target.kind, 200, &measured, now)
            }
            ("", "bindings", _) => {
                let body = parse_body(request)?.value;
                let target = virtual_kind::bound_pod(target, &body)?;
                self.writes.answer(request, &target, "create", now).await
            }
            (_, _, "create") => {
                let body = parse_body(request)?.value;
                let user = request.user.clone().unwrap_or_default();
                let answer = reviews::answer(target, &body, &user, &self.rights, &self.issuer, now).await;
                let answer = answer.ok_or_else(Status::method_not_allowed_path)??;
                read::answered(request, 201, &answer)
            }
            _ => Err(Status::method_not_allowed_path()),
        }
    }

    /// POST of a TokenRequest.
    pub async fn token(&self, request: &ApiRequest, target: &Target, now: UnixMillis) -> Result<ApiResponse, Status> {
        let body = parse_body(request)?.value;
        let account = target.name.as_deref().unwrap_or_default();
        let user = request.user.clone().unwrap_or_default();
        self.rights
            .check_token(&user, (&target.namespace, account), &body)
            .await?;
        let id = Uid::from_bits((self.random)());
        let (answer, warnings) = self
            .issuer
            .request((&target.namespace, account), &body, id.as_str(), now, None)
            .await?;
        Ok(ApiResponse::value(201, &answer).warning(warnings))
    }
}
