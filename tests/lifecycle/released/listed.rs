//! R12: a cluster whose listed nodes have registered their keys with a join secret. The release has
//! readmitted one node, and has begun to readmit another. It has also stored settings for healing,
//! a repository's id, and a change of access that no backup has yet.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use http::Method;
use ranch_chaos::{Cluster, Layout, Ranch};
use ranch_config::members::Members;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::machine::REPOSITORY;
use super::version_9::{key_id, run};
use super::{Release, install, own_command, pack, releases, run_own, unpack};
use crate::lifecycle::LIMIT;
use crate::support::{BINARY, admin, assert_refused, kill, parse_json, path, wait_until};

const ARCHIVE: &str = "listed.tar.gz";
const SECRET: &str = "the join secret of a recorded cluster";
const DUE: [&str; 5] = ["backup", "--due", "--json", "--machine", "keeper"];

#[derive(Debug, Deserialize, Serialize)]
pub struct Listed {
    key: String,
}

/// Stands for a machine's /var/lib/ranch.
fn home(ranch: &Ranch, id: u32) -> PathBuf {
    ranch.dir().join(format!("machine{id}"))
}

/// Gives each node its own directories and admin key. The router runs on the first machine.
fn prepare(binary: &str) -> Ranch {
    let layout = Layout { shards: 1, plain: true, ..Layout::default() };
    let mut ranch = Ranch::prepare(binary, &layout).unwrap();
    for id in ranch.node_ids() {
        let [identity, data] = ["identity", "data"].map(|name| home(&ranch, id).join(name));
        let node = ranch.node(id).unwrap();
        node.set_env("RANCH_TLS_IDENTITY_DIR", Some(path(&identity)));
        node.set_env(&format!("RANCH_NODE_{id}_DATA_DIR"), Some(path(&data)));
        node.set_env("RANCH_JOIN_SECRET", Some(SECRET));
        if id == 1 {
            ranch.router().set_env("RANCH_TLS_IDENTITY_DIR", Some(path(&identity)));
        } else {
            node.set_env("RANCH_ADMIN_KEY", Some(&format!("admin-key-of-node-{id}")));
        }
    }
    ranch
}

/// Waits until all nodes take part, and know how often each one has been readmitted.
async fn wait_for_generations(ranch: &Ranch, expected: [u32; 3]) {
    let is_complete = |now: &Cluster| {
        now.is_complete_on(&[1, 2, 3], 3)
            && now.is_healthy()
            && now.nodes.iter().all(|node| node.state == "up")
    };
    let is_known_to = |id| {
        let members = Members::read(&home(ranch, id).join("identity"));
        members.all.iter().map(|member| member.generation).eq(expected)
    };
    wait_until("all keys", async || (1..=3).all(is_known_to)).await;
    ranch.wait_cluster("all members", LIMIT, is_complete).await.unwrap();
}

async fn try_run(ranch: &Ranch, args: &[&str]) -> Output {
    own_command(ranch, "", args).output().await.unwrap()
}

/// Lets a machine lose its disk, and readmits its node.
async fn lose_and_readmit(ranch: &mut Ranch, id: u32) {
    kill(ranch, &[id]);
    fs::remove_dir_all(home(ranch, id)).unwrap();
    let readmit = ["node", "readmit", &id.to_string()];
    wait_until("a readmission", async || try_run(ranch, &readmit).await.status.success()).await;
}

/// The number of scheduled backups that were due, and have now been stored.
async fn take_due_backups(ranch: &Ranch) -> usize {
    let runs = parse_json(&run_own(ranch, "", &DUE).await);
    runs.as_array().unwrap().iter().filter(|run| run["failure"].is_null()).count()
}

/// Founds the cluster with the binary of a release.
pub async fn add(binary: &str, into: &Path) -> Listed {
    let mut ranch = prepare(binary);
    ranch.start_all().unwrap();
    wait_for_generations(&ranch, [0, 0, 0]).await;
    let key = ranch.add_tenant("farm").await.unwrap();
    run(&ranch, &key, "write bales hay").await;
    lose_and_readmit(&mut ranch, 3).await;
    ranch.node(3).unwrap().start().unwrap();
    wait_for_generations(&ranch, [0, 0, 1]).await;

    run(&ranch, "", "cluster set --replace-dead-after 45m --pause-healing 1m").await;
    let lost = key_id(&ranch, &run(&ranch, "", "tenant key add farm").await).await;
    run_own(&ranch, "", &["backup", REPOSITORY, "--every", "365d", "--machine", "keeper"]).await;
    wait_until("a scheduled backup", async || take_due_backups(&ranch).await == 1).await;
    run(&ranch, "", &format!("tenant key revoke farm {lost}")).await;

    lose_and_readmit(&mut ranch, 2).await;
    assert!(ranch.router().stop(LIMIT).await.unwrap().success());
    for id in [3, 1] {
        assert!(ranch.node(id).unwrap().stop(LIMIT).await.unwrap().success());
    }
    pack(&into.join(ARCHIVE), ranch.dir(), &["machine1", "machine3", "backups"]);
    Listed { key }
}

impl Listed {
    /// Asserts that the readmitted node gets its key, and that the settings apply. `None` stands
    /// for this version.
    pub async fn assert_continues(&self, data: &Path, nodes: [Option<&Release>; 3]) {
        let mut ranch = prepare(BINARY);
        unpack(data, ARCHIVE, ranch.dir());
        for (id, release) in (1..).zip(nodes) {
            install(ranch.node(id).unwrap(), release);
        }
        ranch.start_all().unwrap();
        wait_for_generations(&ranch, [0, 1, 1]).await;
        assert_eq!(run(&ranch, &self.key, "read bales").await, "hay");
        let (_, settings) =
            admin(&ranch, Method::PATCH, "cluster", json!({"pause_healing_s": 0})).await;
        assert_eq!(settings["replace_dead_after_s"], 45 * 60, "{settings}");

        assert_eq!(take_due_backups(&ranch).await, 1, "the change of access");
        fs::remove_dir_all(ranch.dir().join("backups")).unwrap();
        assert_refused(&try_run(&ranch, &["backup", REPOSITORY]).await, &["--new-repository"]);

        let alike = run(&ranch, "", "verify-state").await;
        assert_eq!(alike.matches("3/3").count(), 2, "the shard and the meta group: {alike}");
    }
}

#[tokio::test]
async fn the_readmission_of_a_release_continues() {
    let all = releases().into_iter().filter_map(|(dir, it)| Some((dir, it.listed?)));
    let all: Vec<_> = all.collect();
    assert!(!all.is_empty(), "no release has listed nodes with their own keys");
    for (release, listed) in all {
        println!("{}", release.display());
        listed.assert_continues(&release, [None; 3]).await;
    }
}
