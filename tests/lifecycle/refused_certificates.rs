//! Connections that a ranch with TLS refuses, with the cause in both logs.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use ranch_chaos::wait::until;
use ranch_chaos::{Layout, Ranch};
use ranch_net::link::{Lane, LinkOptions, Links};
use ranch_net::tls::{CertFiles, Identity, Material, Security};
use ranch_proto::schema::{Request, Vote, VoteRequest, request};
use ranch_proto::{NodeId, ReplicaId, ShardError};

use crate::lifecycle::refusals::cluster_state;
use crate::lifecycle::status::{wait_until_settled, wait_until_without_problems};
use crate::lifecycle::tls::{certs, secure};
use crate::lifecycle::{LIMIT, TENANT};
use crate::support::{
    as_admin, binary, cli, launch, run_until_logged, stdout, text, wait_for_log, wait_until,
};

/// Credentials of the process `stem`, from the certificates in `dir`.
pub fn security_of(dir: &Path, stem: &str, identity: &Identity) -> Security {
    Security::Tls(Material::open(&CertFiles::new(dir), stem, identity).expect("good files"))
}

pub fn node(id: u32) -> Identity {
    Identity::node("test", NodeId(id))
}

/// Links to node 1 at `addr`, of a process that claims to be the node `claimed`.
pub fn links(claimed: u32, security: Security, addr: SocketAddr) -> Links {
    let links = Links::new(LinkOptions {
        node: claimed,
        version: "test".to_owned(),
        boot: 1,
        http_port: 0,
        settings: std::collections::BTreeMap::new(),
        cluster_id: Arc::default(),
        generations: Arc::default(),
        security,
    });
    links.add_peer(NodeId(1), &addr.to_string());
    links
}

pub fn soon() -> Instant {
    Instant::now() + LIMIT
}

/// Waits for a link to node 1.
pub async fn wait_for_link(links: &Links, lane: Lane) -> Arc<ranch_net::link::Link> {
    let link = links.get(NodeId(1), lane).unwrap();
    wait_until("a link", async || link.is_connected()).await;
    link
}

/// A certificate is valid only for its node or for a router, and the connecting side verifies the
/// other one.
#[tokio::test]
async fn certificates_are_valid_only_for_their_process() {
    let (mut ranch, _key) = launch(&secure(), TENANT).await;
    let ranch = &mut ranch;
    let dir = ranch.certs().unwrap().to_owned();
    let addr = |id: u32| ranch.node_config(id).unwrap().addr;
    let (one, two) = (addr(1), addr(2));

    // Node 3 with the certificate of node 2.
    let impostor = links(3, security_of(&dir, "node2", &node(2)), one);
    let _keeps_trying = impostor.get(NodeId(1), Lane::Control);
    let message = "the certificate is for node 2, but the caller says that it is node 3";
    wait_for_log(ranch, &[1], message).await;
    assert!(!impostor.get(NodeId(1), Lane::Control).unwrap().is_connected());

    // Node 2 with a vote of node 3, and a router with a vote.
    let vote = |from: u64, replica: u64| {
        let vote = Some(Vote { term: 1_000, replica, committed: false });
        let body = request::Body::Vote(VoteRequest { vote, ..VoteRequest::default() });
        let target = ReplicaId::new(NodeId(1), 1).0;
        Request { from, target, body: Some(body), ..Request::default() }
    };
    let of = |node| ReplicaId::new(NodeId(node), 1).0;
    let second_node = links(2, security_of(&dir, "node2", &node(2)), one);
    let link = wait_for_link(&second_node, Lane::Control).await;
    for (from, replica) in [(of(3), of(3)), (of(2), of(3)), (0, of(3)), (0, 0)] {
        let answer = link.call(vote(from, replica), soon()).await;
        assert!(matches!(answer, Err(ShardError::Invalid { .. })), "{answer:?}");
    }
    let router = links(0, security_of(&dir, "router", &Identity::router("test")), one);
    let link = wait_for_link(&router, Lane::Data).await;
    let answer = link.call(vote(0, 0), soon()).await.unwrap_err().to_string();
    assert!(answer.contains("the certificate is a router's"), "{answer}");
    let status = router.node_status(NodeId(1), soon()).await.unwrap();
    assert_eq!(status.node, 1, "a router may request the status");

    // Node 2 answers instead of node 1.
    let misdirected = links(0, security_of(&dir, "router", &Identity::router("test")), two);
    let error = misdirected.client(NodeId(1)).await.unwrap_err().to_string();
    assert!(error.contains("ranch://test/node/2, but ranch://test/node/1 was expected"), "{error}");
    wait_for_log(ranch, &[2], "it refuses our certificate because it expected another process")
        .await;

    // Without TLS.
    let plain = links(2, Security::Plain, one);
    assert!(plain.node_status(NodeId(1), soon()).await.is_err());
    wait_for_log(ranch, &[1], "it does not use TLS, but this process does").await;
    assert!(ranch.cluster().await.unwrap().problems.is_empty());
}

/// Runs node 3 with the certificates in `dir` until it logs `what`.
async fn start_third_node(ranch: &Ranch, dir: &Path, what: &str) {
    let mut command = tokio::process::Command::from(binary());
    command.args(["node", "--name", "node3", "--config"]).arg(ranch.config());
    command.env("RANCH_TLS_DIR", dir);
    run_until_logged(command, &ranch.dir().join("third.log"), what).await;
}

/// A copy of the ranch's certificates that can be changed.
fn copy_of(dir: &Path, name: &str) -> PathBuf {
    let copy = dir.with_extension(name);
    fs::create_dir(&copy).unwrap();
    for entry in fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), copy.join(entry.file_name())).unwrap();
    }
    copy
}

/// Both sides refuse a machine with certificates of another CA. With expired or mixed-up
/// certificates, a node does not start.
#[tokio::test]
async fn machines_with_invalid_certificates_are_refused() {
    let (mut ranch, key) = launch(&secure(), TENANT).await;
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let before = cluster_state(&ranch).await;
    let ranch = &mut ranch;
    let dir = ranch.certs().unwrap().to_owned();
    ranch.node(3).unwrap().stop(LIMIT).await.unwrap();

    let other = dir.with_extension("other");
    let place = other.to_string_lossy().into_owned();
    stdout(&certs(ranch, &["init", "--dir", &place]).await);
    start_third_node(ranch, &other, "its certificate is not of a CA in our ca.crt").await;
    // It was stopped after the first refusal.
    let message = "is refused: it refuses our certificate, which is not of a CA in its";
    wait_for_log(ranch, &[1, 2], message).await;
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", "two").await.unwrap().status, 200);

    let mixed = copy_of(&dir, "mixed");
    fs::copy(dir.join("node2.crt"), mixed.join("node3.crt")).unwrap();
    start_third_node(
        ranch,
        &mixed,
        "is for ranch://test/node/2, but ranch://test/node/3 is needed",
    )
    .await;
    let old = copy_of(&dir, "old");
    expire(&old, "node3", "ranch://test/node/3");
    start_third_node(ranch, &old, "expired 3 days ago: create a new one with `ranch certs rotate`")
        .await;
    let bare = copy_of(&dir, "bare");
    fs::remove_file(bare.join("node3.key")).unwrap();
    start_third_node(ranch, &bare, "node3.key does not exist: create the certificates").await;

    // The refused connections have had no effect.
    assert_eq!(cluster_state(ranch).await, before);
    ranch.node(3).unwrap().start().unwrap();
    wait_until_settled(ranch, &[1, 2, 3], 3).await;
    assert_eq!(cluster_state(ranch).await, before);
    wait_until_without_problems(ranch).await;
}

/// Creates a certificate of the ranch's CA that expired three days ago.
pub fn expire(dir: &Path, stem: &str, identity: &str) {
    issue(dir, stem, identity, time::Duration::days(-3));
}

/// Creates a certificate of the ranch's CA that is valid for this much longer.
fn issue(dir: &Path, stem: &str, identity: &str, left: time::Duration) {
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let pem = read("ca.crt");
    let ca = ranch_net::tls::certificates(dir, pem.as_bytes()).unwrap();
    let mut params = rcgen::CertificateParams::default();
    let name = ca[0].common_name.clone().unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    let issuer = rcgen::Issuer::new(params, rcgen::KeyPair::from_pem(&read("ca.key")).unwrap());
    let mut params = rcgen::CertificateParams::default();
    let uri = rcgen::string::Ia5String::try_from(identity).unwrap();
    params.subject_alt_names.push(rcgen::SanType::URI(uri));
    let now = time::OffsetDateTime::now_utc();
    params.not_before = now - time::Duration::days(9);
    params.not_after = now + left;
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = params.signed_by(&key, &issuer).unwrap();
    fs::write(dir.join(format!("{stem}.crt")), cert.pem()).unwrap();
    fs::write(dir.join(format!("{stem}.key")), key.serialize_pem()).unwrap();
}

/// Links that are already open keep working, so each process reports its own certificate.
#[tokio::test]
async fn the_status_names_certificates_that_expire_while_the_ranch_runs() {
    let (ranch, _key) = launch(&secure(), TENANT).await;
    let ranch = &ranch;
    for (stem, role) in [("node1", "node/1"), ("node2", "node/2"), ("router", "router")] {
        let identity = format!("ranch://test/{role}");
        issue(ranch.certs().unwrap(), stem, &identity, time::Duration::seconds(10));
    }
    let expired = async || {
        let status = text(&as_admin(ranch, ["status"]).await.stdout);
        (status.matches("the certificate has expired").count() == 3).then_some(status)
    };
    let status = until("the certificates to expire", LIMIT, expired).await.unwrap();
    for owner in ["node 1 (node1)", "node 2 (node2)", "this router"] {
        assert!(status.contains(&format!("{owner}: the certificate has expired")), "{status}");
    }
    for wrong in ["no leader", "does not answer", "down", "none", "recover"] {
        assert!(!status.contains(wrong), "{status}");
    }
    stdout(&certs(ranch, &["rotate"]).await);
    wait_until_without_problems(ranch).await;
}

#[tokio::test]
async fn a_router_with_an_expired_certificate_starts_and_serves_once_that_is_renewed() {
    let (mut ranch, _key) = launch(&secure(), TENANT).await;
    let ranch = &mut ranch;
    ranch.router().stop(LIMIT).await.unwrap();
    expire(ranch.certs().unwrap(), "router", "ranch://test/router");
    ranch.router().start().unwrap();
    let health = async || ranch.client(None).get("/health/ready").await.ok();
    assert_eq!(until("the router to answer", LIMIT, health).await.unwrap().status, 503);
    let status = as_admin(ranch, ["status", "--config", ranch.config().to_str().unwrap()]).await;
    let status = text(&[status.stdout, status.stderr].concat());
    assert!(status.contains("expired") && status.contains("ranch certs rotate"), "{status}");
    stdout(&certs(ranch, &["rotate", "router"]).await);
    wait_until_without_problems(ranch).await;
}

/// A removed machine exits with an explanation, and its certificate is refused, with its data or
/// without.
#[tokio::test]
async fn a_removed_machine_is_refused_by_its_certificate() {
    let layout = Layout { nodes: 4, ..secure() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let removed = cli(&ranch, &key, ["node", "remove", "node4", "--wait"]).await;
    assert!(stdout(&removed).contains("has left the ranch"));
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let node4 = ranch.node(4).unwrap();
    node4.wait_exit(LIMIT).await.expect("a removed node exits");
    let place = ranch.node_config(4).unwrap().clone();
    for keep_data in [true, false] {
        if !keep_data {
            fs::remove_dir_all(&place.data_dir).unwrap();
        }
        let exits = ranch.node(4).unwrap().log().matches("has left this ranch").count();
        ranch.node(4).unwrap().start().unwrap();
        let node4 = ranch.node(4).unwrap();
        node4.wait_exit(LIMIT).await.expect("it exits");
        assert!(node4.log().matches("has left this ranch").count() > exits, "{}", node4.log());
    }
    let dir = ranch.certs().unwrap().to_owned();
    let addr = ranch.node_config(1).unwrap().addr;
    let removed_node = links(4, security_of(&dir, "node4", &node(4)), addr);
    let error = removed_node.node_status(NodeId(1), soon()).await.unwrap_err().to_string();
    assert!(error.contains("node 4 has left this ranch"), "{error}");
    let _keeps_trying = removed_node.get(NodeId(1), Lane::Data);
    wait_for_log(&mut ranch, &[1], "its certificate is not accepted any more").await;
    assert!(!removed_node.get(NodeId(1), Lane::Data).unwrap().is_connected());
}
