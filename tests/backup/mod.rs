//! Backups of running ranches: taken under load, damaged, and restored into ranches of other sizes,
//! while clients and nodes are killed. Tests name the promises of `chaos/README.md` that they
//! check, such as R1.

mod compression;
mod consistency;
mod damaged_chunks;
mod encryption;
mod errors;
mod files;
mod full_restore;
mod in_place;
mod incremental;
mod interrupted_restores;
mod kills;
mod large_files;
mod locks;
mod losses;
mod many_keys;
mod many_shards;
mod many_tenants;
mod missing_programs;
mod owners;
mod partial;
mod s3;
mod s3_settings;
mod schedules;
mod tenants;
mod tls;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use http::Method;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Layout, Ranch};
use serde_json::{Value, json};

use crate::support::{LIMIT, admin, admin_get, cli, command, empty, launch, path, stdout};

/// Runs `ranch` with the admin key.
async fn run(ranch: &Ranch, args: &[&str]) -> std::process::Output {
    cli(ranch, "", args).await
}

/// Runs `ranch`, which must succeed, and returns its standard output.
async fn out(ranch: &Ranch, args: &[&str]) -> String {
    stdout(&run(ranch, args).await).trim().to_owned()
}

/// Takes a backup and returns its JSON output.
async fn back_up(ranch: &Ranch, dir: &Path) -> Value {
    let text = out(ranch, &["backup", path(dir), "--json", "--rate-mb-s", "0"]).await;
    serde_json::from_str(&text).unwrap()
}

/// The entries of `ranch backup --list`, oldest first.
async fn list_backups(ranch: &Ranch, dir: &Path) -> Vec<Value> {
    serde_json::from_str(&out(ranch, &["backup", path(dir), "--list", "--json"]).await).unwrap()
}

/// The layout of a single node.
fn one_node(shards: u32) -> Layout {
    Layout { nodes: 1, replicas: 1, shards, ..Layout::default() }
}

/// Starts a ranch, and [fills](fill) its tenant `will`. Returns it, the tenant's key, and the
/// directory for its backups.
async fn filled_ranch(layout: &Layout, scrolls: u32, bytes: usize) -> (Ranch, String, PathBuf) {
    let (ranch, key) = launch(layout, "will").await;
    fill(&ranch, &key, 0..scrolls, bytes).await;
    let dir = backups(&ranch);
    (ranch, key, dir)
}

/// Restores the newest backup into a new ranch, in which `tenants` must equal those of `ranch`.
async fn restore_and_compare(ranch: &Ranch, dir: &Path, tenants: &[&str]) -> Ranch {
    let other = empty(1, 1).await;
    out(&other, &["restore", path(dir)]).await;
    for id in tenants {
        let expected = tenant_data(ranch, id, &["barn"]).await;
        assert_eq!(tenant_data(&other, id, &["barn"]).await, expected, "{id}");
    }
    other
}

/// The number of a tenant's scrolls; 0 if there is no such tenant.
async fn scrolls_of(ranch: &Ranch, tenant: &str) -> u64 {
    admin_get(ranch, &format!("tenants/{tenant}/stats")).await["scrolls"].as_u64().unwrap_or(0)
}

/// Starts `ranch` in a process that can be killed.
fn start(ranch: &Ranch, args: &[&str]) -> tokio::process::Child {
    command(ranch, args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Directory for the backups of a ranch.
fn backups(ranch: &Ranch) -> PathBuf {
    ranch.dir().join("backups")
}

/// The entry of a tenant in the manifest of a backup.
fn tenant_in_manifest(dir: &Path, name: &Value, id: &str) -> Value {
    let manifest = dir.join("backups").join(name.as_str().unwrap()).join("manifest");
    let manifest = std::fs::read_to_string(manifest).unwrap();
    let manifest: Value = serde_json::from_str(manifest.lines().nth(1).unwrap()).unwrap();
    let tenants = manifest["tenants"].as_array().unwrap();
    tenants.iter().find(|tenant| tenant["tenant_id"] == id).unwrap().clone()
}

/// Writes scrolls `numbers` with different texts of `bytes` bytes.
async fn fill(ranch: &Ranch, key: &str, numbers: std::ops::Range<u32>, bytes: usize) {
    for start in numbers.clone().step_by(200) {
        let end = numbers.end.min(start + 200);
        let ops = (start..end).map(|number| {
            let text = format!("{number} {}", "hay ".repeat(bytes / 4));
            json!({"op": "write", "p": "barn", "c": at(number), "text": text})
        });
        let body = json!({ "ops": ops.collect::<Vec<_>>() }).to_string();
        let mut client = ranch.client(Some(key)).with_limit(LIMIT);
        let json = [("content-type", "application/json")];
        let sent = client.send(Method::POST, "/api/v2/batch", &json, body).await.unwrap();
        assert_eq!(sent.status, 200, "{}", sent.text());
    }
}

fn at(number: u32) -> String {
    format!("1.1.1/1.1.{}/1.1.{}", 1 + number / 500, 1 + number % 500)
}

/// The seconds until a scroll of the phext `barn` expires.
async fn ttl_s(ranch: &Ranch, key: &str, at: &str) -> Option<u64> {
    let body = json!({"ops": [{"op": "read", "p": "barn", "c": at}]}).to_string();
    let read = ranch.client(Some(key)).send(Method::POST, "/api/v2/batch", &[], body).await;
    let read: Value = serde_json::from_slice(&read.unwrap().body).unwrap();
    assert_eq!(read["results"][0]["status"], 200, "{read}");
    read["results"][0]["ttl_s"].as_u64()
}

/// All scrolls of a tenant with revisions and times, and its statistics.
#[derive(Debug, PartialEq)]
struct TenantData {
    /// By phext: coordinate, size, revision and time of each scroll.
    lists: BTreeMap<String, String>,
    /// Checksums of phexts as text.
    checksums: BTreeMap<String, String>,
    stored: (u64, u64, u64),
}

async fn tenant_data(ranch: &Ranch, tenant: &str, phexts: &[&str]) -> TenantData {
    let mut client = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let (mut lists, mut checksums) = (BTreeMap::new(), BTreeMap::new());
    for phext in phexts {
        let query = format!("tenant={tenant}&p={phext}");
        let list = client.get(&format!("/api/v2/list?{query}&long=true&limit=100000")).await;
        let list = list.unwrap();
        assert_eq!(list.status, 200, "{}", list.text());
        lists.insert((*phext).to_owned(), list.text());
        let checksum = client.get(&format!("/api/v2/checksum?{query}")).await.unwrap();
        checksums.insert((*phext).to_owned(), checksum.text());
    }
    let stats = admin_get(ranch, &format!("tenants/{tenant}/stats")).await;
    let number = |name: &str| stats[name].as_u64().unwrap();
    let stored = (number("scrolls"), number("storage_used_bytes"), number("phexts"));
    TenantData { lists, checksums, stored }
}

/// Removes the second copies of records, which backups of earlier versions lack.
fn remove_copies(dir: &Path) {
    for file in chunk_files(dir) {
        let _ = std::fs::remove_file(file.with_extension("copy"));
    }
}

/// Paths of all chunks in a backup directory.
fn chunk_files(dir: &Path) -> Vec<PathBuf> {
    let below = |dir: &Path| -> Vec<PathBuf> {
        let entries = std::fs::read_dir(dir).into_iter().flatten();
        entries.filter_map(Result::ok).map(|entry| entry.path()).collect()
    };
    let mut files: Vec<_> =
        below(&dir.join("chunks")).iter().flat_map(|first| below(first)).collect();
    files.retain(|file| file.extension().is_none());
    files.sort();
    files
}
