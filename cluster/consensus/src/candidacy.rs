//! Whether this node stands for election, and whether it keeps the lead: the one place that switches raft's elections on and off.
//!
//! It does not stand while it owes its vote to a leader of before its start, nor when it was removed. With a slow disk it lets the others
//! go first, and gives the lead away to one whose disk is quick. Where all are slow, whoever leads goes on.

use std::sync::{Arc, Weak};
use std::time::Duration;

use protocol::transport::Transport;
use tokio::time::sleep;

use crate::consensus::Consensus;
use crate::pace::SLOW;
use crate::standing::ask_one;
use crate::wire::{PeerAnswer, PeerAsk};

/// How long a node with a slow disk leaves it to the others to elect one of them: two rounds of theirs.
const OTHERS_FIRST: Duration = Duration::from_secs(3);

/// After so many slow syncs the disk is called slow, and the lead is given away. One alone happens to every disk.
pub const SLOW_SYNCS: u32 = 3;

/// How often a node with a slow disk looks whether the others have a leader.
const LOOK: Duration = Duration::from_millis(500);

fn stands(is_removed: bool, slow_syncs: u32, leaderless_for: Duration) -> bool {
    !is_removed && (slow_syncs == 0 || leaderless_for > OTHERS_FIRST)
}

/// Runs as long as the consensus does. `owed_for` is how long its vote is promised.
pub async fn keep(consensus: Weak<Consensus>, transport: Arc<dyn Transport>, owed_for: Duration) {
    sleep(owed_for).await;
    let followed = |consensus: Arc<Consensus>| (consensus.standing().watch(), consensus.log().pace().changes());
    let Some((mut removed, mut syncs)) = consensus.upgrade().map(followed) else {
        return;
    };
    let mut was_slow = false;
    while let Some(consensus) = consensus.upgrade() {
        let (standing, slow_syncs) = (consensus.standing(), consensus.log().pace().slow_syncs());
        if consensus.is_leader() {
            standing.heard_leader();
        }
        let is_removed = *removed.borrow_and_update();
        consensus
            .raft()
            .runtime_config()
            .elect(stands(is_removed, slow_syncs, standing.leaderless_for()));
        let is_slow = slow_syncs >= SLOW_SYNCS;
        match (std::mem::replace(&mut was_slow, is_slow), is_slow) {
            (false, true) => tracing::warn!(
                "the disk of this node's store is slow: syncs take more than {} ms. It leads only if no other voter can; \
                 take other load off that disk, or move the data directory to a quicker one",
                SLOW.as_millis()
            ),
            (true, false) => tracing::info!("the disk of this node's store is quick again"),
            _ => {}
        }
        if is_slow && consensus.is_leader() && others_are_quick(&consensus, &transport).await {
            tracing::warn!("this node gives the lead away because of its disk");
            consensus.step_down().await;
        }
        drop(consensus);
        tokio::select! {
            _ = removed.changed() => {}
            _ = syncs.changed() => {}
            () = sleep(LOOK), if slow_syncs > 0 => {}
        }
    }
}

/// Whether a majority has quick disks. Otherwise every write waits for a slow one, whoever leads.
async fn others_are_quick(consensus: &Consensus, transport: &Arc<dyn Transport>) -> bool {
    let voters = consensus.status().voters;
    let others = voters.iter().filter(|(id, _)| **id != consensus.raft_id());
    let answers = others.map(|(id, name)| ask_one(transport.clone(), *id, name.clone(), PeerAsk::Pace));
    let answers = futures::future::join_all(answers).await;
    let quick = answers
        .iter()
        .filter(|answer| matches!(answer, Some(PeerAnswer::Pace { slow_syncs: 0 })));
    quick.count() > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_node_stands_last_and_a_removed_one_never() {
        let (short, long) = (OTHERS_FIRST / 2, OTHERS_FIRST * 2);
        assert!(stands(false, 0, short));
        assert!(!stands(false, 1, short));
        assert!(stands(false, 9, long));
        assert!(!stands(true, 0, long));
    }
}
