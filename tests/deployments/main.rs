//! The real plan and sequence of `ranch deploy` against a model of the machines: examples, and
//! generated histories.

// A test fails by panicking.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod histories;
mod operator;
mod oracle;
mod remote;
mod world;

use operator::{Draft, End, Flags, Zones, deploy};
use ranch::deploy::Loss;
use world::World;

/// A world in which this file has been deployed.
async fn running(draft: &Draft) -> World {
    let mut world = World::default();
    let run = deploy(&mut world, draft, &Flags::default()).await;
    assert_eq!(run.end, End::Healthy(draft.nodes.len()), "{}", run.said);
    world
}

/// The message of a run that must be refused without a change.
async fn refusal(world: &World, draft: &Draft, flags: Flags) -> String {
    let mut after = world.clone();
    let End::Failed(message) = deploy(&mut after, draft, &flags).await.end else {
        panic!("accepted")
    };
    after.hosts.retain(|id, _| world.hosts.contains_key(id));
    assert!(after == *world && message.ends_with("No machine was changed"), "{message}");
    message
}

fn removing(ids: &[u32]) -> Flags {
    Flags { remove: ids.to_vec(), ..Flags::default() }
}

#[tokio::test(start_paused = true)]
async fn the_plan_names_old_and_new_values_and_the_effects() {
    let old = Draft { delay_s: Some(900), ..Draft::new(1..=4) };
    let mut world = running(&old).await;
    (world.clusters[0].delay_s, world.clusters[0].shard_bytes) = (Some(0), 900);
    let new = Draft { delay_s: Some(300), port: None, ..Draft::new(1..=3) };
    let said = deploy(&mut world, &new, &Flags { is_dry: true, ..Flags::default() }).await.said;
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "[placement] replace_dead_after_s: 0 (set by a command) -> 300",
        r#"[router] listen: "0.0.0.0:1337" -> "127.0.0.1:1337""#,
        "ranch1 https://10.0.0.1:1337 -> http://127.0.0.1:1337 75 % -> 90 %",
        "ranch4 https://10.0.0.4:1337 -> none 60 % -> 0 %",
        "failure tolerance: 1 node (3 replicas)",
        "HARM: clients lose https://10.0.0.1:1337, https://10.0.0.2:1337, https://10.0.0.3:1337",
        "HARM: ranch4 leaves the cluster for good, clients lose https://10.0.0.4:1337",
        "HARM: disks fill",
    ] {
        assert!(said.contains(part), "{part} is not in {said}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_confirms_its_own_address_and_tolerance_but_no_full_disk() {
    let five = Draft { replicas: Some(5), zones: Zones::OneEach, ..Draft::new(1..=5) };
    let three = Draft { replicas: Some(3), nodes: [1, 2, 3].into(), ..five.clone() };
    let mut world = running(&five).await;
    let message = refusal(&world, &three, removing(&[4])).await;
    assert!(message.contains("from 2 nodes or a zone (5 replicas) to 1 node"), "{message}");
    assert!(message.contains("pass --remove ranch5"), "{message}");
    let fewer = Draft { replicas: Some(1), ..three.clone() };
    assert!(refusal(&world, &fewer, removing(&[4, 5])).await.contains("--accept-lower-tolerance"));
    assert_eq!(deploy(&mut world, &three, &removing(&[4, 5])).await.end, End::Healthy(3));

    let mut world = running(&Draft::new(1..=6)).await;
    world.clusters[0].shard_bytes = 900;
    let (three, flags) = (Draft::new(1..=3), removing(&[4, 5, 6]));
    assert!(refusal(&world, &three, flags.clone()).await.contains("--accept-full-disk"));
    let flags = Flags { accept: vec![Loss::DiskSpace], ..flags };
    assert_eq!(deploy(&mut world, &three, &flags).await.end, End::Healthy(3));
}

#[tokio::test(start_paused = true)]
async fn all_machines_are_replaced_in_the_two_steps_that_the_refusal_names() {
    let mut world = running(&Draft::new(1..=3)).await;
    let message = refusal(&world, &Draft::new(4..=6), removing(&[1, 2, 3])).await;
    assert!(message.contains("first deploy a file with the old and the new ones"), "{message}");
    assert_eq!(
        deploy(&mut world, &Draft::new(1..=6), &Flags::default()).await.end,
        End::Healthy(6)
    );
    for _ in 0..2 {
        let run = deploy(&mut world, &Draft::new(4..=6), &removing(&[1, 2, 3])).await;
        assert_eq!((run.end, world.clusters.len()), (End::Healthy(3), 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_name_is_called_a_wrong_name() {
    let draft = Draft::new(1..=3);
    let world = running(&draft).await;
    let message =
        refusal(&world, &Draft { name: "nroth", ..draft.clone() }, Flags::default()).await;
    assert!(message.contains("its cluster is named north: correct [cluster] name"), "{message}");
    assert!(refusal(&world, &draft, removing(&[9])).await.contains("ranch9: it has never been"));
    assert!(
        refusal(&world, &draft, removing(&[3])).await.contains("ranch3: it is still in the file")
    );
    let skipping = Flags { skip: vec![1], ..Flags::default() };
    assert!(refusal(&world, &Draft::new([1, 4, 5]), skipping).await.contains("leave out --skip"));
}

#[tokio::test(start_paused = true)]
async fn a_number_of_replicas_that_the_cluster_would_reject_is_refused_first() {
    let world = running(&Draft { replicas: Some(5), ..Draft::new([1]) }).await;
    for replicas in [3, 7] {
        let draft = Draft { replicas: Some(replicas), ..Draft::new([1]) };
        assert!(refusal(&world, &draft, Flags::default()).await.contains("needs as many nodes"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_skipped_machine_is_caught_up_by_a_later_run() {
    let mut world = running(&Draft { replicas: Some(5), ..Draft::new(1..=5) }).await;
    world.host(5).stop();
    world.host(5).is_dead = true;
    let draft = Draft { replicas: Some(5), log_keep_mb: 48, ..Draft::new(1..=6) };
    let flags = Flags { skip: vec![5], ..Flags::default() };
    assert_eq!(deploy(&mut world, &draft, &flags).await.end, End::Healthy(6));
    world.host(5).is_dead = false;
    let run = deploy(&mut world, &draft, &Flags::default()).await;
    assert!(run.said.contains("log_keep_mb: 64 -> 48 on ranch5"), "{}", run.said);
    assert_eq!(run.end, End::Healthy(6));
}
