//! The keeper of ValidatingAdmissionPolicies' status: says which generation it has looked at, and which expressions do not fit
//! the kinds that the policy is about. Runs where the control plane runs; what it writes is compare-and-set. What it finds is
//! `admission::policy`'s.

use std::sync::Arc;
use std::time::Duration;

use admission::policy;
use api::custom::CustomKinds;
use protocol::Resource;
use protocol::store::{ListRequest, ObjectStore, Precondition, ProposeError};
use serde_json::{Value, json};

use crate::custom::DEFINITIONS;
use crate::custom::definitions::{KeepError, Known, put};
use crate::stored::follow::{Follower, follow};

/// The resource of the policies.
const POLICIES: &str = "validatingadmissionpolicies.admissionregistration.k8s.io";

/// When it tries again what could not be written.
const AGAIN: Duration = Duration::from_millis(300);

/// Keeps the policies' status until it is dropped.
pub async fn keep(store: Arc<dyn ObjectStore>) {
    let policies = Arc::new(Known::default());
    let follower = Arc::clone(&policies) as Arc<dyn Follower>;
    let following = follow(Arc::clone(&store), vec![Resource::new(POLICIES)], follower);
    let working = async {
        loop {
            let failed = look(store.as_ref(), &policies).await;
            if failed {
                let _ = tokio::time::timeout(AGAIN, policies.changed.notified()).await;
            } else {
                policies.changed.notified().await;
            }
        }
    };
    tokio::select! {
        () = following => {}
        () = working => {}
    }
}

/// Writes the status of every policy whose generation was not looked at. Whether one could not be written.
async fn look(store: &dyn ObjectStore, policies: &Known) -> bool {
    let mut due = policies.objects.lock().clone();
    due.retain(|_, (policy, _)| is_due(policy));
    if due.is_empty() {
        return false;
    }
    let customs = match customs_of(store, due.values().map(|(policy, _)| policy)).await {
        Ok(customs) => customs,
        Err(error) => {
            tracing::debug!(%error, "the kinds that policies are about cannot be read; trying again");
            return true;
        }
    };
    let rows = customs.rows();
    let mut failed = false;
    for (key, (mut policy, revision)) in due {
        policy["status"]["typeChecking"] = policy::type_checking(&policy, &rows);
        policy["status"]["observedGeneration"] = generation(&policy);
        match put(store, &key, Precondition::Revision(revision), &policy).await {
            // Of a refused one the newer form comes as an event.
            Ok(()) | Err(KeepError::Propose(ProposeError::Refused(_))) => {}
            Err(error) => {
                tracing::debug!(%key, %error, "a policy's status cannot be written; trying again");
                failed = true;
            }
        }
    }
    failed
}

/// The custom kinds of the groups that policies name.
async fn customs_of(
    store: &dyn ObjectStore,
    policies: impl Iterator<Item = &Value> + Clone,
) -> Result<CustomKinds, KeepError> {
    let customs = CustomKinds::default();
    let is_named = |group: &str| policies.clone().any(|policy| names_group(&policy["spec"], group));
    for (key, object) in store.list(ListRequest::all(DEFINITIONS)).await?.items {
        // A definition's name is its plural and its group.
        if key.name.split_once('.').is_some_and(|(_, group)| is_named(group)) {
            customs.define(&object.value()?);
        }
    }
    Ok(customs)
}

/// Whether a policy is about kinds of a group, or has its parameters of one.
fn names_group(spec: &Value, group: &str) -> bool {
    let rules = spec["matchConstraints"]["resourceRules"].as_array();
    let groups = rules
        .into_iter()
        .flatten()
        .flat_map(|rule| rule["apiGroups"].as_array());
    let parameters = spec["paramKind"]["apiVersion"].as_str().unwrap_or_default();
    let is_of_parameters = parameters.split_once('/').is_some_and(|(named, _)| named == group);
    is_of_parameters || groups.flatten().any(|named| named == group || named == "*")
}

fn generation(policy: &Value) -> Value {
    policy["metadata"]
        .get("generation")
        .cloned()
        .unwrap_or_else(|| json!(0))
}

fn is_due(policy: &Value) -> bool {
    let observed = policy["status"].get("observedGeneration");
    observed != Some(&generation(policy))
}
