//! Which objects a pod needs before its containers can start (ConfigMaps, Secrets, ClusterTrustBundles, its RuntimeClass), and what is
//! known of them.
//! Pure: the pod's actor reads them from the store and hands the result in.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use k8s_openapi::api::core::v1::{PodSpec, Volume};

use super::certificate::{Asked, HeldCertificate, Lacking, Place};
use super::env_files::FileTexts;
use super::parts;
use super::token::{HeldToken, TokenWish};
use super::trust;

/// The field by which ClusterTrustBundles are found.
pub const SIGNER: &str = "spec.signerName";

/// The kinds of these objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Source {
    /// A ConfigMap.
    ConfigMap,
    /// A Secret.
    Secret,
    /// A RuntimeClass, of which the handler alone is content.
    RuntimeClass,
    /// A ClusterTrustBundle. Its content is the whole object, by its name.
    TrustBundle,
    /// All ClusterTrustBundles of the signer that is named. Their content is the whole objects, by their names.
    TrustOfSigner,
    /// A PodCertificateRequest of the pod. Its content is the whole object, by its name.
    CertificateRequest,
}

impl Source {
    /// One for each resource.
    pub const ALL: [Source; 5] = [
        Source::ConfigMap,
        Source::Secret,
        Source::RuntimeClass,
        Source::TrustBundle,
        Source::CertificateRequest,
    ];

    /// The resource in the store.
    pub fn resource(self) -> &'static str {
        match self {
            Source::ConfigMap => "configmaps",
            Source::Secret => "secrets",
            Source::RuntimeClass => "runtimeclasses.node.k8s.io",
            Source::TrustBundle | Source::TrustOfSigner => "clustertrustbundles.certificates.k8s.io",
            Source::CertificateRequest => "podcertificaterequests.certificates.k8s.io",
        }
    }

    /// The kind of a resource, if it is one of these.
    pub fn of_resource(resource: &str) -> Option<Source> {
        Source::ALL.into_iter().find(|source| source.resource() == resource)
    }

    /// The namespace in which a pod finds it: its own, or none.
    pub fn namespace(self, of_pod: &str) -> &str {
        match self {
            Source::ConfigMap | Source::Secret | Source::CertificateRequest => of_pod,
            Source::RuntimeClass | Source::TrustBundle | Source::TrustOfSigner => "",
        }
    }

    /// The word that Kubernetes' messages use.
    pub fn word(self) -> &'static str {
        match self {
            Source::ConfigMap => "configmap",
            Source::Secret => "secret",
            Source::RuntimeClass => "runtimeclass.node.k8s.io",
            Source::TrustBundle | Source::TrustOfSigner => "clustertrustbundle.certificates.k8s.io",
            Source::CertificateRequest => "podcertificaterequest.certificates.k8s.io",
        }
    }
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Reference {
    /// Which kind.
    pub source: Source,
    /// Its name.
    pub name: String,
}

impl Reference {
    /// A reference.
    pub fn new(source: Source, name: impl Into<String>) -> Reference {
        Reference {
            source,
            name: name.into(),
        }
    }
}

/// A service as the pod's environment shows it (`REDIS_SERVICE_HOST` and so on).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ServiceAddress {
    /// The service's name.
    pub name: String,
    /// Its cluster address.
    pub cluster_ip: String,
    /// Port name (may be empty), number and protocol.
    pub ports: Vec<(String, u16, String)>,
}

/// What was read from the store for a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependencies {
    /// The content of each reference; `None` when it does not exist.
    pub contents: BTreeMap<Reference, Option<BTreeMap<String, Vec<u8>>>>,
    /// What ConfigMaps hold as `binaryData`, by their names and keys: files show it, and variables do not.
    pub binary: BTreeSet<(String, String)>,
    /// Services of the pod's namespace, and the `kubernetes` service.
    pub services: Vec<ServiceAddress>,
    /// What the files of volumes hold from which a container's variables come. They are read for each start.
    pub files: FileTexts,
    /// The tokens that were asked for, or why there is none.
    pub tokens: BTreeMap<TokenWish, Result<HeldToken, String>>,
    /// The certificates that were asked for, or why that was not possible.
    pub asked: BTreeMap<Place, Result<Asked, String>>,
    /// The certificates that volumes show, or why there are none.
    pub certificates: BTreeMap<Place, Result<HeldCertificate, Lacking>>,
}

impl Dependencies {
    /// The content of a ConfigMap or Secret, if it exists.
    pub fn content(&self, source: Source, name: &str) -> Option<&BTreeMap<String, Vec<u8>>> {
        self.contents.get(&Reference::new(source, name))?.as_ref()
    }

    /// What of it a container's variables can have.
    pub fn variables(&self, source: Source, name: &str) -> Option<impl Iterator<Item = (&str, String)>> {
        let is_text = move |key: &str| {
            let known = (name.to_owned(), key.to_owned());
            source != Source::ConfigMap || !self.binary.contains(&known)
        };
        let content = self.content(source, name)?.iter();
        let texts = content.filter(move |(key, _)| is_text(key));
        Some(texts.map(|(key, value)| (key.as_str(), String::from_utf8_lossy(value).into_owned())))
    }
}

/// Every one that the pod names.
pub fn references(spec: &PodSpec) -> BTreeSet<Reference> {
    let mut found = BTreeSet::new();
    for container in parts::of_all(spec) {
        for from in container.env_from {
            if let Some(map) = &from.config_map_ref {
                found.insert(Reference::new(Source::ConfigMap, map.name.clone()));
            }
            if let Some(secret) = &from.secret_ref {
                found.insert(Reference::new(Source::Secret, secret.name.clone()));
            }
        }
        for from in container.env.iter().filter_map(|variable| variable.value_from.as_ref()) {
            if let Some(map) = &from.config_map_key_ref {
                found.insert(Reference::new(Source::ConfigMap, map.name.clone()));
            }
            if let Some(secret) = &from.secret_key_ref {
                found.insert(Reference::new(Source::Secret, secret.name.clone()));
            }
        }
    }
    for volume in spec.volumes.iter().flatten() {
        volume_references(volume, &mut found);
    }
    if let Some(class) = spec.runtime_class_name.as_ref().filter(|name| !name.is_empty()) {
        found.insert(Reference::new(Source::RuntimeClass, class.clone()));
    }
    for secret in spec.image_pull_secrets.iter().flatten() {
        found.insert(Reference::new(Source::Secret, secret.name.clone()));
    }
    found
}

fn volume_references(volume: &Volume, found: &mut BTreeSet<Reference>) {
    if let Some(map) = &volume.config_map {
        found.insert(Reference::new(Source::ConfigMap, map.name.clone()));
    }
    if let Some(name) = volume.secret.as_ref().and_then(|secret| secret.secret_name.clone()) {
        found.insert(Reference::new(Source::Secret, name));
    }
    for projection in volume
        .projected
        .iter()
        .flat_map(|projected| projected.sources.iter().flatten())
    {
        if let Some(map) = &projection.config_map {
            found.insert(Reference::new(Source::ConfigMap, map.name.clone()));
        }
        if let Some(secret) = &projection.secret {
            found.insert(Reference::new(Source::Secret, secret.name.clone()));
        }
        found.extend(projection.cluster_trust_bundle.as_ref().and_then(trust::reference));
    }
}
