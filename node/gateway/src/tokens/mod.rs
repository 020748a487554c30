//! Bearer tokens: those that the cluster signs (`issuer`, with its `signing_keys` and the `bearers` that it remembers), and those of others.

pub(crate) mod bearers;
pub mod foreign_tokens;
pub mod issuer;
pub mod signing_keys;
