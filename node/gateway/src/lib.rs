//! The Kubernetes API over HTTPS, on every node. It reads and writes through `ObjectStore`, which finds the leader; so a
//! node that is not the leader serves the same API.
//!
//! A `request` goes one way: `edge` (connections, forms), `doorway` (who, record, turn), `route` (may they, and who answers), one room of
//! `answers`. Beside the way lies what several steps ask: `rights`, `tokens`, `admitting`, the `custom` kinds, what is `stored`, and the
//! gateway's `outgoing` requests. `service` puts all together.
//!
//! What an object means is `api`'s business: nothing here names a kind, but for the addresses that a Service is given, what a namespace
//! begins with, and what is measured.

// An acting crate: it tells the time of requests.
#![allow(clippy::disallowed_methods)]

pub mod admitting;
pub mod answers;
pub mod custom;
pub mod doorway;
pub mod edge;
pub mod outgoing;
pub mod request;
pub mod rights;
pub mod route;
pub mod service;
pub mod stored;
mod throttle;
pub mod tokens;

// Other crates know these by their names alone, whichever room they lie in.
pub use admitting::{image_policy, policy, policy_status, webhooks};
pub use answers::streams::logs;
pub use answers::unstored::{reviews, virtual_kind};
pub use answers::write::{addresses, eviction, reservations};
pub use answers::{aggregation, proxy, read, streams, watch, write};
pub use custom::{definitions, versions};
pub use doorway::{audit, credentials, fairness};
pub use request::{accept, options, session};
pub use stored::follow;
pub use tokens::{foreign_tokens, issuer, signing_keys};
