//! Renews the node's certificate before it runs out, and when the leader says that one CA follows another; without a restart of the mesh or
//! of the servers that show it. What ran out while the node was off is `identity`'s business.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster::Mesh;
use cluster::identity::succession::signer;
use cluster::identity::{NodeIdentity, PkiDirectory};
use config::NodeConfiguration;
use gateway::stored::ClusterCa;
use protocol::codec::{decode, encode};
use protocol::store::ObjectStore;
use protocol::transport::{Purpose, Service, Transport};
use protocol::{NodeName, Revision};
use tokio::sync::Mutex;

use crate::certificate::ShownCertificate;
use crate::clock::now;
use crate::kubeconfig;

/// How long a member may take to follow: it asks for a certificate, and writes files.
const FOLLOW_DEADLINE: Duration = Duration::from_secs(15);

/// How soon a node asks again whose certificate lacks the address that it has now: clients refuse it meanwhile.
const MOVED_AGAIN_MS: u64 = 5_000;

type Failure = Box<dyn Error + Send + Sync>;

/// Who uses the node's identity, and who renews it.
pub struct Renewal {
    pub mesh: Mesh,
    pub shown: Arc<ShownCertificate>,
    pub config: NodeConfiguration,
    /// Says whom to ask.
    pub issuer: Box<dyn Fn() -> Option<NodeName> + Send + Sync>,
    /// On a server: what its API publishes of the CA, and where the key is for its kubeconfig.
    pub served: Option<(ClusterCa, Arc<dyn ObjectStore>)>,
}

struct Keeper {
    with: Renewal,
    /// With the revision as of which its CAs were told.
    identity: Mutex<(NodeIdentity, Revision)>,
}

/// Tells a member which CAs to believe as of a revision. When this succeeds it does, and has a certificate of the one that signs.
pub async fn tell(mesh: &Mesh, member: &NodeName, believed: &(Revision, String)) -> Result<(), Failure> {
    let request = Bytes::from(encode(believed)?);
    let answer = mesh.call(member, Purpose::Trust, request, FOLLOW_DEADLINE).await?;
    Ok(decode::<Result<(), String>>(&answer)??)
}

impl Renewal {
    /// Runs as long as the node does.
    pub async fn keep(self, identity: NodeIdentity) {
        let keeper = Arc::new(Keeper {
            with: self,
            identity: Mutex::new((identity, Revision::ZERO)),
        });
        keeper.with.mesh.serve(Purpose::Trust, Arc::clone(&keeper) as _);
        loop {
            let wait_ms = keeper.with.look(&mut keeper.identity.lock().await.0).await;
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        }
    }

    /// Renews what is due, and says when to look again.
    async fn look(&self, identity: &mut NodeIdentity) -> u64 {
        let has_moved = |identity: &NodeIdentity| !identity.facts.addresses.contains(&self.config.address);
        if identity.facts.renewal_due(now()) || has_moved(identity) {
            match self.renew(identity).await {
                Ok(()) => {}
                Err(reason) if identity.facts.has_expired(now()) => tracing::error!(
                    %reason,
                    "the node's certificate has run out, and the other nodes do not speak with this one: start the node process again, which says what to do"
                ),
                Err(reason) => {
                    let until = identity.facts.not_after.rfc3339();
                    tracing::warn!(%reason, %until, "the node's certificate was not renewed; this is tried again");
                }
            }
        }
        if has_moved(identity) {
            MOVED_AGAIN_MS
        } else {
            identity.facts.next_look_ms(now())
        }
    }

    async fn renew(&self, identity: &mut NodeIdentity) -> Result<(), Failure> {
        let issuer = (self.issuer)().ok_or("no server is known that could renew it")?;
        let renewed = cluster::join::renew(&self.mesh, &issuer, identity, vec![self.config.address]).await?;
        *identity = self.in_use(renewed)?;
        tracing::info!(node = %self.config.name, until = %identity.facts.not_after.rfc3339(), "the node's certificate was renewed");
        Ok(())
    }

    /// Puts an identity on the disk and to use.
    fn in_use(&self, identity: NodeIdentity) -> Result<NodeIdentity, Failure> {
        PkiDirectory::new(self.config.pki_dir()).store(&identity)?;
        self.mesh.renew(&identity)?;
        self.shown.renew(&identity)?;
        Ok(identity)
    }
}

impl Keeper {
    async fn follow(&self, request: &[u8]) -> Result<(), Failure> {
        let (revision, believed): (Revision, String) = decode(request)?;
        let (identity, known) = &mut *self.identity.lock().await;
        if revision < *known {
            return Err("a later leader has told of other CAs".into());
        }
        *known = revision;
        if identity.authority_pem != believed {
            // Refused where it would not believe its own certificate any more.
            let next = NodeIdentity::new(
                identity.certificate_pem.clone(),
                identity.key_pem.clone(),
                believed.clone(),
            )?;
            *identity = self.with.in_use(next)?;
        }
        if !identity.facts.is_signed_by(signer(&believed))? {
            self.with.renew(identity).await?;
        }
        if let Some((published, store)) = &self.with.served {
            published.replace(&believed);
            kubeconfig::follow(store.as_ref(), &self.with.config, &believed).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Service for Keeper {
    async fn call(&self, _from: &NodeName, request: Bytes) -> Bytes {
        let answer = self.follow(&request).await.map_err(|error| error.to_string());
        encode(&answer).map(Bytes::from).unwrap_or_default()
    }
}
