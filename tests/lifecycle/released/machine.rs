//! R12: a machine that `ranch init` of a release has set up runs with this version, and admits
//! another one. Since 0.7.0, it has also moved, replaced its CA, and got a webhook and a backup
//! schedule. Since 0.8.0, the schedule's last run has failed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use ranch_chaos::layout::free_ports;
use ranch_chaos::process::Process;
use ranch_chaos::wait::until;
use ranch_config::address_book::{ADDRESSES_FILE, AddressBook};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::process::Command;

use super::{pack, path, releases, unpack};
use crate::failover::notifications::Webhook;
use crate::lifecycle::LIMIT;
use crate::support::{BINARY, parse_json, server_process, stdout, wait_until};

const ARCHIVE: &str = "machine.tar.gz";
/// The text files that contain the directory or an address.
const SETTINGS: [&str; 5] = [
    "ranch1/ranch.toml",
    "ranch1/data/identity/members.toml",
    "ranch1/data/identity/addresses.toml",
    "laptop/contexts.json",
    "tablet/contexts.json",
];
const IDENTITY: &str = "ranch1/data/identity";
/// A schedule stores an absolute path. This one is valid wherever the machine is unpacked.
pub const REPOSITORY: &str = "/proc/self/cwd/backups";

/// Where the release has set up the machine.
#[derive(Debug, Deserialize, Serialize)]
pub struct Machine {
    dir: String,
    addr: String,
    listen: String,
    /// The webhook's address. Absent before release 0.7.0.
    webhook: Option<String>,
}

/// A directory with a subdirectory for each machine, and a binary that runs there.
struct Site {
    binary: PathBuf,
    dir: tempfile::TempDir,
}

impl Site {
    fn new(binary: &str) -> Self {
        Self { binary: binary.into(), dir: tempfile::tempdir().unwrap() }
    }

    /// A new machine in this directory, with free ports.
    fn plan(&self) -> Machine {
        let (dir, ports) = (path(self.dir.path()).to_owned(), free_ports(2).unwrap());
        Machine { dir, addr: ports[0].to_string(), listen: ports[1].to_string(), webhook: None }
    }

    /// Runs a command in a subdirectory, which has its configuration or its contexts.
    async fn try_run(&self, on: &str, line: &str) -> Output {
        let home = self.dir.path().join(on);
        fs::create_dir_all(&home).unwrap();
        let mut command = Command::new(&self.binary);
        command.args(line.split(' ')).env_clear().env("RANCH_CONFIG_DIR", &home);
        command.current_dir(home).kill_on_drop(true).output().await.unwrap()
    }

    async fn run(&self, on: &str, line: &str) -> String {
        stdout(&self.try_run(on, line).await).trim().to_owned()
    }

    /// Runs `ranch init` or `ranch node join`.
    async fn set_up(&self, name: &str, command: &str, Machine { addr, listen, .. }: &Machine) {
        let files = "--no-start --config ranch.toml --data-dir data";
        let line = format!("{command} {files} --name {name} --addr {addr} --listen {listen}");
        self.run(name, &line).await;
    }

    /// Starts a machine's node and router.
    fn start(&self, name: &str) -> [Process; 2] {
        let config = self.file(name).join("ranch.toml");
        ["node", "router"].map(|role| {
            let log = self.file(&format!("{name}-{role}.log"));
            let mut process = server_process(&[role, "--config", path(&config)], log);
            process.set_program(&self.binary);
            process.start().unwrap();
            process
        })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces a machine's directory and addresses in a file, if the release has that file.
    fn rewrite(&self, name: &str, old: &Machine, new: &Machine) {
        if let Ok(text) = fs::read_to_string(self.file(name)) {
            let text = text.replace(&old.dir, &new.dir).replace(&old.addr, &new.addr);
            fs::write(self.file(name), text.replace(&old.listen, &new.listen)).unwrap();
        }
    }

    /// How often the first machine has moved.
    fn moves(&self) -> u64 {
        AddressBook::read(&self.file(IDENTITY)).generation(1) >> 32
    }

    async fn take_scheduled_backup(&self) {
        let has_stored = async || {
            let due = self.try_run("ranch1", "backup --due --json --machine ranch1").await;
            let runs: Vec<Value> = serde_json::from_slice(&due.stdout).ok()?;
            assert!(runs.first()?["failure"].is_null(), "{runs:?}");
            Some(())
        };
        until("a scheduled backup", LIMIT, has_stored).await.unwrap();
    }

    /// Leaves a due run that this machine has tried.
    async fn fail_scheduled_backup(&self) {
        let (repository, aside) = (self.file("ranch1/backups"), self.file("aside"));
        fs::rename(&repository, &aside).unwrap();
        fs::write(&repository, "not a directory").unwrap();
        let has_failed = async || {
            let due = self.try_run("ranch1", "backup --due --json --machine ranch1").await;
            let runs: Vec<Value> = serde_json::from_slice(&due.stdout).ok()?;
            runs.first()?["failure"].as_str().map(drop)
        };
        until("a failed backup", LIMIT, has_failed).await.unwrap();
        fs::remove_file(&repository).unwrap();
        fs::rename(aside, repository).unwrap();
    }

    /// Asserts that a run finds the stored encryption key, and ends the schedule.
    async fn assert_schedule_continues(&self) {
        self.take_scheduled_backup().await;
        assert!(self.file("ranch1/backups/id").exists(), "the schedule knows only a path");
        self.run("ranch1", "verify backups --encryption-key-file backup.key").await;
        // Without a timer, the status would report the schedule as stalled.
        self.run("ranch1", &format!("backup --forget {REPOSITORY}")).await;
    }

    /// Asserts that a login switches to the newest CA, and that the cluster metadata has that CA.
    async fn assert_ca_is_replaced(&self) {
        let read = |name: &str| fs::read_to_string(self.file(name)).unwrap();
        let ca = read(&format!("{IDENTITY}/ca.crt"));
        let is_trusted = || ca.lines().all(|line| read("tablet/contexts.json").contains(line));
        assert!(!is_trusted());
        assert_eq!(self.run("tablet", "read hello.txt").await, "Hello");
        assert!(is_trusted(), "the login keeps the replaced CA");

        let key = self.file(IDENTITY).join("ca.key");
        let released = fs::read(&key).unwrap();
        fs::remove_file(&key).unwrap();
        let is_back = async || (fs::read(&key).ok()? == released).then_some(());
        until("the router to install the stored CA", LIMIT, is_back).await.unwrap();
    }

    /// Waits until the first machine reports no problem, and this many nodes are up.
    async fn wait_for_nodes(&self, count: usize) {
        let are_up = async || {
            let status = self.try_run("ranch1", "status --json").await;
            let json: Value = serde_json::from_slice(&status.stdout).ok()?;
            let up = json["nodes"].as_array()?.iter().filter(|node| node["state"] == "up");
            // Some releases' machines were recorded without a backup.
            let mut problems = json["problems"].as_array()?.iter();
            let is_well = problems.all(|it| it.to_string().contains("no backup exists"));
            (is_well && up.count() == count).then_some(())
        };
        until(&format!("{count} nodes to be up"), LIMIT, are_up).await.unwrap();
    }
}

async fn stop(processes: [Process; 2]) {
    for mut process in processes.into_iter().rev() {
        assert!(process.stop(LIMIT).await.unwrap().success(), "{}", process.log());
    }
}

/// The cluster metadata fixes the address, so concurrent test runs take turns.
async fn start_webhook(addr: &str) -> (Arc<Webhook>, String) {
    let bind = async || TcpListener::bind(addr).await.ok();
    Webhook::serve(until(&format!("{addr} to be free"), LIMIT, bind).await.unwrap())
}

/// Sets up a machine with the binary of a release, and stores a note from a laptop.
pub async fn add(binary: &str, into: &Path) -> Machine {
    let site = Site::new(binary);
    let first = site.plan();
    site.set_up("ranch1", "init", &first).await;
    let processes = site.start("ranch1");
    site.wait_for_nodes(1).await;
    stop(processes).await;
    let machine = site.plan();
    site.rewrite("ranch1/ranch.toml", &first, &machine);
    let processes = site.start("ranch1");
    site.wait_for_nodes(1).await;
    let key = site.run("ranch1", "tenant add farm").await;
    let ca = "--ca ../ranch1/data/identity/ca.crt";
    site.run("laptop", &format!("login https://{} --key {key} {ca}", machine.listen)).await;
    site.run("laptop", "write hello.txt Hello").await;

    // The laptop misses both replacements, and the tablet misses the second one.
    let replaced = parse_json(&site.run("ranch1", "certs replace-ca --json").await);
    let ca = format!("--ca-id {}", replaced["ca_id"].as_str().unwrap());
    site.run("tablet", &format!("login https://{} --key {key} {ca}", machine.listen)).await;
    site.run("ranch1", "certs replace-ca").await;

    // The nodes of other releases call their former ports on 127.0.0.1.
    let webhook = format!("127.0.0.2:{}", free_ports(1).unwrap()[0].port());
    let (_, url) = start_webhook(&webhook).await;
    site.run("ranch1", &format!("notify {url} --hold 1s --heartbeat {url}")).await;
    fs::write(site.file("ranch1/backup.key"), "5a".repeat(32)).unwrap();
    let options = "--every 1s --machine ranch1 --encryption-key-file backup.key";
    site.run("ranch1", &format!("backup {REPOSITORY} {options}")).await;
    site.take_scheduled_backup().await;
    site.fail_scheduled_backup().await;
    stop(processes).await;

    assert_eq!(site.moves(), 1);
    // With a made-up MAC address, the data behaves the same on every machine.
    let mut book = AddressBook::read(&site.file(IDENTITY));
    book.hardware = "02:00:00:00:00:01".into();
    fs::write(site.file(IDENTITY).join(ADDRESSES_FILE), book.to_toml()).unwrap();
    pack(&into.join(ARCHIVE), site.dir.path(), &["ranch1", "laptop", "tablet"]);
    Machine { webhook: Some(webhook), ..machine }
}

/// The CA lasts a hundred years, and the router renews its certificate when it starts.
#[tokio::test]
async fn the_machine_of_a_release_serves_its_laptop_and_admits_another_one() {
    let all = releases().into_iter().filter_map(|(dir, it)| Some((dir, it.machine?)));
    let all: Vec<_> = all.collect();
    assert!(!all.is_empty(), "no release has a machine");
    for (release, old) in all {
        println!("{}", release.display());
        let site = Site::new(BINARY);
        let new = site.plan();
        unpack(&release, ARCHIVE, site.dir.path());
        for name in SETTINGS {
            site.rewrite(name, &old, &new);
        }
        let webhook = OptionFuture::from(old.webhook.as_deref().map(start_webhook)).await;
        let [_node, mut router] = site.start("ranch1");
        if let Some((webhook, _)) = webhook {
            site.assert_schedule_continues().await;
            // Otherwise, the tablet could learn the release's address from the cluster metadata.
            let is_announced = async || {
                let status = site.try_run("ranch1", "status --json").await;
                let json: Value = serde_json::from_slice(&status.stdout).ok()?;
                (json["nodes"][0]["addr"] == new.addr).then_some(())
            };
            until("the node to announce its address", LIMIT, is_announced).await.unwrap();
            site.assert_ca_is_replaced().await;
            site.run("ranch1", "notify --test").await;
            webhook.wait_for_heartbeats().await;
            assert_eq!(site.moves(), 1);
            for is_of_0_7 in [release.ends_with("0.7.0"), false] {
                let said = site.try_run("ranch1", "certs replace-ca").await;
                let warns = String::from_utf8_lossy(&said.stderr).contains("GnuTLS");
                assert_eq!((said.status.success(), warns), (true, is_of_0_7), "{said:?}");
            }
        }
        site.wait_for_nodes(1).await;
        assert_eq!(site.run("laptop", "read hello.txt").await, "Hello");

        let key_file = site.dir.path().join("ranch1/data/identity/machine.key");
        let key = fs::read(&key_file).unwrap();
        site.set_up("ranch1", "init", &new).await;
        assert!(fs::read(&key_file).unwrap() == key, "a repeated set-up has replaced the key");

        let token = site.run("ranch1", "node token").await;
        let second = site.plan();
        site.set_up("ranch2", &format!("node join {} --token {token}", new.addr), &second).await;
        let _second = site.start("ranch2");
        site.wait_for_nodes(2).await;
        // A new router presents the links from replaced CAs once it has the cluster metadata.
        let login = format!("login https://{},https://{}", new.listen, second.listen);
        let logs_in = async || site.try_run("laptop", &login).await.status.success();
        wait_until("the laptop to trust both routers", logs_in).await;
        router.kill().unwrap();
        assert_eq!(site.run("laptop", "read hello.txt").await, "Hello");
    }
}
