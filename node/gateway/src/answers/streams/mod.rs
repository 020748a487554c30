//! `pods/exec`, `pods/attach` and `pods/portforward`: sessions over WebSocket or SPDY. A request is planned like any
//! other (`plan`); then the connection is upgraded (`upgrade`) and an actix actor (`actor`) carries the session until
//! one side ends it.
//!
//! - `channel` is the framing of exec and attach, and of port-forward as client libraries speak it (v1, v4 and v5 of
//!   `channel.k8s.io`); `containers` and `ports` carry it;
//! - `logs` finds the log that is asked for;
//! - `reading` carries what is only read, a watch or a log, for clients that read it so;
//! - `spdy` is the framing of SPDY/3.1, which kubectl tunnels through a WebSocket for port-forward, and Go's programs
//!   have on the connection itself (`link`); `tunnel` carries ports over it, `commands` exec and attach.

mod actor;
pub mod channel;
mod commands;
mod containers;
mod link;
pub mod logs;
pub mod plan;
mod ports;
mod reading;
mod room;
pub mod spdy;
mod tunnel;
mod upgrade;

pub use reading::read;
pub(crate) use room::Streams;
pub use upgrade::{Upgrade, upgrade, upgrades_to};
