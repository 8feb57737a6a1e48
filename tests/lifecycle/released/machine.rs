//! R12: a machine that `ranch init` of a release has set up runs with this version, and admits
//! another one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use ranch_chaos::layout::free_ports;
use ranch_chaos::process::{Process, Recipe};
use ranch_chaos::reaper::Reaper;
use ranch_chaos::wait::until;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::process::Command;

use super::{pack, path, releases, unpack};
use crate::lifecycle::LIMIT;
use crate::support::{BINARY, stdout};

const ARCHIVE: &str = "machine.tar.gz";
/// The text files that contain the directory or an address.
const SETTINGS: [&str; 3] =
    ["ranch1/ranch.toml", "ranch1/data/identity/members.toml", "laptop/contexts.json"];

/// Where the release has set up the machine.
#[derive(Debug, Deserialize, Serialize)]
pub struct Machine {
    dir: String,
    addr: String,
    listen: String,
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
        Machine { dir, addr: ports[0].to_string(), listen: ports[1].to_string() }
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
        let (home, reaper) = (self.dir.path().join(name), Arc::new(Reaper::start().unwrap()));
        ["node", "router"].map(|role| {
            let recipe = Recipe {
                name: format!("{name}-{role}"),
                wrapper: Vec::new(),
                program: self.binary.clone(),
                args: vec![role.into(), "--config".into(), home.join("ranch.toml").into()],
                env: Vec::new(),
                log: self.dir.path().join(format!("{name}-{role}.log")),
            };
            let mut process = Process::new(recipe, Arc::clone(&reaper));
            process.start().unwrap();
            process
        })
    }

    /// Waits until the first machine reports no problem, and this many nodes are up.
    async fn wait_for_nodes(&self, count: usize) {
        let are_up = async || {
            let status = self.try_run("ranch1", "status --json").await;
            let json: Value = serde_json::from_slice(&status.stdout).ok()?;
            let up = json["nodes"].as_array()?.iter().filter(|node| node["state"] == "up");
            (status.status.success() && up.count() == count).then_some(())
        };
        until(&format!("{count} nodes to be up"), LIMIT, are_up).await.unwrap();
    }
}

/// Sets up a machine with the binary of a release, and stores a note from a laptop.
pub async fn add(binary: &str, into: &Path) -> Machine {
    let site = Site::new(binary);
    let machine = site.plan();
    site.set_up("ranch1", "init", &machine).await;
    let mut processes = site.start("ranch1");
    site.wait_for_nodes(1).await;
    let key = site.run("ranch1", "tenant add farm").await;
    let ca = "--ca ../ranch1/data/identity/ca.crt";
    site.run("laptop", &format!("login https://{} --key {key} {ca}", machine.listen)).await;
    site.run("laptop", "write hello.txt Hello").await;
    for process in processes.iter_mut().rev() {
        assert!(process.stop(LIMIT).await.unwrap().success(), "{}", process.log());
    }
    pack(&into.join(ARCHIVE), site.dir.path(), &["ranch1", "laptop"]);
    machine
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
        for file in SETTINGS.map(|name| site.dir.path().join(name)) {
            let text = fs::read_to_string(&file).unwrap().replace(&old.dir, &new.dir);
            let text = text.replace(&old.addr, &new.addr).replace(&old.listen, &new.listen);
            fs::write(file, text).unwrap();
        }
        let [_node, mut router] = site.start("ranch1");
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
        site.run("laptop", &format!("login https://{},https://{}", new.listen, second.listen))
            .await;
        router.kill().unwrap();
        assert_eq!(site.run("laptop", "read hello.txt").await, "Hello");
    }
}
