//! What a pod's actor reads from the store and writes to it: configuration and services, its status, and its removal. It
//! decides nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Container, Node, Pod, PodStatus};
use protocol::devices::{DeviceError, Injection};
use protocol::runtime::PodIdentity;
use protocol::store::{ListRequest, ObjectStore, Precondition, Proposal, ProposeError, ReadError, Refusal, Write};
use protocol::volumes::{PublishedVolume, Source as VolumeOrigin, bound_volume, check_bound, claim_name};
use protocol::{Cause, Key};
use serde_json::Value;

use super::actor::PodSurroundings;
use super::dependency::{Dependencies, Reference, SIGNER, ServiceAddress, Source};
use super::devices::{self, Withheld};
use super::persistent::{self, Unmounted};
use super::resize;
use super::runtime_class::HANDLER;
use super::token::{HeldToken, TokenError, TokenSource, TokenWish};

/// After how long admission is asked again about what it refused: as often as a kubelet looks at its pods.
const DENIED_AGAIN: Duration = Duration::from_secs(10);
/// After how long the node's object is read again when it was not there.
const NODE_AGAIN: Duration = Duration::from_millis(500);
/// How often a status write is tried against a newer object before the actor decides again.
const WRITE_ATTEMPTS_MAX: u32 = 8;

/// Reads the ConfigMaps, Secrets and services that a pod needs.
pub(super) async fn resolve(
    store: &dyn ObjectStore,
    namespace: &str,
    references: &[Reference],
) -> Result<Dependencies, ReadError> {
    let contents = references.iter().map(|reference| async move {
        let source = reference.source;
        if source == Source::TrustOfSigner {
            let content = Some(trust_of(store, &reference.name).await?);
            return Ok(((reference.clone(), content), Vec::new()));
        }
        let key = Key::new(source.resource(), source.namespace(namespace), reference.name.as_str());
        let object = store.read(&key).await?;
        let value = object.and_then(|object| object.value().ok());
        let binary = value.as_ref().filter(|_| source == Source::ConfigMap);
        let binary = binary.and_then(|value| value.get("binaryData")?.as_object());
        let binary = binary.into_iter().flat_map(|data| data.keys());
        let binary: Vec<_> = binary.map(|key| (reference.name.clone(), key.clone())).collect();
        let content = value.map(|value| content(source, &value));
        Ok::<_, ReadError>(((reference.clone(), content), binary))
    });
    let mut namespaces = vec!["default"];
    if namespace != "default" {
        namespaces.push(namespace);
    }
    let services = namespaces.into_iter().map(|of| async move {
        let page = store.list(ListRequest::all("services").in_namespace(of)).await?;
        let wanted = |name: &str| of == namespace || name == "kubernetes";
        let listed = page.items.iter().filter(|(key, _)| wanted(&key.name));
        let addresses = listed.filter_map(|(_, object)| service_address(&object.value().ok()?));
        Ok::<_, ReadError>(addresses.collect::<Vec<ServiceAddress>>())
    });
    // All at the same time: a pod's start waits for the slowest alone.
    let (contents, services) = futures::future::try_join(try_join_all(contents), try_join_all(services)).await?;
    let (contents, binary): (_, Vec<_>) = contents.into_iter().unzip();
    Ok(Dependencies {
        contents,
        binary: binary.into_iter().flatten().collect(),
        services: services.concat(),
        ..Dependencies::default()
    })
}

/// Has the claims of a pod prepared and devices given to its containers, and returns what each of these gets.
pub(super) async fn give_devices(
    shared: &PodSurroundings,
    identity: &PodIdentity,
    pod: &Pod,
    containers: &[String],
) -> Result<BTreeMap<String, Injection>, Withheld> {
    let mut claims = Vec::new();
    for claim in devices::claims(pod).map_err(Withheld::Claims)? {
        let key = Key::new(
            "resourceclaims.resource.k8s.io",
            identity.namespace.as_str(),
            claim.1.as_str(),
        );
        let stored = shared.store.read(&key).await;
        let stored = stored.map_err(|error| Withheld::Claims(format!("fetch ResourceClaim {}: {error}", claim.1)))?;
        let stored = stored.and_then(|object| object.value().ok());
        claims.push(devices::allocated(pod, &claim, stored.as_ref()).map_err(Withheld::Claims)?);
    }
    let prepared = match claims.is_empty() {
        true => BTreeMap::new(),
        false => {
            let prepared = shared.devices.prepare(identity, &claims).await;
            prepared.map_err(|error| Withheld::Claims(error.to_string()))?
        }
    };
    let mut given = BTreeMap::new();
    for container in devices::asking(pod, containers) {
        let mut injection = devices::of_claims(pod, container, &prepared);
        let wanted = devices::extended(pod, container);
        if !wanted.is_empty() {
            let devices = shared.devices.allocate(identity, &container.name, &wanted).await;
            injection.extend(devices.map_err(|error| match error {
                DeviceError::Short(reason) => Withheld::Short(reason),
                DeviceError::Failed(reason) => Withheld::Unprepared(reason),
            })?);
        }
        let inits = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
        let ends_before_others = |init: &Container| init.restart_policy.as_deref() != Some("Always");
        if !wanted.is_empty()
            && inits
                .into_iter()
                .any(|init| init.name == container.name && ends_before_others(init))
        {
            // What it has is its pod's from now on: the containers after it may get the same devices.
            let _ = shared
                .devices
                .allocate(identity, &container.name, &BTreeMap::new())
                .await;
        }
        given.insert(container.name.clone(), injection);
    }
    Ok(given)
}

/// Has the machine mount the volumes of a pod, all at the same time, and returns where each is.
pub(super) async fn publish_volumes(
    shared: &PodSurroundings,
    identity: &PodIdentity,
    pod: &Pod,
) -> Result<BTreeMap<String, PublishedVolume>, Unmounted> {
    let Some(machine) = &shared.volumes else {
        return Ok(BTreeMap::new());
    };
    let memory = &shared.table.memory;
    if let Some(mounted) = memory.volumes(&identity.uid) {
        return Ok(mounted);
    }
    let wanted = persistent::wanted(pod);
    let published = wanted.iter().map(|volume| async move {
        let source = source_of(shared.store.as_ref(), identity, pod, volume).await;
        let source = source.map_err(|message| Unmounted {
            reason: "FailedMount",
            message,
        })?;
        let wanted = persistent::ask(pod, volume, source);
        let found = machine.publish(identity, &wanted).await;
        let found = found.map_err(|error| Unmounted {
            reason: error.reason(),
            message: error.to_string(),
        })?;
        Ok((wanted.name, found))
    });
    // What one waits for does not keep the others from being mounted.
    let mounted: Result<_, _> = futures::future::join_all(published).await.into_iter().collect();
    mounted.inspect(|mounted| memory.keep_volumes(&identity.uid, mounted))
}

/// Where a volume comes from: the claim and the volume that is bound to it, or the pod itself.
async fn source_of(
    store: &dyn ObjectStore,
    identity: &PodIdentity,
    pod: &Pod,
    volume: &Value,
) -> Result<VolumeOrigin, String> {
    let Some(name) = claim_name(&identity.name, volume) else {
        return Ok(VolumeOrigin::Inline(volume.clone()));
    };
    let read = async |key: Key| {
        let object = store
            .read(&key)
            .await
            .map_err(|error| format!("{key} cannot be read: {error}"))?;
        Ok::<_, String>(object.and_then(|object| object.value().ok()))
    };
    let claim = read(Key::new(
        "persistentvolumeclaims",
        identity.namespace.as_str(),
        name.as_str(),
    ));
    let claim = claim.await?;
    let bound = bound_volume(identity, volume, claim.as_ref())?;
    let found = read(Key::new("persistentvolumes", "", bound.as_str())).await?;
    let (name, claim) = (volume["name"].as_str().unwrap_or_default(), claim.unwrap_or_default());
    check_bound(name, &claim, found.as_ref(), persistent::uses(pod, name))?;
    Ok(VolumeOrigin::Persistent {
        claim,
        volume: found.unwrap_or_default(),
    })
}

/// Reads the object of this node. It is asked for until it says what the node offers: a pod can be bound by name to a node that
/// is only just registering itself.
pub(super) async fn own_node(store: &dyn ObjectStore, name: &str) -> Node {
    let key = Key::new("nodes", "", name);
    loop {
        let node = match store.read(&key).await {
            Ok(node) => node.and_then(|object| object.parse::<Node>().ok()),
            Err(error) => {
                tracing::debug!(%key, %error, "the store does not answer; asked again");
                None
            }
        };
        let offers = |node: &Node| node.status.as_ref().is_some_and(|status| status.allocatable.is_some());
        if let Some(node) = node.filter(offers) {
            return node;
        }
        tokio::time::sleep(NODE_AGAIN).await;
    }
}

/// Asks for tokens. An error means that nobody answers; a refusal is an answer.
pub(super) async fn tokens(
    source: &dyn TokenSource,
    pod: &PodIdentity,
    account: &str,
    wishes: &[TokenWish],
) -> Result<BTreeMap<TokenWish, Result<HeldToken, String>>, String> {
    let mut given = BTreeMap::new();
    for wish in wishes {
        let answer = match source.token(pod, account, wish).await {
            Ok(token) => Ok(token),
            Err(TokenError::Refused(reason)) => Err(reason),
            Err(error @ TokenError::Unavailable(_)) => return Err(error.to_string()),
        };
        given.insert(wish.clone(), answer);
    }
    Ok(given)
}

/// The ClusterTrustBundles of a signer.
async fn trust_of(store: &dyn ObjectStore, signer: &str) -> Result<BTreeMap<String, Vec<u8>>, ReadError> {
    let source = Source::TrustOfSigner;
    let page = store.list(ListRequest::all(source.resource())).await?;
    let theirs = page
        .items
        .iter()
        .filter(|(_, object)| object.header.field(SIGNER) == signer);
    Ok(theirs
        .filter_map(|(_, object)| object.value().ok())
        .flat_map(|bundle| content(source, &bundle))
        .collect())
}

/// `data` (and `binaryData` of a ConfigMap) as bytes.
fn content(source: Source, value: &Value) -> BTreeMap<String, Vec<u8>> {
    use base64::Engine;
    let engine = base64::engine::general_purpose::STANDARD;
    let entries = |field: &str| value.get(field).and_then(Value::as_object).into_iter().flatten();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let decoded = |(key, value): (&String, &Value)| Some((key.clone(), engine.decode(text(value)).ok()?));
    match source {
        Source::Secret => entries("data").filter_map(decoded).collect(),
        Source::RuntimeClass => {
            let handler = value
                .get(HANDLER)
                .map(|handler| (HANDLER.to_owned(), text(handler).into_bytes()));
            handler.into_iter().collect()
        }
        Source::TrustBundle | Source::TrustOfSigner | Source::CertificateRequest => {
            let name = text(&value["metadata"]["name"]);
            BTreeMap::from([(name, value.to_string().into_bytes())])
        }
        Source::ConfigMap => {
            let plain = entries("data").map(|(key, value)| (key.clone(), text(value).into_bytes()));
            plain.chain(entries("binaryData").filter_map(decoded)).collect()
        }
    }
}

fn service_address(value: &Value) -> Option<ServiceAddress> {
    let cluster_ip = value.pointer("/spec/clusterIP")?.as_str()?;
    if cluster_ip.is_empty() || cluster_ip == "None" {
        return None;
    }
    let ports = value
        .pointer("/spec/ports")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let port = |port: &Value| {
        let text = |name: &str, or: &str| port.get(name).and_then(Value::as_str).unwrap_or(or).to_owned();
        Some((
            text("name", ""),
            u16::try_from(port.get("port")?.as_u64()?).ok()?,
            text("protocol", "TCP"),
        ))
    };
    Some(ServiceAddress {
        name: value.pointer("/metadata/name")?.as_str()?.to_owned(),
        cluster_ip: cluster_ip.to_owned(),
        ports: ports.filter_map(port).collect(),
    })
}

/// Writes a pod's status against the newest object; a static pod's to its mirror, if it has one. What others own
/// is kept. False when it must be decided again.
pub(super) async fn write_status(
    shared: &PodSurroundings,
    identity: &PodIdentity,
    status: &PodStatus,
    cause: Cause,
) -> bool {
    let Some(kind) = api::kinds::find_by_kind("v1", "Pod") else {
        return false;
    };
    let key = Key::new(kind.resource(), identity.namespace.as_str(), identity.name.as_str());
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let stored = match shared.store.read(&key).await {
            Ok(Some(stored)) if shared.table.uid_on_node(&stored.header.uid) == identity.uid => stored,
            Ok(_) => return true,
            Err(error) => {
                tracing::debug!(%key, %error, "a status was not written");
                return false;
            }
        };
        let (Ok(old), Ok(status)) = (stored.value(), serde_json::to_value(status)) else {
            return false;
        };
        let mut new = old.clone();
        new["status"] = with_foreign_parts(status, &old["status"]);
        let context = crate::write_context(shared.clock.now());
        let subresource = Some(api::kinds::Subresource::Status);
        let written = match api::write::prepare_update(kind, subresource, &old, new, &context) {
            Ok(written) => written,
            Err(refusal) => {
                tracing::error!(%key, message = %refusal.message, "a pod's status is not valid: a bug");
                return true;
            }
        };
        let Ok(draft) = kind.draft(&written.object) else {
            return false;
        };
        if draft.changes_nothing(&stored) {
            return true;
        }
        let precondition = Precondition::Revision(stored.header.revision);
        let write = Write::Put {
            key: key.clone(),
            precondition,
            draft,
        };
        match shared.store.propose(Proposal::one(cause, write)).await {
            Ok(_) => return true,
            Err(ProposeError::Refused(Refusal::Conflict { .. })) => {}
            Err(ProposeError::Refused(_)) => return true,
            Err(error @ ProposeError::Denied { .. }) => {
                tracing::warn!(%key, %error, "admission refused a pod's status");
                tokio::time::sleep(DENIED_AGAIN).await;
                return false;
            }
            Err(error) => {
                tracing::debug!(%key, %error, "a status was not written");
                return false;
            }
        }
    }
    false
}

/// What others tell in a pod's status: the scheduler, and who makes claims for it.
const FOREIGN: [&str; 4] = [
    "nominatedNodeName",
    "resourceClaimStatuses",
    "extendedResourceClaimStatus",
    "nodeAllocatableResourceClaimStatuses",
];

/// What others have written stays as it is: fields of theirs, and conditions of whose type the status does not speak.
fn with_foreign_parts(mut status: Value, stored: &Value) -> Value {
    for name in FOREIGN {
        if let Some(theirs) = stored.get(name) {
            status[name] = theirs.clone();
        }
    }
    let kinds: Vec<Value> = status["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|own| own["type"].clone())
        .collect();
    let foreign = stored["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|known| !kinds.contains(&known["type"]))
        .filter(|known| {
            !known["type"]
                .as_str()
                .is_some_and(|kind| resize::CONDITIONS.contains(&kind))
        });
    let foreign: Vec<Value> = foreign.cloned().collect();
    if let Some(own) = status["conditions"].as_array_mut() {
        own.extend(foreign);
    }
    status
}

/// Removes the API object of a pod of which nothing is left. True when it is gone.
pub(super) async fn remove_pod(store: &dyn ObjectStore, identity: &PodIdentity, cause: Cause) -> bool {
    let key = Key::new("pods", identity.namespace.as_str(), identity.name.as_str());
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let stored = match store.read(&key).await {
            Ok(Some(stored)) if stored.header.uid == identity.uid => stored,
            Ok(_) => return true,
            Err(_) => break,
        };
        if !stored.header.finalizers.is_empty() {
            tracing::info!(%key, finalizers = ?stored.header.finalizers, "a pod is over but waits for its finalizers");
            return false;
        }
        let precondition = Precondition::Revision(stored.header.revision);
        match store
            .propose(Proposal::one(
                cause,
                Write::Delete {
                    key: key.clone(),
                    precondition,
                },
            ))
            .await
        {
            Ok(_) | Err(ProposeError::Refused(Refusal::NotFound { .. })) => return true,
            Err(ProposeError::Refused(_)) => {}
            Err(error @ ProposeError::Denied { .. }) => {
                tracing::warn!(%key, %error, "admission refused to let a pod go that is over");
                tokio::time::sleep(DENIED_AGAIN).await;
                return false;
            }
            Err(_) => break,
        }
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    false
}
