//! Tenants move, shards are added, and the number of replicas changes, without a failed request.

use http::Method;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::workload::Mix;
use ranch_chaos::{Client, Cluster, Layout, Ranch, Workload};
use ranch_placement::ShardRing;
use ranch_proto::GroupId;

use crate::lifecycle::status::{wait, wait_until_settled};
use crate::lifecycle::versions::{OLD, VERSIONS};
use crate::lifecycle::{LIMIT, TENANT, load, load_of_a_hundred, start};
use crate::support::{
    BINARY, LOAD_RATE_PER_S, cli, judge_without_failures, launch, parse_json, ranch_with, refusal,
    start_workload, stdout,
};

const AT: &str = "1.1.1/1.1.1/1.1.1";

async fn shard_of(ranch: &Ranch, tenant: &str) -> u32 {
    ranch.cluster().await.unwrap().tenants.iter().find(|known| known.id == tenant).unwrap().shard
}

/// Runs a command whose arguments are separated by spaces, and returns its output.
async fn run(ranch: &Ranch, command: &str) -> String {
    stdout(&cli(ranch, "", command.split(' ')).await)
}

/// Moves a tenant to the next of the first four shards, and returns that shard.
async fn move_on(ranch: &Ranch, tenant: &str) -> u32 {
    let to = shard_of(ranch, tenant).await % 4 + 1;
    let said = run(ranch, &format!("tenant move {tenant} --shard {to} --wait")).await;
    assert!(said.contains(&format!("is on shard {to}")), "{said}");
    to
}

/// Reads and deletes a job, always with the same idempotency key.
async fn take_job(client: &mut Client) -> serde_json::Value {
    let batch = r#"{"ops": [{"op": "read", "c": "next"}, {"op": "delete", "c": "next"}]}"#;
    let headers = [("idempotency-key", "take")];
    let response = client.send(Method::POST, "/api/v2/batch?p=jobs", &headers, batch).await;
    serde_json::from_str(&response.unwrap().text()).unwrap()
}

/// R1, R2, R3, R7, with watches, searches, reads of the past, idempotency keys and large uploads.
#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_moves_through_all_shards_and_back_without_a_failed_request() {
    let (ranch, key) = ranch_with(TENANT).await;
    let workload = Workload {
        admin: Some(ADMIN_KEY.to_owned()),
        mix: Mix { malformed: 0, search: 4, ..Mix::default() },
        keyed_percent: 50,
        rate_per_s: Some(LOAD_RATE_PER_S),
        ..Workload::new(ranch.addr(), TENANT, &key)
    };
    let running = start_workload(workload).await;
    let other = ranch.add_tenant("uploads").await.unwrap();
    let mut client = ranch.client(Some(&other)).with_limit(LIMIT);
    assert!(client.write("jobs", "next", "feed the horses").await.unwrap().status < 300);
    let taken = take_job(&mut client).await;
    assert_eq!(taken["results"][0]["text"], "feed the horses");
    for round in 0..5 {
        let text = format!("{round} ").repeat(1 << 20);
        let upload = client.write("large", AT, text.clone());
        let (_, _, written) =
            tokio::join!(move_on(&ranch, TENANT), move_on(&ranch, "uploads"), upload);
        assert!(written.unwrap().status < 300);
        assert!(client.read("large", AT).await.unwrap().text() == text);
        assert_eq!(take_job(&mut client).await, taken, "a retry gets what the batch has read");
        running.progress(20, LIMIT).await.expect("requests succeed");
    }
    judge_without_failures(&ranch, running).await;
    let verified = run(&ranch, "verify-state").await;
    assert!(ranch.cluster().await.unwrap().is_grown(), "{verified}");
}

/// R1, R2, R3, R7.
#[tokio::test(flavor = "multi_thread")]
async fn added_shards_get_exactly_the_tenants_of_the_larger_ring() {
    let (ranch, _) = ranch_with(TENANT).await;
    let running = load_of_a_hundred(&ranch, 41).await;
    let ring = ShardRing::new((1..=6).map(GroupId));
    let assigned = |id: &str| ring.shard_for_new_tenant(id).0;
    let before = ranch.cluster().await.unwrap().tenants;
    let by_hand = &before.iter().find(|tenant| assigned(&tenant.id) > 4).unwrap().id;
    let pinned = move_on(&ranch, by_hand).await;
    run(&ranch, "cluster set --shards 6 --wait").await;
    let after = ranch.cluster().await.unwrap();
    assert_eq!(after.shards.len(), 6);
    for (old, new) in before.iter().zip(&after.tenants) {
        let ring_shard = if assigned(&old.id) > 4 { assigned(&old.id) } else { old.shard };
        assert_eq!(new.shard, if old.id == *by_hand { pinned } else { ring_shard }, "{}", old.id);
    }
    judge_without_failures(&ranch, running).await;
}

#[tokio::test]
async fn choosing_the_number_of_shards_turns_auto_shards_off() {
    let (ranch, _) = ranch_with(TENANT).await;
    for (flags, is_on) in [
        ("--auto-shards on", true),
        ("--balance-tenants off", true),
        ("--shards 5 --wait", false),
        ("--shards 6 --wait --auto-shards on", true),
        ("--auto-shards off", false),
    ] {
        let settings = parse_json(&run(&ranch, &format!("cluster set {flags} --json")).await);
        assert_eq!(settings["auto_shards"], is_on, "{flags}");
    }
}

/// R1, R2, R3, R7.
#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_replicas_goes_up_and_down() {
    let (ranch, key) = launch(&Layout { nodes: 5, ..Layout::default() }, TENANT).await;
    let running = load(&ranch, &key, 42).await;
    for count in [5, 3] {
        run(&ranch, &format!("cluster set --replicas {count} --yes --wait")).await;
        wait_until_settled(&ranch, &[1, 2, 3, 4, 5], count).await;
    }
    judge_without_failures(&ranch, running).await;
}

#[tokio::test]
async fn impossible_changes_are_refused_and_change_nothing() {
    let (ranch, key) = ranch_with(TENANT).await;
    let shard = shard_of(&ranch, TENANT).await;
    for (command, reason) in [
        ("tenant move will --shard 5", "no shard 5"),
        ("tenant move nobody --shard 1", "nobody"),
        ("tenant move will --cancel", "not moving"),
        ("cluster set --shards 3", "shards"),
        ("cluster set --shards 2000", "1024"),
        ("cluster set --replace-dead-after 5s", "from 10 seconds"),
        ("cluster set --pause-healing 8d", "at most 7 days"),
        ("cluster set --replicas 2", "1, 3, 5 or 7"),
        ("cluster set --shards 8 --replicas 1", "deletes 2 of the 3 replicas"),
        ("cluster set --shards 8 --replicas 5", "5 replicas need as many nodes"),
    ] {
        let said = refusal(&cli(&ranch, "", command.split(' ')).await);
        assert!(said.contains(reason), "{command}: {said}");
    }
    let target = "/api/v2/admin/tenants/will/move?shard=1";
    assert_eq!(ranch.client(Some(&key)).call(Method::POST, target).await.unwrap().status, 403);
    let after = ranch.cluster().await.unwrap();
    assert!(after.is_grown() && after.shards.len() == 4);
    assert_eq!(shard_of(&ranch, TENANT).await, shard);
    let plan = parse_json(&run(&ranch, "cluster plan --json").await);
    assert_eq!(plan["balance_tenants"], false, "{plan:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_move_can_be_cancelled_backed_up_and_purged() {
    let layout = Layout { snapshot_rate_mb_s: Some(1), ..Layout::default() };
    let (ranch, key) = crate::support::launch(&layout, TENANT).await;
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    let text = "stone ".repeat(1 << 18);
    for phext in ["a", "b", "c", "d", "e"] {
        assert!(client.write(phext, AT, text.clone()).await.unwrap().status < 300);
    }
    let from = shard_of(&ranch, TENANT).await;
    let start = format!("tenant move will --shard {}", from % 4 + 1);
    run(&ranch, &start).await;
    let has_rows = |cluster: &Cluster| cluster.tenant_moves.iter().any(|it| it.copied_bytes > 0);
    ranch.wait_cluster("the first rows", LIMIT, has_rows).await.unwrap();
    assert!(run(&ranch, "status").await.contains("moving tenant will"));
    run(&ranch, "tenant move will --cancel --wait").await;
    assert_eq!(shard_of(&ranch, TENANT).await, from);
    assert!(client.read("e", AT).await.unwrap().text() == text);

    run(&ranch, &start).await;
    ranch.wait_cluster("the first rows", LIMIT, has_rows).await.unwrap();
    let backup = ranch.dir().join("backup");
    run(&ranch, &format!("backup {} --rate-mb-s 0", backup.display())).await;
    run(&ranch, "tenant purge will --yes").await;
    let is_gone = |cluster: &Cluster| cluster.is_grown() && cluster.tenants.is_empty();
    ranch.wait_cluster("the purge", LIMIT, is_gone).await.unwrap();
    run(&ranch, &format!("restore {}", backup.display())).await;
    assert!(client.read("e", AT).await.unwrap().text() == text);
}

/// R1, R2, R3, R7.
#[tokio::test(flavor = "multi_thread")]
async fn moves_continue_through_a_rolling_upgrade() {
    let mut ranch = Ranch::prepare(BINARY, &Layout::default()).unwrap();
    ranch.node(3).unwrap().set_env(VERSIONS, Some(OLD));
    let key = start(&mut ranch).await;
    let running = load(&ranch, &key, 43).await;
    for id in [3, 1, 2] {
        let node = ranch.node(id).unwrap();
        node.stop(LIMIT).await.unwrap();
        node.set_env(VERSIONS, None);
        node.start().unwrap();
        ranch.raise_version().await.unwrap();
        wait(&ranch, "the upgrade", |status| {
            status.nodes[id as usize - 1].state == "up" && status.tenant_moves.is_empty()
        })
        .await;
        let to = shard_of(&ranch, TENANT).await % 4 + 1;
        run(&ranch, &format!("tenant move will --shard {to}")).await;
    }
    ranch.wait_cluster("the last move", LIMIT, Cluster::is_grown).await.unwrap();
    judge_without_failures(&ranch, running).await;
}
