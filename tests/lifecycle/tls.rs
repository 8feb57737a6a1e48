//! A ranch with TLS: a killed leader, and the replacement of all certificates and of the CA under
//! load.

use std::time::Duration;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Cluster, Layout, Ranch};

use crate::lifecycle::status::{wait, wait_until_settled, wait_until_without_problems};
use crate::lifecycle::{LIMIT, TENANT, judge, load};
use crate::support::{cli, launch, refusal, stdout, wait_until};

/// A layout with TLS.
pub fn secure() -> Layout {
    Layout { tls: true, ..Layout::default() }
}

/// Runs `ranch certs` on the ranch's certificates.
pub async fn certs(ranch: &Ranch, args: &[&str]) -> std::process::Output {
    let config = ranch.config().to_string_lossy().into_owned();
    let all = ["certs"].iter().chain(args).copied().chain(["--config", &config]);
    cli(ranch, "", all).await
}

/// Waits until all four processes have loaded new certificates `times` times.
async fn wait_for_reloads(ranch: &Ranch, times: usize) {
    let what = format!("four processes to load new certificates {times} times");
    wait_until(&what, async || ranch.certificate_reloads() >= 4 * times).await;
}

/// R1, R2, R3, R7: replaces the certificates, and the CA in three steps, without a failed request.
/// Then a leader is killed and restarts with the new files.
#[tokio::test]
async fn certificates_and_the_ca_are_changed_under_load() {
    let (mut ranch, key) = launch(&secure(), TENANT).await;
    let running = load(&ranch, &key, 61).await;
    let steps: [&[&str]; 4] =
        [&["rotate"], &["rotate", "--ca"], &["rotate"], &["rotate", "--drop-old-ca"]];
    for (done, step) in steps.into_iter().enumerate() {
        if done == 1 {
            let early = certs(&ranch, &["rotate", "--ca"]).await;
            assert!(stdout(&early).contains("the new CA and the old one"));
            let early = certs(&ranch, &["rotate", "--drop-old-ca"]).await;
            assert!(refusal(&early).contains("was issued by an older CA"));
        } else {
            stdout(&certs(&ranch, step).await);
        }
        wait_for_reloads(&ranch, done + 1).await;
        // New connections use the current certificates. A restarted node has only new connections.
        let id = 1 + done as u32 % 3;
        ranch.node(id).unwrap().stop(LIMIT).await.unwrap();
        ranch.node(id).unwrap().start().unwrap();
        wait(&ranch, "its start", |status| status.nodes[id as usize - 1].state == "up").await;
        wait_until_settled(&ranch, &[1, 2, 3], 3).await;
        running.progress(50, LIMIT).await.expect("requests succeed");
    }
    assert_eq!(running.failed(), 0, "no request failed");
    let status = wait_until_without_problems(&ranch).await;
    let leader = status.shards[0].leader.unwrap();
    ranch.node(leader).unwrap().kill().unwrap();
    running.progress(100, LIMIT).await.expect("the other two are a majority");
    ranch.node(leader).unwrap().start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    running.progress(50, LIMIT).await.expect("requests succeed");
    judge(&ranch, running).await;
}

/// Invalid files change nothing. `ranch status` reports them, and certificates that expire soon.
#[tokio::test]
async fn invalid_files_and_expiring_certificates_are_reported() {
    let (ranch, key) = launch(&secure(), TENANT).await;
    let ranch = &ranch;
    let dir = ranch.certs().unwrap();
    std::fs::write(dir.join("node1.crt"), "no certificate").unwrap();
    std::fs::copy(dir.join("node3.crt"), dir.join("node2.crt")).unwrap();
    let reports = |status: &Cluster, node: &str, what: &str| {
        status.problems.iter().any(|one| one.contains(node) && one.contains(what))
    };
    wait(ranch, "the status to report both", |status| {
        reports(status, "(node1)", "it contains no certificate")
            && reports(status, "(node2)", "ranch://test/node/3, but ranch://test/node/2 is")
    })
    .await;
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", "still").await.unwrap().status, 200);
    stdout(&certs(ranch, &["rotate", "--days", "7"]).await);
    wait(ranch, "the status to report the expiry of each", |status| {
        (1..=3).all(|id| reports(status, &format!("(node{id})"), "expires in 6 days"))
            && reports(status, "this router", "expires in 6 days")
    })
    .await;
    let metrics = ranch.client(Some(ADMIN_KEY)).get("/api/v2/metrics").await.unwrap().text();
    let seconds_left = |labels: &str| {
        let name = format!("ranch_tls_certificate_expiry_seconds{{{labels}}} ");
        let line = metrics.lines().find_map(|line| line.strip_prefix(&name));
        line.unwrap_or_else(|| panic!("no {name} in {metrics}")).parse::<f64>().unwrap()
    };
    let week = Duration::from_hours(7 * 24).as_secs_f64();
    for labels in ["node=\"2\",certificate=\"links\"", "certificate=\"links\""] {
        assert!(
            (week - 3_600.0..=week).contains(&seconds_left(labels)),
            "{labels}: {}",
            seconds_left(labels)
        );
    }
    assert!(seconds_left("node=\"1\",certificate=\"ca\"") > 3_000.0 * 86_400.0);
    assert!(metrics.contains("ranch_tls_reload_errors_total{node=\"1\",certificate=\"links\"} 1"));
}
