//! Tokens that the cluster did not make: those of OpenID Connect issuers, whose keys are fetched here, and those that a webhook knows.
//! `issuer` asks for them when a token is none of the cluster's own. What a token says is `access::oidc`'s business.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use access::User;
use access::oidc::{Authenticator, IdentityToken, KeySet, OidcError};
use access::user::ALL_AUTHENTICATED;
use bytes::Bytes;
use http_body_util::Full;
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use protocol::UnixMillis;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::outgoing::address::of_host;
use crate::outgoing::https::{Destination, Https};
use crate::outgoing::receiver::Receiver;
use crate::outgoing::trust::{Anchors, Trust};

/// How long an issuer's server may take, and how much it may say.
const FETCH_MAX: Duration = Duration::from_secs(30);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// How soon an issuer is asked again, for keys that it may have by now.
const FETCH_PAUSE: Duration = Duration::from_secs(10);
/// For how long a token's user is remembered that an issuer named, as in kube-apiserver.
const REMEMBERED: Duration = Duration::from_secs(10);
/// How many tokens are remembered.
const TOKENS_MAX: usize = 4096;
/// The first pause between two questions to the webhook.
const WEBHOOK_BACKOFF: Duration = Duration::from_millis(500);

/// A webhook that knows tokens.
pub struct TokenWebhook {
    /// Its server.
    pub receiver: Receiver,
    /// `v1` or `v1beta1`: the version of the TokenReview that it understands.
    pub version: String,
    /// For how long its answers hold.
    pub cache_ttl: Duration,
    /// Random bits for pauses.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
}

/// An issuer, and what is known of its keys.
struct Issuer {
    authenticator: Authenticator,
    trust: Arc<Trust>,
    keys: tokio::sync::Mutex<Fetched>,
}

#[derive(Default)]
struct Fetched {
    keys: Option<Arc<KeySet>>,
    at: Option<Instant>,
    failure: String,
}

/// Who a token stands for, by its SHA-256, and until when that counts.
type Remembered = LruCache<[u8; 32], (Instant, User)>;

/// Everybody who vouches for others.
#[derive(Default)]
pub struct ForeignTokens {
    issuers: RwLock<Arc<Vec<Issuer>>>,
    webhook: Option<TokenWebhook>,
    https: Https,
    remembered: Option<Mutex<Remembered>>,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

impl ForeignTokens {
    /// These issuers, and this webhook.
    pub fn new(authenticators: Vec<Authenticator>, webhook: Option<TokenWebhook>) -> ForeignTokens {
        let most = NonZeroUsize::new(TOKENS_MAX).map(LruCache::new);
        let known = ForeignTokens {
            webhook,
            remembered: most.map(Mutex::new),
            ..ForeignTokens::default()
        };
        known.replace(authenticators);
        known
    }

    /// Other issuers from now on.
    pub fn replace(&self, authenticators: Vec<Authenticator>) {
        let issuer = |authenticator: Authenticator| {
            let pem = authenticator.authority_pem.clone();
            let anchors = pem.map_or(Anchors::Machine, |pem| Anchors::Bundle(pem.into_bytes()));
            Issuer {
                authenticator,
                trust: Arc::new(Trust::new(anchors, None)),
                keys: tokio::sync::Mutex::default(),
            }
        };
        *self.issuers.write() = Arc::new(authenticators.into_iter().map(issuer).collect());
        if let Some(remembered) = &self.remembered {
            remembered.lock().clear();
        }
    }

    /// Whom a token names; `None` where nobody is asked about it.
    pub async fn user(&self, token: &str, audiences: &[String], now: UnixMillis) -> Option<Result<User, String>> {
        let issuers = Arc::clone(&self.issuers.read());
        if issuers.is_empty() && self.webhook.is_none() {
            return None;
        }
        let digest = Sha256::digest([token, &audiences.join(" ")].join("\n")).into();
        if let Some((until, user)) = self
            .remembered
            .as_ref()
            .and_then(|known| known.lock().get(&digest).cloned())
            && Instant::now() < until
        {
            return Some(Ok(user));
        }
        let read = IdentityToken::read(token).ok();
        let known = read.as_ref().and_then(|read| {
            let issuer = issuers.iter().find(|known| known.authenticator.issuer == read.issuer());
            issuer.map(|issuer| (issuer, read))
        });
        let judged = match known {
            Some((issuer, read)) => Some(self.of_issuer(issuer, read, now).await),
            None => None,
        };
        let judged = match (judged, &self.webhook) {
            (Some(Ok(found)), _) => Ok(found),
            (_, Some(webhook)) => self.of_webhook(webhook, token, audiences).await,
            (judged, None) => judged?,
        };
        Some(judged.map(|(user, holds)| {
            if let Some(remembered) = &self.remembered {
                remembered.lock().put(digest, (Instant::now() + holds, user.clone()));
            }
            user
        }))
    }

    async fn of_issuer(
        &self,
        issuer: &Issuer,
        token: &IdentityToken<'_>,
        now: UnixMillis,
    ) -> Result<(User, Duration), String> {
        let keys = self.keys(issuer, None).await?;
        let mut judged = issuer.authenticator.user(token, &keys, now);
        if judged == Err(OidcError::Signature) {
            // It may be signed by a key that the issuer did not have when it was asked last.
            let later = self.keys(issuer, Some(&keys)).await?;
            judged = issuer.authenticator.user(token, &later, now);
        }
        let (user, until) = judged.map_err(|error| error.to_string())?;
        Ok((user, REMEMBERED.min(Duration::from_millis(until.since_ms(now)))))
    }

    /// The issuer's keys; others than `known`, if it has others and was not asked just now.
    async fn keys(&self, issuer: &Issuer, known: Option<&Arc<KeySet>>) -> Result<Arc<KeySet>, String> {
        let mut fetched = issuer.keys.lock().await;
        let is_new = |keys: &&Arc<KeySet>| known.is_none_or(|known| !Arc::ptr_eq(known, keys));
        if let Some(keys) = fetched.keys.as_ref().filter(is_new) {
            return Ok(Arc::clone(keys));
        }
        if fetched.at.is_none_or(|at| at.elapsed() >= FETCH_PAUSE) {
            fetched.at = Some(Instant::now());
            match self.fetch(issuer).await {
                Ok(keys) => fetched.keys = Some(Arc::new(keys)),
                Err(failure) => {
                    let url = &issuer.authenticator.issuer;
                    tracing::warn!(issuer = %url, %failure, "an issuer's keys cannot be fetched: its tokens may be refused");
                    fetched.failure = failure;
                }
            }
        }
        let told = || format!("oidc: the issuer's keys are not known: {}", fetched.failure);
        fetched.keys.clone().ok_or_else(told)
    }

    async fn fetch(&self, issuer: &Issuer) -> Result<KeySet, String> {
        let url = &issuer.authenticator.issuer;
        let usual = || format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'));
        let place = issuer.authenticator.discovery_url.clone().unwrap_or_else(usual);
        let document = self.get(&place, &issuer.trust).await?;
        let discovery: Discovery = serde_json::from_slice(&document).map_err(|error| format!("{place}: {error}"))?;
        if discovery.issuer != *url {
            return Err(format!(
                "{place} is of the issuer {:?}, not of {url:?}",
                discovery.issuer
            ));
        }
        let keys = self.get(&discovery.jwks_uri, &issuer.trust).await?;
        KeySet::parse(&keys).map_err(|error| format!("{}: {error}", discovery.jwks_uri))
    }

    async fn get(&self, url: &str, trust: &Arc<Trust>) -> Result<Bytes, String> {
        let failed = |reason: &dyn std::fmt::Display| format!("{url}: {reason}");
        let read: http::Uri = url.parse().map_err(|error| failed(&error))?;
        let host = read.host().filter(|_| read.scheme_str() == Some("https"));
        let host = host.ok_or_else(|| failed(&"it does not begin with https://"))?;
        let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let port = read.port_u16().unwrap_or(443);
        let destination = Destination {
            addresses: of_host(&name, port).await.map_err(|error| failed(&error))?,
            server_name: name,
            trust: Arc::clone(trust),
        };
        let authority = read.authority().map_or(host, |authority| authority.as_str());
        let request = http::Request::get(read.path_and_query().map_or("/", |path| path.as_str()))
            .header("host", authority)
            .header("accept", "application/json")
            .body(Full::new(Bytes::new()))
            .map_err(|error| failed(&error))?;
        let asked = self
            .https
            .exchange(&destination, request, FETCH_MAX, DOCUMENT_BYTES_MAX)
            .await;
        let (head, body) = asked.map_err(|error| failed(&error))?;
        match head.status.as_u16() {
            200 => Ok(body),
            status => Err(failed(&format!("the server answered {status}"))),
        }
    }

    async fn of_webhook(
        &self,
        webhook: &TokenWebhook,
        token: &str,
        audiences: &[String],
    ) -> Result<(User, Duration), String> {
        let question = json!({
            "apiVersion": format!("authentication.k8s.io/{}", webhook.version), "kind": "TokenReview",
            "metadata": {"creationTimestamp": null}, "spec": {"token": token, "audiences": audiences}, "status": {"user": {}},
        });
        let document = Bytes::from(question.to_string());
        let answer = webhook
            .receiver
            .post(&self.https, document, WEBHOOK_BACKOFF, &*webhook.random)
            .await
            .map_err(|error| format!("the token webhook does not answer: {error}"))?;
        let answer: Value = serde_json::from_slice(&answer).map_err(|error| format!("the token webhook: {error}"))?;
        let user = reviewed(&answer["status"], audiences)?;
        Ok((user, webhook.cache_ttl))
    }
}

/// Whom the status of a TokenReview names.
fn reviewed(status: &Value, audiences: &[String]) -> Result<User, String> {
    if status["authenticated"] != true {
        let why = status["error"].as_str().filter(|why| !why.is_empty());
        return Err(why.unwrap_or("the token webhook does not know the token").to_owned());
    }
    // A webhook that knows nothing of audiences vouches for the API's own.
    if let Some(named) = status["audiences"].as_array().filter(|named| !named.is_empty())
        && !named
            .iter()
            .filter_map(Value::as_str)
            .any(|named| audiences.iter().any(|wanted| wanted == named))
    {
        return Err("the token webhook vouches for other audiences".to_owned());
    }
    let mut user: User = serde_json::from_value(status["user"].clone())
        .map_err(|error| format!("the token webhook names a user that is none: {error}"))?;
    if user.name.is_empty() {
        return Err("the token webhook names a user without a name".to_owned());
    }
    if !user.groups.iter().any(|group| group == ALL_AUTHENTICATED) {
        user.groups.push(ALL_AUTHENTICATED.to_owned());
    }
    let extra = std::mem::take(&mut user.extra);
    user.extra = extra
        .into_iter()
        .map(|(key, values)| (key.to_lowercase(), values))
        .collect::<BTreeMap<_, _>>();
    Ok(user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_review_names_a_user_for_the_audiences_that_were_asked_for() {
        let judged = |status: Value| reviewed(&status, &["api".to_owned()]);
        let user = judged(
            json!({"authenticated": true, "user": {"username": "ann", "groups": ["dev"], "extra": {"Team": ["a"]}}}),
        );
        let user = user.unwrap();
        assert_eq!((user.name.as_str(), user.groups.len()), ("ann", 2));
        assert!(user.extra.contains_key("team"));
        for (status, expected) in [
            (json!({"authenticated": false, "error": "it is over"}), "it is over"),
            (json!({}), "does not know"),
            (json!({"authenticated": true, "user": {}}), "without a name"),
            (
                json!({"authenticated": true, "audiences": ["x"], "user": {"username": "ann"}}),
                "other audiences",
            ),
        ] {
            assert!(judged(status).unwrap_err().contains(expected));
        }
    }
}
