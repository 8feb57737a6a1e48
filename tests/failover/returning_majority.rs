//! R19: a recovery never discards a majority that has returned, or that was never lost.

use ranch_chaos::wait::until;
use ranch_chaos::{Layout, Ranch};

use crate::failover::lost_majority::{AT, PHEXT, json_lines, read, run, wait_until_settled, write};
use crate::failover::{LIMIT, TENANT};
use crate::support::{
    assert_refused, cli, kill, launch, refusal, start_nodes, stdout, wait_for_log, wait_until,
    wait_until_applied,
};

const PREPARE: &str = "recover --name node1 --yes";
const DROPPED: &str = "the prepared recovery is dropped";
const OTHERS: [u32; 2] = [2, 3];

/// A ranch whose nodes were all killed, with a recovery prepared on node 1.
async fn prepared() -> (Ranch, String) {
    let (mut ranch, key) = launch(&Layout { shards: 1, ..Layout::default() }, TENANT).await;
    write(&ranch, &key, "before").await;
    for group in [0, 1] {
        wait_until_applied(&ranch, group).await;
    }
    ranch.kill_all_nodes().unwrap();
    stdout(&run(&ranch, PREPARE).await);
    (ranch, key)
}

/// Waits until one of the other nodes has stored a time after `after_ms` in this field.
async fn wait_until_stored(ranch: &Ranch, field: &str, after_ms: i64) {
    let has_stored = |id: &u32| {
        let file = ranch.node_config(*id).unwrap().data_dir.join("served.toml");
        let stored: toml::Table =
            std::fs::read_to_string(file).unwrap_or_default().parse().unwrap();
        stored.get(field).and_then(toml::Value::as_integer) > Some(after_ms)
    };
    wait_until(field, async || OTHERS.iter().any(has_stored)).await;
}

#[tokio::test]
async fn an_idle_majority_still_refuses_after_a_restart() {
    let (mut ranch, key) = prepared().await;
    let planned_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    ranch.router().kill().unwrap();
    start_nodes(&mut ranch, &OTHERS);
    wait_until_stored(&ranch, "served_ms", planned_ms).await;
    kill(&mut ranch, &OTHERS);
    start_nodes(&mut ranch, &[1]);
    ranch.router().start().unwrap();
    write(&ranch, &key, "on the survivor").await;

    start_nodes(&mut ranch, &OTHERS);
    wait_for_log(&mut ranch, &[1], "the cluster is split").await;
    // No tenant has written on the other side, so the survivor keeps serving.
    write(&ranch, &key, "still on the survivor").await;
}

#[tokio::test]
async fn a_plan_is_dropped_if_the_lost_nodes_serve_again() {
    let (mut ranch, key) = prepared().await;
    start_nodes(&mut ranch, &OTHERS);
    write(&ranch, &key, "after the plan").await;
    start_nodes(&mut ranch, &[1]);
    wait_for_log(&mut ranch, &[1], DROPPED).await;
    wait_until_settled(&ranch, 3).await;
    assert_eq!(read(&ranch, &key).await, "after the plan");
}

#[tokio::test]
async fn a_router_refutes_a_plan_if_the_lost_nodes_have_served_and_failed_again() {
    let (mut ranch, key) = prepared().await;
    start_nodes(&mut ranch, &OTHERS);
    write(&ranch, &key, "after the plan").await;
    ranch.add_tenant("known-to-the-router").await.unwrap();
    kill(&mut ranch, &OTHERS);
    start_nodes(&mut ranch, &[1]);
    wait_for_log(&mut ranch, &[1], "ran after the plan was made").await;
    start_nodes(&mut ranch, &OTHERS);
    assert_eq!(read(&ranch, &key).await, "after the plan");
}

#[tokio::test]
async fn a_cancelled_or_expired_plan_has_no_effect() {
    let (mut ranch, key) = prepared().await;
    for expected in ["Cancelled", "Nothing to cancel"] {
        assert!(stdout(&run(&ranch, "recover --cancel --name node1").await).contains(expected));
    }
    stdout(&run(&ranch, PREPARE).await);
    let file = ranch.node_config(1).unwrap().data_dir.join("recovery-plan.toml");
    let mut plan: toml::Table = std::fs::read_to_string(&file).unwrap().parse().unwrap();
    plan["planned_ms"] = (plan["planned_ms"].as_integer().unwrap() - 16 * 60_000).into();
    std::fs::write(&file, plan.to_string()).unwrap();
    start_nodes(&mut ranch, &[1]);
    wait_for_log(&mut ranch, &[1], "older than 15 minutes").await;
    start_nodes(&mut ranch, &OTHERS);
    wait_until_settled(&ranch, 3).await;
    assert_eq!(read(&ranch, &key).await, "before");
}

#[tokio::test]
async fn nodes_that_have_served_since_the_plan_refuse_to_stop() {
    let (mut ranch, key) = prepared().await;
    start_nodes(&mut ranch, &OTHERS);
    write(&ranch, &key, "on the majority").await;
    wait_until_stored(&ranch, "wrote_ms", 0).await;
    kill(&mut ranch, &OTHERS);
    // No process is left that knows of this write.
    ranch.router().kill().unwrap();
    start_nodes(&mut ranch, &[1]);
    ranch.router().start().unwrap();
    write(&ranch, &key, "on the survivor").await;

    start_nodes(&mut ranch, &OTHERS);
    for node in 1..=3 {
        wait_for_log(&mut ranch, &[node], "the cluster is split").await;
    }
    let mut client = ranch.client(Some(&key));
    let is_refused = async || (client.select(PHEXT, AT).await.ok()?.status == 503).then_some(());
    until("the survivor to refuse tenants", LIMIT, is_refused).await.unwrap();

    // The operator keeps the majority, and takes over the survivor's texts.
    kill(&mut ranch, &[1]);
    ranch.router().kill().unwrap();
    let data_dir = ranch.node_config(1).unwrap().data_dir.clone();
    let (aside, file) = (ranch.dir().join("aside"), ranch.dir().join("texts.jsonl"));
    std::fs::rename(data_dir, &aside).unwrap();
    start_nodes(&mut ranch, &[1]);
    ranch.router().start().unwrap();
    assert_eq!(read(&ranch, &key).await, "on the majority");
    let export = format!("debug export --dir {} --tenant", aside.display());
    assert!(refusal(&run(&ranch, &format!("{export} nobody")).await).contains("no tenant nobody"));
    let lines = json_lines(&ranch, &format!("{export} {TENANT}")).await;
    std::fs::write(&file, format!("{}\n", lines[0])).unwrap();
    stdout(&cli(&ranch, &key, ["import", "--update", file.to_str().unwrap()]).await);
    assert_eq!(read(&ranch, &key).await, "on the survivor");
    let has_all = |cluster: &ranch_chaos::Cluster| cluster.is_settled_on(&[1, 2, 3], 3);
    ranch.wait_cluster("all replicas", LIMIT, has_all).await.unwrap();
}

#[tokio::test]
async fn only_silent_and_empty_nodes_count_as_lost() {
    let layout = Layout { shards: 1, tls: true, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    write(&ranch, &key, "kept").await;
    kill(&mut ranch, &[1]);
    let mut config: toml::Table = std::fs::read_to_string(ranch.config()).unwrap().parse().unwrap();
    config.remove("tls").unwrap();
    let plain = ranch.dir().join("plain.toml");
    std::fs::write(&plain, config.to_string()).unwrap();
    let without_tls = PREPARE.split(' ').chain(["--config", plain.to_str().unwrap()]);
    assert_refused(&cli(&ranch, "", without_tls).await, &["node2 may be running"]);

    ranch.pause_nodes(&OTHERS).unwrap();
    assert_refused(&run(&ranch, PREPARE).await, &["node2 may be running"]);

    kill(&mut ranch, &OTHERS);
    std::fs::remove_dir_all(&ranch.node_config(2).unwrap().data_dir).unwrap();
    start_nodes(&mut ranch, &[2]);
    wait_for_log(&mut ranch, &[2], "waiting for the other nodes").await;
    for command in [PREPARE, "recover --name node1 --yes --lost node3"] {
        assert_refused(&run(&ranch, command).await, &["node2 runs without data", "--lost node"]);
    }
    stdout(&run(&ranch, "recover --name node1 --yes --lost node2,node3").await);
    start_nodes(&mut ranch, &[1]);
    write(&ranch, &key, "on the survivor").await;
}
