//! Cluster addresses and node ports of Services: chosen here, pure, from what is free. That one address is given once
//! only is the store's work: the Service and an IPAddress object named by the address are created in one proposal, as
//! in KEP-1880.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::access::{Access, items_mut};
use serde_json::Value;

/// A range of addresses: `10.96.0.0/12`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    first: u32,
    bits: u8,
}

/// Why no address was chosen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The text is no range.
    #[error("{0:?} is not an IPv4 range such as 10.96.0.0/12")]
    Range(String),
    /// Every address is taken.
    #[error("range is full: every address of {0} is allocated")]
    Full(String),
    /// The wanted address lies outside of the range.
    #[error("the provided IP {address} is not in the valid range {range}")]
    Outside {
        /// The address.
        address: String,
        /// The range.
        range: String,
    },
}

impl std::fmt::Display for AddressRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.first), self.bits)
    }
}

impl AddressRange {
    /// Parses CIDR notation.
    pub fn parse(text: &str) -> Result<AddressRange, AddressError> {
        let wrong = || AddressError::Range(text.to_owned());
        let (address, bits) = text.split_once('/').ok_or_else(wrong)?;
        let address: Ipv4Addr = address.parse().map_err(|_| wrong())?;
        let bits: u8 = bits.parse().map_err(|_| wrong())?;
        if !(1..=30).contains(&bits) {
            return Err(wrong());
        }
        Ok(AddressRange {
            first: u32::from(address) & (u32::MAX << (32 - bits)),
            bits,
        })
    }

    fn len(&self) -> u32 {
        1u32 << (32 - self.bits)
    }

    /// The cluster's own, by convention the first and the tenth: the API's and the DNS service's.
    pub fn own(&self) -> [Ipv4Addr; 2] {
        [1, 10].map(|offset| Ipv4Addr::from(self.first + offset))
    }

    /// Whether a Service may have this address: inside, and neither the first nor the last.
    pub fn check(&self, wanted: &str) -> Result<Ipv4Addr, AddressError> {
        let outside = || AddressError::Outside {
            address: wanted.to_owned(),
            range: self.to_string(),
        };
        let address: Ipv4Addr = wanted.parse().map_err(|_| outside())?;
        let offset = u32::from(address).wrapping_sub(self.first);
        if offset == 0 || offset >= self.len() - 1 {
            Err(outside())
        } else {
            Ok(address)
        }
    }

    /// A free address, searched from `start` on. The lowest 1/16 of the range (between 16 and 256 addresses) is left
    /// to Services that ask for an address of their own, as in KEP-3070, until the rest is full.
    pub fn choose(&self, used: &BTreeSet<Ipv4Addr>, start: u32) -> Result<Ipv4Addr, AddressError> {
        let usable = self.len() - 2;
        let kept = (self.len() / 16).clamp(16, 256).min(usable / 2);
        let upper = usable - kept;
        let at = |offset: u32| Ipv4Addr::from(self.first + 1 + offset);
        let from_upper = (0..upper).map(|step| at(kept + (start % upper + step) % upper));
        let mut all = from_upper.chain((0..kept).map(at));
        all.find(|address| !used.contains(address))
            .ok_or_else(|| AddressError::Full(self.to_string()))
    }
}

/// The range of node ports, as Kubernetes has it.
pub const NODE_PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// Why a Service does not get a port of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// Another Service has it.
    #[error("provided port is already allocated")]
    Taken,
    /// It is not one of those that Services may have: the nodes' own servers have the others.
    #[error("provided port is not in the valid range. The range of valid ports is 30000-32767")]
    Outside,
    /// All are taken.
    #[error("every port of the range 30000-32767 is allocated: delete a Service of type NodePort")]
    Full,
}

/// The field whose port was refused, the port that it asked for, and why.
pub type RefusedPort = (String, i64, PortError);

/// Gives a Service the ports of the nodes that its type needs and that it lacks, and checks those that it asks for. It `held` some
/// already; `used` are those of the others. Ports of one number and different protocols share theirs.
pub fn assign_node_ports(
    spec: &mut Value,
    held: &BTreeSet<u16>,
    used: &BTreeSet<u16>,
    start: u32,
) -> Result<(), RefusedPort> {
    let allowed = |port: i64| match u16::try_from(port) {
        Ok(port) if held.contains(&port) => Ok(port),
        Ok(port) if !NODE_PORTS.contains(&port) => Err(PortError::Outside),
        Ok(port) if used.contains(&port) => Err(PortError::Taken),
        Ok(port) => Ok(port),
        Err(_) => Err(PortError::Outside),
    };
    let (mut taken, mut shared) = (used.clone(), BTreeMap::new());
    let asked = |port: &Value| port.int("nodePort").filter(|number| *number != 0);
    for (index, port) in spec.items("ports").iter().enumerate() {
        let Some(number) = asked(port) else { continue };
        let given = allowed(number).map_err(|why| (format!("spec.ports[{index}].nodePort"), number, why))?;
        taken.insert(given);
        shared.entry(port.int("port")).or_insert(given);
    }
    const HEALTH: &str = "healthCheckNodePort";
    let is_balanced = spec.text("type") == "LoadBalancer";
    if let Some(number) = spec.int(HEALTH).filter(|number| *number != 0) {
        taken.insert(allowed(number).map_err(|why| (format!("spec.{HEALTH}"), number, why))?);
    }
    let mut free = || {
        let chosen = choose_node_port(&taken, start).ok_or(PortError::Full)?;
        taken.insert(chosen);
        Ok(chosen)
    };
    if !is_balanced || spec.flag("allocateLoadBalancerNodePorts") {
        for (index, port) in items_mut(spec, "ports").iter_mut().enumerate() {
            if asked(port).is_some() {
                continue;
            }
            let chosen = match shared.get(&port.int("port")) {
                Some(chosen) => *chosen,
                None => free().map_err(|why| (format!("spec.ports[{index}].nodePort"), 0, why))?,
            };
            shared.insert(port.int("port"), chosen);
            port["nodePort"] = chosen.into();
        }
    }
    if is_balanced && spec.text("externalTrafficPolicy") == "Local" && spec.int(HEALTH).unwrap_or(0) == 0 {
        spec[HEALTH] = free().map_err(|why| (format!("spec.{HEALTH}"), 0, why))?.into();
    }
    Ok(())
}

/// A free node port, searched from `start` on.
fn choose_node_port(used: &BTreeSet<u16>, start: u32) -> Option<u16> {
    let (first, last) = (u32::from(*NODE_PORTS.start()), u32::from(*NODE_PORTS.end()));
    let count = last - first + 1;
    (0..count)
        .map(|step| (first + (start % count + step) % count) as u16)
        .find(|port| !used.contains(port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn chosen_addresses_are_free_and_inside_until_the_range_is_full() {
        let range = AddressRange::parse("10.96.0.0/26").unwrap();
        let mut used = BTreeSet::new();
        for start in 0..62u32 {
            let address = range.choose(&used, start.wrapping_mul(7919)).unwrap();
            assert!(
                range.check(&address.to_string()).is_ok() && used.insert(address),
                "{address}"
            );
        }
        assert_eq!(
            range.choose(&used, 3).unwrap_err().to_string(),
            "range is full: every address of 10.96.0.0/26 is allocated"
        );
    }

    #[test]
    fn the_low_part_is_kept_for_those_who_ask() {
        let range = AddressRange::parse("10.96.0.0/12").unwrap();
        let address = range.choose(&BTreeSet::new(), 0).unwrap();
        assert_eq!(address, Ipv4Addr::new(10, 96, 1, 1));
    }

    #[test]
    fn addresses_outside_are_named() {
        let range = AddressRange::parse("10.96.0.0/12").unwrap();
        for bad in ["10.95.255.255", "10.96.0.0", "10.111.255.255", "web"] {
            assert!(range.check(bad).is_err(), "{bad}");
        }
        assert!(range.check("10.96.0.10").is_ok());
        assert!(AddressRange::parse("10.96.0.0").is_err() && AddressRange::parse("10.96.0.0/33").is_err());
    }

    #[test]
    fn services_get_the_ports_that_they_need_and_no_port_of_the_machines_own() {
        let (held, used) = (BTreeSet::from([30_001]), BTreeSet::from([30_000, 30_001]));
        let assigned = |spec: Value| {
            let mut spec = spec;
            assign_node_ports(&mut spec, &held, &used, 0).map(|()| spec)
        };
        let spec = json!({"type": "NodePort", "ports": [
            {"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}, {"port": 80, "nodePort": 30_001}, {"port": 81},
        ]});
        let ports = |spec: &Value| {
            spec.items("ports")
                .iter()
                .map(|port| port.int("nodePort"))
                .collect::<Vec<_>>()
        };
        let given = assigned(spec).unwrap();
        assert_eq!(ports(&given), [30_002, 30_002, 30_001, 30_003].map(Some));
        for (port, why) in [
            (22, PortError::Outside),
            (6443, PortError::Outside),
            (70_000, PortError::Outside),
            (-1, PortError::Outside),
            (30_000, PortError::Taken),
        ] {
            let spec = json!({"type": "NodePort", "ports": [{"port": 1}, {"port": 2, "nodePort": port}]});
            let refused = ("spec.ports[1].nodePort".to_owned(), port, why);
            assert_eq!(assigned(spec), Err(refused));
        }
    }

    #[test]
    fn load_balancers_get_a_port_for_questions_of_health_and_none_that_nobody_wants() {
        let mut spec = json!({
            "type": "LoadBalancer", "externalTrafficPolicy": "Local", "allocateLoadBalancerNodePorts": false,
            "ports": [{"port": 80}],
        });
        assign_node_ports(&mut spec, &BTreeSet::new(), &BTreeSet::new(), 0).unwrap();
        assert_eq!(spec["healthCheckNodePort"], 30_000);
        assert_eq!(spec["ports"], json!([{"port": 80}]));
        let full: BTreeSet<u16> = NODE_PORTS.collect();
        let mut spec = json!({"type": "NodePort", "ports": [{"port": 80}]});
        let refused = assign_node_ports(&mut spec, &BTreeSet::new(), &full, 0).unwrap_err();
        assert_eq!(refused.2, PortError::Full);
    }
}
