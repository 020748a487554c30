//! Kinds that are stored nowhere: what is asked is answered from what the node knows, or can ask the others.

pub mod reviews;
pub(crate) mod usage;
pub mod virtual_kind;
