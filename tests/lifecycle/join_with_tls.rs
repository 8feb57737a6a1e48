//! Machines that are not in `ranch.toml`, in a ranch with TLS: they join with a certificate and a
//! token, and get the id of the certificate.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ranch_chaos::Ranch;
use ranch_chaos::process::Process;
use ranch_chaos::wait::until;
use ranch_net::link::{JoinCallError, ask_to_join};
use ranch_net::tls::Security;
use ranch_proto::schema::{JoinRequest, NodeRecord};
use ranch_proto::versions::SupportedVersions;

use crate::lifecycle::join::{NewMachine, join_and_restart, refused, stop, token};
use crate::lifecycle::refusals::cluster_state;
use crate::lifecycle::refused_certificates::{expire, node, security_of};
use crate::lifecycle::status::{wait_until_settled, wait_until_without_problems};
use crate::lifecycle::tls::{certs, secure};
use crate::lifecycle::{LIMIT, TENANT, load};
use crate::support::{assert_contains, cli, judge_without_failures, launch, path, refusal, stdout};

impl NewMachine {
    /// Directory of its certificates.
    fn certs(&self) -> PathBuf {
        self.dir.join("certs")
    }

    /// Copies `ca.crt`, and the certificate and key `stem` of `dir` as those of `name`.
    fn equip(&self, dir: &Path, stem: &str, name: &str) {
        let own = self.certs();
        fs::create_dir_all(&own).unwrap();
        fs::copy(dir.join("ca.crt"), own.join("ca.crt")).unwrap();
        for end in ["crt", "key"] {
            fs::copy(dir.join(format!("{stem}.{end}")), own.join(format!("{name}.{end}"))).unwrap();
        }
    }

    /// Prepares a join with its certificate, given relative to the working directory.
    fn joining_by_tls(&self, at: SocketAddr, token: &str, name: &str) -> Process {
        self.joining_as(at, token, name, &self.addr.to_string(), &["--tls-dir", "certs"])
    }

    fn joined_config(&self, name: &str) -> String {
        fs::read_to_string(self.data().join(name).join("joined.toml")).unwrap_or_default()
    }
}

/// R1, R2, R3, R7: two machines join by certificate and token under load, each through another
/// node, and get their shares. One restarts with only its data directory, which has the address of
/// the other one, too.
#[tokio::test]
async fn machines_join_by_certificate_and_restart_with_stored_settings() {
    let (ranch, key) = launch(&secure(), TENANT).await;
    let running = load(&ranch, &key, 72).await;
    let token = &token(&ranch, &key, &["--uses", "2"]).await;
    let dir = ranch.certs().unwrap().to_owned();
    let issued = stdout(&certs(&ranch, &["issue", "late", "--id", "7"]).await);
    assert_contains(&issued, &["ranch://test/node/7", "--name late --tls-dir DIR"]);
    let again = certs(&ranch, &["issue", "later", "--id", "7"]).await;
    assert!(refusal(&again).contains("late.crt is for node 7 already"));

    let new_machine = NewMachine::new(&ranch, "late");
    new_machine.equip(&dir, "late", "late");
    let mut late = join_and_restart(&ranch, &new_machine, 7, token, &["--tls-dir", "certs"]).await;
    let stored = new_machine.joined_config("late");
    assert!(stored.contains(path(&new_machine.certs())), "{stored}");
    stdout(&certs(&ranch, &["issue", "later", "--id", "12"]).await);
    let second = NewMachine::new(&ranch, "later");
    second.equip(&dir, "later", "later");
    // Other machines can join through a node that itself joined by token.
    let mut later = second.joining_by_tls(new_machine.addr, token, "later");
    later.start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3, 7, 12], 3).await;
    let listed = second.addr.to_string();
    let probe = async || new_machine.joined_config("late").contains(&listed).then_some(());
    let learned = until("it to store the address of the other one", LIMIT, probe).await;
    learned.unwrap_or_else(|error| panic!("{error}: {}", new_machine.joined_config("late")));
    stop(&mut late).await;
    late.start().unwrap();
    wait_until_without_problems(&ranch).await;
    judge_without_failures(&ranch, running).await;
}

/// Creates a certificate for node 9 of another ranch, `other`, with the CA in `dir`.
async fn create_certificate_of_other_ranch(ranch: &Ranch, new_machine: &NewMachine, dir: &Path) {
    let config = new_machine.dir.join("other.toml");
    fs::write(&config, "[cluster]\nname = \"other\"\n").unwrap();
    let (config, dir) = (config.to_string_lossy(), dir.to_string_lossy());
    let words = ["certs", "issue", "foreign", "--id", "9", "--config", &config, "--dir", &dir];
    stdout(&cli(ranch, "", words).await);
}

/// R11: machines that may not join get the cause and the remedy at once, and nothing changes.
#[tokio::test]
async fn refused_joins_with_tls_are_explained_and_change_nothing() {
    let (ranch, key) = launch(&secure(), TENANT).await;
    let ranch = &ranch;
    let good: &str = &token(ranch, &key, &["--uses", "1"]).await;
    let (of_ranch, random) = good["ranch-join-".len()..].split_once('-').unwrap();
    let wrong = format!("ranch-join-{of_ranch}-{}", "0".repeat(random.len()));
    let dir = ranch.certs().unwrap().to_owned();
    let at = ranch.node_config(1).unwrap().addr;
    let new_machine = NewMachine::new(ranch, "x");
    let own = new_machine.addr.to_string();
    wait_until_settled(ranch, &[1, 2, 3], 3).await;
    let before = cluster_state(ranch).await;

    let began = Instant::now();
    let plain = new_machine.joining_as(at, good, "x", &own, &[]);
    refused(&new_machine, plain, "this ranch requires TLS: have a certificate issued (`ranch")
        .await;
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());

    let place = dir.with_extension("other");
    let other = place.to_string_lossy().into_owned();
    stdout(&certs(ranch, &["init", "--ca-only", "--dir", &other]).await);
    stdout(&certs(ranch, &["issue", "x", "--id", "9", "--dir", &other]).await);
    stdout(&certs(ranch, &["issue", "x", "--id", "9"]).await);
    create_certificate_of_other_ranch(ranch, &new_machine, &dir).await;
    let by_tls = |token: &str| new_machine.joining_by_tls(at, token, "x");
    refused(&new_machine, by_tls(good), "does not exist: create … and copy them here").await;
    for (from, stem, words) in [
        (&dir, "node2", "the id 2 is taken by node node2"),
        (&dir, "router", "is for ranch://test/router, but a node that joins needs one for a node"),
        (&dir, "foreign", "its certificate is for ranch://test/node/1, but a node of other was"),
        (&place, "x", "its certificate is not of a CA in our ca.crt: both machines need"),
    ] {
        new_machine.equip(from, stem, "x");
        refused(&new_machine, by_tls(good), words).await;
    }
    // It trusts the ranch, but the ranch does not trust it.
    let both = [&dir, &place].map(|dir| fs::read_to_string(dir.join("ca.crt")).unwrap()).concat();
    fs::write(new_machine.certs().join("ca.crt"), both).unwrap();
    refused(&new_machine, by_tls(good), "it refuses our certificate, which is not of a CA").await;
    fs::copy(dir.join("ca.crt"), new_machine.certs().join("ca.crt")).unwrap();
    fs::copy(dir.join("ca.key"), new_machine.certs().join("ca.key")).unwrap();
    expire(&new_machine.certs(), "x", "ranch://test/node/9");
    refused(&new_machine, by_tls(good), "expired 3 days ago: create a new one with").await;
    new_machine.equip(&dir, "x", "x");
    refused(&new_machine, by_tls(&wrong), "not one of this ranch: make a new one with").await;

    join_with_other_ids(&new_machine, &dir, at, good).await;
    assert_eq!(cluster_state(ranch).await, before);

    // The failed attempts have not used up the token. One successful join does, and the id is
    // assigned once.
    let mut first = by_tls(good);
    first.start().unwrap();
    wait_until_settled(ranch, &[1, 2, 3, 9], 3).await;
    stdout(&certs(ranch, &["issue", "y", "--id", "10"]).await);
    let second = NewMachine::new(ranch, "y");
    second.equip(&dir, "y", "y");
    let late = second.joining_by_tls(at, good, "y");
    refused(&second, late, "as many machines as it may: make a new one").await;
    stdout(&cli(ranch, &key, ["node", "remove", "x", "--wait"]).await);
    first.wait_exit(LIMIT).await.expect("a removed node exits");
    let more = token(ranch, &key, &[]).await;
    second.equip(&dir, "x", "y");
    let returned = second.joining_by_tls(at, &more, "y");
    refused(&second, returned, "node 9 has left this ranch, and its certificate is not accepted")
        .await;
}

/// Requests another id than that of the certificate, which `ranch` itself never does.
async fn join_with_other_ids(new_machine: &NewMachine, dir: &Path, at: SocketAddr, token: &str) {
    let nine = security_of(&new_machine.certs(), "x", &node(9));
    for (claimed, security, words) in [
        (8, &nine, "is for node 9, but the caller says that it is node 8"),
        (0, &nine, "is for node 9, but the caller says that it is a router"),
        (9, &security_of(dir, "node2", &node(2)), "is for node 2, but the caller says that it is"),
    ] {
        let message = ask(at, security, claimed, token).await;
        assert!(message.contains(words), "{message}");
    }
}

/// Requests to join as the node `claimed`, and returns the error.
async fn ask(at: SocketAddr, security: &Security, claimed: u32, token: &str) -> String {
    let record = NodeRecord {
        id: claimed,
        name: "claimed".to_owned(),
        addr: "127.0.0.1:1".to_owned(),
        boot_nonce: vec![7; 16].into(),
        version: "test".to_owned(),
        ..NodeRecord::default()
    };
    let request = JoinRequest {
        token: token.to_owned(),
        node: Some(record),
        versions: Some(SupportedVersions::ours().to_wire()),
        ..JoinRequest::default()
    };
    match ask_to_join(&at.to_string(), security, request).await {
        Err(JoinCallError::Refused { reason }) => reason,
        other => panic!("not a refusal: {other:?}"),
    }
}
