//! What somebody gets who has a worker's key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::Mesh;
use cluster::identity::{NodeIdentity, PkiDirectory};
use cluster::join::{Applicant, JoinError, join, renew};
use config::node::{JoinAddress, JoinTarget};
use config::{JoinToken, Kubeconfig};
use consensus::StoreClient;
use protocol::selector::FieldSelector;
use protocol::store::{ListRequest, ObjectStore, Precondition, Proposal, ProposeError, ReadError, WatchRequest, Write};
use protocol::transport::{Purpose, Transport, TransportError};
use protocol::{Cause, Draft, Key, NodeName};
use serde_json::json;
use tests::{Cluster, Kubectl, patience};

use crate::{SERVER, WORKER};

fn identity(cluster: &Cluster) -> NodeIdentity {
    let pki = PkiDirectory::new(cluster.nodes[WORKER].data_dir.join("pki"));
    pki.load().expect("the worker's keys can be read").expect("it has some")
}

/// kubectl with the worker's key instead of an administrator's.
fn kubectl(cluster: &Cluster) -> Kubectl {
    let identity = identity(cluster);
    let server = format!("https://{}:6443", cluster.nodes[SERVER].machine.address);
    let config = Kubeconfig::admin(
        "taken",
        &server,
        &identity.authority_pem,
        &identity.certificate_pem,
        &identity.key_pem,
    );
    let path = cluster.directory().join("taken.kubeconfig");
    config.save(&path).expect("a file");
    Kubectl::new(&path)
}

pub fn over_https(cluster: &Cluster) {
    let (worker, other) = (&cluster.nodes[WORKER].name, &cluster.nodes[SERVER].name);
    let kubectl = kubectl(cluster);
    assert!(kubectl.run("get secret mine -o name").contains("mine"));
    assert!(
        kubectl
            .run(&format!("get pods --field-selector=spec.nodeName={worker} -o name"))
            .contains("pod/mine")
    );
    for asked in [
        "get secrets -A".to_owned(),
        "get secrets".to_owned(),
        "get secret theirs".to_owned(),
        "get configmap theirs".to_owned(),
        "get pods".to_owned(),
        "get pod theirs".to_owned(),
        format!("get node {other}"),
        "get deployments".to_owned(),
        "create configmap new --from-literal=a=b".to_owned(),
        "delete pod theirs --wait=false".to_owned(),
        "create token theirs".to_owned(),
        "create token mine".to_owned(), // bound to no pod
        "create clusterrolebinding all --clusterrole=cluster-admin --group=system:nodes".to_owned(),
        format!("label node {other} a=b"),
        format!("label node {worker} node-role.kubernetes.io/control-plane=x"),
        "exec theirs -- true".to_owned(),
        "logs theirs".to_owned(),
        "get --raw /metrics".to_owned(),
        "get pods --as=kubernetes-admin --as-group=system:masters".to_owned(),
    ] {
        let said = kubectl.refused(&asked);
        assert!(said.contains("orbidden"), "{asked}: {said}");
    }
    let (done, said) = {
        let mut command = std::process::Command::new(std::env::var_os("ACTORIUM_BIN").expect("the program"));
        let path = cluster.directory().join("taken.kubeconfig");
        let output = command
            .arg("--kubeconfig")
            .arg(path)
            .args(["shell", "-c", "tree /"])
            .output();
        let output = output.expect("it runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    assert!(!done && said.contains("orbidden"), "{said}");
}

/// As the program of a worker has it, without the part that does not ask for what it does not get.
struct Taken {
    mesh: Mesh,
    store: Arc<dyn ObjectStore>,
    server: NodeName,
    worker: NodeName,
}

pub fn over_the_mesh(cluster: &Cluster) {
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    runtime.block_on(async {
        let identity = identity(cluster);
        let mesh = Mesh::start(&identity, "0.0.0.0:0".parse().expect("an address")).expect("a socket");
        let server = NodeName::from(cluster.nodes[SERVER].name.as_str());
        mesh.set_address(&server, (cluster.nodes[SERVER].machine.address, 7443).into());
        let servers = vec![server.clone()];
        let taken = Taken {
            store: StoreClient::new(Arc::new(mesh.clone()), None, Arc::new(move || servers.clone())),
            mesh,
            server,
            worker: identity.name.clone(),
        };
        taken.reads().await;
        taken.writes().await;
        taken.asks_for_what_servers_ask().await;
        taken.wants_to_be_another(cluster, &identity).await;
        taken.mesh.close().await;
    });
}

fn is_forbidden<T>(read: &Result<T, ReadError>) -> bool {
    matches!(read, Err(ReadError::Forbidden { .. }))
}

impl Taken {
    async fn reads(&self) {
        let read = async |resource: &str, namespace: &str, name: &str| {
            self.store
                .read(&Key::new(resource, namespace, name))
                .await
                .map(|found| found.is_some())
        };
        assert_eq!(read("secrets", "default", "mine").await, Ok(true));
        assert_eq!(read("pods", "default", "mine").await, Ok(true));
        for (resource, namespace, name) in [
            ("secrets", "default", "theirs"),
            ("configmaps", "default", "theirs"),
            ("serviceaccounts", "default", "theirs"),
            ("pods", "default", "theirs"),
            ("clusterroles.rbac.authorization.k8s.io", "", "cluster-admin"),
            // The keys that sign certificates and tokens.
            ("authorities.internal.actorium.io", "", "cluster"),
            ("authorities.internal.actorium.io", "", "service-accounts"),
        ] {
            let answer = read(resource, namespace, name).await;
            assert!(is_forbidden(&answer), "{resource} {name}: {answer:?}");
        }
        let listed = self.store.list(ListRequest::all("secrets")).await.expect("its own");
        let names: Vec<&str> = listed.items.iter().map(|(key, _)| &*key.name).collect();
        assert_eq!(names, ["mine"]);
        for resource in ["pods", "deployments.apps", "authorities.internal.actorium.io"] {
            let listed = self.store.list(ListRequest::all(resource)).await;
            assert!(is_forbidden(&listed), "{resource}");
            let watch = WatchRequest {
                resources: vec![resource.into()],
                ..WatchRequest::default()
            };
            assert!(is_forbidden(&self.store.watch(watch).await.map(drop)), "{resource}");
        }
        assert!(is_forbidden(&self.store.watch(WatchRequest::default()).await.map(drop)));
        let others = ListRequest {
            fields: FieldSelector::parse(&format!("spec.nodeName={}", self.server), &["spec.nodeName"])
                .expect("a selector"),
            ..ListRequest::all("pods")
        };
        assert!(is_forbidden(&self.store.list(others).await));
    }

    async fn writes(&self) {
        let put = |resource: &str, namespace: &str, object: serde_json::Value| Write::Put {
            key: Key::new(
                resource,
                namespace,
                object["metadata"]["name"].as_str().expect("a name"),
            ),
            precondition: Precondition::None,
            draft: Draft::encode(&object, Vec::new()).expect("an object"),
        };
        let delete = |resource: &str, namespace: &str, name: &str| Write::Delete {
            key: Key::new(resource, namespace, name),
            precondition: Precondition::None,
        };
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
            "metadata": {"name": "all", "uid": "u"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:nodes"}],
        });
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "new", "namespace": "default", "uid": "u"},
            "spec": {"nodeName": self.worker, "serviceAccountName": "theirs", "containers": [{"name": "c", "image": "i"}]},
        });
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "mine", "namespace": "default", "uid": "u"}});
        for write in [
            put("clusterrolebindings.rbac.authorization.k8s.io", "", binding),
            put("pods", "default", pod),
            put("secrets", "default", secret),
            put(
                "authorities.internal.actorium.io",
                "",
                json!({"metadata": {"name": "cluster", "uid": "u"}}),
            ),
            delete("pods", "default", "theirs"),
            delete("secrets", "default", "mine"),
            delete("nodes", "", self.server.as_str()),
            delete("nodes", "", self.worker.as_str()),
        ] {
            let key = write.key().clone();
            let written = self.store.propose(Proposal::one(Cause::default(), write)).await;
            assert!(
                matches!(written, Err(ProposeError::Denied { .. })),
                "{key}: {written:?}"
            );
        }
    }

    async fn asks_for_what_servers_ask(&self) {
        for purpose in [
            Purpose::Consensus,
            Purpose::Logs,
            Purpose::Stats,
            Purpose::Actors,
            Purpose::Backup,
            Purpose::Keys,
            Purpose::Trust,
        ] {
            let asked = self
                .mesh
                .call(&self.server, purpose, Bytes::new(), patience(Duration::from_secs(5)));
            let answer = asked.await;
            assert!(
                matches!(answer, Err(TransportError::NotServed { .. })),
                "{purpose:?}: {answer:?}"
            );
        }
        for purpose in [Purpose::Sessions, Purpose::Remoting] {
            let opened = self
                .mesh
                .open(&self.server, purpose, patience(Duration::from_secs(5)))
                .await;
            assert!(matches!(opened, Err(TransportError::NotServed { .. })), "{purpose:?}");
        }
    }

    /// Neither a renewal nor the token that is still on its disk gives it another's name or address.
    async fn wants_to_be_another(&self, cluster: &Cluster, identity: &NodeIdentity) {
        let servers = cluster.nodes[SERVER].machine.address;
        let renewed = renew(&self.mesh, &self.server, identity, vec![servers.into()]).await;
        assert!(matches!(renewed, Err(JoinError::Refused { .. })), "{:?}", renewed.err());
        let own = cluster.nodes[WORKER].machine.address;
        let renewed = renew(&self.mesh, &self.server, identity, vec![own.into()]).await;
        let renewed = renewed.expect("its own name is renewed");
        assert_eq!(
            (renewed.name, renewed.facts.units),
            (identity.name.clone(), vec!["worker".to_owned()])
        );
        let (done, token) = cluster.actorium(SERVER, &["token", "create", "--role", "worker"]);
        assert!(done, "{token}");
        let target = JoinTarget {
            addresses: vec![JoinAddress {
                host: servers.to_string(),
                port: 7443,
            }],
            token: token.trim().parse::<JoinToken>().expect("a token"),
        };
        let applicant = Applicant {
            name: self.server.clone(),
            mesh_address: (servers, 7443).into(),
            addresses: Vec::new(),
        };
        let error = join(&target, &applicant, patience(Duration::from_secs(5))).await;
        let error = error.expect_err("the server's name is taken").to_string();
        assert!(error.contains("does not give away"), "{error}");
    }
}
