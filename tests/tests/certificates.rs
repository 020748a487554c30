//! No certificate runs out. Those of a node, of its API and in the administrator's kubeconfig are renewed while the processes run, and
//! a node comes back that was off for longer than its own was valid. Here they live for half a minute instead of a year.
//! The CA itself is replaced while the cluster runs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster::identity::{CertificateFacts, PkiDirectory};
use config::Kubeconfig;
use protocol::UnixMillis;
use tests::{Cluster, NodeOptions, wait_for};

const PERIOD: Duration = Duration::from_secs(36);
const SERVER: usize = 0;
const WORKER: usize = 1;

fn now() -> UnixMillis {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("it is later than 1970");
    UnixMillis(since.as_millis() as u64)
}

fn options(token: Option<String>) -> NodeOptions {
    NodeOptions {
        arguments: vec![format!("--certificate-validity-period={}s", PERIOD.as_secs())],
        token,
        ..NodeOptions::default()
    }
}

/// What the certificates say that were issued to a node.
fn of_node(cluster: &Cluster, index: usize) -> CertificateFacts {
    let pki = PkiDirectory::new(cluster.nodes[index].data_dir.join("pki"));
    pki.load().expect("the keys can be read").expect("it has some").facts
}

fn of_administrator(cluster: &Cluster) -> CertificateFacts {
    let file = Kubeconfig::load(&cluster.kubeconfig(SERVER)).expect("a kubeconfig");
    let pem = file.admin_certificate("actorium").expect("an administrator");
    CertificateFacts::from_pem(&pem).expect("a certificate")
}

fn await_expiry(what: &str, facts: &CertificateFacts) {
    wait_for(what, 2 * PERIOD, || {
        let left_ms = facts.not_after.since_ms(now());
        if left_ms == 0 {
            Ok(())
        } else {
            Err(format!("{left_ms} ms are left"))
        }
    });
}

const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: sleeper}
spec:
  terminationGracePeriodSeconds: 0
  nodeSelector: {kubernetes.io/hostname: WORKER}
  containers:
  - {name: c, image: "actorium.local/busybox:1", command: [sleep, "100000"]}
"#;

#[test]
fn certificates_outlive_themselves_while_nodes_run_and_while_they_are_off() {
    let mut cluster = Cluster::empty(52);
    cluster.add(options(None));
    let (done, token) = cluster.actorium(SERVER, &["token", "create", "--role", "worker"]);
    assert!(done, "{token}");
    cluster.add(options(Some(token.trim().to_owned())));
    cluster.import_images(WORKER);
    let kubectl = cluster.kubectl(SERVER);
    kubectl.apply(&POD.replace("WORKER", &cluster.nodes[WORKER].name));
    let container = |cluster: &Cluster| {
        let (pod, _) = wait_for("the pod runs", PERIOD, || {
            let pod = cluster.read("/api/v1/namespaces/default/pods/sleeper")?;
            if tests::is_ready(&pod) {
                Ok(pod)
            } else {
                Err(pod["status"].to_string())
            }
        });
        pod["status"]["containerStatuses"][0]["containerID"].clone()
    };
    let first_container = container(&cluster);

    let first = [
        of_node(&cluster, SERVER),
        of_node(&cluster, WORKER),
        of_administrator(&cluster),
    ];
    for facts in &first {
        await_expiry("the first certificates run out", facts);
    }
    let later = [
        of_node(&cluster, SERVER),
        of_node(&cluster, WORKER),
        of_administrator(&cluster),
    ];
    for facts in &later {
        assert!(!facts.has_expired(now()), "{} was not renewed", facts.common_name);
    }
    // kubectl judges the API's certificate, and the API that of the kubeconfig.
    assert!(kubectl.run("get pod sleeper -o name").contains("pod/sleeper"));
    assert!(kubectl.run("exec sleeper -- echo here").contains("here"));

    cluster.kill_node(WORKER);
    cluster.kill_node(SERVER);
    for index in [SERVER, WORKER] {
        await_expiry("they run out while nobody renews them", &of_node(&cluster, index));
    }
    cluster.start_node(SERVER);
    cluster.await_ready(&cluster.nodes[SERVER].name.clone());
    // It is started with the token that it once joined with, and shows what it was.
    cluster.restart_node(WORKER);
    assert_eq!(container(&cluster), first_container, "the pod was replaced");
    assert!(kubectl.run("exec sleeper -- echo here").contains("here"));
    let said = cluster.log(SERVER);
    assert!(said.contains("it has issued itself a new one"), "{said}");
}

#[test]
fn the_ca_is_replaced_while_the_cluster_runs() {
    const AUTHORITY: &str = "/cluster/certificates/authority";
    const OTHER: usize = 2;
    let mut cluster = Cluster::start(54, 1);
    let worker = |cluster: &Cluster| {
        let (done, token) = cluster.actorium(SERVER, &["token", "create", "--role", "worker"]);
        assert!(done, "{token}");
        NodeOptions {
            token: Some(token.trim().to_owned()),
            ..NodeOptions::default()
        }
    };
    cluster.add(worker(&cluster));
    cluster.add(NodeOptions::default());
    cluster.import_images(WORKER);
    let kubectl = cluster.kubectl(SERVER);
    kubectl.apply(&POD.replace("WORKER", &cluster.nodes[WORKER].name));
    kubectl.run("wait --for=condition=Ready pod/sleeper");
    let old = cluster.directory().join("old-kubeconfig");
    std::fs::copy(cluster.kubeconfig(SERVER), &old).unwrap();
    let old = tests::Kubectl::new(&old);
    let ca_of = |cluster: &Cluster, index: usize| {
        std::fs::read_to_string(cluster.nodes[index].data_dir.join("pki/ca.crt")).unwrap()
    };
    let first = ca_of(&cluster, SERVER);
    let tell = |cluster: &Cluster, step: &str, expected: &str| {
        wait_for(step, PERIOD, || {
            let (_, said) = cluster.actorium(SERVER, &["shell", "-c", &format!("tell {AUTHORITY} {step}")]);
            said.contains(expected).then_some(()).ok_or(said)
        });
    };

    tell(&cluster, "forget", "the next step is `prepare`");
    cluster.kill_node(WORKER);
    tell(&cluster, "prepare", "a new CA is believed");
    tell(
        &cluster,
        "switch",
        &format!("{} has not followed", cluster.nodes[WORKER].name),
    );
    old.run("get nodes");
    cluster.restart_node(WORKER);
    tell(&cluster, "switch", "the new CA signs");
    old.run("--insecure-skip-tls-verify get nodes");
    tell(&cluster, "forget", "believed no more");

    wait_for("nodes and pods know the new CA alone", PERIOD, || {
        let in_pod = kubectl.output("exec sleeper -- cat /var/run/secrets/kubernetes.io/serviceaccount/ca.crt");
        let in_pod = String::from_utf8_lossy(&in_pod.stdout).into_owned();
        let all_agree = (0..3).all(|index| ca_of(&cluster, index) == in_pod);
        (all_agree && !in_pod.contains(&first)).then_some(()).ok_or(in_pod)
    });
    old.refused("--insecure-skip-tls-verify get nodes");
    assert_eq!(
        kubectl.get("pod sleeper")["status"]["containerStatuses"][0]["restartCount"],
        0
    );

    // A process that never knew the old CA is one of the cluster, and so is a new machine.
    cluster.kill_node(OTHER);
    cluster.restart_node(OTHER);
    wait_for("the shell reaches the leader from there", PERIOD, || {
        let (done, said) = cluster.actorium(OTHER, &["shell", "-c", &format!("ask {AUTHORITY} state")]);
        (done && said.contains("prepare")).then_some(()).ok_or(said)
    });
    cluster.add(worker(&cluster));
}
