//! What a worker may ask of others, and what it may be asked: the whole table of the mesh. Each end protects itself: `serve` judges
//! who asks, `transport` whom this node is about to ask, both by the peer's certificate. Pure.

use protocol::transport::Purpose;

use crate::identity::Role;

/// How a request of a worker is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    /// Like a server's.
    Open,
    /// By the service that was made for workers, which judges it by who asks (`Mesh::serve_workers`).
    Judged,
    /// Not at all.
    Closed,
}

/// By purpose: how a worker is served that asks for it, and whether a worker may be asked for it.
const TABLE: [(Purpose, Passage, bool); 14] = [
    // A renewal of its own certificate. Workers admit nobody: they would see the secrets of join tokens.
    (Purpose::Join, Passage::Judged, false),
    // The log holds everything.
    (Purpose::Consensus, Passage::Closed, false),
    // So does a backup, and the cluster's keys.
    (Purpose::Backup, Passage::Closed, false),
    (Purpose::Store, Passage::Judged, false),
    (Purpose::Api, Passage::Judged, false),
    // ractor_cluster lets a peer address every actor of a process.
    (Purpose::Remoting, Passage::Closed, false),
    (Purpose::Actors, Passage::Closed, true),
    (Purpose::Membership, Passage::Open, true),
    (Purpose::Logs, Passage::Closed, true),
    (Purpose::Sessions, Passage::Closed, true),
    (Purpose::Stats, Passage::Closed, true),
    // Blobs are asked for by their SHA-256, which stands in the manifest that the registry gives to those who may pull.
    (Purpose::Layers, Passage::Open, true),
    // What they open is every Secret.
    (Purpose::Keys, Passage::Closed, false),
    // Whoever names the CA is believed in everything.
    (Purpose::Trust, Passage::Closed, true),
];

fn row(purpose: Purpose) -> (Passage, bool) {
    let found = TABLE.iter().find(|(known, ..)| *known == purpose);
    found.map_or((Passage::Closed, false), |(_, asks, is_asked)| (*asks, *is_asked))
}

/// How a request is served, by the role of who asks.
pub fn passage(from: Role, purpose: Purpose) -> Passage {
    match from {
        Role::Server => Passage::Open,
        Role::Worker => row(purpose).0,
    }
}

/// Whether a node of this role may be asked: what goes to a worker is known to whoever has taken it over.
pub fn may_be_asked(to: Role, purpose: Purpose) -> bool {
    to == Role::Server || row(purpose).1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_asks_for_what_it_needs_and_is_asked_about_its_pods() {
        use Passage::{Closed, Judged, Open};
        let cases = [
            (Purpose::Join, Judged, false),
            (Purpose::Consensus, Closed, false),
            (Purpose::Store, Judged, false),
            (Purpose::Api, Judged, false),
            (Purpose::Logs, Closed, true),
            (Purpose::Remoting, Closed, false),
            (Purpose::Membership, Open, true),
            (Purpose::Sessions, Closed, true),
            (Purpose::Stats, Closed, true),
            (Purpose::Layers, Open, true),
            (Purpose::Actors, Closed, true),
            (Purpose::Backup, Closed, false),
            (Purpose::Keys, Closed, false),
            (Purpose::Trust, Closed, true),
        ];
        for (purpose, asks, is_asked) in cases {
            assert_eq!(passage(Role::Worker, purpose), asks, "{purpose:?}");
            assert_eq!(may_be_asked(Role::Worker, purpose), is_asked, "{purpose:?}");
            assert_eq!(passage(Role::Server, purpose), Open, "{purpose:?}");
            assert!(may_be_asked(Role::Server, purpose), "{purpose:?}");
        }
        assert_eq!(cases.len(), TABLE.len());
    }
}
