//! Machines that are not in `ranch.toml`: they join by token, and restart with stored settings.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ranch_chaos::layout::free_ports;
use ranch_chaos::process::{Process, Recipe};
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::reaper::Reaper;
use ranch_chaos::{Cluster, Layout, Ranch};
use serde_json::Value;

use crate::lifecycle::refusals::{cluster_state, matches};
use crate::lifecycle::status::{leads, wait, wait_until_settled};
use crate::lifecycle::{LIMIT, TENANT, judge, load};
use crate::support::{BINARY, cli, launch, path, stdout};

const OTHER_RANCH: &str = "the token is of another ranch: make one with `ranch node token` in this \
                       one, or correct the address";
const NAME_TAKEN: &str = "cannot have the name node2: node 2 has it; give it another one, or \
                          remove node 2 first if this machine is to take its place";
const TOO_OLD: &str =
    "cluster version 11, and version … can do 1 to 10: run the version the other machines run";
const NO_COMMON_PROTOCOL: &str = "speaks protocol 5 to 6 and this one 4, so they cannot work \
                                  together: upgrade the older one";

/// A layout without TLS, regardless of the environment; `join_with_tls` covers TLS.
pub fn plain() -> Layout {
    Layout { plain: true, ..Layout::default() }
}

/// A machine that is not in the layout.
pub struct NewMachine {
    /// Its data and working directory, which has no other files of the ranch.
    pub dir: PathBuf,
    pub addr: SocketAddr,
    reaper: Arc<Reaper>,
}

impl NewMachine {
    pub fn new(ranch: &Ranch, name: &str) -> Self {
        let dir = ranch.dir().join(format!("machine-{name}"));
        std::fs::create_dir_all(&dir).unwrap();
        let addr = free_ports(1).unwrap()[0];
        Self { dir, addr, reaper: Arc::new(Reaper::start().unwrap()) }
    }

    /// Prepares a `ranch` process on this machine.
    pub fn process(&self, args: &[&str]) -> Process {
        let recipe = Recipe {
            name: "newcomer".to_owned(),
            wrapper: vec!["env".into(), "-C".into(), self.dir.to_string_lossy().into_owned()],
            program: BINARY.into(),
            args: args.iter().map(Into::into).collect(),
            env: vec![("RANCH_ADMIN_KEY".to_owned(), ADMIN_KEY.to_owned())],
            log: self.dir.join("newcomer.log"),
        };
        Process::new(recipe, Arc::clone(&self.reaper))
    }

    fn joining(&self, at: SocketAddr, token: &str, name: &str) -> Process {
        self.joining_as(at, token, name, &self.addr.to_string(), &[])
    }

    pub fn joining_as(
        &self,
        at: SocketAddr,
        token: &str,
        name: &str,
        addr: &str,
        more: &[&str],
    ) -> Process {
        let (at, dir) = (at.to_string(), self.data());
        let dir = dir.to_string_lossy().into_owned();
        let args = ["node", "join", &at, "--token", token, "--name", name, "--addr", addr];
        self.process(&[&args, &["--data-dir", &dir][..], more].concat())
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn is_empty(&self) -> bool {
        let data = self.data();
        let entries = |dir: &Path| std::fs::read_dir(dir).map_or(0, Iterator::count);
        entries(&data) == 0
    }
}

pub fn last_error(process: &Process) -> String {
    let log = process.log();
    log.lines().rfind(|line| line.starts_with("ranch: ")).unwrap_or_default().to_owned()
}

pub async fn token(ranch: &Ranch, key: &str, more: &[&str]) -> String {
    let args = ["node", "token", "--json"].iter().chain(more);
    let made: Value = serde_json::from_str(&stdout(&cli(ranch, key, args).await)).unwrap();
    made["token"].as_str().unwrap().to_owned()
}

/// Lets the machine `late` join as node `id` and get its share. Then restarts it with only its data
/// directory, and returns that process.
pub async fn join_and_restart(
    ranch: &Ranch,
    new_machine: &NewMachine,
    id: u32,
    token: &str,
    options: &[&str],
) -> Process {
    let (at, addr) = (ranch.node_config(2).unwrap().addr, new_machine.addr.to_string());
    let mut joined = new_machine.joining_as(at, token, "late", &addr, options);
    joined.start().unwrap();
    let status = wait_until_settled(ranch, &[1, 2, 3, id], 3).await;
    assert_eq!(status.nodes[3].name, "late", "{status:#?}");
    assert_eq!(status.nodes[3].addr, addr);
    assert_eq!(status.replicas_on(id), 3, "{status:#?}");
    assert!(joined.log().contains(&format!("late is node {id} of test")), "{}", joined.log());
    stop(&mut joined).await;
    assert!(!joined.log().contains(&token[20..]), "the token is in the log");
    restart(ranch, new_machine, id, &[]).await
}

async fn restart(ranch: &Ranch, machine: &NewMachine, id: u32, more: &[&str]) -> Process {
    let data = machine.data();
    let mut process = machine.process(&[&["node", "--data-dir", path(&data)], more].concat());
    process.start().unwrap();
    let is_back = |status: &Cluster| {
        status.nodes[3].state == "up"
            && status.problems.is_empty()
            && leads(status).contains_key(&id)
    };
    wait(ranch, "the node to be back", is_back).await;
    process
}

pub async fn stop(process: &mut Process) {
    assert!(process.stop(LIMIT).await.unwrap().success(), "{}", process.log());
}

/// R1, R2, R3, R7: a machine that is not in `ranch.toml` joins under load, gets its share, and
/// restarts with only its data directory, or with the others' `ranch.toml`.
#[tokio::test]
async fn a_machine_joins_by_token_and_restarts_with_stored_settings() {
    let (ranch, key) = launch(&plain(), TENANT).await;
    let running = load(&ranch, &key, 71).await;
    let token = token(&ranch, &key, &[]).await;
    let new_machine = NewMachine::new(&ranch, "late");
    stop(&mut join_and_restart(&ranch, &new_machine, 4, &token, &[]).await).await;
    for more in [["--name", "late"], ["--config", path(ranch.config())]] {
        stop(&mut restart(&ranch, &new_machine, 4, &more).await).await;
    }
    assert_eq!(running.failed(), 0, "no request failed");
    // The other nodes are a majority without it.
    wait(&ranch, "the node to be down", |status| status.nodes[3].state == "down").await;
    judge(&ranch, running).await;
}

/// Runs a machine that must be refused: it exits with the cause and the remedy, and has stored
/// nothing.
pub async fn refused(new_machine: &NewMachine, mut process: Process, expected: &str) {
    process.start().unwrap();
    let ended = process.wait_exit(LIMIT).await.expect("it exits");
    let is_expected = matches(&last_error(&process), expected);
    assert!(!ended.success() && is_expected, "{expected}: {}", process.log());
    assert!(new_machine.is_empty(), "{expected}: the refused machine has stored data");
}

/// R11: machines that may not join get the cause and the remedy, and nothing changes on either
/// side.
#[tokio::test]
async fn refused_joins_are_explained_and_change_nothing() {
    let (mut ranch, key) = launch(&plain(), TENANT).await;
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let good: &str = &token(&ranch, &key, &["--uses", "1"]).await;
    let short = token(&ranch, &key, &["--lifetime-s", "1"]).await;
    // Trying the token before it has expired would use it.
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    let at = ranch.node_config(1).unwrap().addr;
    let taken = ranch.node_config(2).unwrap().addr.to_string();
    let (ranch_part, random) = good["ranch-join-".len()..].split_once('-').unwrap();
    let wrong = format!("ranch-join-{ranch_part}-{}", "0".repeat(random.len()));
    let other_ranch = format!("ranch-join-ffffffff-{random}");
    let new_machine = NewMachine::new(&ranch, "x");
    let own = new_machine.addr.to_string();
    let before = cluster_state(&ranch).await;
    for (token, name, addr, versions, expected) in [
        (wrong.as_str(), "x", own.as_str(), None, "not one of this ranch: make a new one with"),
        (&short, "x", &own, None, "the token has expired: make a new one with"),
        (&other_ranch, "x", &own, None, OTHER_RANCH),
        ("hello", "x", &own, None, "no join token: they are made by `ranch node token`"),
        (good, "node2", &own, None, NAME_TAKEN),
        (good, "x", &taken, None, "cannot listen on … in use … Choose another `addr`"),
        (good, "x", &own, Some(crate::lifecycle::versions::OLD), TOO_OLD),
        (good, "x", &own, Some("1-10/5-6"), NO_COMMON_PROTOCOL),
    ] {
        let mut process = new_machine.joining_as(at, token, name, addr, &[]);
        process.set_env("RANCH_TEST_VERSIONS", versions);
        refused(&new_machine, process, expected).await;
    }
    join_with_certificate(&ranch, &new_machine, good).await;
    assert_eq!(cluster_state(&ranch).await, before);
    join_at_the_address_of_a_stopped_node(&mut ranch, &new_machine, good).await;
    assert_eq!(cluster_state(&ranch).await, before);

    // The failed attempts have not used up the token. One successful join does.
    let mut first = new_machine.joining(at, good, "x");
    first.start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3, 4], 3).await;
    let second = NewMachine::new(&ranch, "y");
    let expected = "as many machines as it may: make a new one with `ranch node token`";
    refused(&second, second.joining(at, good, "y"), expected).await;
    // A member cannot join again.
    first.stop(LIMIT).await.unwrap();
    first.start().unwrap();
    first.wait_exit(LIMIT).await.expect("it exits");
    let expected = "this is node 4 of a ranch already: start it with `ranch node`, or give another \
                 data directory";
    assert!(last_error(&first).contains(expected), "{}", first.log());
}

/// Joins with a certificate in a ranch without TLS.
async fn join_with_certificate(ranch: &Ranch, new_machine: &NewMachine, token: &str) {
    let certs = new_machine.dir.join("certs").to_string_lossy().into_owned();
    for args in [&["init", "--ca-only"][..], &["issue", "x", "--id", "9"]] {
        let args = [args, &["--dir", &certs]].concat();
        stdout(&crate::lifecycle::tls::certs(ranch, &args).await);
    }
    let at = ranch.node_config(1).unwrap().addr;
    let own = new_machine.addr.to_string();
    let process = new_machine.joining_as(at, token, "x", &own, &["--tls-dir", &certs]);
    let expected = "there is no TLS at … join without --tls-dir and without [tls] dir";
    refused(new_machine, process, expected).await;
}

/// Joins with the address of a stopped machine, which only the ranch can know.
async fn join_at_the_address_of_a_stopped_node(
    ranch: &mut Ranch,
    new_machine: &NewMachine,
    token: &str,
) {
    let at = ranch.node_config(1).unwrap().addr;
    let third = ranch.node_config(3).unwrap().addr.to_string();
    ranch.node(3).unwrap().stop(LIMIT).await.unwrap();
    let expected = format!(
        "cannot have the address {third}: node 3 has it; give it another one, or remove node 3 \
         first if this machine is to take its place"
    );
    let process = new_machine.joining_as(at, token, "x", &third, &[]);
    refused(new_machine, process, &expected).await;
    ranch.node(3).unwrap().start().unwrap();
    wait_until_settled(ranch, &[1, 2, 3], 3).await;
}
