//! The room of the proxy: reads the pod, the node or the Service that a path names, for `plan` to say where a request goes on to.

use std::sync::Arc;

use api::status::Status;
use protocol::node::NodeDoor;

use super::ProxyPlan;
use super::plan::{self, Destination, ProxyName};
use crate::answers::read::{self, Reads};
use crate::request::Random;
use crate::request::path::Target;

/// How many endpoints of a Service are tried for one proxied request.
const PROXY_TRIES_MAX: usize = 3;

/// What the proxy needs from its surroundings.
pub(crate) struct Proxies {
    pub reads: Arc<Reads>,
    pub nodes: Arc<dyn NodeDoor>,
    pub random: Random,
}

impl Proxies {
    /// The plan, without what the doorway adds on the way out.
    pub async fn plan(&self, target: &Target) -> Result<ProxyPlan, Status> {
        let (destinations, tls) = self.destinations(target).await?;
        Ok(ProxyPlan {
            destinations,
            tls,
            doors: Arc::clone(&self.nodes),
            headers: Vec::new(),
            record: Default::default(),
        })
    }

    async fn destinations(&self, target: &Target) -> Result<(Vec<Destination>, bool), Status> {
        let named = target.name.as_deref().unwrap_or_default();
        let name = ProxyName::parse(&target.kind.kind.to_ascii_lowercase(), named)?;
        let object = Target {
            name: Some(name.name.to_owned()),
            ..target.clone()
        };
        let value = self.reads.stored(&object).await?.value().map_err(Status::internal)?;
        let destinations = match target.kind.plural {
            "pods" => vec![plan::of_pod(&name, &value)?],
            "nodes" => {
                // What a node serves by itself, it serves by TLS.
                let tls = name.tls || name.port.is_empty();
                return Ok((vec![plan::of_node(&name, &value)?], tls));
            }
            _ => {
                let slices = read::slices_of(self.reads.store.as_ref(), &target.namespace, name.name).await?;
                let mut found = plan::of_service(&name, &value, &slices)?;
                // Requests spread over the endpoints.
                let first = (self.random)() as usize % found.len();
                found.rotate_left(first);
                found.truncate(PROXY_TRIES_MAX);
                found
            }
        };
        Ok((destinations, name.tls))
    }
}
