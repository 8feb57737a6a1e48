//! Metrics: every router has those of all tenants and nodes. Also the warning before a quota is
//! full.

use std::net::SocketAddr;
use std::time::Duration;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Layout, Ranch};

use crate::support::{LIMIT, launch, metric_values, wait_until, wait_until_balanced};

/// Lines of a router's metrics.
async fn metrics(router: SocketAddr) -> Vec<String> {
    let answer = Client::new(router, Some(ADMIN_KEY)).get("/api/v2/metrics").await.unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.text().lines().map(str::to_owned).collect()
}

fn starting(lines: &[String], prefix: &str) -> Vec<String> {
    lines.iter().filter(|line| line.starts_with(prefix)).cloned().collect()
}

/// Number of quota warnings in the logs of the nodes.
fn warnings(ranch: &mut Ranch) -> usize {
    let logs = ranch.node_ids().into_iter().map(|id| ranch.node(id).unwrap().log());
    let logs: Vec<String> = logs.collect();
    logs.iter().map(|log| log.matches("of its storage quota").count()).sum()
}

#[tokio::test]
async fn tenants_and_nodes_are_the_same_from_every_router() {
    let layout = Layout { embedded: true, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, "will").await;
    // During a transfer, a group can appear to have no leader, or two.
    wait_until_balanced(&ranch).await;
    let embedded = ranch.node_config(1).unwrap().listen.unwrap();
    let routers = [ranch.addr(), embedded];
    for router in routers {
        let mut client = Client::new(router, Some(&key));
        for _ in 0..5 {
            let answer = client.insert("q", "1.1.1/1.1.1/1.1.1", "x").await.unwrap();
            assert_eq!(answer.status, 200);
        }
        assert_eq!(client.get("/api/v2/load?p=q").await.unwrap().status, 200);
    }
    let expected = [
        "sq_api_calls_total{tenant=\"will\",method=\"load\"} 2",
        "sq_api_calls_total{tenant=\"will\",method=\"insert\"} 10",
    ];
    for router in routers {
        // Calls that no leader received are counted within a second.
        let counted = async || {
            let lines = metrics(router).await;
            let mut calls = starting(&lines, "sq_api_calls_total");
            calls.sort_unstable_by_key(|line| !line.contains("load"));
            (calls == expected).then_some(lines)
        };
        let lines = until("all calls in the metrics", LIMIT, counted).await;
        let lines = lines.unwrap();
        assert_eq!(starting(&lines, "sq_storage_bytes"), ["sq_storage_bytes{tenant=\"will\"} 74"]);
        assert_eq!(starting(&lines, "sq_tenants_active"), ["sq_tenants_active 1"]);
        for node in 1..=3 {
            let node = format!("node=\"{node}\"");
            let of_database = |db| (format!("{node},db=\"{db}\""), "ranch_rocksdb_keys");
            for (labels, family) in [
                (node.clone(), "ranch_up"),
                (node.clone(), "ranch_process_resident_bytes"),
                (node.clone(), "ranch_log_fsync_seconds_sum"),
                of_database("log"),
                of_database("state"),
            ] {
                let lines = starting(&lines, &format!("{family}{{{labels}}} "));
                let value = lines.first().and_then(|line| line.rsplit(' ').next()?.parse().ok());
                assert!(value.is_some_and(|value: f64| value > 0.0), "{family} of {labels}");
            }
        }
        let leaders = starting(&lines, "ranch_raft_is_leader");
        let led = leaders.iter().filter(|line| line.ends_with(" 1")).count();
        assert_eq!(led, 5, "four shards and the meta group: {leaders:?}");
    }
    ranch.node(3).unwrap().kill().unwrap();
    let lines = metrics(ranch.addr()).await;
    assert_eq!(starting(&lines, "ranch_up{node=\"3\"}"), ["ranch_up{node=\"3\"} 0"]);
    assert_eq!(starting(&lines, "ranch_up{node=\"1\"}"), ["ranch_up{node=\"1\"} 1"]);
}

#[tokio::test]
async fn a_tenant_near_its_quota_is_reported_once() {
    let (mut ranch, _) = launch(&Layout::default(), "first").await;
    // The next leader would warn again.
    wait_until_balanced(&ranch).await;
    let key = ranch.add_tenant_with("near", 0.01, None).await.unwrap();
    let mut client = ranch.client(Some(&key));
    let at = "1.1.1/1.1.1/1.1.1";
    // 0.01 MB are 10486 bytes. A scroll counts its text and 64 bytes.
    let fill = async |client: &mut Client, bytes: usize| {
        let answer = client.write("q", at, "x".repeat(bytes)).await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    };
    fill(&mut client, 5_000).await;
    fill(&mut client, 9_500).await;
    wait_until("a warning", async || warnings(&mut ranch) > 0).await;
    for bytes in 9_501..9_520 {
        fill(&mut client, bytes).await;
    }
    let ratio = metric_values(&ranch, "ranch_tenant_quota_ratio{tenant=\"near\"}").await[0];
    assert!((0.9..0.95).contains(&ratio), "{ratio}");
    // There must be a second warning only after the usage was lower in between.
    assert_eq!(warnings(&mut ranch), 1);
    // Usage is checked about once a second, so the test repeats the change until it was noticed.
    let begin = std::time::Instant::now();
    let low = async || {
        fill(&mut client, 100).await;
        (begin.elapsed() > Duration::from_secs(3)).then_some(())
    };
    until("the leader to check the usage", LIMIT, low).await.unwrap();
    let has_warned_again = async || {
        fill(&mut client, 9_500).await;
        warnings(&mut ranch) == 2
    };
    wait_until("the next warning", has_warned_again).await;
}
