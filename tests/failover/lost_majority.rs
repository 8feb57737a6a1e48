//! `ranch recover`, with and without a majority of the meta group, and `ranch debug`.

use std::collections::BTreeMap;
use std::process::Output;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Layout, Ranch};
use serde_json::{Value, json};

use crate::failover::{LIMIT, TENANT};
use crate::support::{
    BINARY, assert_contains, assert_refused, cli, command, files_below, kill, launch, parse_json,
    refusal, stdout, text, wait_for_status, wait_until, wait_until_applied,
};

pub(crate) const PHEXT: &str = "notes";
pub(crate) const AT: &str = "1.1.1/1.1.1/1.1.1";

/// Runs a command with the ranch's configuration.
pub(crate) async fn run(ranch: &Ranch, command: &str) -> Output {
    let config = ranch.config().to_str().unwrap();
    cli(ranch, "", command.split(' ').chain(["--config", config])).await
}

pub(crate) async fn json_lines(ranch: &Ranch, command: &str) -> Vec<Value> {
    let printed = stdout(&run(ranch, command).await);
    printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Writes the scroll as soon as its shard serves, and returns the revision.
pub(crate) async fn write(ranch: &Ranch, key: &str, text: &'static str) -> u64 {
    let mut client = ranch.client(Some(key));
    let written = async || {
        let response = client.write(PHEXT, AT, text).await.ok()?;
        response.revision().filter(|_| response.status < 300)
    };
    until("a write", LIMIT, written).await.unwrap()
}

/// Reads the scroll as soon as its shard serves.
pub(crate) async fn read(ranch: &Ranch, key: &str) -> String {
    let mut client = ranch.client(Some(key));
    let read = async || client.select(PHEXT, AT).await.ok().filter(|read| read.status == 200);
    until("a read", LIMIT, read).await.unwrap().text()
}

async fn watch_status(ranch: &Ranch, key: &str, from: u64) -> u16 {
    let target = format!("/api/v2/watch?p={PHEXT}&from={from}&wait=0");
    ranch.client(Some(key)).get(&target).await.unwrap().status
}

pub(crate) async fn wait_until_settled(ranch: &Ranch, replicas: usize) {
    let members = ranch.node_ids();
    let is_settled = |cluster: &Cluster| {
        cluster.is_settled_on(&members, replicas)
            && cluster.is_healthy()
            // The marks of a loss stay until the operator decides.
            && cluster.checks.iter().all(|finding| finding.code == "tenant_loss")
            && cluster.shards.iter().all(|shard| shard.voters.len() == shard.replicas.len())
    };
    ranch.wait_cluster("all replicas", LIMIT, is_settled).await.unwrap();
}

/// Adds tenants until each shard has one. Returns the id and key of one for each shard.
async fn tenant_on_each_shard(ranch: &Ranch, shards: u32) -> BTreeMap<u32, (String, String)> {
    let mut tenants = BTreeMap::new();
    for id in (1..1_000).map(|number| format!("tenant-{number}")) {
        let key = ranch.add_tenant(&id).await.unwrap();
        write(ranch, &key, "before").await;
        tenants.insert(ranch.cluster().await.unwrap().shard_of(&id).unwrap().id, (id, key));
        if tenants.len() == shards as usize {
            break;
        }
    }
    tenants
}

/// `ranch debug` on node 1, whose log and rows have the scroll.
async fn check_debug_commands(ranch: &Ranch, text: &str) {
    for command in ["debug log --name node1", "debug rows --name node1"] {
        let hidden = stdout(&run(ranch, command).await);
        assert!(
            hidden.contains(PHEXT) && hidden.contains(AT) && !hidden.contains(text),
            "{hidden}"
        );
        assert!(stdout(&run(ranch, &format!("{command} --texts")).await).contains(text));
    }
    let entries = json_lines(ranch, "debug log --name node1 --shard 0 --from 2").await;
    assert!(entries.iter().all(|entry| entry["shard"] == 0));
    assert_eq!(entries[0]["index"], 2);
    let rows = json_lines(ranch, &format!("debug rows --name node1 --tenant {TENANT}")).await;
    assert!(rows.iter().all(|row| row["tenant"] == TENANT));
    assert!(rows.iter().any(|row| row["coordinate"] == AT), "{rows:?}");
}

#[tokio::test]
async fn one_of_three_nodes_continues_alone_and_the_others_cannot_return() {
    let layout = Layout { spare: 2, shards: 2, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let kept = write(&ranch, &key, "in the survivor's log").await;
    let shard = ranch.cluster().await.unwrap().shard_of(TENANT).unwrap().id;
    wait_until_applied(&ranch, 0).await;
    wait_until_applied(&ranch, shard).await;
    for command in ["recover --name node1 --yes", "debug log --name node1"] {
        assert!(refusal(&run(&ranch, command).await).contains("node1 is running"));
    }

    ranch.node(1).unwrap().stop(LIMIT).await.unwrap();
    let lost = write(&ranch, &key, "only on the lost nodes").await;
    let late_key = ranch.add_tenant("late").await.unwrap();
    let data_dir = ranch.node_config(1).unwrap().data_dir.clone();
    let before = files_below(&data_dir);
    for (options, reason) in [
        ("--lost node2,node3", "not lost, because"),
        ("--lost node2,nodee3", "no node is named nodee3"),
        ("--json", "keeps its majority"),
    ] {
        let error = refusal(&run(&ranch, &format!("recover --name node1 --yes {options}")).await);
        assert!(error.contains(reason), "{error}");
    }
    kill(&mut ranch, &[2, 3]);
    wait_for_status(ranch.client(None), "/health/serving", 503, LIMIT).await;
    check_debug_commands(&ranch, "in the survivor's log").await;
    let plan = stdout(&run(&ranch, "recover --name node1").await);
    assert_contains(&plan, &["Lost: node2, node3", "revocations", TENANT, "Nothing was changed"]);
    assert!(files_below(&data_dir) == before, "a file has changed");

    assert!(stdout(&run(&ranch, "recover --name node1 --yes").await).contains("before-recovery-1"));
    stdout(&run(&ranch, "recover --name node1 --yes").await);
    assert!(!data_dir.join("before-recovery-2").exists());
    ranch.node(1).unwrap().start().unwrap();
    ranch.wait_ready().await.unwrap();
    assert_eq!(read(&ranch, &key).await, "in the survivor's log");
    assert_eq!(ranch.client(Some(&late_key)).select(PHEXT, AT).await.unwrap().status, 401);
    let next = write(&ranch, &key, "after the recovery").await;
    assert!(next > lost + 1, "{next} after {lost}");
    for (from, status) in [(kept, 410), (lost, 410), (next, 200), (0, 200)] {
        assert_eq!(watch_status(&ranch, &key, from).await, status, "from {from}");
    }

    // Together, they are a majority of the cluster that they know.
    ranch.return_lost_nodes(&[2, 3]).await.unwrap();
    assert!(ranch.node(2).unwrap().log().contains("was declared lost"));
    assert!(ranch.node_config(2).unwrap().data_dir.join("lost.txt").exists());
    let copy = data_dir.join("before-recovery-1");
    let command = format!("debug export --tenant {TENANT} --dir {}", copy.display());
    assert_eq!(json_lines(&ranch, &command).await[0]["text"], "in the survivor's log");
    assert_refused(&run(&ranch, "recover --cancel --name node1").await, &["has taken effect"]);
    for id in [4, 5] {
        ranch.join(id).unwrap();
    }
    wait_until_settled(&ranch, 3).await;
    ranch.node(1).unwrap().kill().unwrap();
    assert_eq!(read(&ranch, &key).await, "after the recovery");
}

#[tokio::test]
async fn shards_recover_online_while_the_others_serve() {
    let layout = Layout { nodes: 5, shards: 5, ..Layout::default() };
    let mut ranch = Ranch::launch(BINARY, &layout).await.unwrap();
    let tenants = tenant_on_each_shard(&ranch, layout.shards).await;
    let cluster = ranch.wait_cluster("all replicas", LIMIT, Cluster::is_healthy).await.unwrap();
    let lost = [4, 5];
    let dead = cluster.shards.iter().filter(|on| lost.iter().all(|id| on.replicas.contains(id)));
    let dead: Vec<u32> = dead.map(|shard| shard.id).collect();
    assert!(!dead.is_empty() && dead.len() < tenants.len(), "{cluster:?}");
    assert_refused(&run(&ranch, "recover --lost node4,node5 --yes").await, &["not lost, because"]);

    kill(&mut ranch, &lost);
    let mut revisions = BTreeMap::new();
    for (shard, (_, key)) in tenants.iter().filter(|(shard, _)| !dead.contains(shard)) {
        revisions.insert(*shard, write(&ranch, key, "before").await);
    }
    wait_for_status(ranch.client(None), "/health/ready", 503, LIMIT).await;
    wait_for_status(ranch.client(None), "/health/serving", 200, LIMIT).await;
    for number in 1..=10 {
        let key = ranch.add_tenant(&format!("new-{number}")).await.unwrap();
        write(&ranch, &key, "on a shard that serves").await;
    }

    let plan = parse_json(&stdout(&run(&ranch, "recover --lost node4,node5 --json").await));
    let shards = plan["shards"].as_array().unwrap();
    assert_eq!((&plan["meta"], shards.len()), (&Value::Null, dead.len()), "{plan}");
    for (planned, shard) in shards.iter().zip(&dead) {
        assert!(planned["tenants"].as_array().unwrap().contains(&json!(tenants[shard].0)));
        assert!(planned["has_data"] == true && planned["lost_since_ms"].is_u64(), "{planned}");
    }
    assert!(!ranch.is_ready().await);
    let command = "recover --lost node4,node5 --yes";
    assert!(stdout(&run(&ranch, command).await).contains("Recovered."));
    assert!(stdout(&run(&ranch, command).await).contains("Nothing to recover"));

    ranch.return_lost_nodes(&lost).await.unwrap();
    for (shard, (_, key)) in &tenants {
        assert_eq!(read(&ranch, key).await, "before");
        if let Some(revision) = revisions.get(shard) {
            assert_eq!(write(&ranch, key, "after").await, revision + 1);
            assert_eq!(watch_status(&ranch, key, *revision).await, 200);
        } else {
            assert_eq!(watch_status(&ranch, key, 1).await, 410);
        }
    }
    wait_until_settled(&ranch, 3).await;
}

#[tokio::test]
async fn each_group_continues_from_the_most_advanced_survivor() {
    let layout = Layout { nodes: 5, shards: 1, replicas: 5, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    wait_until_settled(&ranch, 5).await;
    ranch.node(1).unwrap().kill().unwrap();
    write(&ranch, &key, "not on node1").await;
    // With only three nodes left, node 2 must have acknowledged what follows.
    ranch.node(3).unwrap().kill().unwrap();
    write(&ranch, &key, "on node2").await;
    let late_key = ranch.add_tenant("late").await.unwrap();
    kill(&mut ranch, &[4, 5]);

    let plan = parse_json(&stdout(&run(&ranch, "recover --name node1 --yes --json").await));
    assert_eq!(plan["survivors"], json!(["node1", "node2"]));
    for group in [&plan["meta"], &plan["shards"][0]] {
        assert!(group["node"] == "node2" && group["lost_since_ms"].is_u64(), "{plan}");
    }
    ranch.node(1).unwrap().start().unwrap();
    ranch.wait_ready().await.unwrap();
    assert_eq!(read(&ranch, &key).await, "on node2");
    write(&ranch, &late_key, "its key is kept").await;
}

/// R19: the purge waits for its shard when the recovery begins.
#[tokio::test]
async fn scrolls_that_are_set_aside_are_reported_and_can_be_imported() {
    let layout = Layout { nodes: 5, shards: 1, ..Layout::default() };
    let mut ranch = Ranch::launch(BINARY, &layout).await.unwrap();
    let (key, heir) = (ranch.add_tenant("ann").await, ranch.add_tenant("heir").await.unwrap());
    write(&ranch, &key.unwrap(), "set aside").await;
    let is_ready = |it: &Cluster| it.shards[0].leader.is_some() && it.has_meta_voters(5);
    let cluster = ranch.wait_cluster("all voters", LIMIT, is_ready).await.unwrap();
    // The leader has every acknowledged write.
    let survivor = cluster.shards[0].leader.unwrap();
    let mut followers = cluster.shards[0].replicas.iter().copied().filter(|id| *id != survivor);
    let (one, other) = (followers.next().unwrap(), followers.next().unwrap());
    kill(&mut ranch, &[one, other]);
    let recover = format!("recover --lost {one},{other}");
    wait_until("a plan", async || run(&ranch, &recover).await.status.success()).await;
    let _purge = command(&ranch, ["tenant", "purge", "ann", "--yes"]).spawn().unwrap();
    let mut admin = ranch.client(Some(ADMIN_KEY));
    let is_purging = async || {
        admin.get("/api/v2/admin/tenants/ann").await.ok()?.text().contains("purging").then_some(())
    };
    until("the purge to begin", LIMIT, is_purging).await.unwrap();
    stdout(&run(&ranch, &format!("{recover} --yes")).await);

    let is_reported = |it: &Cluster| it.fails("scrolls_set_aside");
    ranch.wait_cluster("the finding", LIMIT, is_reported).await.unwrap();
    let folder = ranch.node_config(survivor).unwrap().data_dir.join("set-aside");
    let file = files_below(&folder).into_keys().next().unwrap();
    let path = file.to_str().unwrap();
    assert!(text(&run(&ranch, "status").await.stdout).contains(path));
    stdout(&cli(&ranch, &heir, ["import", path]).await);
    assert_eq!(read(&ranch, &heir).await, "set aside");
    std::fs::remove_file(file).unwrap();
    ranch.wait_cluster("no finding", LIMIT, |it| !is_reported(it)).await.unwrap();
}

#[tokio::test]
async fn a_shard_without_any_replica_continues_empty() {
    let layout = Layout { shards: 3, replicas: 1, ..Layout::default() };
    let mut ranch = Ranch::launch(BINARY, &layout).await.unwrap();
    let tenants = tenant_on_each_shard(&ranch, layout.shards).await;
    let cluster = ranch.cluster().await.unwrap();
    let dead = cluster.shards.iter().find(|shard| shard.replicas == [3]).unwrap().id;
    let (tenant, key) = &tenants[&dead];
    let lost = write(&ranch, key, "only on the lost node").await;
    ranch.node(3).unwrap().kill().unwrap();

    let plan = stdout(&run(&ranch, "recover --lost node3 --yes").await);
    let (_, without_replica) = plan.split_once("have no replica left").expect(&plan);
    assert!(without_replica.contains(tenant.as_str()), "{plan}");
    assert_eq!(read(&ranch, key).await, "");
    assert!(write(&ranch, key, "from a backup").await > lost);
    assert_eq!(watch_status(&ranch, key, lost).await, 410);

    for (shard, (id, _)) in &tenants {
        let shown = stdout(&run(&ranch, &format!("tenant show {id}")).await);
        assert_eq!(shown.contains("all scrolls from before"), *shard == dead, "{shown}");
    }
    refusal(&run(&ranch, &format!("tenant accept-loss {tenant} mistyped")).await);
    let accepted = stdout(&run(&ranch, &format!("tenant accept-loss {tenant}")).await);
    assert!(accepted.contains("accepted the loss"), "{accepted}");
    stdout(&run(&ranch, "tenant accept-loss --all").await);
    assert_contains(&stdout(&run(&ranch, "tenant accept-loss --all").await), &["no tenant has"]);
}
