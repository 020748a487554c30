//! What a node does while it leads: it runs the control plane, the keepers of what the API itself owns, and the autopilot that
//! chooses the voters. All stop when it no longer leads, and whatever fails meanwhile begins again at once: a leader without its
//! control plane would be worse than none.

pub mod backups;
mod encryption;
mod keeping;
pub mod machines;
mod scaling;
mod succession;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actors::asking::SharedScalingDoor;
use actors::{ControlPlane, ControlPlaneConfig};
use cluster::autopilot::{AutopilotState, AutopilotStep, decide};
use cluster::identity::Role;
use cluster::kernel::Sockets;
use cluster::{Membership, Mesh};
use consensus::{Consensus, MembershipError};
use gateway::addresses::AddressRange;
use gateway::service::Api;
use protocol::NodeName;
use protocol::store::ObjectStore;
use supervision::{Registry, SystemClock};
use tokio::task::JoinSet;

use crate::clock::{now, random};
use crate::presence::Presence;
use crate::store_keys::StoreKeys;
use encryption::Custody;
use scaling::ApiScaling;

/// How often the autopilot looks when nothing has changed.
const AUTOPILOT_PERIOD: Duration = Duration::from_millis(500);

/// A leader whose control plane did not start so often in a row, half a second apart, lets another one lead.
const FAILURES_MAX: u32 = 10;

/// A learner whose log is at most so many entries behind has caught up.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// What leading needs.
pub struct Leadership {
    /// The cluster's own keys for its store.
    pub keys: Arc<StoreKeys>,
    /// Consensus.
    pub consensus: Arc<Consensus>,
    /// Who is a member.
    pub membership: Membership,
    /// Which of them are workers, by their certificates.
    pub mesh: Mesh,
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// Where the control plane's actors are registered.
    pub registry: Registry,
    /// How the control plane is set.
    pub config: ControlPlaneConfig,
    /// This node's API, which autoscalers ask.
    pub api: Arc<Api>,
    /// The backups that the cluster makes by itself.
    pub backups: Option<Arc<backups::Schedule>>,
}

impl Leadership {
    /// Follows who leads until the process ends.
    pub async fn run(mut self) {
        let (api, store) = (Arc::clone(&self.api), Arc::clone(&self.store));
        self.config.scaling = Some(SharedScalingDoor(Arc::new(ApiScaling { api, store })));
        let leadership = Arc::new(self);
        keeping::keep("leadership", || Arc::clone(&leadership).follow()).await;
    }

    /// Returns when consensus has ended, with the process.
    async fn follow(self: Arc<Self>) {
        let mut status = self.consensus.watch_status();
        let mut members = self.membership.watch();
        let mut control: Option<ControlPlane> = None;
        let mut keepers = JoinSet::new();
        let mut tick = tokio::time::interval(AUTOPILOT_PERIOD);
        let mut failures = 0;
        let mut cluster_ca = String::new();
        loop {
            // Actors publish the CA that they were started with.
            if std::mem::replace(&mut cluster_ca, self.api.cluster_ca().pem()) != cluster_ca
                && let Some(running) = control.take()
            {
                running.stop().await;
            }
            let leads = status.borrow_and_update().is_leader;
            match (leads, control.take()) {
                (true, Some(running)) if !running.has_ended() => control = Some(running),
                (true, _) => {
                    control = self.start(&cluster_ca).await;
                    failures = if control.is_some() { 0 } else { failures + 1 };
                }
                (false, Some(running)) => {
                    tracing::info!("this node no longer leads; its control plane stops");
                    running.stop().await;
                }
                (false, None) => {}
            }
            if failures >= FAILURES_MAX {
                tracing::error!("this node cannot run the control plane, and hands the lead on");
                self.consensus.step_down().await;
                failures = 0;
            }
            match (leads, keepers.is_empty()) {
                (true, true) => self.start_keepers(&mut keepers),
                (false, false) => keepers.shutdown().await,
                _ => {}
            }
            if leads {
                self.autopilot().await;
            }
            tokio::select! {
                changed = status.changed() => if changed.is_err() { return std::future::pending().await },
                _ = members.changed() => {}
                _ = tick.tick() => {}
            }
        }
    }

    fn start_keepers(&self, keepers: &mut JoinSet<()>) {
        let (definitions, policies) = (Arc::clone(&self.store), Arc::clone(&self.store));
        keepers.spawn(keeping::keep("definitions", move || {
            gateway::definitions::keep(Arc::clone(&definitions), Arc::new(now))
        }));
        keepers.spawn(keeping::keep("policy status", move || {
            gateway::policy_status::keep(Arc::clone(&policies))
        }));
        if let Some(schedule) = self.backups.clone() {
            keepers.spawn(keeping::keep("backups", move || Arc::clone(&schedule).keep()));
        }
        let custody = Arc::new(Custody {
            keys: Arc::clone(&self.keys),
            consensus: Arc::clone(&self.consensus),
            membership: self.membership.clone(),
            mesh: self.mesh.clone(),
            registry: self.registry.clone(),
            issuer: self.api.issuer(),
        });
        keepers.spawn(keeping::keep("encryption keys", move || Arc::clone(&custody).keep()));
        let authority = Arc::new(succession::Keeper {
            store: Arc::clone(&self.store),
            membership: self.membership.clone(),
            mesh: self.mesh.clone(),
            registry: self.registry.clone(),
        });
        keepers.spawn(keeping::keep("certificate authority", move || {
            Arc::clone(&authority).keep()
        }));
        match AddressRange::parse(&self.config.service_cidr) {
            Ok(range) => {
                let store = Arc::clone(&self.store);
                keepers.spawn(keeping::keep("reservations", move || {
                    gateway::reservations::keep(Arc::clone(&store), range, Arc::new(now))
                }));
            }
            Err(error) => tracing::error!(%error, "the addresses of Services are not looked after"),
        }
    }

    async fn start(&self, cluster_ca: &str) -> Option<ControlPlane> {
        tracing::info!(
            term = self.consensus.status().term,
            "this node leads; its control plane starts"
        );
        // A little longer than pods are left alone, so that their Node's actor is the one that ends it.
        let ask_for = Duration::from_secs(self.config.node.restart_grace_seconds + 5);
        let mesh = self.mesh.clone();
        let membership = Arc::new(Presence {
            membership: self.membership.clone(),
            is_worker: Arc::new(move |name| mesh.role_of(name) == Some(Role::Worker)),
            kernels: Arc::new(Sockets),
            ask_for,
        });
        let started = ControlPlane::start(
            ControlPlaneConfig {
                cluster_ca: Some(cluster_ca.to_owned()),
                ..self.config.clone()
            },
            Arc::clone(&self.store),
            membership,
            Arc::new(SystemClock),
            self.registry.clone(),
            random() as u64,
        )
        .await;
        started
            .inspect_err(|error| tracing::error!(%error, "the control plane does not start"))
            .ok()
    }

    async fn autopilot(&self) {
        let mut members = Vec::clone(&self.membership.members());
        for member in &mut members {
            // Whatever it says of itself.
            member.facts.voteless |= self.mesh.role_of(&member.name) == Some(Role::Worker);
        }
        let status = self.consensus.status();
        if status.changing {
            return;
        }
        let progress = self.consensus.progress();
        let caught_up = progress
            .matched
            .iter()
            .filter(|(_, index)| **index + CAUGHT_UP_ENTRIES >= progress.last_log);
        let state = AutopilotState {
            members: &members,
            voters: status.voters.values().cloned().collect(),
            learners: status.learners.values().cloned().collect(),
            caught_up: caught_up.map(|(name, _)| name.clone()).collect(),
            leader: self.consensus.node().clone(),
            now: now(),
        };
        for step in decide(&state) {
            tracing::info!(?step, "autopilot");
            if let Err(error) = self.carry_out(&step, &state.voters).await {
                tracing::warn!(%error, ?step, "a change of the voters did not take place; decided again");
            }
        }
    }

    async fn has_keys(&self, name: &NodeName) -> bool {
        match self.keys.exchange(&self.mesh, name).await {
            Ok(_) => true,
            Err(reason) if self.keys.set().writes().is_some() => {
                tracing::warn!(%name, %reason, "a server does not take the keys of the store, and so gets no replica: does it run this release?");
                false
            }
            Err(_) => true,
        }
    }

    async fn carry_out(&self, step: &AutopilotStep, voters: &BTreeSet<NodeName>) -> Result<(), MembershipError> {
        match step {
            AutopilotStep::AddLearner(name) => match self.membership.member(name) {
                // Nobody is sent the log whose certificate is not known to be a server's.
                Some(_) if !matches!(self.mesh.meet(name).await, Ok(Role::Server)) => Ok(()),
                // Nor one that could not read it.
                Some(_) if !self.has_keys(name).await => Ok(()),
                Some(member) => self.consensus.add_learner(member.facts.raft_id, name.clone()).await,
                None => Ok(()),
            },
            AutopilotStep::RemoveLearner(name) => self.consensus.remove(name).await,
            AutopilotStep::ChangeVoters { add, remove } => {
                let status = self.consensus.status();
                let known = status.voters.iter().chain(&status.learners);
                let wanted = |name: &NodeName| voters.contains(name) && !remove.contains(name) || add.contains(name);
                let voters = known
                    .filter(|(_, name)| wanted(name))
                    .map(|(id, name)| (*id, name.clone()))
                    .collect();
                self.consensus.change_voters(voters).await
            }
        }
    }
}
