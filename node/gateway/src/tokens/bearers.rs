//! Bearers of ServiceAccounts' tokens who were believed a moment ago. A token is good as long as what it is bound to is there: its
//! account, and a pod, a Secret or a node. That is asked at every use, so that a token which is revoked proves nothing from
//! then on; but an object whose revision is the same need not be judged again, nor the token.

use std::num::NonZeroUsize;
use std::sync::Arc;

use access::User;
use futures::future::join_all;
use lru::LruCache;
use parking_lot::Mutex;
use protocol::store::{ObjectStore, ReadError};
use protocol::{Key, Object, Revision, UnixMillis};
use sha2::{Digest, Sha256};

/// For how long a bearer is remembered, as kube-apiserver does. A token that runs out meanwhile is good for as long.
const REMEMBERED_MS: u64 = 10_000;

/// How many are remembered, about 2 KiB each.
const BEARERS_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// Who a token proves its bearer to be, to this API.
#[derive(Clone, Debug)]
pub struct Believed {
    /// Who.
    pub user: User,
    /// Of the API's audiences, those of the token.
    pub audiences: Vec<String>,
}

struct Entry {
    believed: Believed,
    /// What the token is bound to, as it was judged.
    objects: Vec<(Key, Revision)>,
    until: UnixMillis,
}

/// What is remembered, by the tokens' digests: the tokens themselves are not kept.
pub struct Bearers(Mutex<LruCache<[u8; 32], Arc<Entry>>>);

impl Default for Bearers {
    fn default() -> Bearers {
        Bearers(Mutex::new(LruCache::new(BEARERS_MAX)))
    }
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

impl Bearers {
    /// Who bears the token, if that was found out a moment ago and nothing that it rests on has changed.
    pub async fn recall(
        &self,
        store: &dyn ObjectStore,
        token: &str,
        now: UnixMillis,
    ) -> Result<Option<Believed>, ReadError> {
        let digest = digest(token);
        let known = self.0.lock().get(&digest).cloned();
        let Some(entry) = known.filter(|entry| now < entry.until) else {
            return Ok(None);
        };
        let keys = entry.objects.iter().map(|(key, _)| key);
        let found = read_all(store, keys).await?;
        let same = |((_, judged), found): (&(Key, Revision), &Option<Arc<Object>>)| {
            found.as_ref().is_some_and(|object| object.header.revision == *judged)
        };
        if entry.objects.iter().zip(&found).all(same) {
            return Ok(Some(entry.believed.clone()));
        }
        self.0.lock().pop(&digest);
        Ok(None)
    }

    /// Remembers a bearer. One whose token rests on an object that is being deleted is not: its grace ends by the clock.
    pub fn keep(&self, token: &str, believed: &Believed, judged: &[(Key, Option<Arc<Object>>)], now: UnixMillis) {
        let lasting = |(key, object): &(Key, Option<Arc<Object>>)| {
            let object = object.as_ref().filter(|object| !object.header.deleting)?;
            Some((key.clone(), object.header.revision))
        };
        let Some(objects) = judged.iter().map(lasting).collect() else {
            return;
        };
        let entry = Entry {
            believed: believed.clone(),
            objects,
            until: now.plus_ms(REMEMBERED_MS),
        };
        self.0.lock().put(digest(token), Arc::new(entry));
    }
}

/// Reads objects at the same time.
pub async fn read_all<'k>(
    store: &dyn ObjectStore,
    keys: impl Iterator<Item = &'k Key>,
) -> Result<Vec<Option<Arc<Object>>>, ReadError> {
    let reads = join_all(keys.map(|key| store.read(key))).await;
    reads.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use protocol::store::{Precondition, Proposal, Write};
    use protocol::{Cause, Draft};
    use serde_json::json;
    use store::MemoryStore;

    use super::*;

    async fn written(store: &MemoryStore, key: &Key, labels: serde_json::Value) -> Option<Arc<Object>> {
        let draft = json!({"metadata": {"name": &*key.name, "uid": "u", "labels": labels}});
        let write = Write::Put {
            key: key.clone(),
            precondition: Precondition::None,
            draft: Draft::encode(&draft, Vec::new()).unwrap(),
        };
        store.propose(Proposal::one(Cause(1), write)).await.unwrap();
        store.read(key).await.unwrap()
    }

    #[tokio::test]
    async fn a_bearer_is_recalled_for_seconds_and_while_nothing_has_changed() {
        let (store, bearers, now) = (MemoryStore::new(), Bearers::default(), UnixMillis(1_000_000));
        let key = Key::new("serviceaccounts", "d", "web");
        let believed = Believed {
            user: User::service_account("d", "web", "u"),
            audiences: vec!["https://i".to_owned()],
        };
        let recalled = async |token: &str, now: UnixMillis| {
            let recalled = bearers.recall(store.as_ref(), token, now).await.unwrap();
            recalled.map(|believed| believed.user.name)
        };
        let judged = [(key.clone(), written(&store, &key, json!({})).await)];
        bearers.keep("T", &believed, &judged, now);
        assert_eq!(recalled("T", now).await.as_deref(), Some("system:serviceaccount:d:web"));
        assert_eq!(recalled("U", now).await, None);
        assert_eq!(recalled("T", now.plus_ms(REMEMBERED_MS)).await, None);
        let again = [(key.clone(), written(&store, &key, json!({"a": "b"})).await)];
        assert_eq!(recalled("T", now).await, None, "it is another revision");
        bearers.keep("T", &believed, &again, now);
        assert!(recalled("T", now).await.is_some());
        let delete = Write::Delete {
            key: key.clone(),
            precondition: Precondition::None,
        };
        store.propose(Proposal::one(Cause(1), delete)).await.unwrap();
        assert_eq!(recalled("T", now).await, None, "it is gone");
    }
}
