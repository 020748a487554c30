//! The addresses of Services, and the ports of the nodes that lead to them: each is reserved by an object of its own, which is
//! written and deleted in the transaction that writes the Service.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use api::access::Access;
use api::cause::{Causes, Path};
use api::kinds::Kind;
use api::status::Status;
use protocol::store::{ListRequest, Precondition, ProposeError, Refusal, Write};
use serde_json::{Value, json};

use super::{Circumstances, Writer};
use crate::answers::write::addresses::{PortError, assign_node_ports};
use crate::answers::write::reservations::{Held, IP_ADDRESSES, NODE_PORTS, address_key, parent, reservation};
use crate::stored::read_status;

fn is_service(kind: &Kind) -> bool {
    (kind.group, kind.kind) == ("", "Service")
}

impl Writer {
    /// Gives a Service what it lacks: its cluster address, and ports of the nodes where its type has them. Refuses what it asks
    /// for and cannot have.
    pub(super) async fn assign_addresses(
        &self,
        kind: &Kind,
        object: &mut Value,
        old: Option<&Value>,
        bits: u64,
    ) -> Result<(), Status> {
        let is_unchanged = || old.is_some_and(|old| old.at(&["spec"]) == object.at(&["spec"]));
        if !is_service(kind) || object.at(&["spec"]).text("type") == "ExternalName" || is_unchanged() {
            return Ok(());
        }
        let held = old.map(Held::of).unwrap_or_default();
        check_families(kind, object, old)?;
        self.assign_cluster_address(kind, object, &held, bits).await?;
        if matches!(object.at(&["spec"]).text("type"), "NodePort" | "LoadBalancer") {
            self.assign_ports(kind, object, &held, bits).await?;
        }
        Ok(())
    }

    async fn assign_cluster_address(
        &self,
        kind: &Kind,
        object: &mut Value,
        held: &Held,
        bits: u64,
    ) -> Result<(), Status> {
        let wanted = object.at(&["spec"]).text("clusterIP").to_owned();
        if wanted == "None" {
            object["spec"]["clusterIPs"] = json!(["None"]);
            return Ok(());
        }
        if wanted.parse().is_ok_and(|address| held.addresses.contains(&address)) {
            return Ok(());
        }
        let address = if wanted.is_empty() {
            self.free_address(bits).await?
        } else {
            let name = object.at(&["metadata"]).text("name");
            let refused = |why: &dyn std::fmt::Display| address_refused(kind, name, &wanted, why);
            let address = self.service_range.check(&wanted).map_err(|error| refused(&error))?;
            let is_own = self.service_range.own().contains(&address);
            if is_own
                || self
                    .store
                    .read(&address_key(address))
                    .await
                    .map_err(read_status)?
                    .is_some()
            {
                return Err(refused(&"provided IP is already allocated"));
            }
            address
        };
        object["spec"]["clusterIP"] = address.to_string().into();
        object["spec"]["clusterIPs"] = json!([address.to_string()]);
        Ok(())
    }

    async fn free_address(&self, bits: u64) -> Result<Ipv4Addr, Status> {
        let taken = ListRequest::all(IP_ADDRESSES);
        let taken = self.store.list(taken).await.map_err(read_status)?;
        let mut used: BTreeSet<Ipv4Addr> = taken
            .items
            .iter()
            .filter_map(|(key, _)| key.name.parse().ok())
            .collect();
        // Also before the control plane has reserved them.
        used.extend(self.service_range.own());
        self.service_range
            .choose(&used, bits as u32)
            .map_err(|error| Status::internal(error.to_string()))
    }

    async fn assign_ports(&self, kind: &Kind, object: &mut Value, held: &Held, bits: u64) -> Result<(), Status> {
        // Services that are older than the reservations of ports have none.
        let services = self
            .store
            .list(ListRequest::all("services"))
            .await
            .map_err(read_status)?;
        let values = services.items.iter().filter_map(|(_, service)| service.value().ok());
        let used = values.flat_map(|value| Held::of(&value).ports);
        let used = used.filter(|port| !held.ports.contains(port)).collect();
        let start = (bits >> 8) as u32;
        assign_node_ports(&mut object["spec"], &held.ports, &used, start).map_err(|(field, number, why)| match why {
            PortError::Full => Status::internal(format!("failed to allocate a nodePort: {why}")),
            _ => {
                let cause = api::cause::Cause {
                    field,
                    reason: "FieldValueInvalid".into(),
                    message: format!("Invalid value: {number}: {why}"),
                };
                Status::invalid(kind, object.at(&["metadata"]).text("name"), vec![cause])
            }
        })
    }

    /// The writes that reserve what a Service holds now, and free what it held before.
    pub(super) async fn reservations(
        &self,
        kind: &Kind,
        old: Option<&Value>,
        new: Option<&Value>,
        with: &Circumstances,
    ) -> Result<Vec<Write>, Status> {
        if !is_service(kind) {
            return Ok(Vec::new());
        }
        let keys = |service: Option<&Value>| service.map(|service| Held::of(service).keys()).unwrap_or_default();
        let (before, after) = (keys(old), keys(new));
        let mut writes = Vec::new();
        let holder = new.or(old).unwrap_or(&Value::Null).at(&["metadata"]);
        let holder = parent(holder.text("namespace"), holder.text("name"));
        for key in after.difference(&before) {
            let reserved = reservation(key.clone(), &holder, &with.uid, with.now);
            writes.push(reserved.map_err(|error| Status::internal(error.to_string()))?);
        }
        for key in before.difference(&after) {
            let reserved = self.store.read(key).await.map_err(read_status)?;
            let reserved = reserved
                .map(|object| object.value())
                .transpose()
                .map_err(Status::internal)?;
            if reserved.is_some_and(|reserved| *reserved.at(&["spec", "parentRef"]) == holder) {
                writes.push(Write::Delete {
                    key: key.clone(),
                    precondition: Precondition::None,
                });
            }
        }
        Ok(writes)
    }
}

/// Whether a write failed since another Service has just taken what it wanted to reserve: deciding again finds something else, or
/// says so.
pub(super) fn was_taken(kind: &Kind, error: &ProposeError) -> bool {
    let ProposeError::Refused(Refusal::AlreadyExists { key, .. }) = error else {
        return false;
    };
    is_service(kind) && [IP_ADDRESSES, NODE_PORTS].contains(&key.resource.as_str())
}

/// Services have addresses of IPv4 alone. Without a selector and an address, they may have endpoints of any family.
fn check_families(kind: &Kind, object: &Value, old: Option<&Value>) -> Result<(), Status> {
    let spec = object.at(&["spec"]);
    let families = |service: &Value| {
        let spec = service.at(&["spec"]);
        (spec.at(&["ipFamilies"]).clone(), spec.text("ipFamilyPolicy").to_owned())
    };
    let is_unchanged = old.is_some_and(|old| families(old) == families(object));
    let is_free = spec.text("clusterIP") == "None" && spec.members("selector").next().is_none();
    if is_unchanged || is_free {
        return Ok(());
    }
    let (mut causes, root) = (Causes::default(), Path::Root);
    let path = root.field("spec");
    if spec.text("ipFamilyPolicy") == "RequireDualStack" {
        let text = "this cluster is not configured for dual-stack services";
        causes.invalid(path.field("ipFamilyPolicy"), "RequireDualStack", text);
    }
    for (index, family) in spec.items("ipFamilies").iter().enumerate() {
        if family != "IPv4" {
            let list = path.field("ipFamilies");
            causes.invalid(list.index(index), family.clone(), "not configured on this cluster");
        }
    }
    if causes.0.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(kind, object.at(&["metadata"]).text("name"), causes.0))
}

fn address_refused(kind: &Kind, name: &str, wanted: &str, why: &dyn std::fmt::Display) -> Status {
    let cause = api::cause::Cause {
        field: "spec.clusterIPs".to_owned(),
        reason: "FieldValueInvalid".into(),
        message: format!("Invalid value: [\"{wanted}\"]: failed to allocate IP {wanted}: {why}"),
    };
    Status::invalid(kind, name, vec![cause])
}
