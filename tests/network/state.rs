//! The state with which a cell begins, and descriptions of its state as text.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Ranch, Response};
use serde_json::Value;

use crate::network::LIMIT;
use crate::support::text;

/// The text of the large scroll. Descriptions call it `LARGE`. Backups cannot compress it much.
pub static LARGE: LazyLock<String> = LazyLock::new(|| {
    let mut random = fastrand::Rng::with_seed(1);
    (0..900_000).map(|_| random.alphanumeric()).collect()
});

/// Adds a tenant whose notes have the revisions 2 and 3, and returns its key.
pub async fn add_tenant(ranch: &Ranch, id: &str, has_large: bool) -> String {
    let key = ranch.add_tenant(id).await.unwrap();
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    let notes = [("notes/a.md", "weeds"), ("notes/a.md", "hay"), ("notes/b.md", "oats")];
    for (path, text) in notes.into_iter().chain(has_large.then(|| ("large.md", LARGE.as_str()))) {
        let (target, once) = (resource("write", "index", path), format!("{path} {}", text.len()));
        let headers = [("idempotency-key", once.as_str())];
        let write = async || {
            let response = client.send(Method::PUT, &target, &headers, text).await;
            Some(response.unwrap().status).filter(|status| *status != 503)
        };
        assert_eq!(until("a write", LIMIT, write).await.unwrap(), 200);
    }
    key
}

/// Creates the folder `in` with two files.
pub fn add_files(dir: &Path) {
    fs::create_dir(dir.join("in")).unwrap();
    fs::write(dir.join("in/c.md"), "bran").unwrap();
    fs::write(dir.join("in/large.md"), &*LARGE).unwrap();
}

/// Describes a tenant, its scrolls, and the admin keys that have its id as their label.
pub async fn of_tenant(ranch: &Ranch, id: &str) -> String {
    let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let mut get = async |path: String| get_when_served(&mut admin, &path).await;
    let json = |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap();
    let keys = json(&get("admin/keys".to_owned()).await.body);
    let labelled = keys["keys"].as_array().unwrap().iter().filter(|key| key["label"] == id);
    let mut state = format!("{} admin keys\n", labelled.count());
    let tenant = get(format!("admin/tenants/{id}")).await;
    if tenant.status == 404 {
        return state;
    }
    let tenant = json(&tenant.body);
    let (status, keys, quota) = (&tenant["status"], &tenant["keys"], &tenant["quota_mb"]);
    writeln!(state, "tenant {}, {keys} keys, quota {quota}", status.as_str().unwrap()).unwrap();
    if status != "active" {
        return state;
    }
    let history = json(&get(format!("history/notes/a.md?tenant={id}")).await.body);
    let versions = history["results"].as_array().map_or(0, Vec::len);
    writeln!(state, "versions of the first note: {versions}").unwrap();
    for path in get(format!("list?tenant={id}")).await.text().lines() {
        let scroll = get(format!("read/{path}?tenant={id}")).await;
        let expiry = if scroll.header("x-ranch-ttl").is_empty() { "" } else { " expires" };
        let (text, revision) = (shorten(&scroll.body), scroll.etag().unwrap_or(0));
        writeln!(state, "scroll {path} = {text} @{revision}{expiry}").unwrap();
    }
    state
}

/// Reads from a ranch that the other cells may overload for a moment.
async fn get_when_served(client: &mut Client, path: &str) -> Response {
    let target = format!("/api/v2/{path}");
    let get = async || Some(client.get(&target).await.unwrap()).filter(|it| it.status != 503);
    until(path, LIMIT, get).await.unwrap()
}

/// Describes the visible files and folders below `root`.
pub fn of_files(root: &Path, dir: &Path) -> String {
    let mut state = String::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.strip_prefix(root).unwrap().display().to_string();
        if name.contains("/.") {
            continue;
        }
        if path.is_dir() {
            write!(state, "folder {name}\n{}", of_files(root, &path)).unwrap();
        } else {
            writeln!(state, "file {name} = {}", shorten(&fs::read(&path).unwrap())).unwrap();
        }
    }
    state
}

/// Says whether the ranch accepts the key in the output of a command, if it has one.
pub async fn of_printed_key(ranch: &Ranch, tenant: &str, stdout: &str) -> &'static str {
    let json: Value = serde_json::from_str(stdout).unwrap_or_default();
    let key = json["api_key"].as_str().unwrap_or(stdout.trim());
    if key.is_empty() || key.len() > 100 || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return "";
    }
    let mut client = ranch.client(Some(key)).with_limit(LIMIT);
    let response = get_when_served(&mut client, &format!("list?tenant={tenant}")).await;
    // An admin key gets 404, because its cell has no tenant.
    if matches!(response.status, 200 | 404) { "the printed key works\n" } else { "" }
}

pub fn shorten(bytes: &[u8]) -> String {
    let text = text(bytes);
    if text.len() < LARGE.len() { text } else { text.replace(&*LARGE, "LARGE").replace('\0', "") }
}
