//! CustomResourceDefinitions of known projects, as people install them: every folder is applied with kubectl, and an object of each
//! kind is made from its schema, changed, listed and deleted, with kubectl and with helm. What the definitions cost the node is measured. The folders lie
//! in `ACTORIUM_DEFINITIONS`, or beside the repository in `shared/crds`; without them nothing runs. Runs only when it is named.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use regex::Regex;
use serde_json::{Map, Value, json};
use tests::cluster::resident_bytes;
use tests::{Cluster, Helm, Kubectl, wait_for};

/// What definitions may cost a node for good. Most of it is the store's: tables and a cache of what was written last, both bounded.
const GROWTH_MIB_MAX: u64 = 100;

/// Texts of which one fits where a schema asks for a form.
const TEXTS: [&str; 9] = [
    "a",
    "a.example.com",
    "example.com/a",
    "https://a.example.com",
    "10s",
    "1Gi",
    "1",
    "YQ==",
    "2026-01-02T03:04:05Z",
];

/// What rules ask for beyond the schema: kind, place and value in JSON.
const RULES: [(&str, &str, &str); 4] = [
    (
        "BackendTLSPolicy",
        "/spec/validation/wellKnownCACertificates",
        "\"System\"",
    ),
    ("TCPRoute", "/spec/rules/0/backendRefs/0/port", "80"),
    ("TLSRoute", "/spec/rules/0/backendRefs/0/port", "80"),
    ("UDPRoute", "/spec/rules/0/backendRefs/0/port", "80"),
];

fn folders() -> Option<Vec<PathBuf>> {
    let beside = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/crds");
    let root = std::env::var_os("ACTORIUM_DEFINITIONS").map_or_else(beside, PathBuf::from);
    let entries = std::fs::read_dir(&root).ok()?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let mut folders: Vec<PathBuf> = paths.filter(|path| path.is_dir()).collect();
    folders.sort();
    Some(folders)
}

/// The smallest value that a schema lets through.
fn smallest(schema: &Value) -> Value {
    let given = schema.get("default").or_else(|| schema["enum"].get(0));
    if let Some(given) = given {
        return given.clone();
    }
    match schema["type"].as_str() {
        Some("object") => {
            let alternative = schema.pointer("/oneOf/0").or_else(|| schema.pointer("/anyOf/0"));
            let lists = [Some(schema), alternative].into_iter().flatten();
            let names = lists.flat_map(|list| list["required"].as_array()).flatten();
            let member = |name: &Value| {
                let name = name.as_str()?;
                Some((name.to_owned(), smallest(schema["properties"].get(name)?)))
            };
            Value::Object(names.filter_map(member).collect::<Map<_, _>>())
        }
        Some("array") => {
            let least = schema["minItems"].as_u64().unwrap_or(0);
            (0..least).map(|_| smallest(&schema["items"])).collect()
        }
        Some("string") => {
            let pattern = schema["pattern"]
                .as_str()
                .map(|pattern| Regex::new(pattern).expect("a pattern"));
            let length = schema["minLength"].as_u64().unwrap_or(0) as usize;
            let fits = |text: &&&str| {
                let is_formed = match schema["format"].as_str() {
                    Some("date-time") => text.ends_with('Z'),
                    Some("byte") => text.ends_with("=="),
                    _ => true,
                };
                is_formed && text.len() >= length && pattern.as_ref().is_none_or(|pattern| pattern.is_match(text))
            };
            let found = TEXTS.iter().find(fits);
            (*found.unwrap_or_else(|| panic!("no text is like {schema}"))).into()
        }
        Some("integer" | "number") => schema["minimum"].as_i64().unwrap_or(1).into(),
        Some("boolean") => false.into(),
        _ => 1.into(),
    }
}

/// An object of the kind that a definition defines.
fn object_of(definition: &Value, version: &Value) -> Value {
    let spec = &definition["spec"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut object = smallest(&version["schema"]["openAPIV3Schema"]);
    let kind = text(&spec["names"]["kind"]);
    object["apiVersion"] = format!("{}/{}", text(&spec["group"]), text(&version["name"])).into();
    object["metadata"] = json!({"name": "one"});
    for (_, place, value) in RULES.iter().filter(|(of, ..)| *of == kind) {
        let (parent, name) = place.rsplit_once('/').expect("a place has a parent");
        object.pointer_mut(parent).expect("the schema asks for it")[name] =
            serde_json::from_str(value).expect("it is JSON");
    }
    object["kind"] = kind.into();
    object
}

/// Makes an object of each served version of a kind, and whatever else people do with objects.
fn live(kubectl: &Kubectl, definition: &Value) {
    let names = &definition["spec"]["names"];
    let (plural, group) = (names["plural"].as_str(), definition["spec"]["group"].as_str());
    let (plural, group) = (plural.expect("a name"), group.expect("a group"));
    let versions = definition["spec"]["versions"].as_array().expect("it has versions");
    for version in versions.iter().filter(|version| version["served"] == true) {
        let resource = format!("{plural}.{}.{group}", version["name"].as_str().expect("a name"));
        let mut object = object_of(definition, version);
        let output = kubectl.fed("create", &object.to_string());
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{resource}: {said}{object}");
        object["metadata"]["labels"] = json!({"changed": "by-apply"});
        let output = kubectl.fed("apply --server-side --force-conflicts", &object.to_string());
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{resource}: {said}");
        kubectl.run(&format!("label {resource} one again=yes"));
        let listed = kubectl.get(&format!("{resource} -l changed=by-apply,again=yes"));
        assert_eq!(listed["items"].as_array().map(Vec::len), Some(1), "{resource}");
        assert!(kubectl.run(&format!("get {resource}")).contains("one"), "{resource}");
        kubectl.run(&format!("delete {resource} one"));
    }
}

/// The same by a chart that has an object of each kind.
fn live_in_a_chart(cluster: &Cluster, definitions: &[Value]) {
    let chart = cluster.directory().join("chart");
    std::fs::create_dir_all(chart.join("templates")).unwrap();
    std::fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: all, version: 1.0.0}").unwrap();
    let mut resources = Vec::new();
    for definition in definitions {
        let mut versions = definition["spec"]["versions"]
            .as_array()
            .expect("it has versions")
            .iter();
        let Some(version) = versions.find(|version| version["served"] == true) else {
            continue;
        };
        let (mut object, name) = (
            object_of(definition, version),
            definition["metadata"]["name"].as_str().unwrap(),
        );
        object["metadata"]["labels"] = json!({"by": "{{ .Values.by }}"});
        std::fs::write(
            chart.join(format!("templates/{name}.yaml")),
            serde_norway::to_string(&object).unwrap(),
        )
        .unwrap();
        resources.push(name);
    }
    let helm = Helm::new(&cluster.kubeconfig(0), &cluster.directory().join("helm"), "default");
    let count = |selector: &str| {
        cluster
            .kubectl(0)
            .run(&format!("get {} -l {selector} -o name", resources.join(",")))
            .lines()
            .count()
    };
    for verb in ["install", "upgrade"] {
        helm.run(&format!("{verb} all {} --set by={verb}", chart.display()));
        assert_eq!(count(&format!("by={verb}")), resources.len());
    }
    helm.run("uninstall all");
    assert_eq!(count("by"), 0);
}

/// The resident memory of the node once it stays the same for a while. What its API makes once for all kinds is there.
fn settled(cluster: &Cluster, kubectl: &Kubectl) -> u64 {
    kubectl.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: any}}");
    kubectl.run("explain configmap");
    let mut last = 0;
    let what = "the memory of the node settles";
    let (bytes, _) = wait_for(what, Duration::from_secs(60), || {
        std::thread::sleep(Duration::from_secs(2));
        let now = resident_bytes(cluster.pid(0)) >> 20;
        match std::mem::replace(&mut last, now) == now {
            true => Ok(now << 20),
            false => Err(format!("{now} MiB")),
        }
    });
    bytes
}

#[test]
fn definitions_of_known_projects_work_as_their_authors_wrote_them() {
    let Some(folders) = folders() else {
        println!("skipped: there is no folder of definitions; ACTORIUM_DEFINITIONS names one");
        return;
    };
    let mut cluster = Cluster::start(1, 1);
    let kubectl = cluster.kubectl(0);
    let before = settled(&cluster, &kubectl);
    for folder in &folders {
        let begun = Instant::now();
        kubectl.run(&format!("apply --server-side -f {}", folder.display()));
        println!("{}: applied in {:.1?}", folder.display(), begun.elapsed());
    }
    kubectl.run("wait --for=condition=Established crd --all --timeout=30s");
    let applied = resident_bytes(cluster.pid(0));
    let definitions = kubectl.get("crd");
    let definitions = definitions["items"].as_array().expect("a list");
    definitions.iter().for_each(|definition| live(&kubectl, definition));
    live_in_a_chart(&cluster, definitions);
    let used = settled(&cluster, &kubectl);
    // Another life of the process has none of what making them took.
    cluster.kill_node(0);
    cluster.start_node(0);
    cluster.await_ready(&cluster.nodes[0].name);
    let restarted = settled(&cluster, &kubectl);
    let [before, applied, used, restarted] = [before, applied, used, restarted].map(|bytes| bytes >> 20);
    println!(
        "{} definitions; resident memory of the node: {before} MiB before, {applied} MiB applied, {used} MiB with objects, \
         {restarted} MiB after a restart",
        definitions.len()
    );
    assert!(
        restarted < before + GROWTH_MIB_MAX,
        "{restarted} MiB with definitions, {before} MiB without"
    );
}
