//! `ranch doctor` with and without problems.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use ranch_chaos::{Cluster, Layout, Ranch};
use serde_json::Value;
use tokio::net::TcpListener;

use crate::support::{BINARY, LIMIT, cli, metric_values, move_apart, ranch_with, refusal, stdout};

/// Findings of `ranch doctor`, and whether it succeeded.
async fn examine(ranch: &Ranch, more: &[&str]) -> (Vec<Value>, bool) {
    let config = ranch.config().to_str().unwrap();
    let args = [&["doctor", "--json", "--config", config], more].concat();
    let output = cli(ranch, "", args).await;
    let report: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    let findings = report["findings"].as_array().unwrap().clone();
    let problems = findings.iter().filter(|finding| finding["level"] == "problem").count();
    assert_eq!(output.status.code(), Some(i32::from(problems > 0)), "{report:#}");
    (findings, problems == 0)
}

/// Levels of the findings of one check.
fn levels<'a>(findings: &'a [Value], check: &str) -> Vec<&'a str> {
    let found = findings.iter().filter(|finding| finding["check"] == check);
    found.map(|finding| finding["level"].as_str().unwrap()).collect()
}

fn messages(findings: &[Value], check: &str) -> String {
    let found = findings.iter().filter(|finding| finding["check"] == check);
    found.map(|finding| finding["says"].as_str().unwrap()).collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn doctor_finds_no_problem_until_a_node_is_missing() {
    let (mut ranch, _) = ranch_with("demo").await;
    let is_healthy = |cluster: &Cluster| cluster.problems.is_empty();
    ranch.wait_cluster("no problem", LIMIT, is_healthy).await.unwrap();
    let (findings, _) = examine(&ranch, &[]).await;
    for (check, count) in [
        ("config", 1),
        ("node", 1),
        ("address", 3),
        ("data", 3),
        ("links", 1),
        ("TMPDIR", 1),
        ("router", 1),
        ("ranch", 1),
        ("versions", 1),
    ] {
        assert_eq!(levels(&findings, check), vec!["ok"; count], "{check}: {findings:#?}");
    }
    // The disk of this machine decides between `ok` and a warning.
    let room = levels(&findings, "room");
    assert!(room.len() == 3 && !room.contains(&"problem"), "{findings:#?}");
    assert!(!levels(&findings, "fsync").is_empty());
    let text = cli(&ranch, "", ["doctor", "--config", ranch.config().to_str().unwrap()]).await;
    let text = String::from_utf8(text.stdout).unwrap();
    assert!(text.lines().any(|line| line.starts_with("ok") && line.contains("answers")), "{text}");

    ranch.node(2).unwrap().kill().unwrap();
    let down = |cluster: &Cluster| !cluster.problems.is_empty();
    ranch.wait_cluster("a problem", LIMIT, down).await.unwrap();
    let (findings, succeeded) = examine(&ranch, &[]).await;
    assert!(!succeeded);
    assert!(messages(&findings, "address").contains("node2 is not running"));
    assert!(
        messages(&findings, "ranch").contains("node 2 (node2) does not answer"),
        "{findings:#?}"
    );

    // Another process listens at the node's address.
    let addr = ranch.node_config(2).unwrap().addr;
    let other = TcpListener::bind(addr).await.unwrap();
    let closing = tokio::spawn(async move { while other.accept().await.is_ok() {} });
    let (findings, succeeded) = examine(&ranch, &["--name", "node2"]).await;
    assert!(!succeeded);
    assert_eq!(levels(&findings, "address"), ["problem"]);
    assert_eq!(levels(&findings, "peer"), ["ok", "ok"]);
    assert!(messages(&findings, "clock").contains("of 2 other nodes"), "{findings:#?}");
    closing.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn distant_nodes_show_their_round_trips_and_a_short_timeout() {
    let limits = "request_deadline_ms = 500".to_owned();
    let layout = Layout { shards: 1, limits, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    let _relays = move_apart(&ranch, Duration::from_millis(60), None);
    ranch.start_all().unwrap();
    let is_measured = |cluster: &Cluster| {
        cluster.nodes.iter().flat_map(|node| &node.round_trips).count() == 6
            && cluster.problems.is_empty()
            && cluster.fails("timeout_short")
    };
    let cluster = ranch.wait_cluster("all round trips", LIMIT, is_measured).await.unwrap();
    let mut all = cluster.nodes.iter().flat_map(|node| &node.round_trips);
    assert!(all.all(|trip| (60_000..=trip.high_us).contains(&trip.min_us)), "{cluster:?}");

    let advice = "raise [limits] request_deadline_ms from 500 to ";
    let status = String::from_utf8(cli(&ranch, "", ["status"]).await.stdout).unwrap();
    assert!(status.contains("\nROUND TRIP  node1 ") && status.contains(advice), "{status}");
    let (findings, _) = examine(&ranch, &["--name", "node1"]).await;
    assert_eq!(levels(&findings, "peer"), ["warning"; 2], "{findings:#?}");
    assert!(messages(&findings, "ranch").contains(advice), "{findings:#?}");
    let series = "ranch_peer_round_trip_seconds{node=\"1\",peer=\"2\"} ";
    let seconds = metric_values(&ranch, series).await[0];
    assert!((0.06..3.0).contains(&seconds), "{seconds}");

    ranch.node(3).unwrap().kill().unwrap();
    let is_gone = |it: &Cluster| it.nodes.iter().all(|node| node.round_trip_to(3).is_none());
    ranch.wait_cluster("no round trip to the killed node", LIMIT, is_gone).await.unwrap();
}

#[tokio::test]
async fn problems_before_the_start_are_reported_with_remedies() {
    let (ranch, _) = ranch_with("demo").await;
    let (findings, _) = examine(&ranch, &["--name", "node9"]).await;
    assert_eq!(levels(&findings, "node"), ["problem"]);
    // The key file is readable for other users.
    let elsewhere = ranch.dir().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    let key = elsewhere.join("admin.key");
    fs::write(&key, "pmb-v1-0123456789abcdef").unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let dir = elsewhere.to_str().unwrap();
    let (findings, succeeded) = examine(&ranch, &["--data-dir", dir]).await;
    assert!(!succeeded);
    assert_eq!(levels(&findings, "admin key"), ["problem"]);
    let remedy = findings.iter().find(|finding| finding["check"] == "admin key").unwrap();
    assert!(remedy["remedy"].as_str().unwrap().starts_with("`chmod 600 "), "{remedy}");
    assert!(messages(&findings, "data").contains("will be created at the first start"));

    let broken = ranch.dir().join("broken.toml");
    fs::write(&broken, "[cluster]\nshard = 3\n").unwrap();
    let output = cli(&ranch, "", ["doctor", "--config", broken.to_str().unwrap()]).await;
    assert_eq!(refusal(&output).trim(), "ranch: 1 problem found");
    let out = String::from_utf8(output.stdout).unwrap();
    assert!(out.contains("PROBLEM  config") && out.contains("unknown key `shard`"), "{out}");
}

/// The exit status tells a service manager whether to start a node again.
#[tokio::test]
async fn errors_that_need_an_operator_have_their_own_exit_status() {
    let (ranch, _) = ranch_with("demo").await;
    let config = ranch.config().to_str().unwrap();
    let unknown = cli(&ranch, "", ["node", "--name", "node9", "--config", config]).await;
    assert_eq!(unknown.status.code(), Some(78));
    let in_use = cli(&ranch, "", ["node", "--name", "node1", "--config", config]).await;
    assert_eq!(in_use.status.code(), Some(1), "{}", refusal(&in_use));
    stdout(&cli(&ranch, "", ["status", "--config", config]).await);
}
