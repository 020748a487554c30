//! What all rooms need of the store beside the objects that are asked for: resources that are followed, and the cluster's own keys.

pub(crate) mod cluster_secret;
pub mod follow;
