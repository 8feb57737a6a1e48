//! R16: the procedures of `docs/explanation/security.md` on a running ranch.

use std::fs;
use std::time::Duration;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Cluster, Layout};
use ranch_net::link::Lane;
use ranch_net::tls::Identity;
use ranch_proto::NodeId;

use crate::lifecycle::refused_certificates::{links, node, security_of, soon, wait_for_link};
use crate::lifecycle::status::wait;
use crate::lifecycle::tls::{certs, secure};
use crate::lifecycle::{LIMIT, TENANT, load};
use crate::support::{
    cli, judge_without_failures, launch, ranch_with, refusal, stdout, wait_for_status, wait_until,
};

const RECOVERY_KEY: &str = "pmb-v1-a-key-that-replaces-a-lost-one";
/// A request for a scroll of the tenant.
const SELECT: &str = "/api/v2/select?tenant=will";

#[tokio::test]
async fn an_admin_key_is_replaced_and_access_is_regained_after_a_loss() {
    let (mut ranch, _) = ranch_with(TENANT).await;
    let leader = ranch.cluster().await.unwrap().meta.as_ref().unwrap().leader.unwrap();
    let ranch = &mut ranch;
    let last = refusal(&cli(ranch, "", ["admin-key", "revoke", "first"]).await);
    assert!(last.contains("first is the last valid admin key"), "{last}");
    stdout(&cli(ranch, "", ["tenant", "quota", TENANT, "7"]).await);
    stdout(&cli(ranch, "", ["node", "token", "--revoke-all"]).await);
    let new = stdout(&cli(ranch, "", ["admin-key", "add", "--label", "May"]).await);
    stdout(&cli(ranch, "", ["admin-key", "revoke", "first"]).await);
    wait_for_status(ranch.client(Some(ADMIN_KEY)), SELECT, 401, LIMIT).await;
    wait_for_status(ranch.client(Some(new.trim())), SELECT, 200, LIMIT).await;

    // The new key is lost. A node that does not lead gets another one; the others keep the old one.
    let follower = ranch.node(leader % 3 + 1).unwrap();
    follower.stop(LIMIT).await.unwrap();
    follower.set_env("RANCH_ADMIN_KEY", Some(RECOVERY_KEY));
    follower.start().unwrap();
    wait_for_status(ranch.client(Some(RECOVERY_KEY)), SELECT, 200, LIMIT).await;
    let warned = async || ranch.node(leader).unwrap().log().contains("is revoked");
    wait_until("the leader to notice that its key is revoked", warned).await;
    let listed = stdout(&cli(ranch, "", ["admin-key", "list", "--admin-key", RECOVERY_KEY]).await);
    let rows: Vec<_> = listed.lines().skip(1).collect();
    assert!(
        rows.len() == 2 && rows[0].contains("May") && rows[1].contains("from node"),
        "{listed}"
    );

    let log = ranch.router().log();
    for words in [
        &["admin=\"first\"", "action=\"change tenant\"", "fields=\"quota_bytes\""][..],
        &["admin=\"first\"", "action=\"revoke admin key\"", "key_id=\"first\""],
        &["admin=\"k-", "action=\"act for tenant\"", "tenant=\"will\"", "endpoint=\"select\""],
    ] {
        let mut lines = log.lines().filter(|line| line.contains("address=127.0.0.1"));
        assert!(lines.any(|line| words.iter().all(|word| line.contains(word))), "{words:?}\n{log}");
    }
    assert!(!log.contains("pmb-v1"), "{log}");
}

#[tokio::test]
async fn the_certificate_of_routers_is_replaced_and_revoked_under_load() {
    let (ranch, key) = launch(&secure(), TENANT).await;
    let ranch = &ranch;
    let running = load(ranch, &key, 71).await;
    let (dir, old) = (ranch.certs().unwrap(), ranch.dir().join("old.crt"));
    fs::copy(dir.join("router.crt"), &old).unwrap();
    let stolen = security_of(dir, "router", &Identity::router("test"));
    let stolen = links(0, stolen, ranch.node_config(1).unwrap().addr);
    let link = wait_for_link(&stolen, Lane::Data).await;
    let mut client = stolen.client(NodeId(1)).await.unwrap();
    let mut events = client.watch(stolen.options().watch_request(0)).await.unwrap().into_inner();
    let status = ranch.cluster().await.unwrap();
    let id = status.routers[0].certificate.as_deref().unwrap();
    assert!(stdout(&certs(ranch, &["show"]).await).contains(id));

    let rotated = stdout(&certs(ranch, &["rotate", "router"]).await);
    assert!(rotated.contains(&format!("ranch certs revoke {id}")), "{rotated}");
    let reloaded = async || ranch.certificate_reloads() > 0;
    wait_until("the router to load its certificate", reloaded).await;
    let ca = dir.join("ca.crt");
    for (given, words) in [(&id[1..], "neither a file"), (ca.to_str().unwrap(), "replace a CA")] {
        assert!(refusal(&certs(ranch, &["revoke", given]).await).contains(words), "{given}");
    }
    assert!(stdout(&certs(ranch, &["revoke", old.to_str().unwrap()]).await).contains(id));

    wait_until("the link to end", async || !link.is_connected()).await;
    let ended = async { while let Ok(Some(_)) = events.message().await {} };
    tokio::time::timeout(LIMIT, ended).await.expect("the watch ends");
    let error = stolen.node_status(NodeId(1), soon()).await.unwrap_err().to_string();
    assert!(error.contains("is revoked"), "{error}");
    let is_replaced = |status: &Cluster| {
        status.routers.len() == 1
            && status.routers[0].certificate.as_deref() != Some(id)
            && status.routers[0].port.is_some()
            && status.revoked_certificates == [id]
    };
    wait(ranch, "the router to use its new certificate", is_replaced).await;
    judge_without_failures(ranch, running).await;

    // R26: a node's certificate can be revoked, but not a second one.
    let revoke = async |name| certs(ranch, &["revoke", dir.join(name).to_str().unwrap()]).await;
    stdout(&revoke("node3.crt").await);
    assert!(refusal(&revoke("node2.crt").await).contains("because node3 is"));
}

#[tokio::test]
async fn a_revoked_certificate_is_not_admitted_while_a_node_starts() {
    let (mut ranch, _) = launch(&secure(), TENANT).await;
    let ranch = &mut ranch;
    let (dir, addr) = (ranch.certs().unwrap(), ranch.node_config(1).unwrap().addr);
    let stolen = links(3, security_of(dir, "node3", &node(3)), addr);
    let call = async || {
        let Ok(mut client) = stolen.client(NodeId(1)).await else { return "down".to_owned() };
        let watch = client.watch(stolen.options().watch_request(0)).await;
        watch.map_or_else(|status| status.message().to_owned(), |_| "admitted".to_owned())
    };
    assert_eq!(call().await, "admitted");
    stdout(&certs(ranch, &["revoke", dir.join("node3.crt").to_str().unwrap()]).await);
    wait_until("the revocation", async || call().await.contains("is revoked")).await;
    for _ in 0..5 {
        ranch.node(1).unwrap().stop(LIMIT).await.unwrap();
        ranch.node(1).unwrap().start().unwrap();
        // The node reads its revocations within milliseconds, so the pauses must be short.
        let refused = async {
            let mut answer = String::new();
            while !answer.contains("is revoked") {
                answer = call().await;
                assert_ne!(answer, "admitted");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(LIMIT, refused).await.expect("the node starts");
    }
}

#[tokio::test]
async fn a_stolen_certificate_leaves_the_shared_admin_key_reported_until_it_is_revoked() {
    let (ranch, _) = launch(&secure(), TENANT).await;
    let ranch = &ranch;
    let file = ranch.certs().unwrap().join("node3.crt");
    let left = stdout(&certs(ranch, &["revoke", file.to_str().unwrap(), "--stolen"]).await);
    assert!(left.contains("may have the admin key first"), "{left}");
    let new = stdout(&cli(ranch, "", ["admin-key", "add"]).await);
    let is_reported = async || {
        let status = cli(ranch, "", ["status", "--admin-key", new.trim()]).await.stdout;
        let status = String::from_utf8(status).unwrap();
        assert!(status.contains("node3"), "{status}");
        status.contains("[theft_unfinished]")
    };
    assert!(is_reported().await);
    stdout(&cli(ranch, "", ["admin-key", "revoke", "first"]).await);
    wait_until("the finding to end", async || !is_reported().await).await;
}

/// R26: a shard that has lost its majority needs the nodes that are down.
#[tokio::test]
async fn the_certificate_of_a_node_that_is_down_passes_the_majority_check() {
    let (mut ranch, _) = launch(&Layout { nodes: 5, ..secure() }, TENANT).await;
    let ranch = &mut ranch;
    let down = ranch.cluster().await.unwrap().shards[0].replicas[..2].to_vec();
    for id in &down {
        ranch.node(*id).unwrap().stop(LIMIT).await.unwrap();
    }
    let file = |stem: &str| format!("{}/{stem}.crt", ranch.certs().unwrap().display());
    let refused = refusal(&certs(ranch, &["revoke", &file(&format!("node{}", down[0]))]).await);
    assert!(refused.contains("would have no majority") && refused.contains("--force"), "{refused}");
    assert!(ranch.cluster().await.unwrap().revoked_certificates.is_empty());

    // A router's certificate is known while it is in use.
    let old = ranch.dir().join("old.crt");
    std::fs::copy(file("router"), &old).unwrap();
    stdout(&certs(ranch, &["rotate", "router"]).await);
    wait_until("the router to load its certificate", async || ranch.certificate_reloads() > 0)
        .await;
    stdout(&certs(ranch, &["revoke", old.to_str().unwrap()]).await);
}
