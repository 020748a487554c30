//! What an eviction does beside deleting a pod: it asks the pod's owner for another one first, where that wants it so, and
//! says on the pod why it goes. The refusal is the one that clients of evictions know: they try again.

use api::access::{Access, object_mut};
use api::status::Status;
use api::time::parse;
use protocol::store::{Precondition, Proposal, Write};
use protocol::successor::{DESIRED, LEAVES, MOST, REPLACED, Step, WANTED, step, surge};
use protocol::{Key, UnixMillis};
use serde_json::{Value, json};

use super::{Circumstances, Writer};
use crate::stored::read_status;

impl Writer {
    /// Refuses for a while where the pod's ReplicaSet may have one more pod, which it is asked for.
    pub(super) async fn await_successor(&self, pod: &Key, with: &Circumstances) -> Result<(), Status> {
        let read = async |key: &Key| self.store.read(key).await.map_err(read_status);
        let Some(stored) = read(pod).await? else { return Ok(()) };
        let value = stored.value().map_err(Status::internal)?;
        let set = stored
            .header
            .controller()
            .filter(|owner| owner.kind == "ReplicaSet" && serves(&value));
        let Some(set) = set else { return Ok(()) };
        let set = read(&Key::new("replicasets.apps", &*pod.namespace, set.name.as_str())).await?;
        let set = set.map(|set| set.value().map_err(Status::internal)).transpose()?;
        if !set.is_some_and(|set| may_surge(&set)) {
            return Ok(());
        }
        let annotations = value.at(&["metadata", "annotations"]);
        let step = step(
            parse(annotations.text(LEAVES)),
            annotations.text(REPLACED) == "true",
            with.now,
        );
        if step == Step::GoOn {
            return Ok(());
        }
        if step == Step::Ask {
            let marked = marked(value, with.now);
            let kind = api::kinds::find_by_resource(&pod.resource).ok_or_else(Status::no_such_resource)?;
            let write = Write::Put {
                key: pod.clone(),
                precondition: Precondition::Revision(stored.header.revision),
                draft: kind.draft(&marked).map_err(Status::internal)?,
            };
            // Who is refused tries again in any case.
            let _ = self.store.propose(Proposal::one(with.cause, write)).await;
        }
        let text = format!("Cannot evict pod {} as yet: another one is started first.", pod.name);
        Err(Status::too_many_requests(&text, 0))
    }
}

/// Whether somebody would miss it.
fn serves(pod: &Value) -> bool {
    let mut conditions = pod.at(&["status"]).items("conditions").iter();
    let is_ready = conditions.any(|condition| condition.text("type") == "Ready" && condition.text("status") == "True");
    is_ready && !pod.at(&["metadata"]).has("deletionTimestamp")
}

/// Whether its Deployment wants it, and may have one more pod.
fn may_surge(set: &Value) -> bool {
    let annotations = set.at(&["metadata", "annotations"]);
    if annotations.text(WANTED) != "true" {
        return false;
    }
    let number = |name: &str| annotations.text(name).parse().ok();
    let replicas = set.at(&["spec"]).int("replicas").unwrap_or(1);
    surge(replicas, number(DESIRED), number(MOST)) > 0
}

fn marked(mut pod: Value, now: UnixMillis) -> Value {
    let annotations = object_mut(object_mut(&mut pod, "metadata"), "annotations");
    annotations[LEAVES] = now.rfc3339().into();
    if let Some(annotations) = annotations.as_object_mut() {
        annotations.remove(REPLACED);
    }
    pod
}

/// Says on a pod that it was evicted: a Job's failure policy may go by it.
pub(super) fn tell(pod: &mut Value, now: UnixMillis) {
    let condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
        "message": "Eviction API: evicting", "lastTransitionTime": now.rfc3339(),
    });
    match &mut object_mut(pod, "status")["conditions"] {
        Value::Array(conditions) => {
            conditions.retain(|other| other["type"] != condition["type"]);
            conditions.push(condition);
        }
        absent => *absent = json!([condition]),
    }
}
