//! Asks the operator's server about the images of pods, for the admission plugin ImagePolicyWebhook, and remembers what it said.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admission::Attributes;
use admission::image_policy::{AUDIT_PREFIX, FAILED_OPEN, ImagePolicyConfiguration, ImageVerdict, question};
use api::access::object_mut;
use api::status::Status;
use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::Value;

use crate::doorway::audit::Notes;
use crate::outgoing::https::Https;
use crate::outgoing::receiver::Receiver;

/// How many answers are remembered.
const ANSWERS_MAX: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// The server, and what it said.
pub struct ImagePolicy {
    receiver: Receiver,
    configuration: ImagePolicyConfiguration,
    random: Arc<dyn Fn() -> u128 + Send + Sync>,
    https: Https,
    answers: Mutex<LruCache<String, (Instant, ImageVerdict)>>,
}

impl std::fmt::Debug for ImagePolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ImagePolicy({:?})", self.receiver)
    }
}

impl ImagePolicy {
    /// Nothing was asked yet.
    pub fn new(
        receiver: Receiver,
        configuration: ImagePolicyConfiguration,
        random: Arc<dyn Fn() -> u128 + Send + Sync>,
    ) -> ImagePolicy {
        ImagePolicy {
            receiver,
            configuration,
            random,
            https: Https::default(),
            answers: Mutex::new(LruCache::new(ANSWERS_MAX)),
        }
    }

    /// Judges the images that a request brings.
    ///
    /// # Errors
    ///
    /// The server refuses them, or says nothing.
    pub async fn judge(&self, attributes: &Attributes<'_>, pod: &mut Value, notes: &Notes) -> Result<(), Status> {
        let Some(question) = question(attributes, pod) else {
            return Ok(());
        };
        let key = question["spec"].to_string();
        let known = self
            .answers
            .lock()
            .get(&key)
            .filter(|(until, _)| *until > Instant::now())
            .cloned();
        let verdict = match known {
            Some((_, verdict)) => verdict,
            None => match self.ask(&question).await {
                Ok(answer) => self.remember(key, ImageVerdict::of(&answer)),
                Err(why) if self.configuration.default_allow => {
                    tracing::warn!(why, "the image policy's server does not answer; the pod passes");
                    notes.add(vec![(format!("{AUDIT_PREFIX}failed-open"), "true".to_owned())]);
                    object_mut(object_mut(pod, "metadata"), "annotations")[FAILED_OPEN] = "true".into();
                    return Ok(());
                }
                Err(why) => return Err(attributes.forbidden(why)),
            },
        };
        notes.add(verdict.annotations);
        match verdict.refusal {
            Some(why) => Err(attributes.forbidden(why)),
            None => Ok(()),
        }
    }

    fn remember(&self, key: String, verdict: ImageVerdict) -> ImageVerdict {
        let validity = match verdict.refusal {
            None => self.configuration.allow_ttl,
            Some(_) => self.configuration.deny_ttl,
        };
        if validity > Duration::ZERO {
            self.answers
                .lock()
                .put(key, (Instant::now() + validity, verdict.clone()));
        }
        verdict
    }

    async fn ask(&self, question: &Value) -> Result<Value, String> {
        let document = Bytes::from(question.to_string());
        let backoff = self.configuration.retry_backoff;
        let answer = self.receiver.post(&self.https, document, backoff, &*self.random).await;
        serde_json::from_slice(&answer.map_err(|why| why.to_string())?).map_err(|error| error.to_string())
    }
}
