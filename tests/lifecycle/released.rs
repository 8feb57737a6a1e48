//! Released versions: this version opens all their data (R12), and keeps their interfaces (R13).
//! Each release has a directory below `released/`, which `released/add` creates.

mod authors;
mod child_keys;
mod command_kinds;
mod contexts;
mod features;
mod interface;
mod listed;
mod machine;
mod old_clusters;
mod parts;
mod previous;
mod snapshot;
mod unfinished;
mod vault;
mod version_10;
mod version_9;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use futures_util::future::try_join_all;
use http::Method;
use ranch_api::admin::{Check, Severity};
use ranch_chaos::client::endpoint;
use ranch_chaos::process::Process;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::workload::RunningWorkload;
use ranch_chaos::{Client, Cluster, Layout, Ranch, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::lifecycle::LIMIT;
use crate::lifecycle::status::wait_until_settled;
use crate::lifecycle::versions::VERSIONS;
use crate::support::embedding_model::{Fault, Model};
use crate::support::{BINARY, cli, parse_json, path, start_and_wait, stdout};

/// Binary of the previous release, which `scripts/previous-release` builds.
pub const PREVIOUS_BINARY: &str = "RANCH_PREVIOUS_BINARY";
/// Binary of the release that is being recorded.
const RELEASED_BINARY: &str = "RANCH_RELEASED_BINARY";
/// Checkout of the commit of that binary.
const RELEASED_SOURCES: &str = "RANCH_RELEASED_SOURCES";
/// Directory for the data of that binary.
const RELEASED_DIR: &str = "RANCH_RELEASED_DIR";

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lifecycle/released");
const CONTENTS: &str = "contents.json";
const NODES: &str = "nodes.tar.gz";
const BACKUP: &str = "backup.tar.gz";
const FOLDER: &str = "folder.tar.gz";
const NODE_DIRS: [&str; 3] = ["node1", "node2", "node3"];
/// Files that are left out: the reserve is created at the start, and logs contain paths.
const LEFT_OUT: [&str; 3] = ["--exclude=reserve", "--exclude=LOG", "--exclude=LOG.old*"];

const IDEMPOTENT: [(&str, &str); 1] = [("idempotency-key", "once")];

/// Expected contents of the data.
#[derive(Debug, Default, Deserialize, Serialize)]
struct Contents {
    tenants: Vec<Tenant>,
    scrolls: Vec<Scroll>,
    /// Absent before release 0.3.0.
    features: Option<features::Features>,
    /// Absent before release 0.4.0.
    vault: Option<vault::Vault>,
    /// Absent before release 0.5.0.
    parts: Option<parts::Parts>,
    /// Absent before release 0.5.0.
    unfinished: Option<unfinished::Unfinished>,
    /// Absent before release 0.6.0.
    authors: Option<authors::Authors>,
    /// Absent before release 0.6.0.
    snapshot: Option<snapshot::Snapshot>,
    /// Absent before release 0.6.0.
    machine: Option<machine::Machine>,
    /// Absent before release 0.7.0.
    child_keys: Option<child_keys::ChildKeys>,
    /// Absent before release 0.8.0.
    version_9: Option<version_9::Version9>,
    /// Absent before release 0.9.0.
    version_10: Option<version_10::Version10>,
    /// Absent before release 0.9.0.
    listed: Option<listed::Listed>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Tenant {
    id: String,
    key: String,
    /// Read-only key.
    reader: String,
    revoked: String,
    /// Status and limits.
    record: Value,
    usage: Value,
}

#[derive(Debug, Deserialize, Serialize)]
struct Scroll {
    tenant: String,
    phext: String,
    /// Coordinate or path, as it was written.
    place: String,
    /// The text is this part, repeated; `None` for a deleted scroll.
    part: Option<String>,
    repeated: usize,
    revision: Option<u64>,
}

/// Layout of all data.
fn layout() -> Layout {
    Layout::default()
}

async fn admin(ranch: &Ranch, path: &str) -> Value {
    let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let answer = admin.get(&format!("/api/v2/admin/tenants/{path}")).await.unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    serde_json::from_slice(&answer.body).unwrap()
}

fn members(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| ((*name).to_owned(), object[name].clone())).collect()
}

/// Whether `now` equals `released`, except for the members that later versions have added.
fn includes(now: &Value, released: &Value) -> bool {
    released.as_object().map_or_else(
        || now == released,
        |members| members.iter().all(|(name, value)| includes(&now[name], value)),
    )
}

#[track_caller]
fn succeeded(response: Response) -> Response {
    assert_eq!(response.status, 200, "{}", response.text());
    response
}

/// Status and limits of a tenant.
async fn record(ranch: &Ranch, id: &str) -> Value {
    members(&admin(ranch, id).await, &["status", "quota_mb", "rate_per_s"])
}

async fn usage(ranch: &Ranch, id: &str) -> Value {
    let stats = admin(ranch, &format!("{id}/stats")).await;
    members(&stats, &["scrolls", "storage_used_bytes", "phexts"])
}

async fn add_tenant(ranch: &Ranch, id: &str, quota_mb: f64, rate_per_s: Option<u32>) -> Tenant {
    let key = ranch.add_tenant_with(id, quota_mb, rate_per_s).await.unwrap();
    let add = async |words: &[&str]| {
        let words = [&["tenant", "key", "add", id][..], words].concat();
        stdout(&cli(ranch, "", words).await).trim().to_owned()
    };
    let (reader, revoked) = (add(&["--role", "ro"]).await, add(&["--label", "revoked"]).await);
    let keys = admin(ranch, &format!("{id}/keys")).await;
    let mut keys = keys["keys"].as_array().unwrap().iter();
    let name = keys.find(|key| key["label"] == "revoked").unwrap()["key_id"].as_str().unwrap();
    stdout(&cli(ranch, "", ["tenant", "key", "revoke", id, name]).await);
    Tenant { id: id.to_owned(), key, reader, revoked, record: json!(null), usage: json!(null) }
}

/// Scrolls with coordinates and paths, short and long texts.
fn texts() -> Vec<(&'static str, String, String, usize)> {
    let mut texts = Vec::new();
    for number in 1..=120 {
        let place = format!("1.1.1/1.{}.1/1.1.{number}", number % 7 + 1);
        texts.push(("barn", place, format!("bale {number} "), number));
    }
    for (place, part, repeated) in [
        ("notes/todo", "feed the horses\nand the cows\n", 1),
        ("issue/7", "the gate is open", 1),
        ("stable/horses", "Grüße aus dem Stall 🐎", 3),
        ("loft/large", "0123456789 hay and straw ", 60_000),
        ("loft/medium", "straw ", 4_000),
        ("issue/7/1", "a comment", 1),
        ("loft/tödo list.md", "mend the roof", 1),
        // Release 0.3.0 stores these as named coordinates, and pads or shortens the first four.
        ("v1.2.3/logs/app.log", "the log of a version", 1),
        ("1.2.3/docs/intro.md", "an introduction", 1),
        ("a.b.c/x/y", "three letters", 1),
        ("v2.0.1/notes/007", "leading zeros", 1),
        ("agent.1.1/notes.x.1/1.1.1", "a complete named coordinate", 1),
    ] {
        texts.push(("notes", place.to_owned(), part.to_owned(), repeated));
    }
    texts
}

async fn write_all(ranch: &Ranch, tenant: &Tenant) -> Vec<Scroll> {
    let mut client = ranch.client(Some(&tenant.key)).with_limit(LIMIT);
    let mut scrolls = Vec::new();
    for (phext, place, part, repeated) in texts() {
        let written = client.write(phext, &place, part.repeat(repeated)).await.unwrap();
        assert_eq!(written.status, 200, "{place}: {}", written.text());
        let (tenant, phext, part) = (tenant.id.clone(), phext.to_owned(), Some(part));
        scrolls.push(Scroll { tenant, phext, place, part, repeated, revision: None });
    }
    // A long scroll that was made by appends.
    let (place, part, repeated) = ("loft/diary".to_owned(), "rain again. ".repeat(50), 20);
    for _ in 0..repeated {
        assert_eq!(client.insert("notes", &place, part.clone()).await.unwrap().status, 200);
    }
    let (id, phext, part) = (tenant.id.clone(), "notes".to_owned(), Some(part));
    scrolls.push(Scroll { tenant: id, phext, place, part, repeated, revision: None });
    // A changed scroll, a deleted one, and one that was written with an idempotency key.
    let changed = &mut scrolls[3];
    client.write(&changed.phext, &changed.place, "changed").await.unwrap();
    (changed.part, changed.repeated) = (Some("changed".to_owned()), 1);
    let deleted = &mut scrolls[4];
    assert_eq!(client.delete(&deleted.phext, &deleted.place).await.unwrap().status, 200);
    deleted.part = None;
    let place = "1.1.1/1.1.1/2.2.2".to_owned();
    assert_eq!(insert_once(&mut client, &place).await, "Inserted 4 bytes");
    let (tenant, phext, part) = (tenant.id.clone(), "barn".to_owned(), Some("once".to_owned()));
    scrolls.push(Scroll { tenant, phext, place, part, repeated: 1, revision: None });
    for scroll in &mut scrolls {
        scroll.revision = client.read(&scroll.phext, &scroll.place).await.unwrap().etag();
    }
    scrolls
}

/// Repeats an append with its idempotency key, which must not append again.
async fn insert_once(client: &mut Client, place: &str) -> String {
    let target = endpoint("insert", "barn", place);
    client.send(Method::POST, &target, &IDEMPOTENT, "once").await.unwrap().text()
}

fn tar(args: &[&str], dir: &Path, names: &[&str]) {
    let done = Command::new("tar").args(args).arg("-C").arg(dir).args(names).status().unwrap();
    assert!(done.success(), "tar {args:?}");
}

fn pack(archive: &Path, dir: &Path, names: &[&str]) {
    let args = ["-c", "-I", "gzip -9n", "--sparse", "--owner=0", "--group=0", "-f", path(archive)];
    tar(&[&args[..], &LEFT_OUT].concat(), dir, names);
}

/// A command of the ranch's own binary, which may be a release's. It runs in the ranch's directory,
/// because a release may not understand the `ranch.toml` of this checkout.
fn own_command(ranch: &Ranch, key: &str, args: &[&str]) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(ranch.binary());
    command.args(args).env_clear().env("RANCH_CONFIG_DIR", "/dev/null/no-contexts");
    command.env("RANCH_URL", ranch.url()).env("RANCH_ADMIN_KEY", ADMIN_KEY);
    command.envs((!key.is_empty()).then_some(("RANCH_KEY", key)));
    command.current_dir(ranch.dir()).kill_on_drop(true);
    command
}

/// Runs an [`own_command`], and returns its standard output.
async fn run_own(ranch: &Ranch, key: &str, args: &[&str]) -> String {
    stdout(&own_command(ranch, key, args).output().await.unwrap())
}

/// Adds a backup to the repository that is recorded, and returns its name.
async fn back_up(ranch: &Ranch) -> String {
    let report = parse_json(&run_own(ranch, "", &["backup", "backup", "--json"]).await);
    report["name"].as_str().unwrap().to_owned()
}

/// Creates the data of a release with its binary.
#[tokio::test]
#[ignore = "makes data that is committed; run by tests/lifecycle/released/add"]
async fn add() {
    let binary = std::env::var(RELEASED_BINARY).expect("the binary of the release");
    let into = PathBuf::from(std::env::var(RELEASED_DIR).expect("where its data is to be"));
    // A tenant can get a home zone only if nodes have zones. It keeps the setting without them.
    let layout = Layout { zones: 3, ..layout() };
    let (mut ranch, model) = (Ranch::prepare(&binary, &layout).unwrap(), Model::start());
    vault::configure(&mut ranch, model.addr);
    start_and_wait(&mut ranch).await;
    let mut contents = Contents::default();
    for (id, quota_mb, rate_per_s) in
        [("farm", 64.0, Some(5_000)), ("closed", 64.0, None), ("small", 2.0, None)]
    {
        let mut tenant = add_tenant(&ranch, id, quota_mb, rate_per_s).await;
        contents.scrolls.extend(write_all(&ranch, &tenant).await);
        if id == "farm" {
            contents.features = Some(features::add(&ranch, &tenant, &contents.scrolls).await);
            contents.parts = Some(parts::add(&ranch, &tenant).await);
            contents.authors = Some(authors::add(&ranch, &tenant).await);
            contents.child_keys = Some(child_keys::add(&ranch, &tenant).await);
            contexts::add(&ranch, &tenant).await;
            contents.vault = Some(vault::add(&ranch, &tenant).await);
        }
        if id == "closed" {
            stdout(&cli(&ranch, "", ["tenant", "disable", id]).await);
        }
        (tenant.record, tenant.usage) = (record(&ranch, id).await, usage(&ranch, id).await);
        contents.tenants.push(tenant);
    }
    contents.version_10 = Some(version_10::add(&ranch).await);
    contents.version_9 = Some(version_9::add(&ranch).await);
    // These leave a setting in the metadata, and checkpoints on the nodes.
    stdout(&cli(&ranch, "", ["cluster", "set", "--auto-shards", "off"]).await);
    stdout(&cli(&ranch, "", ["verify-state"]).await);
    back_up(&ranch).await;
    // This kills two nodes, so that their logs need recovery.
    contents.unfinished = Some(unfinished::add(&mut ranch).await);
    assert!(ranch.node(1).unwrap().stop(LIMIT).await.unwrap().success());
    fs::create_dir_all(&into).unwrap();
    pack(&into.join(NODES), ranch.dir(), &NODE_DIRS);
    pack(&into.join(BACKUP), ranch.dir(), &["backup"]);
    pack(&into.join(FOLDER), ranch.dir(), &[vault::NAME, version_10::FOLDER]);
    contents.snapshot = Some(snapshot::add(&binary, &into).await);
    contents.machine = Some(machine::add(&binary, &into).await);
    contents.listed = Some(listed::add(&binary, &into).await);
    fs::write(into.join(contexts::FILE), fs::read(contexts::file(&ranch)).unwrap()).unwrap();
    let text = serde_json::to_string_pretty(&contents).unwrap() + "\n";
    fs::write(into.join(CONTENTS), text).unwrap();

    let sources = std::env::var(RELEASED_SOURCES).expect("the sources of the release");
    fs::write(into.join(interface::FILE), interface::list(&binary, &sources).await).unwrap();
}

/// The lines of a file in `released/`, without comments and empty lines.
fn read_list(name: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(Path::new(RELEASES).join(name)).unwrap();
    text.lines().filter(|it| !it.is_empty() && !it.starts_with('#')).map(str::to_owned).collect()
}

/// Data of all releases.
fn releases() -> Vec<(PathBuf, Contents)> {
    let dirs = fs::read_dir(RELEASES).unwrap().map(|entry| entry.unwrap().path());
    let dirs: Vec<_> = dirs.filter(|path| path.is_dir()).collect();
    assert!(!dirs.is_empty(), "no release was found");
    let contents = |dir: &PathBuf| fs::read_to_string(dir.join(CONTENTS)).unwrap();
    dirs.iter()
        .map(|dir| (dir.clone(), serde_json::from_str(&contents(dir)).expect("good contents")))
        .collect()
}

/// Data of the previous release.
fn last_release() -> (PathBuf, Contents) {
    releases().into_iter().max_by_key(|(dir, _)| dir.clone()).unwrap()
}

/// Data of the release with this name.
fn release_named(name: &str) -> (PathBuf, Contents) {
    releases().into_iter().find(|(dir, _)| dir.ends_with(name)).unwrap()
}

fn unpack(release: &Path, name: &str, into: &Path) {
    tar(&["-x", "-z", "-f", path(&release.join(name))], into, &[]);
}

/// Gives a cluster the nodes of a release, and returns the directory with its backup.
pub fn unpack_nodes_and_backup(name: &str, ranch: &Ranch) -> PathBuf {
    let (release, _) = release_named(name);
    unpack(&release, NODES, ranch.dir());
    unpack(&release, BACKUP, ranch.dir());
    ranch.dir().join("backup")
}

/// Asserts that all data is unchanged.
async fn assert_unchanged(ranch: &Ranch, contents: &Contents) {
    for tenant in &contents.tenants {
        let id = &tenant.id;
        assert_eq!(record(ranch, id).await, tenant.record, "{id}");
        assert_eq!(usage(ranch, id).await, tenant.usage, "{id}");
        let (place, active) = ("1.1.1/9.9.9/1.1.1", tenant.record["status"] == "active");
        let status = async |key: &str, text: String| {
            let mut client = ranch.client(Some(key)).with_limit(LIMIT);
            let read = client.read("notes", "notes/todo").await.unwrap().status;
            (read, client.write("notes", place, text).await.unwrap().status)
        };
        let reads = if active { 200 } else { 403 };
        assert_eq!(status(&tenant.reader, String::new()).await, (reads, 403), "{id}: its reader");
        assert_eq!(status(&tenant.revoked, String::new()).await, (401, 401), "{id}: a revoked key");
        if id == "small" {
            let over_quota = "x".repeat(3 << 20);
            assert_eq!(status(&tenant.key, over_quota).await, (200, 507), "{id}: its quota");
        }
    }
    let disabled = contents.tenants.iter().filter(|tenant| tenant.record["status"] != "active");
    let disabled: Vec<&str> = disabled.map(|tenant| tenant.id.as_str()).collect();
    // Scrolls of a disabled tenant cannot be read, not even by administrators.
    set_enabled(ranch, &disabled, true).await;
    for scroll in &contents.scrolls {
        let Scroll { tenant, phext, place, .. } = scroll;
        let mut client = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
        let target = ranch_chaos::client::resource("read", phext, place);
        let read = client.get(&format!("{target}&tenant={tenant}")).await.unwrap();
        let text = scroll.part.as_ref().map(|part| part.repeat(scroll.repeated));
        let status = if text.is_some() { 200 } else { 404 };
        assert_eq!((read.status, read.etag()), (status, scroll.revision), "{tenant} {place}");
        assert!(text.is_none_or(|text| text == read.text()), "{tenant} {place}");
    }
    set_enabled(ranch, &disabled, false).await;
    if let Some(features) = &contents.features {
        features.assert_unchanged(ranch).await;
    }
    if let Some(vault) = &contents.vault {
        vault.assert_unchanged(ranch).await;
    }
    if let Some(parts) = &contents.parts {
        parts.assert_unchanged(ranch).await;
    }
    if let Some(keys) = &contents.child_keys {
        keys.assert_unchanged(ranch).await;
    }
}

async fn set_enabled(ranch: &Ranch, tenants: &[&str], enabled: bool) {
    let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    for id in tenants {
        let path = format!("/api/v2/admin/tenants/{id}");
        let change = format!(r#"{{"enabled":{enabled}}}"#);
        assert_eq!(admin.send(Method::PATCH, &path, &[], change).await.unwrap().status, 200);
    }
}

/// Asserts what only nodes store, and backups do not: earlier versions and idempotency keys.
async fn assert_remembered(ranch: &Ranch, contents: &Contents) {
    if let Some(features) = &contents.features {
        features.assert_history(ranch).await;
    }
    if let Some(parts) = &contents.parts {
        parts.assert_history(ranch).await;
    }
    for tenant in contents.tenants.iter().filter(|tenant| tenant.record["status"] == "active") {
        let mut client = ranch.client(Some(&tenant.key));
        assert_eq!(insert_once(&mut client, "1.1.1/1.1.1/2.2.2").await, "Inserted 4 bytes");
    }
}

/// R1, R12: three nodes start with the data of each release, before and after raising the cluster
/// version. Its contexts and its synced folder work, and a new cluster restores its backup.
#[tokio::test]
async fn the_data_and_the_backup_of_every_release_are_opened() {
    let model = Model::start();
    model.state().fault = Fault::SilenceForPassages;
    for (release, contents) in releases() {
        println!("{}", release.display());
        let mut ranch = Ranch::prepare(BINARY, &layout()).unwrap();
        vault::configure(&mut ranch, model.addr);
        unpack(&release, NODES, ranch.dir());
        start_and_wait(&mut ranch).await;
        assert_remembered(&ranch, &contents).await;
        assert_unchanged(&ranch, &contents).await;
        ranch.raise_version().await.unwrap();
        assert_remembered(&ranch, &contents).await;
        assert_unchanged(&ranch, &contents).await;
        wait_until_settled(&ranch, &[1, 2, 3], 3).await;
        let alike = stdout(&cli(&ranch, "", ["verify-state"]).await);
        assert_eq!(alike.matches("3/3").count(), 5, "four shards and the meta group: {alike}");
        assert_eq!(ranch.restarted_empty(""), 0, "a node has discarded its data");
        if let Some(vault) = &contents.vault {
            vault.assert_vectors(&ranch).await;
            unpack(&release, FOLDER, ranch.dir());
            if release.join(contexts::FILE).exists() {
                contexts::assert_usable(&release, &ranch).await;
            }
            vault.assert_sync_continues(&ranch).await;
            vault.assert_private_file_stays_out(&ranch).await;
        }
        if let Some(authors) = &contents.authors {
            authors.assert_undo_continues(&ranch).await;
        }
        if let Some(keys) = &contents.child_keys {
            keys.assert_revocable(&ranch).await;
        }
        if let Some(data) = &contents.version_10 {
            data.assert_continues(&ranch).await;
            data.assert_sync_continues(&ranch).await;
            data.assert_keys_continue(&ranch).await;
        }
        if let Some(data) = &contents.version_9 {
            data.assert_continues(&ranch).await;
            data.assert_keys_end(&ranch).await;
        }
        drop(ranch);

        let other = Ranch::launch(BINARY, &layout()).await.unwrap();
        unpack(&release, BACKUP, other.dir());
        let backup = other.dir().join("backup");
        stdout(&cli(&other, "", ["verify", path(&backup)]).await);
        stdout(&cli(&other, "", ["restore", path(&backup)]).await);
        assert_unchanged(&other, &contents).await;
        if let Some(keys) = &contents.child_keys {
            keys.assert_revocable(&other).await;
        }
        if let Some(data) = &contents.version_9 {
            data.assert_keys_end(&other).await;
        }
        if let Some(data) = &contents.version_10 {
            data.assert_keys_continue(&other).await;
            data.assert_access_stays_ended(&backup).await;
        }
    }
}

/// The binary of a release, or the versions with which this binary imitates it.
enum Release {
    Binary(PathBuf),
    Imitated(&'static str),
}

fn previous_binary() -> PathBuf {
    let missing = "run this test with `make test-previous-release`";
    std::env::var_os(PREVIOUS_BINARY).expect(missing).into()
}

/// Makes a process run a release from its next start on, or this binary.
fn install(process: &mut Process, release: Option<&Release>) {
    let (program, versions) = match release {
        Some(Release::Binary(binary)) => (binary.as_path(), None),
        Some(Release::Imitated(versions)) => (Path::new(BINARY), Some(*versions)),
        None => (Path::new(BINARY), None),
    };
    process.set_program(program);
    process.set_env(VERSIONS, versions);
}

/// Whether another node may be stopped. Under load, some replica is always a few entries behind.
/// The last backup of a release's data counts as missing after two weeks.
fn has_caught_up(cluster: &Cluster) -> bool {
    let mut problems = cluster.checks.iter().filter(|it| it.severity == Severity::Problem);
    problems.all(|it| it.code == Check::BACKUP_MISSING.code)
        && crate::lifecycle::status::has_caught_up(cluster)
}

/// Restarts one node after the other with a release, or with this binary.
async fn roll(ranch: &mut Ranch, release: Option<&Release>, loads: &[&RunningWorkload]) {
    for id in [2, 3, 1] {
        let node = ranch.node(id).unwrap();
        assert!(node.stop(LIMIT).await.unwrap().success(), "{}", node.log());
        install(node, release);
        node.start().unwrap();
        ranch.wait_cluster("the node to catch up", LIMIT, has_caught_up).await.unwrap();
        let progress = loads.iter().map(|running| running.progress(50, LIMIT));
        try_join_all(progress).await.expect("requests succeed");
        for running in loads {
            assert_eq!(running.failed(), 0, "no request failed until node {id} was restarted");
        }
    }
}
