//! The node process of a worker: what runs its pods, and the way to the servers. It has no part in consensus, serves no API and holds no
//! key of the cluster's: what it needs of these it asks a server for, which judges it by its certificate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use access::node::forbidden_labels;
use admission::Selection;
use agent::fence::Fence;
use async_trait::async_trait;
use bytes::Bytes;
use cluster::identity::Role;
use cluster::{Membership, Mesh};
use config::NodeConfiguration;
use consensus::StoreClient;
use futures::future::BoxFuture;
use gateway::edge;
use protocol::NodeName;
use protocol::admin::{AdminError, AdminReply, AdminRequest};
use protocol::codec::{decode, encode};
use protocol::store::ObjectStore;
use protocol::transport::{Purpose, Service, Transport};
use supervision::{Registry, SystemClock};

use crate::api_door;
use crate::certificate::ShownCertificate;
use crate::identity::Settled;
use crate::leaderless::ask_who_leads;
use crate::pods::{self, Surroundings};
use crate::renewal::Renewal;
use crate::servers::{AskingGuard, ServerApi, candidates};
use crate::start::{Node, StartFailure, announce_ready, api_bind, start_membership};

/// Starts it, once the node knows that it is one.
pub fn start(
    (config, settled): (NodeConfiguration, Settled),
    mesh: Mesh,
    plugins: Selection,
    begun: Instant,
) -> BoxFuture<'static, Result<Node, StartFailure>> {
    Box::pin(async move {
        check_labels(&config)?;
        if config.kubeconfig_is_wanted {
            tracing::warn!("this node is a worker: it has no key to write an administrator's kubeconfig with");
        }
        let membership = start_membership(&config, &settled, Role::Worker, &mesh);
        tokio::spawn(present(membership.clone(), config.name.clone()));
        let servers = candidates(&membership);
        let transport: Arc<dyn Transport> = Arc::new(mesh.clone());
        let store: Arc<dyn ObjectStore> = StoreClient::new(Arc::clone(&transport), None, Arc::clone(&servers));
        let api = ServerApi::new(transport, Arc::clone(&servers));
        let registry = Registry::new(Arc::new(SystemClock));
        mesh.serve(Purpose::Actors, Arc::new(ActorService(registry.clone())));
        let certificate = ShownCertificate::new(&settled.identity)?;
        let surroundings = Surroundings {
            store: Arc::clone(&store),
            // The server that takes a write has it judged.
            agents_store: Arc::clone(&store),
            tokens: Arc::clone(&api) as _,
            guard: Arc::new(AskingGuard {
                api,
                node: config.name.clone(),
            }),
            // A majority never needs a worker.
            fence: Arc::new(Fence::new(
                config.isolation_limit,
                || false,
                ask_who_leads(&mesh, &membership),
            )),
            registry,
            plugins,
        };
        let tls = certificate.server(&settled.identity)?;
        let unready = pods::start(&config, &settled.settings, (&mesh, &membership), tls, surroundings).await?;
        let door = edge::bind(api_bind(&config))?;
        if let Err(error) = api_door::carry(door, membership.clone()) {
            tracing::warn!(%error, "clients that connect to this node's API port are not carried to a server");
        }
        tokio::spawn(announce_ready(store, config.clone(), begun, unready));
        let issuer = move || servers().into_iter().next();
        let renewal = Renewal {
            mesh: mesh.clone(),
            shown: certificate,
            config,
            issuer: Box::new(issuer),
            served: None,
        };
        tokio::spawn(renewal.keep(settled.identity));
        Ok(Node {
            mesh,
            membership,
            served: None,
        })
    })
}

/// Calls on each server that comes into sight, and on all when this member begins a new life: servers do not believe other workers that
/// there is one.
async fn present(membership: Membership, own: NodeName) {
    let mut members = membership.watch();
    let mut met = BTreeSet::new();
    loop {
        let seen = members.borrow_and_update().clone();
        let life = seen.iter().find(|member| member.name == own).map(|own| own.incarnation);
        let servers = seen
            .iter()
            .filter(|member| member.status.is_live() && member.facts.https_address.is_some());
        let met_now: BTreeSet<_> = servers
            .map(|member| (life, member.name.clone(), member.address, member.incarnation))
            .collect();
        let new = met_now.difference(&met);
        let new: Vec<_> = new.map(|(_, name, address, _)| (name.clone(), *address)).collect();
        if !new.is_empty() {
            membership.present(new).await;
        }
        met = met_now;
        if members.changed().await.is_err() {
            return;
        }
    }
}

/// The API would not register the node with these, again and again.
fn check_labels(config: &NodeConfiguration) -> Result<(), StartFailure> {
    let forbidden = forbidden_labels(config.labels.keys());
    if forbidden.is_empty() {
        return Ok(());
    }
    Err(StartFailure::Labels {
        labels: forbidden.join(", "),
        node: config.name.clone(),
    })
}

/// Answers the shell about this node's actors, as a server asks for it.
struct ActorService(Registry);

#[async_trait]
impl Service for ActorService {
    async fn call(&self, _from: &NodeName, request: Bytes) -> Bytes {
        let answer: Result<AdminReply, AdminError> = match decode::<AdminRequest>(&request) {
            Ok(request) => self.0.serve(request).await,
            Err(error) => Err(AdminError::NoAnswer {
                path: "/".to_owned(),
                reason: error.to_string(),
            }),
        };
        encode(&answer).map(Bytes::from).unwrap_or_default()
    }
}
