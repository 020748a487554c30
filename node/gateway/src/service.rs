//! Puts the API together, and says what the node's own parts may ask of it without a request. No request comes through here.

pub use crate::answers::documents::Readiness;
pub use crate::doorway::entrance::{Api, Planned, Switching};

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures::future::BoxFuture;
use serde_json::Value;

use access::User;
use access::audit::AuditPolicy;
use access::oidc::Anonymous;
use api::discovery::BuildVersion;
use api::status::Status;
use protocol::admin::AdminDoor;
use protocol::node::NodeDoor;
use protocol::store::{ObjectStore, ProposeError, Write};
use protocol::{Cause, Draft};

use crate::admitting::image_policy::ImagePolicy;
use crate::admitting::policy::Policy;
use crate::admitting::webhooks::client::WebhookClient;
use crate::answers::aggregation::{Aggregation, Surroundings};
use crate::answers::documents::Documents;
use crate::answers::proxy::Proxies;
use crate::answers::read::Reads;
use crate::answers::streams::Streams;
use crate::answers::unstored::Unstored;
use crate::answers::watch::Watches;
use crate::answers::write::addresses::AddressRange;
use crate::answers::write::{Writer, Writes};
use crate::custom::Custom;
use crate::custom::versions::Versions;
use crate::doorway::Doorway;
use crate::doorway::audit::{Audit, AuditLog, AuditWebhook};
use crate::doorway::counts::Counts;
use crate::doorway::credentials::Credentials;
use crate::doorway::fairness::Fairness;
use crate::request::Now;
use crate::rights::Rights;
use crate::route::Router;
use crate::stored::ClusterCa;
use crate::tokens::foreign_tokens::ForeignTokens;
use crate::tokens::issuer::Issuer;

/// What the API needs.
pub struct ApiConfig {
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// The way to the pods of other nodes: their logs, and sessions with them.
    pub nodes: Arc<dyn NodeDoor>,
    /// The way to the actors.
    pub admin: Arc<dyn AdminDoor>,
    /// The range of cluster addresses.
    pub service_range: AddressRange,
    /// For which paths a client without a credential is `system:anonymous` instead of refused.
    pub anonymous: Anonymous,
    /// Who knows tokens that are none of the cluster's.
    pub foreign_tokens: Arc<ForeignTokens>,
    /// What the operator sets for admission plugins.
    pub admission: admission::Settings,
    /// Who says which images may run, where that plugin is on.
    pub image_policy: Option<ImagePolicy>,
    /// The certificate of the cluster's CA, PEM.
    pub cluster_ca: String,
    /// The address and port of this node's API.
    pub address: String,
    /// What `/version` says.
    pub version: BuildVersion,
    /// Tells the time.
    pub now: Now,
    /// Random bits for uids and names.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// Whether this node can serve.
    pub readiness: Readiness,
    /// Whether this node leads: the leader keeps the APIServices.
    pub leads: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The text of `/metrics`, in Prometheus' format.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// How many seats requests share that are not exempt from flow control.
    pub requests_in_flight_max: u64,
    /// The audit log, where the operator wants one.
    pub audit: Option<AuditConfig>,
}

/// What is audited, and where to.
pub struct AuditConfig {
    /// The policy.
    pub policy: AuditPolicy,
    /// The log, where there is one.
    pub log: Option<AuditLog>,
    /// The webhook, where there is one.
    pub webhook: Option<AuditWebhook>,
}

impl Api {
    /// An API over a store. From now on it follows the policy objects, on the runtime that this is called on.
    pub fn new(mut config: ApiConfig) -> Api {
        let doorway = doorway(&mut config);
        let counts = Arc::default();
        let router = router(config, &doorway, &counts);
        Api {
            doorway,
            counts,
            router,
        }
    }

    /// Whether a webhook or a policy may want to judge what an actor writes.
    pub fn is_concerned(&self, write: &Write) -> bool {
        self.router.writes.writer.is_concerned(write)
    }

    /// Answers a SubjectAccessReview of this node's own control plane.
    ///
    /// # Errors
    ///
    /// This node has not read the cluster's roles, or the review is none.
    pub fn review_access<'a>(&'a self, body: &'a Value) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let asker = access::User::default();
            self.router.rights.loaded(&asker).await?;
            self.router
                .rights
                .ask(|authorizers| access::review::subject_access_review(body, authorizers))
        })
    }

    /// An actor's write as webhooks and policies let it be stored: another draft where they changed it.
    ///
    /// # Errors
    ///
    /// `Denied`, or what kept it from being judged.
    pub fn review<'a>(
        &'a self,
        write: &'a Write,
        author: &'a User,
        cause: Cause,
    ) -> BoxFuture<'a, Result<Option<Draft>, ProposeError>> {
        Box::pin(self.router.writes.review(write, author, cause))
    }

    /// Waits until the audit log has everything that it was told: before the process ends.
    pub async fn flush_audit(&self) {
        if let Some(audit) = &self.doorway.audit {
            audit.flush().await;
        }
    }

    /// What namespaces and aggregated servers are told of the CA.
    pub fn cluster_ca(&self) -> &ClusterCa {
        &self.router.writes.writer.cluster_ca
    }

    /// Who may do what, for those who do not ask by a request.
    pub fn rights(&self) -> Arc<Rights> {
        Arc::clone(&self.router.rights)
    }

    /// The issuer of ServiceAccount tokens on this node.
    pub fn issuer(&self) -> Arc<Issuer> {
        Arc::clone(&self.doorway.credentials.issuer)
    }
}

fn doorway(config: &mut ApiConfig) -> Doorway {
    let issuer = Issuer::new(Arc::clone(&config.store), Arc::clone(&config.foreign_tokens));
    let credentials = Credentials {
        issuer: Arc::new(issuer),
        rights: Rights::start(Arc::clone(&config.store)),
        anonymous: config.anonymous.clone(),
    };
    let audit = config.audit.take().map(|audit| {
        let now = Arc::clone(&config.now);
        Arc::new(Audit {
            policy: audit.policy,
            log: audit.log,
            webhook: audit.webhook,
            now,
            events: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        })
    });
    Doorway {
        credentials,
        audit,
        fairness: Fairness::start(Arc::clone(&config.store), config.requests_in_flight_max),
        random: Arc::clone(&config.random),
    }
}

fn router(mut config: ApiConfig, doorway: &Doorway, counts: &Arc<Counts>) -> Router {
    let Credentials { issuer, rights, .. } = &doorway.credentials;
    let custom = Custom::start(Arc::clone(&config.store));
    let writes = Arc::new(writes(&mut config, rights, &custom));
    let reads = Arc::new(Reads {
        store: Arc::clone(&config.store),
        versions: Arc::clone(&writes.versions),
        fairness: Arc::clone(&doorway.fairness),
    });
    let surroundings = Surroundings {
        leads: Arc::clone(&config.leads),
        now: Arc::clone(&config.now),
        random: Arc::clone(&config.random),
        cluster_ca: writes.writer.cluster_ca.clone(),
        custom: Arc::clone(&custom),
    };
    let aggregation = Aggregation::start(Arc::clone(&config.store), Arc::clone(rights), surroundings);
    Router {
        watches: Watches {
            store: Arc::clone(&config.store),
            versions: Arc::clone(&writes.versions),
            custom: Arc::clone(&custom),
            lines: Arc::default(),
            now: Arc::clone(&config.now),
        },
        streams: Streams {
            reads: Arc::clone(&reads),
            writes: Arc::clone(&writes),
            nodes: Arc::clone(&config.nodes),
        },
        proxies: Proxies {
            reads: Arc::clone(&reads),
            nodes: Arc::clone(&config.nodes),
            random: Arc::clone(&config.random),
        },
        documents: Documents {
            metrics: metrics(&config, doorway, counts),
            custom: Arc::clone(&custom),
            aggregation: Arc::clone(&aggregation),
            issuer: Arc::clone(issuer),
            version: config.version,
            address: config.address,
            readiness: Arc::clone(&config.readiness),
            now: Arc::clone(&config.now),
        },
        unstored: Unstored {
            store: config.store,
            nodes: config.nodes,
            readiness: config.readiness,
            rights: Arc::clone(rights),
            issuer: Arc::clone(issuer),
            writes: Arc::clone(&writes),
            random: config.random,
        },
        rights: Arc::clone(rights),
        now: config.now,
        admin: config.admin,
        custom,
        reads,
        writes,
        aggregation,
    }
}

fn writes(config: &mut ApiConfig, rights: &Arc<Rights>, custom: &Arc<Custom>) -> Writes {
    let webhooks = Arc::new(WebhookClient::new(Arc::clone(&config.store)));
    let versions = Versions::new(
        Arc::clone(&config.store),
        Arc::clone(&webhooks),
        Arc::clone(&config.random),
    );
    let admission = (std::mem::take(&mut config.admission), config.image_policy.take());
    let writer = Writer {
        rights: Arc::clone(rights),
        store: Arc::clone(&config.store),
        service_range: config.service_range,
        policy: Policy::start(
            Arc::clone(&config.store),
            admission,
            webhooks,
            (Arc::clone(custom), Arc::clone(&versions)),
        ),
        cluster_ca: config.cluster_ca.clone().into(),
    };
    Writes {
        writer,
        versions,
        now: Arc::clone(&config.now),
        random: Arc::clone(&config.random),
    }
}

/// The text of `/metrics`: the node's, and what the doorway has counted.
fn metrics(config: &ApiConfig, doorway: &Doorway, counts: &Arc<Counts>) -> Box<dyn Fn() -> String + Send + Sync> {
    let (of_node, counts) = (Arc::clone(&config.metrics), Arc::clone(counts));
    let (fairness, audit) = (Arc::clone(&doorway.fairness), doorway.audit.clone());
    Box::new(move || {
        let audited = audit.as_ref().map(|audit| audit.metrics()).unwrap_or_default();
        [of_node(), counts.metrics(), fairness.metrics(), audited].concat()
    })
}
