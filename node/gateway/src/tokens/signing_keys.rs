//! The keys of ServiceAccounts' tokens: one signs, and older ones are believed as long as they are kept. They are one `cluster_secret`, which
//! every server reads again from time to time, and when a token names a key that it does not know.

use std::sync::Arc;
use std::time::{Duration, Instant};

use access::token::TokenKey;
use api::access::Access;
use api::status::Status;
use cluster::identity::ServiceAccountKey;
use parking_lot::Mutex;
use protocol::store::ObjectStore;
use serde_json::{Map, Value};

use crate::stored::cluster_secret;

/// How long a server signs with what it has read.
const READ_FOR: Duration = Duration::from_secs(60);
/// How soon it reads again because of a token that it does not know.
const READ_AGAIN: Duration = Duration::from_secs(1);

/// A key as `access` needs it.
pub struct SigningKey {
    key: ServiceAccountKey,
    pem: String,
}

impl SigningKey {
    fn of(pem: &str) -> Result<Arc<SigningKey>, Status> {
        let key = ServiceAccountKey::from_pem(pem).map_err(Status::internal)?;
        let pem = pem.to_owned();
        Ok(Arc::new(SigningKey { key, pem }))
    }
}

impl TokenKey for SigningKey {
    fn key_id(&self) -> &str {
        self.key.key_id()
    }

    fn public_pem(&self) -> &str {
        self.key.public_pem()
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.key.sign(message).ok()
    }

    fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        self.key.verifies(message, signature)
    }
}

/// The keys as they were read.
pub struct HeldKeys {
    /// The one that signs.
    pub signing: Arc<SigningKey>,
    older: Vec<Arc<SigningKey>>,
    /// The revision of what was read: another one means other keys.
    pub revision: String,
    read: Value,
    at: Instant,
}

impl HeldKeys {
    fn of(read: Value) -> Result<HeldKeys, Status> {
        let older = read.items("older").iter().filter_map(Value::as_str);
        Ok(HeldKeys {
            signing: SigningKey::of(read.text("key"))?,
            older: older.map(SigningKey::of).collect::<Result<_, _>>()?,
            revision: read.at(&["metadata"]).text("resourceVersion").to_owned(),
            at: Instant::now(),
            read,
        })
    }

    /// All whose tokens are believed, the signing one first.
    pub fn all(&self) -> Vec<&dyn TokenKey> {
        let keys = std::iter::once(&self.signing).chain(&self.older);
        keys.map(|key| key.as_ref() as &dyn TokenKey).collect()
    }
}

/// The keys on this server.
pub struct SigningKeys {
    store: Arc<dyn ObjectStore>,
    held: Mutex<Option<Arc<HeldKeys>>>,
}

impl SigningKeys {
    /// Reads or makes them when they are first needed.
    pub fn new(store: Arc<dyn ObjectStore>) -> SigningKeys {
        let held = Mutex::new(None);
        SigningKeys { store, held }
    }

    /// The keys, read within the last minute.
    pub async fn present(&self) -> Result<Arc<HeldKeys>, Status> {
        self.within(READ_FOR).await
    }

    /// The keys, read within the last second.
    pub async fn anew(&self) -> Result<Arc<HeldKeys>, Status> {
        self.within(READ_AGAIN).await
    }

    async fn within(&self, age: Duration) -> Result<Arc<HeldKeys>, Status> {
        let known = self.held.lock().clone();
        if let Some(known) = known.filter(|known| known.at.elapsed() < age) {
            return Ok(known);
        }
        let read = cluster_secret::read_or_make(self.store.as_ref(), "service-accounts", "IssuerKey", || {
            let pem = ServiceAccountKey::generate_pem().map_err(Status::internal)?;
            Ok(Map::from_iter([("key".to_owned(), pem.into())]))
        });
        let held = Arc::new(HeldKeys::of(read.await?)?);
        *self.held.lock() = Some(Arc::clone(&held));
        Ok(held)
    }

    /// Signs with a new key from now on; the others do so within a minute. What the earlier ones have signed is believed on. Yields the new
    /// one's id.
    ///
    /// # Errors
    ///
    /// Somebody else changes them at the same time, or the store does not take it.
    pub async fn rotate(&self) -> Result<String, Status> {
        let held = self.within(Duration::ZERO).await?;
        let pem = ServiceAccountKey::generate_pem().map_err(Status::internal)?;
        let older: Vec<Value> = std::iter::once(&held.signing)
            .chain(&held.older)
            .map(|key| key.pem.clone().into())
            .collect();
        self.write(&held, pem, older).await
    }

    /// Believes no token any more that an earlier key has signed. Yields the id of the one that is left.
    ///
    /// # Errors
    ///
    /// As for `rotate`.
    pub async fn forget_older(&self) -> Result<String, Status> {
        let held = self.within(Duration::ZERO).await?;
        self.write(&held, held.signing.pem.clone(), Vec::new()).await
    }

    async fn write(&self, held: &HeldKeys, key: String, older: Vec<Value>) -> Result<String, Status> {
        let content = [("key".to_owned(), key.into()), ("older".to_owned(), older.into())];
        cluster_secret::replace(self.store.as_ref(), &held.read, Map::from_iter(content)).await?;
        Ok(self.within(Duration::ZERO).await?.signing.key_id().to_owned())
    }
}
