//! Variables from files that the pod's own containers write, and other parts of a container's configuration that follow the pod.

use super::*;

fn with_file(more: Value) -> Pod {
    let from = json!({"fileKeyRef": {"volumeName": "v", "path": "f", "key": "K"}});
    pod(json!({
        "restartPolicy": "Always",
        "volumes": [{"name": "v", "emptyDir": {}}],
        "initContainers": [{"name": "a", "image": "i"}],
        "containers": [{"name": "c", "image": "i", "env": [{"name": "A", "valueFrom": from}], "lifecycle": more}],
    }))
}

fn says(world: &mut World, text: &str) {
    let file = VolumeFile {
        volume: "v".into(),
        path: "f".into(),
    };
    world.files.insert(file, text.to_owned());
}

#[test]
fn a_container_starts_with_what_an_earlier_one_has_written() {
    let mut world = World::new(with_file(json!({})));
    says(&mut world, "K='1'");
    world.exit("a", 0);
    let variable = |value: &str| vec![("A".to_owned(), value.to_owned())];
    assert_eq!(world.environments.last(), Some(&variable("1")));
    says(&mut world, "K='2'");
    world.exit("c", 1);
    assert_eq!(
        world.environments.last(),
        Some(&variable("2")),
        "it is read for each start"
    );
}

#[test]
fn a_container_waits_for_its_file() {
    let mut world = World::new(with_file(json!({})));
    world.exit("a", 0);
    let why = status(&world.state, world.now).container_statuses.unwrap().remove(0);
    let why = why.state.unwrap().waiting.unwrap();
    assert_eq!(why.reason.as_deref(), Some("CreateContainerConfigError"));
    assert!(why.message.unwrap().contains("there is no such file"));
    says(&mut world, "K='1'");
    world.pass(5_000);
    assert!(world.running("c"));
}

#[test]
fn another_image_starts_a_container_anew_whatever_its_policy_says() {
    let mut world = World::new(one_container("Never"));
    let name_image = |world: &mut World, image: &str| {
        let mut pod = Pod::clone(&world.state.pod);
        pod.spec.as_mut().unwrap().containers[0].image = Some(image.to_owned());
        world.tell(Event::PodChanged(pod.into()));
    };
    let image = |world: &World| {
        status(&world.state, world.now)
            .container_statuses
            .unwrap()
            .remove(0)
            .image
    };
    let writes = world.writes;
    name_image(&mut world, "j");
    assert_eq!(
        (world.signals.as_slice(), image(&world).as_str()),
        (&["c".to_owned()][..], "i")
    );
    let said = (
        "c".to_owned(),
        "Container c definition changed, will be restarted".to_owned(),
    );
    assert!(world.told.contains(&said), "{:?}", world.told);
    world.exit("c", 143);
    assert!(world.running("c"));
    assert_eq!((world.images.len(), image(&world).as_str()), (2, "j"));
    assert_eq!(world.writes, writes, "the moment between the two was told");
    world.pass(1_000);
    assert_eq!(world.writes, writes + 1);

    let mut looping = World::new(one_container("Always"));
    looping.exit("c", 1);
    looping.exit("c", 1);
    assert!(!looping.running("c"), "it backs off");
    name_image(&mut looping, "j");
    assert!(looping.running("c"), "what the earlier program did holds nothing up");
}
