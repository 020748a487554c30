//! Whom an event concerns: the pure half of the router. It knows of every object its header, and of some its selector, and
//! answers which actors an event wakes, and what an actor must read when it wakes. It never parses more than that, and
//! holds no bodies.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use protocol::object::OwnerReference;
use protocol::selector::LabelSelector;
use protocol::store::{Change, StoreEvent};
use protocol::{Header, Key, Object, Resource, Uid};
use serde_json::Value;

use super::entries::Entries;
use super::headers;
use super::labels::ByLabel;
use super::selectors::{anchor, selector_of};
use super::surroundings;
use super::uses::Uses;
use crate::collection;
use crate::configuration;
use crate::kind::{Role, Slot};
use crate::kinds::node::eviction;
use crate::kinds::persistent_volume::usage;
use crate::kinds::{self, Selector, about_all_nodes, is_about_all_nodes, namespace};
use crate::resources::{
    BUDGETS, CLAIMS, CONFIG_MAPS, DAEMON_SETS, DEFINITIONS, DEPLOYMENTS, ENDPOINT_SLICES, ENDPOINTS, EVENTS, LEASES,
    NAMESPACES, NODES, PODS, QUOTAS, SECRETS, SERVICES, STATEFUL_SETS,
};

/// Objects that are shown to an actor that works through many, at a time.
pub(super) const SHOWN_MAX: usize = 500;

/// Where nodes keep the Leases by which they show that they live.
pub(super) const NODE_LEASES: &str = "kube-node-lease";
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";
pub(super) const NODE_NAME: &str = "spec.nodeName";

/// What is known of one object.
struct Entry {
    header: Header,
    selector: Option<LabelSelector>,
    /// Of a node: whether it has to do something about its pods, being silent or driving them away.
    minds_pods: bool,
}

impl CustomPlace {
    fn read(definition: &Value) -> CustomPlace {
        let spec = &definition["spec"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (group, plural) = (text(&spec["group"]), text(&spec["names"]["plural"]));
        CustomPlace {
            resource: Resource::of(&plural, &group),
            kind: text(&spec["names"]["kind"]),
            namespaced: spec["scope"] == "Namespaced",
            group,
        }
    }
}

/// Whom an event concerns.
pub struct Routed {
    /// The actors that get it.
    pub slots: BTreeSet<Slot>,
    /// An actor that must read its state again, because from here on it is told of others than before: a node that is
    /// silent, or drives pods away, is told of its pods, a Service of the pods of its new selector.
    pub reread: Option<Slot>,
}

/// The index.
#[derive(Default)]
pub struct Index {
    entries: Entries<Entry>,
    uids: HashMap<Uid, Key>,
    dependents: HashMap<Uid, BTreeSet<Key>>,
    pods_by_node: HashMap<String, BTreeSet<Key>>,
    /// Objects with a selector, by one label that it requires. Those that require none are under the empty label.
    selecting: ByLabel,
    /// Objects that selectors select, by each of their labels.
    labelled: ByLabel,
    /// Nodes by name, and whether each minds its pods. This and the next two answer for every pod event without a key being
    /// made to ask with.
    nodes: HashMap<Arc<str>, bool>,
    /// Namespaces that are being deleted.
    ending: HashSet<Arc<str>>,
    /// Quotas by namespace.
    quotas: HashMap<Arc<str>, BTreeSet<Key>>,
    /// Objects whose actors follow all nodes.
    following_nodes: BTreeSet<Key>,
    /// The claims of pods. They never change.
    claim_uses: Uses,
    /// The ConfigMaps and Secrets of workloads that are rolled with them.
    configuration: Uses,
    /// Where the objects of custom kinds are, by the definition of the kind.
    custom: BTreeMap<Key, CustomPlace>,
}

/// Where the objects of a custom kind are.
struct CustomPlace {
    group: String,
    kind: String,
    resource: Resource,
    namespaced: bool,
}

impl Index {
    /// How many objects it knows.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it knows none.
    pub fn is_empty(&self) -> bool {
        self.entries.len() == 0
    }

    /// Whether an object exists.
    pub fn contains(&self, key: &Key) -> bool {
        self.entries.contains(key)
    }

    /// The header of an object. Of its fields it has a pod's node alone.
    pub fn header(&self, key: &Key) -> Option<&Header> {
        self.entries.get(key).map(|entry| &entry.header)
    }

    /// Takes note of an object from a list.
    pub fn insert(&mut self, key: &Key, object: &Object) {
        self.note(key, object);
    }

    /// Takes note of an object, and answers whether its actor is told of others than before.
    fn note(&mut self, key: &Key, object: &Object) -> bool {
        if self.refresh(key, object) {
            return false;
        }
        let former = self.forget(key);
        if key.resource.as_str() == DEFINITIONS
            && let Ok(api::custom::Outline(value)) = object.parse()
        {
            self.custom.insert(key.clone(), CustomPlace::read(&value));
        }
        let selector = selector_of(key, object);
        let minds_pods = key.resource.as_str() == NODES && minds_pods(object);
        let has_other_configuration = matches!(key.resource.as_str(), DEPLOYMENTS | STATEFUL_SETS | DAEMON_SETS)
            && self.configuration.insert(key, configuration::named(key, object));
        let is_told_of_others = former.is_some_and(|former| {
            has_other_configuration || (former.minds_pods, &former.selector) != (minds_pods, &selector)
        });
        let header = self.kept(&object.header);
        self.uids.insert(header.uid.clone(), key.clone());
        for owner in header.owners.iter() {
            self.dependents
                .entry(owner.uid.clone())
                .or_default()
                .insert(key.clone());
        }
        if kinds::row(key.resource.as_str()).is_some_and(|row| row.follows_nodes) {
            self.following_nodes.insert(key.clone());
        }
        match key.resource.as_str() {
            PODS => {
                self.place(key, header.field(NODE_NAME));
                let claims = usage::names_of_claims(key, object).into_iter();
                let claims = claims.map(|name| Key::new(CLAIMS, Arc::clone(&key.namespace), name));
                self.claim_uses.insert(key, claims.collect());
            }
            NODES => {
                self.nodes.insert(Arc::clone(&key.name), minds_pods);
            }
            NAMESPACES if header.deleting => {
                self.ending.insert(Arc::clone(&key.name));
            }
            QUOTAS => {
                let quotas = self.quotas.entry(Arc::clone(&key.namespace)).or_default();
                quotas.insert(key.clone());
            }
            _ => {}
        }
        if let Some(selector) = &selector {
            self.selecting.insert(key, anchor(selector));
        }
        if is_selected(key.resource.as_str()) {
            for (label, value) in header.labels.iter() {
                self.labelled.insert(key, (label, value));
            }
        }
        self.entries.insert(
            key,
            Entry {
                header,
                selector,
                minds_pods,
            },
        );
        is_told_of_others
    }

    /// What is kept of a header. Those of one owner are mostly alike.
    fn kept(&self, header: &Header) -> Header {
        let siblings = header.owners.first().and_then(|owner| self.dependents.get(&owner.uid));
        headers::kept(header, siblings.and_then(|siblings| self.header(siblings.first()?)))
    }

    /// A pod or an Event that was written again with the same owners and labels: only its header, and the pod's node, are new.
    /// Most writes of a busy cluster are such.
    fn refresh(&mut self, key: &Key, object: &Object) -> bool {
        if !matches!(key.resource.as_str(), PODS | EVENTS) {
            return false;
        }
        let header = &object.header;
        let Some(entry) = self.entries.get_mut(key) else {
            return false;
        };
        let former = &entry.header;
        if (&former.uid, &former.owners, &former.labels) != (&header.uid, &header.owners, &header.labels) {
            return false;
        }
        let kept = headers::kept(header, Some(former));
        let former = std::mem::replace(&mut entry.header, kept);
        let (before, now) = (former.field(NODE_NAME), header.field(NODE_NAME));
        if key.resource.as_str() == PODS && before != now {
            take(&mut self.pods_by_node, before, key);
            self.place(key, now);
        }
        true
    }

    fn place(&mut self, pod: &Key, node: &str) {
        if node.is_empty() {
            return;
        }
        match self.pods_by_node.get_mut(node) {
            Some(pods) => {
                pods.insert(pod.clone());
            }
            None => {
                let pods = BTreeSet::from([pod.clone()]);
                self.pods_by_node.insert(node.to_owned(), pods);
            }
        }
    }

    fn remove(&mut self, key: &Key) {
        self.forget(key);
        self.configuration.forget(key);
    }

    fn forget(&mut self, key: &Key) -> Option<Entry> {
        let entry = self.entries.remove(key)?;
        self.custom.remove(key);
        self.following_nodes.remove(key);
        if self.uids.get(&entry.header.uid) == Some(key) {
            self.uids.remove(&entry.header.uid);
        }
        for owner in entry.header.owners.iter() {
            take(&mut self.dependents, &owner.uid, key);
        }
        match key.resource.as_str() {
            PODS => {
                take(&mut self.pods_by_node, entry.header.field(NODE_NAME), key);
                self.claim_uses.forget(key);
            }
            NODES => {
                self.nodes.remove(&key.name);
            }
            NAMESPACES => {
                self.ending.remove(&key.name);
            }
            QUOTAS => take(&mut self.quotas, &key.namespace, key),
            _ => {}
        }
        if let Some(selector) = &entry.selector {
            self.selecting.remove(key, anchor(selector));
        }
        if is_selected(key.resource.as_str()) {
            for (label, value) in entry.header.labels.iter() {
                self.labelled.remove(key, (label, value));
            }
        }
        Some(entry)
    }

    /// Takes note of an event and answers which actors it concerns.
    pub fn route(&mut self, event: &StoreEvent) -> Routed {
        let mut slots = BTreeSet::new();
        let mut reread = None;
        let (key, header) = (&event.key, &event.object.header);
        let removed = event.change == Change::Deleted;
        // Whom the former state concerned is asked before it is forgotten.
        if let Some(previous) = event
            .previous
            .as_deref()
            .filter(|p| !concerns_the_same(key, &p.header, header))
        {
            self.concerned(key, &previous.header, &mut slots);
        }
        if removed {
            self.concerned(key, header, &mut slots);
            self.remove(key);
            self.concerned_by_end(key, header, &mut slots);
        } else {
            let is_told_of_others = self.note(key, &event.object);
            reread = is_told_of_others.then(|| Slot::own(key.clone()));
            self.concerned(key, header, &mut slots);
            self.wake_own(key, header, &mut slots);
        }
        let created = event.change == Change::Created;
        match key.resource.as_str() {
            NODES => {
                slots.extend(about_all_nodes().map(Slot::own));
                if !self.following_nodes.is_empty() && (removed || takes_other_pods(event)) {
                    slots.extend(self.following_nodes.iter().cloned().map(Slot::own));
                }
                if created {
                    slots.extend(self.pods_on(&key.name).map(|pod| Slot::own(pod.clone())));
                }
            }
            NAMESPACES if created => {
                let inside = about_all_nodes()
                    .into_iter()
                    .filter(|about| about.namespace == key.name);
                slots.extend(inside.map(Slot::own));
            }
            // Whoever changed it is corrected. It comes with its namespace, whose actor need not wake for that.
            CONFIG_MAPS if !created && &*key.name == api::root_ca::NAME => {
                slots.insert(Slot::own(namespace_of(key)));
            }
            _ => {}
        }
        Routed { slots, reread }
    }

    /// Actors that have something to do after a start: those that hold a kind's state, and what was left half done.
    pub fn initial(&self) -> BTreeSet<Slot> {
        let mut slots = BTreeSet::from(about_all_nodes().map(Slot::own));
        for (key, entry) in self.entries.iter() {
            self.wake_own(key, &entry.header, &mut slots);
            // The cluster's CA may be another than the one that it shows.
            if key.resource.as_str() == NAMESPACES {
                slots.insert(Slot::own(key.clone()));
            }
            // A Service may have ended while nobody looked.
            if key.resource.as_str() == ENDPOINTS && !self.entries.contains(&in_place_of(key, SERVICES)) {
                slots.insert(Slot::own(key.clone()));
            }
        }
        slots
    }

    /// The object's own actors, if its present state gives them something to do.
    fn wake_own(&self, key: &Key, header: &Header, slots: &mut BTreeSet<Slot>) {
        let own = match kinds::row(key.resource.as_str()) {
            Some(row) => (row.works)(self, key, header),
            None => is_about_all_nodes(key),
        };
        if own {
            slots.insert(Slot::own(key.clone()));
        }
        let waits = |finalizer: &String| matches!(finalizer.as_str(), "foregroundDeletion" | "orphan");
        let collects = header.deleting && header.finalizers.iter().any(waits);
        let orphaned = !header.deleting
            && header.owners.iter().any(|owner| {
                self.uids
                    .get(&owner.uid)
                    .is_none_or(|owner| self.entries.get(owner).is_some_and(|e| waits_foreground(&e.header)))
            });
        if collects || orphaned {
            slots.insert(Slot::collector(key.clone()));
        }
    }

    /// The actors of others that a state of an object concerns.
    fn concerned(&self, key: &Key, header: &Header, slots: &mut BTreeSet<Slot>) {
        let resource = key.resource.as_str();
        for owner in header.owners.iter() {
            let Some(owner_key) = self.uids.get(&owner.uid) else {
                continue;
            };
            if kinds::row(owner_key.resource.as_str()).is_some_and(|row| row.owns.contains(&resource)) {
                slots.insert(Slot::own(owner_key.clone()));
            }
            let deleting = self.entries.get(owner_key).is_some_and(|entry| {
                let waits = |name: &String| matches!(name.as_str(), "foregroundDeletion" | "orphan");
                entry.header.deleting && entry.header.finalizers.iter().any(waits)
            });
            if deleting {
                slots.insert(Slot::collector(owner_key.clone()));
            }
        }
        if is_selected(resource) {
            // What has another controller is none of a would-be owner's business, whatever its labels.
            let is_free = header.controller().is_none();
            let wanted = |selecting: &Key| {
                let row = kinds::row(selecting.resource.as_str());
                row.is_some_and(|row| row.selects.contains(&resource) && (is_free || !row.owns.contains(&resource)))
            };
            slots.extend(self.selecting(key, header, wanted).cloned().map(Slot::own));
        }
        slots.extend(surroundings::sets_that_number(self, key).map(Slot::own));
        match resource {
            PODS => {
                let node = header.field(NODE_NAME);
                if self.nodes.get(node) == Some(&true) {
                    slots.insert(Slot::own(Key::new(NODES, "", node)));
                }
                let is_deleted = |claim: &&Key| self.header(claim).is_some_and(|header| header.deleting);
                slots.extend(self.claim_uses.of(key).filter(is_deleted).cloned().map(Slot::own));
            }
            ENDPOINT_SLICES => {
                let service = header
                    .labels
                    .get(SERVICE_NAME)
                    .map(|name| Key::new(SERVICES, Arc::clone(&key.namespace), name.as_str()));
                slots.extend(service.filter(|service| self.entries.contains(service)).map(Slot::own));
            }
            ENDPOINTS => {
                let service = in_place_of(key, SERVICES);
                slots.extend(self.entries.contains(&service).then(|| Slot::own(service)));
            }
            CONFIG_MAPS | SECRETS => slots.extend(self.configuration.users(key).cloned().map(Slot::own)),
            LEASES => slots.extend(node_of(key).filter(|node| self.entries.contains(node)).map(Slot::own)),
            _ => {}
        }
        // A custom kind may have a scale: whatever controls something is asked.
        let is_scaled =
            kinds::row(resource).map_or_else(|| self.dependents.contains_key(&header.uid), |row| row.is_scaled);
        if is_scaled && (key.namespace.is_empty() || self.of_resource(BUDGETS, &key.namespace).next().is_some()) {
            slots.extend(self.budgets_over(key).cloned().map(Slot::own));
        }
        slots.extend(self.quotas_over(key).cloned().map(Slot::own));
        if self.ending.contains(&key.namespace) {
            slots.insert(Slot::own(namespace_of(key)));
        }
    }

    /// The actors that the end of an object concerns, beside those of its last state.
    fn concerned_by_end(&self, key: &Key, header: &Header, slots: &mut BTreeSet<Slot>) {
        for role in [Role::Own, Role::Collector] {
            // Its own actors learn of the end if they are awake; nobody is woken for it.
            slots.insert(Slot { key: key.clone(), role });
        }
        if namespace::contents(&key.namespace).contains(key) {
            slots.insert(Slot::own(namespace_of(key)));
        }
        for dependent in self.dependents.get(&header.uid).into_iter().flatten() {
            slots.insert(Slot::collector(dependent.clone()));
            // A pod may be held for a Job that is gone, and nothing else happens to it.
            let header = self.header(dependent).filter(|_| dependent.resource.as_str() == PODS);
            if header.is_some_and(|header| surroundings::pod_is_left_alone(self, dependent, header)) {
                slots.insert(Slot::own(dependent.clone()));
            }
        }
        match key.resource.as_str() {
            NODES => slots.extend(self.pods_on(&key.name).map(|pod| Slot::own(pod.clone()))),
            SERVICES => {
                slots.insert(Slot::own(in_place_of(key, ENDPOINTS)));
            }
            _ => {}
        }
    }

    /// Whether a slot's object exists, or the slot does without: nobody is woken for what is gone. Those about all nodes need
    /// the namespace that they write into, which a new cluster lacks at first.
    pub fn has_subject(&self, slot: &Slot) -> bool {
        self.entries.contains(&slot.key)
            || (is_about_all_nodes(&slot.key) && self.entries.contains(&namespace_of(&slot.key)))
    }

    /// What the actor of a slot must read when it wakes, beside its own object.
    pub fn related(&self, slot: &Slot) -> Vec<Key> {
        let key = &slot.key;
        let Some(entry) = self.entries.get(key) else {
            return if is_about_all_nodes(key) {
                self.of_resource(NODES, "").cloned().collect()
            } else {
                Vec::new()
            };
        };
        if slot.role == Role::Collector {
            return self.related_to_collector(key, &entry.header);
        }
        let Some(row) = kinds::row(key.resource.as_str()) else {
            return if is_about_all_nodes(key) {
                self.of_resource(NODES, "").cloned().collect()
            } else {
                Vec::new()
            };
        };
        let mut related: BTreeSet<Key> = BTreeSet::new();
        for resource in row.selects {
            related.extend(self.selected(resource, key, entry));
        }
        for resource in row.owns {
            related.extend(self.owned(&entry.header, resource));
        }
        if row.follows_nodes {
            related.extend(self.of_resource(NODES, "").cloned());
        }
        related.extend(self.configuration.of(key).cloned());
        (row.reads)(self, key, &entry.header, &mut related);
        related.into_iter().collect()
    }

    /// Whether there is a node of this name, asked without making a key.
    pub(super) fn has_node(&self, name: &str) -> bool {
        self.nodes.contains_key(name)
    }

    /// Whether an object with this uid exists.
    pub(super) fn has_uid(&self, uid: &Uid) -> bool {
        self.uids.contains_key(uid)
    }

    /// The pods that use a claim.
    pub(super) fn users_of(&self, claim: &Key) -> impl Iterator<Item = &Key> {
        self.claim_uses.users(claim)
    }

    /// The quotas that count an object.
    fn quotas_over<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = &'a Key> {
        let quotas = self.quotas.get(&key.namespace).filter(|_| is_counted(key));
        quotas.into_iter().flatten().filter(move |quota| *quota != key)
    }

    /// The slices that name a Service as theirs.
    pub(super) fn slices_of<'a>(&'a self, service: &'a Key) -> impl Iterator<Item = &'a Key> {
        let slices = self.of_resource(ENDPOINT_SLICES, &service.namespace);
        slices.filter(|slice| {
            let name = self.header(slice).and_then(|header| header.labels.get(SERVICE_NAME));
            name.is_some_and(|name| **name == *service.name)
        })
    }

    /// Objects of a resource in the key's namespace whose names begin with the key's name and a hyphen.
    pub(crate) fn named_after(&self, resource: &str, key: &Key) -> Vec<Key> {
        let prefix = format!("{}-", key.name);
        let from = self.entries.from(&Resource::new(resource), &key.namespace, &prefix);
        from.take_while(|other| other.name.starts_with(&prefix))
            .cloned()
            .collect()
    }

    /// The resources of all custom kinds that are defined.
    pub fn custom_resources(&self) -> Vec<Resource> {
        self.custom.values().map(|place| place.resource.clone()).collect()
    }

    /// The definition of a custom kind, by its resource.
    pub(super) fn definition_of(&self, resource: &Resource) -> Option<&Key> {
        let mut places = self.custom.iter();
        places
            .find(|(_, place)| place.resource == *resource)
            .map(|(key, _)| key)
    }

    /// The key of an owner; `None` when no kind of its name is known.
    fn owner_key(&self, owner: &OwnerReference, namespace: &str) -> Option<Key> {
        collection::owner_key(owner, namespace).or_else(|| {
            let (group, _) = owner.api_version.split_once('/')?;
            let mut places = self.custom.values();
            let place = places.find(|place| place.group == group && place.kind == owner.kind)?;
            let namespace = if place.namespaced { namespace } else { "" };
            Some(Key::new(place.resource.clone(), namespace, owner.name.as_str()))
        })
    }

    fn related_to_collector(&self, key: &Key, header: &Header) -> Vec<Key> {
        let owners = header
            .owners
            .iter()
            .filter_map(|owner| self.owner_key(owner, &key.namespace));
        let mut related: BTreeSet<Key> = owners.collect();
        if header.deleting {
            related.extend(
                self.dependents
                    .get(&header.uid)
                    .into_iter()
                    .flatten()
                    .take(SHOWN_MAX)
                    .cloned(),
            );
        }
        related.into_iter().collect()
    }

    /// The controller of an object, if it exists: the actor above it in the tree of paths.
    pub fn controller(&self, key: &Key) -> Option<&Key> {
        let controller = self.header(key)?.controller()?;
        self.uids
            .get(&controller.uid)
            .filter(|above| above.namespace == key.namespace)
    }

    /// The objects that a controller owns.
    pub fn controlled(&self, key: &Key) -> impl Iterator<Item = &Key> {
        let uid = self.header(key).map(|header| header.uid.clone());
        let dependents = uid
            .clone()
            .and_then(|uid| self.dependents.get(&uid))
            .into_iter()
            .flatten();
        dependents.filter(move |dependent| {
            let controller = self.header(dependent).and_then(Header::controller);
            controller.is_some_and(|controller| Some(&controller.uid) == uid.as_ref())
        })
    }

    /// The controller of an object, and that one's, whether or not they exist.
    pub(super) fn controllers_above(&self, key: &Key) -> Vec<Key> {
        let above = |key: &Key| self.owner_key(self.header(key)?.controller()?, &key.namespace);
        let controller = above(key);
        let second = controller.as_ref().and_then(above);
        controller.into_iter().chain(second).collect()
    }

    /// The budgets that cover the pods below a controller. One pod stands for all of a controller's: they are made from one
    /// template, and what becomes of a pod itself is told to its budgets anyway.
    fn budgets_over(&self, controller: &Key) -> impl Iterator<Item = &Key> {
        let is_pod = |key: &&Key| key.resource.as_str() == PODS;
        let sets = self.controlled(controller).filter(move |key| !is_pod(key));
        let first = self.controlled(controller).find(is_pod);
        let pods = first
            .into_iter()
            .chain(sets.filter_map(move |set| self.controlled(set).find(is_pod)));
        pods.filter_map(|pod| Some((pod, self.header(pod)?)))
            .flat_map(|(pod, header)| self.selecting(pod, header, |selecting| selecting.resource.as_str() == BUDGETS))
    }

    /// All objects of a resource in a namespace.
    pub fn of_resource<'a>(&'a self, resource: &str, namespace: &str) -> impl Iterator<Item = &'a Key> + use<'a> {
        self.entries.from(&Resource::new(resource), namespace, "")
    }

    /// Namespaces in which there is something.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.entries.namespaces()
    }

    /// All objects of a namespace.
    pub fn in_namespace<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Key> + use<'a> {
        self.entries.in_namespace(namespace)
    }

    pub(super) fn pods_on(&self, node: &str) -> impl Iterator<Item = &Key> {
        self.pods_by_node.get(node).into_iter().flatten()
    }

    fn owned<'a>(&'a self, header: &Header, resource: &'a str) -> impl Iterator<Item = Key> + 'a {
        let dependents = self.dependents.get(&header.uid).into_iter().flatten();
        dependents.filter(move |key| key.resource.as_str() == resource).cloned()
    }

    /// Objects of a resource in the key's namespace that its selector matches.
    fn selected<'a>(&'a self, resource: &'a str, key: &'a Key, entry: &'a Entry) -> impl Iterator<Item = Key> + 'a {
        let candidates = entry.selector.iter().flat_map(move |selector| {
            let candidates = self.labelled.candidates(&key.namespace, selector);
            let all = || self.of_resource(resource, &key.namespace).collect();
            let candidates = candidates.unwrap_or_else(all).into_iter();
            candidates.map(move |candidate| (selector, candidate))
        });
        let candidates = candidates.filter(move |(_, candidate)| candidate.resource.as_str() == resource);
        candidates.filter_map(|(selector, candidate)| {
            let header = self.header(candidate)?;
            selects(key, selector, header).then(|| candidate.clone())
        })
    }

    /// Objects in the key's namespace whose selector matches these labels.
    fn selecting<'a>(
        &'a self,
        key: &'a Key,
        header: &'a Header,
        wanted: impl Fn(&Key) -> bool + 'a,
    ) -> impl Iterator<Item = &'a Key> {
        let labels = header.labels.iter();
        let anchors = labels.map(|(label, value)| (label.as_str(), value.as_str()));
        anchors
            .chain([("", "")])
            .filter_map(|label| self.selecting.get(&key.namespace, label))
            .flatten()
            .filter(move |selecting| wanted(selecting))
            .filter(|selecting| {
                let selector = self.entries.get(selecting).and_then(|entry| entry.selector.as_ref());
                selector.is_some_and(|selector| selects(selecting, selector, header))
            })
    }
}

/// Whether there are kinds whose selectors select objects of a resource.
fn is_selected(resource: &str) -> bool {
    kinds::rows().iter().any(|row| row.selects.contains(&resource))
}

/// The node that shows by this Lease that it lives.
pub(crate) fn node_of(lease: &Key) -> Option<Key> {
    let is_of_a_node = lease.resource.as_str() == LEASES && &*lease.namespace == NODE_LEASES;
    is_of_a_node.then(|| Key::new(NODES, "", Arc::clone(&lease.name)))
}

/// Whether the selector of an object selects another one.
fn selects(key: &Key, selector: &LabelSelector, header: &Header) -> bool {
    let row = kinds::row(key.resource.as_str());
    let takes_all = || row.is_some_and(|row| row.selector == Selector::LabelsOrAll);
    (!selector.is_empty() || takes_all()) && selector.matches(&header.labels)
}

/// The key of the namespace that an object is in.
fn namespace_of(key: &Key) -> Key {
    Key::new(NAMESPACES, "", Arc::clone(&key.namespace))
}

/// The key of the object of another resource that has the same name.
pub(super) fn in_place_of(key: &Key, resource: &str) -> Key {
    Key::new(resource, Arc::clone(&key.namespace), Arc::clone(&key.name))
}

fn waits_foreground(header: &Header) -> bool {
    header.deleting && header.finalizers.iter().any(|name| name == "foregroundDeletion")
}

/// Whether two states of a pod or an Event concern the same actors of others: `concerned` reads nothing else of them.
fn concerns_the_same(key: &Key, before: &Header, now: &Header) -> bool {
    matches!(key.resource.as_str(), PODS | EVENTS)
        && before.labels == now.labels
        && before.owners == now.owners
        && before.field(NODE_NAME) == now.field(NODE_NAME)
}

pub(super) fn take<K, Q>(map: &mut HashMap<K, BTreeSet<Key>>, name: &Q, key: &Key)
where
    K: std::hash::Hash + Eq + std::borrow::Borrow<Q>,
    Q: std::hash::Hash + Eq + ?Sized,
{
    if let Some(keys) = map.get_mut(name) {
        keys.remove(key);
        if keys.is_empty() {
            map.remove(name);
        }
    }
}

/// Whether a node may take other pods than before this write: it is new, or its labels or taints have changed.
fn takes_other_pods(event: &StoreEvent) -> bool {
    let taints = |object: &Object| object.parse::<crate::reading::Node>().unwrap_or_default().spec.taints;
    event.previous.as_ref().is_none_or(|previous| {
        previous.header.labels != event.object.header.labels || taints(previous) != taints(&event.object)
    })
}

/// Whether a node's taints say that it has to do something about its pods: those of a silent node are not ready, whether or
/// not they are driven away.
fn minds_pods(object: &Object) -> bool {
    let node = object.parse::<crate::reading::Node>().unwrap_or_default();
    let silent = |key: &str| matches!(key, eviction::UNREACHABLE | eviction::NOT_READY);
    node.spec
        .taints
        .iter()
        .any(|taint| taint.effect == "NoExecute" || silent(&taint.key))
}

/// Whether quotas may count an object. What the control plane itself writes all the time is not counted.
pub(super) fn is_counted(key: &Key) -> bool {
    !matches!(key.resource.as_str(), EVENTS | LEASES | ENDPOINT_SLICES | ENDPOINTS)
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
