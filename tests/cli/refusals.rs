//! Failed starts: one sentence names the cause and the remedy, the exit status is not 0, and no
//! data is lost.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Output;

use ranch_chaos::layout::{Layout, free_ports};
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Ranch};

use crate::support::{
    LIMIT, assert_contains, assert_refused, binary, ranch_with, refusal, start_and_wait,
    wait_for_log,
};

/// Runs a command that must exit by itself.
async fn run(args: &[&str]) -> Output {
    let command = tokio::process::Command::from(binary())
        .args(args)
        .env("RANCH_ADMIN_KEY", ranch_chaos::ranch::ADMIN_KEY)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(LIMIT, command).await;
    output.unwrap_or_else(|_| panic!("{args:?} does not exit")).expect("the binary runs")
}

async fn node(name: &str, config: &Path) -> String {
    refusal(&run(&["node", "--name", name, "--config", config.to_str().unwrap()]).await)
}

/// A copy of a configuration with one text replaced.
fn with_replaced_text(config: &Path, name: &str, from: &str, to: &str) -> PathBuf {
    let text = fs::read_to_string(config).unwrap();
    assert!(text.contains(from), "{from} in {text}");
    let path = config.with_file_name(name);
    fs::write(&path, text.replacen(from, to, 1)).unwrap();
    path
}

#[tokio::test]
async fn an_invalid_configuration_is_refused() {
    let place = Layout::default().prepare().unwrap();
    for (from, to, parts) in [
        ("shards =", "shard =", &["shard", "shards"][..]),
        ("shards = 4", "shards = 0", &["[cluster] shards"]),
        ("name = \"node2\"", "name = \"node1\"", &["name", "node1"]),
    ] {
        let config = with_replaced_text(&place.config, "invalid.toml", from, to);
        assert_contains(&node("node1", &config).await, parts);
    }
    assert_contains(&node("node9", &place.config).await, &["node9", "node1"]);
    assert_contains(&node("node1", &place.dir.path().join("none.toml")).await, &["none.toml"]);
}

#[tokio::test]
async fn a_port_in_use_is_reported() {
    let place = Layout::default().prepare().unwrap();
    let config = place.config.to_str().unwrap();
    let _taken = TcpListener::bind(place.nodes[0].addr).unwrap();
    let error = node("node1", &place.config).await;
    let addr = place.nodes[0].addr.to_string();
    assert!(error.contains(&addr) && error.contains("in use"), "{error}");
    let data = place.dir.path().join("data");
    let up = run(&["up", "--config", config, "--data-dir", data.to_str().unwrap()]).await;
    assert_refused(&up, &[&addr, "in use"]);
    let _router = TcpListener::bind(place.router).unwrap();
    let error = refusal(&run(&["router", "--config", config]).await);
    assert_contains(&error, &[&place.router.to_string(), "in use"]);
}

#[tokio::test]
async fn a_data_directory_of_another_process_or_node_is_refused() {
    let (mut ranch, key) = ranch_with("will").await;
    let mut client = ranch.client(Some(&key));
    client.write("p", "1.1.1/1.1.1/1.1.1", "kept").await.unwrap();

    // A second process uses the directory of a running one, with another address.
    let place = ranch.node_config(1).unwrap().clone();
    let elsewhere = free_ports(1).unwrap()[0].to_string();
    let config =
        with_replaced_text(ranch.config(), "second.toml", &place.addr.to_string(), &elsewhere);
    assert_contains(&node("node1", &config).await, &["in use"]);
    assert!(ranch.node(1).unwrap().is_running(), "the first process still runs");

    // The directory of another node.
    ranch.node(1).unwrap().kill().unwrap();
    ranch.node(2).unwrap().kill().unwrap();
    let other = ranch.node_config(2).unwrap().data_dir.clone();
    let aside = other.with_extension("aside");
    fs::rename(&place.data_dir, &aside).unwrap();
    fs::rename(&other, &place.data_dir).unwrap();
    assert_contains(&node("node1", ranch.config()).await, &["node 2", "node 1"]);
    fs::rename(&place.data_dir, &other).unwrap();
    fs::rename(&aside, &place.data_dir).unwrap();
    start_and_wait(&mut ranch).await;
    assert_eq!(client.read("p", "1.1.1/1.1.1/1.1.1").await.unwrap().text(), "kept");
}

/// A way to damage a data directory.
type Damage = fn(&Path);

/// R9: damaged data is never used. The node moves it aside, restarts with a new incarnation and
/// gets its data from the others, without an operator. The ranch continues to serve requests and
/// reports what happened.
#[tokio::test]
async fn damaged_data_is_replaced_by_that_of_other_nodes() {
    let (mut ranch, key) = ranch_with("will").await;
    let mut client = ranch.client(Some(&key));
    for n in 1..=200 {
        let at = format!("1.1.1/1.1.1/1.1.{n}");
        assert_eq!(client.write("p", &at, format!("text {n}")).await.unwrap().status, 200);
    }
    let place = ranch.node_config(3).unwrap().clone();
    let damages: [(Damage, &str); 5] = [
        (
            |dir| fs::write(dir.join("identity.toml"), "node = three").unwrap(),
            "its identity file was damaged",
        ),
        (
            |dir| fs::remove_file(dir.join("log/watermark")).unwrap(),
            "the watermark of its log was lost",
        ),
        (|dir| fs::remove_dir_all(dir.join("log")).unwrap(), "its log was lost"),
        (|dir| cut_files(&dir.join("log/segments"), &["log"]), "its log "),
        (|dir| cut_files(&dir.join("state/db"), &["sst"]), "its state was damaged"),
    ];
    for (incarnation, (damage, message)) in (2..).zip(damages) {
        // Before that, there is no state on disk that could be damaged.
        let flushed = async || {
            // Causes further flushes: the files of a single one may all have the same time.
            client.write("p", "3.1.1/1.1.1/1.1.1", "more").await.ok()?;
            is_flushed(&place.data_dir).then_some(())
        };
        until("node 3 to flush its state", LIMIT, flushed).await.unwrap();
        ranch.node(3).unwrap().kill().unwrap();
        damage(&place.data_dir);
        // From now on, the damaged replica lacks entries until it is replaced.
        assert_eq!(client.write("p", "2.1.1/1.1.1/1.1.1", "new").await.unwrap().status, 200);
        ranch.node(3).unwrap().start().unwrap();
        let note = format!("came back as incarnation {incarnation} at");
        let refilled = |cluster: &Cluster| {
            cluster.is_healthy() && cluster.notes.iter().any(|found| found.contains(&note))
        };
        let refilled = ranch.wait_cluster("node 3 to be refilled", LIMIT, refilled).await.unwrap();
        assert!(refilled.notes[0].contains(message), "{:?}", refilled.notes);
        assert!(place.data_dir.join("damaged/reason.txt").exists(), "the damaged data is kept");
        assert_eq!(client.read("p", "1.1.1/1.1.1/1.1.7").await.unwrap().text(), "text 7");
    }
    ranch.node(1).unwrap().kill().unwrap();
    let read = client.read("p", "1.1.1/1.1.1/1.1.200").await.unwrap();
    assert_eq!(read.text(), "text 200", "node 3 makes a majority");
}

/// R9: if a majority is damaged, nothing is deleted, since it may be the last usable copy.
#[tokio::test]
async fn a_damaged_majority_is_kept_as_it_is() {
    let (mut ranch, key) = ranch_with("will").await;
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", "kept").await.unwrap().status, 200);
    let watermark =
        |ranch: &Ranch, id| ranch.node_config(id).unwrap().data_dir.join("log/watermark");
    for id in [2, 3] {
        ranch.node(id).unwrap().kill().unwrap();
        let path = watermark(&ranch, id);
        fs::rename(&path, path.with_extension("away")).unwrap();
        ranch.node(id).unwrap().start().unwrap();
    }
    for id in [2, 3] {
        wait_for_log(&mut ranch, &[id], "may be the last good copy").await;
        ranch.node(id).unwrap().kill().unwrap();
        let path = watermark(&ranch, id);
        fs::rename(path.with_extension("away"), &path).unwrap();
        ranch.node(id).unwrap().start().unwrap();
    }
    ranch.wait_ready().await.unwrap();
    assert_eq!(client.read("p", "1.1.1/1.1.1/1.1.1").await.unwrap().text(), "kept");
}

/// Whether the manifest is newer than a table file, so that the state on disk needs that table. A
/// table of an unfinished flush is deleted at the start.
fn is_flushed(dir: &Path) -> bool {
    let files = fs::read_dir(dir.join("state/db")).unwrap().map(|entry| entry.unwrap().path());
    let (mut tables, mut manifests) = (Vec::new(), Vec::new());
    for path in files {
        // A file may have been deleted meanwhile.
        let Ok(written) = fs::metadata(&path).and_then(|found| found.modified()) else { continue };
        if path.extension() == Some("sst".as_ref()) {
            tables.push(written);
        } else if path.file_name().unwrap().as_encoded_bytes().starts_with(b"MANIFEST") {
            manifests.push(written);
        }
    }
    !tables.is_empty() && manifests.iter().max() > tables.iter().min()
}

/// Truncates all files of these kinds to half of their data, without zeros at the end.
fn cut_files(dir: &Path, kinds: &[&str]) {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let is_selected = |path: &PathBuf| {
        path.extension().is_some_and(|found| kinds.iter().any(|kind| found == *kind))
    };
    let selected: Vec<_> = files.filter(is_selected).collect();
    assert!(!selected.is_empty(), "no file to cut in {}", dir.display());
    for path in selected {
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        let length = fs::read(&path).unwrap().iter().rposition(|byte| *byte != 0).unwrap_or(0);
        file.set_len(length as u64 / 2).unwrap();
    }
}
