//! The node process: wires the crates together and is the program `actorium`. What it starts, and in which order, is in
//! `start`, for workers in `worker`; what servers do for these, in `workers`. The rest are adapters between the seams of the crates (`auditing`, `pod_network`, `doors`, `leader`,
//! `authority`, `tokens`, `signer`). It holds no policy.

// An acting crate: the process's clock and random source are here (`clock`).
#![allow(clippy::disallowed_methods)]

pub mod admitting;
pub mod agent_api;
mod api_door;
pub mod auditing;
pub mod authenticating;
pub mod authority;
pub mod backups;
pub mod certificate;
pub mod clock;
pub mod command;
pub mod doors;
mod encryption;
mod first_secrets;
pub mod host_ports;
pub mod identity;
mod image_command;
pub mod image_door;
mod kms;
mod kubeconfig;
pub mod layers;
pub mod leader;
mod leaderless;
pub mod machine;
mod pod_keys;
pub mod pod_network;
mod pods;
pub mod presence;
pub mod receiver;
mod recover;
mod renewal;
pub mod reset;
pub mod resource_slices;
mod restore;
mod servers;
pub mod services;
pub mod sessions;
mod shelf;
pub mod signer;
pub mod start;
mod start_failure;
mod static_pods;
mod store_keys;
pub mod tokens;
pub mod volumes;
mod worker;
mod workers;
