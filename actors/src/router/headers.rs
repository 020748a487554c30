//! What the index keeps of a header. It has one for every object of the cluster, and a whole one takes two KiB. Pure; part of `index`.

use std::sync::Arc;

use protocol::Header;

use super::index::NODE_NAME;

/// A header without the fields that no route depends on, which shares with a `like` one what both have.
pub(super) fn kept(header: &Header, like: Option<&Header>) -> Header {
    let node = header.fields.iter().find(|(path, _)| path == NODE_NAME);
    Header {
        labels: shared(&header.labels, like.map(|like| &like.labels)),
        owners: shared(&header.owners, like.map(|like| &like.owners)),
        fields: shared(
            &Arc::new(node.cloned().into_iter().collect()),
            like.map(|like| &like.fields),
        ),
        ..header.clone()
    }
}

fn shared<T: PartialEq>(own: &Arc<T>, other: Option<&Arc<T>>) -> Arc<T> {
    Arc::clone(other.filter(|other| *other == own).unwrap_or(own))
}
