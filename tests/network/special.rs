//! Cases that need more than one cell of the table offers: a cluster of their own, other limits of
//! the router, or a fault at a certain moment.

use std::process::Stdio;
use std::time::Duration;

use ranch_chaos::Layout;
use ranch_chaos::relay::Relay;
use ranch_chaos::wait::until;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use crate::network::LIMIT;
use crate::network::state::LARGE;
use crate::support::{as_admin, cli, command, launch, refusal, small_ranch, stdout};

pub async fn relay_with(server: std::net::SocketAddr, rule: &str) -> Relay {
    let relay = Relay::start(server).unwrap();
    relay.set(rule.parse().unwrap()).await.unwrap();
    relay
}

pub fn through(relay: &Relay, mut command: Command, key: &str) -> Command {
    command.env("RANCH_URL", relay.url()).env("RANCH_KEY", key);
    command
}

/// R13: health checks rely on a prompt failure.
#[tokio::test]
async fn health_checks_report_an_outage_without_waiting() {
    let (ranch, key) = small_ranch("will").await;
    for (rule, cause) in [("unreachable", "cannot connect"), ("bad-gateway", "502")] {
        let relay = relay_with(ranch.addr(), rule).await;
        for line in ["status", "status --json", "status --tasks", "verify-state"] {
            let mut check = through(&relay, command(&ranch, line.split(' ')), &key);
            let output = check.output().await.unwrap();
            let error = refusal(&output);
            assert!(error.contains(cause) && !error.contains("retrying"), "{line}: {error}");
            assert_eq!(output.status.code(), Some(1), "{line}");
        }
    }
}

/// The kernel would accept megabytes of the response, and then nothing for several seconds.
#[tokio::test]
async fn the_router_serves_a_slow_download_to_its_end() {
    let limits = "body_timeout_ms = 3000".to_owned();
    let layout = Layout { nodes: 1, shards: 1, replicas: 1, limits, ..Layout::default() };
    let (ranch, key) = launch(&layout, "will").await;
    let text = LARGE.repeat(7);
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    assert_eq!(client.write("index", "large", text.clone()).await.unwrap().status, 200);
    let relay = relay_with(ranch.addr(), "rate=200000").await;
    let mut read = through(&relay, command(&ranch, ["read", "large", "--patience-s=0"]), &key);
    // The link becomes fast after twice the router's timeout, which keeps the test short.
    let speed_up = async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        relay.set("none".parse().unwrap()).await.unwrap();
    };
    let (output, ()) = tokio::join!(read.output(), speed_up);
    assert!(stdout(&output.unwrap()).trim_end() == text.trim_end());
}

#[tokio::test]
async fn a_lock_survives_a_renewal_without_a_response() {
    let (ranch, key) = small_ranch("will").await;
    let relay = relay_with(ranch.addr(), "none").await;
    let script = "echo locked; read line";
    let lock = command(&ranch, ["lock", "job", "--ttl", "12", "--", "sh", "-c", script]);
    let mut lock = through(&relay, lock, &key);
    let mut child = lock.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut String::new()).await.unwrap();
    relay.set("stall once".parse().unwrap()).await.unwrap();
    // The stalled renewal is sent after 4 s, and the command would be stopped before 10 s.
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(relay.hits(), 1);
    child.stdin.take().unwrap().write_all(b"\n").await.unwrap();
    assert!(child.wait().await.unwrap().success());
}

#[tokio::test]
async fn a_lost_response_does_not_turn_a_typo_into_a_success() {
    let (ranch, key) = small_ranch("will").await;
    for line in ["tenant key revoke will k-0", "tenant purge wil --yes", "node remove node7"] {
        let relay = relay_with(ranch.addr(), "drop-response first-change").await;
        let output = through(&relay, command(&ranch, line.split(' ')), &key).output().await;
        assert!(refusal(&output.unwrap()).contains("404"), "{line}");
    }
    let relay = relay_with(ranch.addr(), "drop-response first-change").await;
    let output = through(&relay, command(&ranch, ["tenant", "add", "will"]), &key).output().await;
    assert!(refusal(&output.unwrap()).contains("is taken"));
    assert!(refusal(&cli(&ranch, &key, ["read", "missing"]).await).contains("no scroll at"));
}

#[tokio::test]
async fn a_node_that_leaves_during_an_outage_counts_as_removed() {
    let layout = Layout { nodes: 4, shards: 1, ..Layout::default() };
    let (ranch, key) = launch(&layout, "will").await;
    let relay = relay_with(ranch.addr(), "crash first-change").await;
    let mut remove = through(&relay, command(&ranch, ["node", "remove", "node4", "--wait"]), &key);
    let end_outage = async {
        ranch.wait_cluster("the removal", LIMIT, |it| it.nodes.len() == 3).await.unwrap();
        relay.set("none".parse().unwrap()).await.unwrap();
    };
    let (output, ()) = tokio::join!(remove.output(), end_outage);
    assert!(stdout(&output.unwrap()).contains("node4 has left"));
    assert!(refusal(&as_admin(&ranch, ["node", "drain", "node4"]).await).contains("no node"));
}

#[tokio::test]
async fn a_repeated_purge_spares_a_new_tenant_with_the_same_id() {
    let (ranch, key) = small_ranch("will").await;
    let relay = relay_with(ranch.addr(), "crash first-change").await;
    let mut purge = through(&relay, command(&ranch, ["tenant", "purge", "will", "--yes"]), &key);
    let add_again = async {
        let added = async || ranch.add_tenant("will").await.ok();
        until("the id to be free", LIMIT, added).await.unwrap();
        relay.set("none".parse().unwrap()).await.unwrap();
    };
    let (output, ()) = tokio::join!(purge.output(), add_again);
    assert!(stdout(&output.unwrap()).contains("purged"), "the retry gets the first answer");
    assert!(stdout(&as_admin(&ranch, ["tenant", "show", "will"]).await).contains("active"));
}
