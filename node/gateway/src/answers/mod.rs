//! One room for each kind of answer. A request comes here when it is known who asks and what about, and does not go back before it is
//! answered. `aggregation` and `proxy` are those that other servers give.

pub(crate) mod admin;
pub mod aggregation;
pub(crate) mod documents;
pub mod proxy;
pub mod read;
pub mod streams;
pub mod unstored;
pub mod watch;
pub mod write;
