//! From the last release to this program, node by node and under load; and back, as long as nothing new is stored. `released` opens what
//! earlier releases have written. Runs only when it is named, since the release is compiled for it.

mod released;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use serde_json::json;
use tests::cluster::binary;
use tests::https::Endpoint;
use tests::{Cluster, NodeOptions, wait_for};

const NODES: usize = 3;
const BOUND: Duration = Duration::from_secs(60);
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// The first release waits for no node, unless pods say so.
const WEB: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: page}
stringData: {index.html: unmoved}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8080, nodePort: 30080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 60}]
      volumes: [{name: page, secret: {secretName: page}}]
      containers:
      - name: c
        image: actorium.local/busybox:1
        command: [sh, -c, 'echo up; httpd -f -p 8080 -h /page; echo down']
        volumeMounts: [{name: page, mountPath: /page}]
"#;

fn goes_on(ended: &Receiver<()>) -> bool {
    ended.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout)
}

/// Creates objects by any server that answers, as behind a load balancer. Yields how many, and the longest that one took.
fn write(servers: &[Endpoint], ended: &Receiver<()>) -> (usize, Duration) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let (mut servers, mut count, mut longest) = (servers.iter().cycle(), 0, Duration::ZERO);
    while goes_on(ended) {
        let object = json!({"metadata": {"name": format!("load-{count}"), "labels": {"load": "yes"}}}).to_string();
        let begun = Instant::now();
        wait_for("a write is taken", Duration::from_secs(20), || {
            let asked = servers.next().unwrap().once(
                "POST",
                CONFIG_MAPS,
                &[("Content-Type", "application/json")],
                object.as_bytes(),
            );
            match runtime.block_on(asked) {
                Ok(answer) if matches!(answer.head.code, 201 | 409) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        (count, longest) = (count + 1, longest.max(begun.elapsed()));
    }
    (count, longest)
}

/// Which containers run, by their pods.
fn containers(cluster: &Cluster) -> BTreeMap<String, String> {
    cluster.await_pods("app=web", NODES, BOUND);
    let pods = cluster.pods("app=web").unwrap();
    let told = pods.iter().map(|pod| {
        let status = &pod["status"]["containerStatuses"][0];
        (
            pod["metadata"]["name"].as_str().unwrap().to_owned(),
            format!("{} {}", status["restartCount"], status["state"]),
        )
    });
    told.collect()
}

fn change(cluster: &mut Cluster, index: usize, program: &Path) {
    println!("node {index} goes on with {}", program.display());
    cluster.stop_node(index);
    cluster.nodes[index].program = program.to_owned();
    cluster.restart_node(index);
    cluster.await_voters(NODES);
    cluster.await_pods("app=web", NODES, BOUND);
}

#[test]
fn pods_and_clients_go_on_while_all_nodes_are_upgraded() {
    let release =
        PathBuf::from(std::env::var_os("ACTORIUM_UPGRADE_FROM").expect("run `cargo xtask test --suite upgrade`"));
    let mut cluster = Cluster::empty(59);
    for index in 0..NODES {
        cluster.add(NodeOptions {
            program: Some(release.clone()),
            ..NodeOptions::default()
        });
        cluster.import_images(index);
        cluster.kubectl(index);
    }
    cluster.await_voters(NODES);
    let kubectl = cluster.kubectl(0);
    kubectl.apply(WEB);
    let before = containers(&cluster);
    let servers: Vec<_> = (0..NODES)
        .map(|index| Endpoint::load(&cluster.kubeconfig(index)).unwrap())
        .collect();
    let visitor = cluster.other_machine(200);
    let visit = |turn: usize| {
        let page = visitor.get(SocketAddr::new(servers[turn % NODES].address.ip(), 30080), "/")?;
        page.ends_with("unmoved").then_some(()).ok_or(page)
    };
    wait_for("the Service answers everywhere", BOUND, || (0..30).try_for_each(visit));

    let ((written, longest), visits) = std::thread::scope(|scope| {
        let ((writes, writes_ended), (visits, visits_ended), servers) = (channel(), channel(), &servers);
        let writing = scope.spawn(move || write(servers, &writes_ended));
        let visiting = scope.spawn(move || {
            (0..)
                .take_while(|_| goes_on(&visits_ended))
                .map(visit)
                .collect::<Vec<_>>()
        });
        // What is new is stored only when all servers can read it: until then there is a way back.
        (0..NODES - 1).for_each(|index| change(&mut cluster, index, &binary()));
        (0..NODES - 1).for_each(|index| change(&mut cluster, index, &release));
        (0..NODES).for_each(|index| change(&mut cluster, index, &binary()));
        drop((writes, visits));
        (writing.join().unwrap(), visiting.join().unwrap())
    });
    println!(
        "measured: {written} writes, of which the slowest took {longest:?}; {} requests to pods",
        visits.len()
    );
    assert_eq!(visits.iter().find(|visit| visit.is_err()), None);
    assert_eq!(
        kubectl.run("get configmaps -l load=yes -o name").lines().count(),
        written
    );
    assert_eq!(containers(&cluster), before);

    // Pods whose parent is still of the release are pods like any other.
    for pod in before.keys() {
        assert_eq!(kubectl.run(&format!("logs {pod}")).trim(), "up");
        assert_eq!(
            kubectl.run(&format!("exec {pod} -- cat /page/index.html")).trim(),
            "unmoved"
        );
        kubectl.output(&format!("exec {pod} -- killall httpd"));
        kubectl.run(&format!(
            "wait pod/{pod} --for=jsonpath={{.status.containerStatuses[0].restartCount}}=1"
        ));
    }
    containers(&cluster);
    kubectl.run("rollout restart deployment/web");
    kubectl.run("rollout status deployment/web --timeout=60s");
    assert!(containers(&cluster).keys().all(|pod| !before.contains_key(pod)));
}
