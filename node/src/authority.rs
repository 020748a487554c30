//! What the cluster keeps of its own in the store: the CA, and join tokens; and the admission of new machines on these.
//! The CA's key is in a resource that the API does not serve. Tokens are Secrets in kube-system, as kubeadm keeps them, so
//! that `kubectl delete secret` takes one back.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::write::WriteContext;
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::identity::succession::Succession;
use cluster::identity::{AuthorityMaterial, CertificateFacts, ClusterAuthority, Role};
use cluster::join::{
    JoinAuthority, JoinGrant, JoinRefusal, JoinRequest, TokenRecord, check_addresses, check_name, check_return,
    check_token,
};
use cluster::{Member, Membership};
use config::node::ClusterSettings;
use protocol::store::{ObjectStore, Precondition, Proposal, ProposeError, Refusal, Write};
use protocol::{Cause, Draft, Key, NodeName, Object, Uid, UnixMillis};
use serde_json::{Value, json};

use crate::clock::{now, random};

/// The resource of the CA. No kind has it: the API cannot reach it.
const AUTHORITIES: &str = "authorities.internal.actorium.io";

/// How long a token admits that a new cluster prints.
pub const FIRST_TOKEN_VALIDITY_MS: u64 = 24 * 3_600_000;

/// Why something of the cluster's own was not read or written.
#[derive(Debug, thiserror::Error)]
pub enum AdmissionError {
    /// The store did not take it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The store was not read.
    #[error(transparent)]
    Read(#[from] protocol::store::ReadError),
    /// It does not make sense.
    #[error("the cluster's own objects are damaged: {0}")]
    Malformed(String),
}

fn malformed(error: impl std::fmt::Display) -> AdmissionError {
    AdmissionError::Malformed(error.to_string())
}

/// Where the CA is.
pub fn authority_key() -> Key {
    Key::new(AUTHORITIES, "", "cluster")
}

/// Puts the CA of a new cluster into the store. A second time is no error.
pub async fn store_authority(store: &dyn ObjectStore, material: &AuthorityMaterial) -> Result<(), AdmissionError> {
    let first = Succession {
        authority: material.clone(),
        successor: None,
    };
    let write = authority_write(&first, &Uid::from_bits(random()), Precondition::Absent)?;
    match store.propose(Proposal::one(Cause::default(), write)).await {
        Ok(_) | Err(ProposeError::Refused(Refusal::AlreadyExists { .. })) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The write by which the store has the CA so.
pub(crate) fn authority_write(
    succession: &Succession,
    uid: &Uid,
    precondition: Precondition,
) -> Result<Write, AdmissionError> {
    let mut object = json!(succession);
    object["apiVersion"] = "internal.actorium.io/v1".into();
    object["kind"] = "Authority".into();
    object["metadata"] = json!({"name": "cluster", "uid": uid});
    let draft = Draft::encode(&object, Vec::new()).map_err(malformed)?;
    Ok(Write::Put {
        key: authority_key(),
        precondition,
        draft,
    })
}

/// The object that keeps the CA.
pub(crate) async fn stored_authority(store: &dyn ObjectStore) -> Result<Arc<Object>, AdmissionError> {
    let stored = store.read(&authority_key()).await?;
    stored.ok_or_else(|| malformed("the CA is missing"))
}

/// The CA, ready to issue.
pub async fn authority(store: &dyn ObjectStore) -> Result<ClusterAuthority, AdmissionError> {
    authority_of(&*stored_authority(store).await?)
}

/// The CA of the object that keeps it.
pub fn authority_of(stored: &Object) -> Result<ClusterAuthority, AdmissionError> {
    let kept: Succession = stored.parse().map_err(malformed)?;
    ClusterAuthority::load(&kept.authority).map_err(malformed)
}

/// The Secret that keeps a token: kubeadm's shape, with the secret's hash instead of the secret.
pub fn token_secret(record: &TokenRecord) -> Value {
    let data = |text: String| STANDARD.encode(text);
    let mut secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token",
        "metadata": {"name": format!("bootstrap-token-{}", record.id), "namespace": "kube-system"},
        "data": {
            "token-id": data(record.id.clone()),
            "token-secret-sha256": data(hex::encode(record.secret_sha256)),
            "description": data(record.description.clone()),
            "usage-bootstrap-authentication": data("true".to_owned()),
        },
    });
    // Without it a token admits servers, as those of earlier releases do.
    if record.role != Role::Server {
        secret["data"]["role"] = data(record.role.to_string()).into();
    }
    if let Some(at) = record.expires_at {
        secret["data"]["expiration"] = data(at.rfc3339()).into();
        secret["data"]["expiration-unix-ms"] = data(at.0.to_string()).into();
    }
    secret
}

fn token_record(secret: &Value) -> Option<TokenRecord> {
    let text = |name: &str| String::from_utf8(STANDARD.decode(secret["data"][name].as_str()?).ok()?).ok();
    let mut secret_sha256 = [0; 32];
    hex::decode_to_slice(text("token-secret-sha256")?, &mut secret_sha256).ok()?;
    let expires_at = match text("expiration-unix-ms") {
        Some(ms) => Some(UnixMillis(ms.parse().ok()?)),
        None => None,
    };
    // A role that cannot be read admits nobody.
    let role = match &secret["data"]["role"] {
        Value::Null => Role::Server,
        _ => Role::parse(&text("role")?)?,
    };
    Some(TokenRecord {
        id: text("token-id")?,
        secret_sha256,
        expires_at,
        description: text("description")?,
        role,
    })
}

/// Keeps the first token of a new cluster.
pub async fn store_token(store: &dyn ObjectStore, record: &TokenRecord) -> Result<(), AdmissionError> {
    let kind = api::kinds::find("", "v1", "secrets").ok_or_else(|| malformed("no kind Secret"))?;
    let uid = Uid::from_bits(random());
    let context = WriteContext {
        now: now(),
        new_uid: uid.as_str(),
        field_manager: "actorium",
        user: "actorium",
        groups: &[],
        ..WriteContext::default()
    };
    let written = api::write::prepare_create(kind, "kube-system", token_secret(record), &context).map_err(malformed)?;
    let draft = kind.draft(&written.object).map_err(malformed)?;
    let key = Key::new("secrets", "kube-system", format!("bootstrap-token-{}", record.id));
    let write = Write::Put {
        key,
        precondition: Precondition::None,
        draft,
    };
    store.propose(Proposal::one(Cause::default(), write)).await?;
    Ok(())
}

/// Admits machines, on any member: what it needs is in the store.
pub struct StoreAuthority {
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// Who is a member.
    pub membership: Membership,
    /// What all nodes agree on.
    pub settings: ClusterSettings,
    /// For how long the certificates are valid that it issues.
    pub validity: Duration,
}

impl StoreAuthority {
    async fn authority(&self) -> Result<ClusterAuthority, JoinRefusal> {
        let not_ready = |error: AdmissionError| JoinRefusal::NotReady {
            reason: error.to_string(),
        };
        authority(self.store.as_ref()).await.map_err(not_ready)
    }

    async fn record(&self, id: &str) -> Result<Option<TokenRecord>, JoinRefusal> {
        let key = Key::new("secrets", "kube-system", format!("bootstrap-token-{id}"));
        let stored = self.store.read(&key).await.map_err(|error| JoinRefusal::NotReady {
            reason: error.to_string(),
        })?;
        Ok(stored.and_then(|stored| token_record(&stored.value().ok()?)))
    }

    /// A worker's token gives no name that a Node has: with it came the Secrets of that one's pods.
    async fn check_node(&self, name: &NodeName) -> Result<(), JoinRefusal> {
        let stored = self.store.read(&Key::new("nodes", "", name.as_str())).await;
        let stored = stored.map_err(|error| JoinRefusal::NotReady {
            reason: error.to_string(),
        })?;
        match stored {
            None => Ok(()),
            Some(_) => Err(JoinRefusal::Name {
                reason: format!(
                    "the cluster has a Node {name}, whose name a worker's token does not give away: choose another name with --name, \
                     or delete the Node when its machine is gone for good (kubectl delete node {name})"
                ),
            }),
        }
    }

    async fn issue(
        &self,
        (name, role): (&NodeName, Role),
        signing_request: &[u8],
        addresses: &[IpAddr],
    ) -> Result<(String, String), JoinRefusal> {
        if role == Role::Worker {
            check_addresses(name, addresses, &self.membership.members())?;
        }
        let authority = self.authority().await?.valid_for(self.validity);
        let names = self.settings.api_names();
        let certificate = authority
            .issue_member(role, signing_request, (name, addresses), &names, now())
            .map_err(|error| JoinRefusal::SigningRequest {
                reason: error.to_string(),
            })?;
        Ok((certificate, authority.certificate_pem().to_owned()))
    }
}

#[async_trait]
impl JoinAuthority for StoreAuthority {
    async fn admit(&self, request: JoinRequest, earlier: Option<CertificateFacts>) -> Result<JoinGrant, JoinRefusal> {
        let record = self.record(&request.token_id).await?;
        check_token(record.as_ref(), &request, now())?;
        let members = self.membership.members();
        check_name(&request, &members)?;
        let role = record.map(|record| record.role).unwrap_or_default();
        match &earlier {
            Some(earlier) => check_return(&request, earlier, role, self.authority().await?.certificate_pem())?,
            None if role == Role::Worker => self.check_node(&request.name).await?,
            None => {}
        }
        let (certificate_pem, authority_pem) = self
            .issue((&request.name, role), &request.signing_request, &request.addresses)
            .await?;
        // A worker hears of the cluster from its servers: it is doubted what other workers say.
        let is_told = |member: &&Member| role == Role::Server || member.facts.https_address.is_some();
        let live = members.iter().filter(|member| member.status.is_live()).filter(is_told);
        Ok(JoinGrant {
            certificate_pem,
            authority_pem,
            members: live.map(|member| (member.name.clone(), member.address)).collect(),
            settings: self.settings.clone(),
            raft_id: (random() as u64).max(1),
        })
    }

    async fn renew(
        &self,
        member: (&NodeName, Role),
        signing_request: Vec<u8>,
        addresses: Vec<IpAddr>,
    ) -> Result<String, JoinRefusal> {
        Ok(self.issue(member, &signing_request, &addresses).await?.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_its_secret() {
        let record = TokenRecord {
            id: "abc".into(),
            secret_sha256: [7; 32],
            expires_at: Some(UnixMillis(1_800_000_000_123)),
            description: "first".into(),
            role: Role::Worker,
        };
        assert_eq!(token_record(&token_secret(&record)), Some(record.clone()));
        let endless = TokenRecord {
            expires_at: None,
            role: Role::Server,
            ..record
        };
        let mut secret = token_secret(&endless);
        assert!(secret["data"]["role"].is_null(), "as earlier releases write it");
        assert_eq!(token_record(&secret), Some(endless));
        secret["data"]["role"] = STANDARD.encode("king").into();
        assert_eq!(token_record(&secret), None);
        assert_eq!(token_record(&json!({"data": {"token-id": "eA=="}})), None);
    }
}
