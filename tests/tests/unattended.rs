//! With all voters stopped, pods run on and containers that crash are started again, also by a node process that was itself started meanwhile.
//! When a server is back, the API learns what happened.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tests::{Cluster, NodeOptions, wait_for};

const SERVER: usize = 0;
const WORKER: usize = 1;
const BOUND: Duration = Duration::from_secs(60);

/// It needs all that comes from the store: a Secret, a token, a claim, and the right of a StatefulSet's pod to live.
const DATABASE: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: word}
stringData: {WORD: first}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: WORKER}
      volumes: [{name: word, secret: {secretName: word}}]
      containers:
      - name: c
        image: actorium.local/busybox:1
        command: [sh, -c, 'test -s /var/run/secrets/kubernetes.io/serviceaccount/token && echo $WORD >> /data/starts; exec sleep SECONDS']
        envFrom: [{secretRef: {name: word}}]
        volumeMounts: [{name: data, mountPath: /data}, {name: word, mountPath: /word}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"#;

#[test]
fn containers_are_started_again_while_no_server_answers() {
    let mut cluster = Cluster::start(55, 1);
    let (done, token) = cluster.actorium(SERVER, &["token", "create", "--role", "worker"]);
    assert!(done, "{token}");
    cluster.add(NodeOptions {
        token: Some(token),
        ..NodeOptions::default()
    });
    cluster.import_images(WORKER);
    let (kubectl, seconds) = (cluster.kubectl(SERVER), format!("55{:07}", std::process::id()));
    kubectl.apply(
        &DATABASE
            .replace("WORKER", &cluster.nodes[WORKER].name)
            .replace("SECONDS", &seconds),
    );
    cluster.await_pods("app=db", 1, BOUND);
    let other_than = |cluster: &Cluster, earlier: u32| {
        let runs = || match cluster.pids_of(&format!("sleep\0{seconds}"))[..] {
            [pid] if pid != earlier => Ok(pid),
            _ => Err(cluster.logs()),
        };
        wait_for("the container runs", BOUND, runs).0
    };
    let crash = |cluster: &Cluster, pid: u32| {
        kill(Pid::from_raw(pid as i32), Signal::SIGKILL).expect("it has run on");
        other_than(cluster, pid)
    };

    let first = other_than(&cluster, 0);
    cluster.kill_node(SERVER);
    let second = crash(&cluster, first);
    cluster.kill_node(WORKER);
    cluster.start_node(WORKER);
    let third = crash(&cluster, second);

    cluster.start_node(SERVER);
    wait_for("the API knows of both restarts", BOUND, || {
        let pod = cluster.read("/api/v1/namespaces/default/pods/db-0")?;
        let is_told = pod["status"]["containerStatuses"][0]["restartCount"] == 2 && tests::is_ready(&pod);
        is_told.then_some(()).ok_or(pod["status"].to_string())
    });
    assert_eq!(
        kubectl.run("exec db-0 -- cat /data/starts").trim(),
        "first\nfirst\nfirst"
    );
    kubectl.run(r#"patch secret word -p {"stringData":{"WORD":"second"}}"#);
    wait_for("the store counts again", BOUND, || {
        let word = kubectl.run("exec db-0 -- cat /word/WORD");
        (word.trim() == "second").then_some(()).ok_or(word)
    });
    assert_eq!(other_than(&cluster, 0), third);
}
