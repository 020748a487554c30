//! The cluster's issuer of ServiceAccount tokens: its key in the store, and the tokens that it signs and knows again. What a
//! token says is `access`' business.
//!
//! The keys are in `signing_keys`.

use std::sync::Arc;

use access::User;
use access::token::{
    Bearer, BindingKind, BootstrapError, Issue, IssuePolicy, LiveObject, TokenAsked, TokenBinding, TokenError,
    VerifiedTokens, discovery_document, key_set, respond, sign,
};
use api::access::Access;
use api::status::Status;
use parking_lot::Mutex;
use protocol::store::ObjectStore;
use protocol::{Key, Object, UnixMillis};
use serde_json::Value;

use crate::request::ApiResponse;
use crate::stored::read_status;
use crate::tokens::bearers::{Bearers, Believed, read_all};
use crate::tokens::foreign_tokens::ForeignTokens;
use crate::tokens::signing_keys::{SigningKey, SigningKeys};

/// How many verified tokens are remembered, about 1 KiB each.
const VERIFIED_MAX: usize = 4096;

/// Who issues, as tokens name it.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// Why a bearer is not believed.
#[derive(Debug, thiserror::Error)]
pub enum TokenRefusal {
    /// A token that the cluster signed, or should have.
    #[error(transparent)]
    Signed(#[from] TokenError),
    /// A bootstrap token.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// A token of somebody else's.
    #[error("{0}")]
    Foreign(String),
}

/// The issuer on this node.
pub struct Issuer {
    store: Arc<dyn ObjectStore>,
    policy: IssuePolicy,
    keys: SigningKeys,
    /// Tokens whose signature was good, by the keys of then.
    verified: Mutex<(String, VerifiedTokens)>,
    bearers: Bearers,
    foreign: Arc<ForeignTokens>,
}

/// What a token is bound to, as it was found.
type Judged = Vec<(Key, Option<Arc<Object>>)>;

impl Issuer {
    /// Reads or makes the key when it is first needed. `foreign` knows the tokens that are none of the cluster's.
    pub fn new(store: Arc<dyn ObjectStore>, foreign: Arc<ForeignTokens>) -> Issuer {
        Issuer {
            keys: SigningKeys::new(Arc::clone(&store)),
            store,
            policy: IssuePolicy {
                issuer: ISSUER.to_owned(),
                audiences: vec![ISSUER.to_owned()],
                seconds_max: None,
                extend: true,
            },
            verified: Mutex::new((String::new(), VerifiedTokens::new(VERIFIED_MAX))),
            bearers: Bearers::default(),
            foreign,
        }
    }

    /// The key that signs.
    pub async fn key(&self) -> Result<Arc<SigningKey>, Status> {
        Ok(Arc::clone(&self.keys.present().await?.signing))
    }

    /// Those who change the keys.
    pub fn signing_keys(&self) -> &SigningKeys {
        &self.keys
    }

    /// Answers a TokenRequest for an account. `on_node` is where the pod is that the token is to be bound to, if the caller
    /// knows it: everything is then read at the same time.
    pub async fn request(
        &self,
        (namespace, account): (&str, &str),
        body: &Value,
        id: &str,
        now: UnixMillis,
        on_node: Option<&str>,
    ) -> Result<(Value, Vec<String>), Status> {
        let accounts = api::kinds::find("", "v1", "serviceaccounts").ok_or_else(Status::no_such_resource)?;
        let asked = TokenAsked::read(body, &self.policy)?;
        let bound = async {
            match &asked.bound {
                Some(bound) => {
                    let place = if bound.kind == BindingKind::Node { "" } else { namespace };
                    self.object(bound.kind.resource(), place, &bound.name).await
                }
                None => Ok(None),
            }
        };
        let node = async {
            match on_node {
                Some(name) => self.object("nodes", "", name).await,
                None => Ok(None),
            }
        };
        let (stored, bound, node) = futures::join!(self.object("serviceaccounts", namespace, account), bound, node);
        let (stored, bound, mut node) = (stored?, bound?, node?);
        let stored = stored.ok_or_else(|| Status::not_found(accounts, account))?;
        let named = bound
            .as_ref()
            .map(|bound| bound.at(&["spec"]).text("nodeName").to_owned());
        let named = named.filter(|name| !name.is_empty());
        if named.as_deref() != on_node {
            node = match &named {
                Some(name) => self.object("nodes", "", name).await?,
                None => None,
            };
        }
        let claims = asked.claims(
            &self.policy,
            &Issue {
                account: &stored,
                bound: bound.as_ref(),
                node: node.as_ref(),
                id,
                now,
            },
        )?;
        let key = self.key().await?;
        let token = sign(&claims, key.as_ref()).ok_or_else(|| Status::internal("the token was not signed"))?;
        let warnings = asked.warnings.clone();
        Ok((respond(body, &asked, &token, now), warnings))
    }

    /// OpenID's discovery document. `address` is where this node's API is reached.
    pub fn discovery(&self, address: &str) -> ApiResponse {
        let document = discovery_document(&self.policy.issuer, &format!("https://{address}"));
        ApiResponse::value(200, &document)
    }

    /// The public keys, by which others verify tokens.
    pub async fn keys(&self) -> Result<ApiResponse, Status> {
        let keys = self.keys.present().await?;
        Ok(ApiResponse {
            content_type: "application/jwk-set+json".into(),
            ..ApiResponse::value(200, &key_set(&keys.all()))
        })
    }

    /// Who a token proves its bearer to be, and for which of the wanted audiences. None wanted means the API's own.
    pub async fn authenticate(
        &self,
        token: &str,
        wanted: &[String],
        now: UnixMillis,
    ) -> Result<Result<(User, Vec<String>), TokenRefusal>, Status> {
        let refusal = match self.authenticate_own(token, wanted, now).await? {
            Ok(known) => return Ok(Ok(known)),
            Err(refusal) => refusal,
        };
        // Others vouch for users of this API, whatever their tokens say of audiences.
        let is_wanted = |own: &&String| wanted.is_empty() || wanted.contains(own);
        let audiences: Vec<String> = self.policy.audiences.iter().filter(is_wanted).cloned().collect();
        if audiences.is_empty() {
            return Ok(Err(refusal));
        }
        Ok(match self.foreign.user(token, &audiences, now).await {
            None => Err(refusal),
            Some(Ok(user)) => Ok((user, audiences)),
            Some(Err(why)) => Err(TokenRefusal::Foreign(why)),
        })
    }

    async fn authenticate_own(
        &self,
        token: &str,
        wanted: &[String],
        now: UnixMillis,
    ) -> Result<Result<(User, Vec<String>), TokenRefusal>, Status> {
        if !wanted.is_empty() {
            let judged = self.judge(token, wanted, now).await?;
            return Ok(judged.map(|(believed, _)| (believed.user, believed.audiences)));
        }
        let recalled = self.bearers.recall(self.store.as_ref(), token, now).await;
        if let Some(believed) = recalled.map_err(read_status)? {
            return Ok(Ok((believed.user, believed.audiences)));
        }
        let judged = self.judge(token, &self.policy.audiences, now).await?;
        Ok(judged.map(|(believed, objects)| {
            // Nothing lasts of a bootstrap token: its Secret says when it ends.
            if !objects.is_empty() {
                self.bearers.keep(token, &believed, &objects, now);
            }
            (believed.user, believed.audiences)
        }))
    }

    async fn judge(
        &self,
        token: &str,
        wanted: &[String],
        now: UnixMillis,
    ) -> Result<Result<(Believed, Judged), TokenRefusal>, Status> {
        let bearer = match self.read(token).await? {
            Ok(bearer) => bearer,
            Err(error) => return Ok(Err(error.into())),
        };
        let own = || self.policy.audiences.clone();
        match bearer {
            Bearer::Account(claims) => {
                let audiences = match claims.check(&[&self.policy.issuer], wanted, now) {
                    Ok(audiences) => audiences,
                    Err(error) => return Ok(Err(error.into())),
                };
                let judged = self.found(claims.bindings()).await?;
                let live = judged.iter().map(|(_, object)| live(object.as_deref()));
                let live = live.collect::<Result<Vec<_>, _>>()?;
                if let Err(error) = claims.check_objects(&live, now) {
                    return Ok(Err(error.into()));
                }
                if let Some(stale) = claims.stale(now) {
                    tracing::debug!(text = %stale.text, "a token outlived the time that it was asked for");
                }
                let user = claims.user();
                Ok(Ok((Believed { user, audiences }, judged)))
            }
            Bearer::Legacy(claims) => {
                let judged = self.found(claims.bindings()).await?;
                let object = |index: usize| judged.get(index).and_then(|(_, object)| object.as_deref());
                let (account, secret) = (live(object(0))?, object(1).map(Object::value).transpose());
                let secret = secret.map_err(Status::internal)?;
                if let Err(error) = claims.check_objects(token, account.as_ref(), secret.as_ref(), now) {
                    return Ok(Err(error.into()));
                }
                let (user, audiences) = (claims.user(), own());
                Ok(Ok((Believed { user, audiences }, judged)))
            }
            Bearer::Bootstrap(token) => {
                let secret = self.object("secrets", "kube-system", &token.secret_name()).await?;
                let user = token.authenticate(secret.as_ref(), now).map_err(TokenRefusal::from);
                let audiences = own();
                Ok(user.map(|user| (Believed { user, audiences }, Vec::new())))
            }
        }
    }

    /// A token by its sort, its signature verified once.
    async fn read(&self, token: &str) -> Result<Result<Bearer, TokenError>, Status> {
        let keys = self.keys.present().await?;
        {
            let mut verified = self.verified.lock();
            if verified.0 != keys.revision {
                // A key may be gone that had signed some of them.
                *verified = (keys.revision.clone(), VerifiedTokens::new(VERIFIED_MAX));
            }
            if let Some(known) = verified.1.known(token) {
                return Ok(Ok(known));
            }
        }
        let mut bearer = Bearer::read(token, &keys.all());
        if bearer == Err(TokenError::Signature) {
            // Another server may sign with a key that is not known here as yet.
            bearer = Bearer::read(token, &self.keys.anew().await?.all());
        }
        if let Ok(bearer) = &bearer {
            self.verified.lock().1.keep(token, bearer);
        }
        Ok(bearer)
    }

    /// The objects that a token is bound to, as they are.
    async fn found(&self, bindings: impl IntoIterator<Item = TokenBinding>) -> Result<Judged, Status> {
        let key = |binding: TokenBinding| Key::new(binding.resource, binding.namespace, binding.name);
        let keys: Vec<Key> = bindings.into_iter().map(key).collect();
        let found = read_all(self.store.as_ref(), keys.iter()).await.map_err(read_status)?;
        Ok(keys.into_iter().zip(found).collect())
    }

    async fn object(&self, resource: &str, namespace: &str, name: &str) -> Result<Option<Value>, Status> {
        let stored = self
            .store
            .read(&Key::new(resource, namespace, name))
            .await
            .map_err(read_status)?;
        stored
            .map(|stored| stored.value().map_err(Status::internal))
            .transpose()
    }
}

/// What of an object a token depends on.
fn live(object: Option<&Object>) -> Result<Option<LiveObject>, Status> {
    let Some(object) = object else { return Ok(None) };
    let deleting_since = match object.header.deleting {
        true => {
            let value = object.value().map_err(Status::internal)?;
            api::time::parse(value.at(&["metadata"]).text("deletionTimestamp"))
        }
        false => None,
    };
    Ok(Some(LiveObject {
        uid: object.header.uid.to_string(),
        deleting_since,
    }))
}
