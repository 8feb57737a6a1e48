//! R12: the contexts that `ranch login` of a release has stored, one of which its synced folder
//! remembers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use ranch_chaos::Ranch;
use ranch_chaos::layout::free_ports;
use ranch_chaos::ranch::ADMIN_KEY;
use serde_json::json;
use tokio::process::Command;

use super::{Tenant, members, path, vault};
use crate::support::{parse_json, stdout};

/// The file name in both the release directory and the contexts directory.
pub const FILE: &str = "contexts.json";
/// A context whose first router is down. Releases before 0.6.0 have none.
const SEVERAL: &str = "several";

pub fn file(ranch: &Ranch) -> PathBuf {
    directory(ranch).join(FILE)
}

fn directory(ranch: &Ranch) -> PathBuf {
    ranch.dir().join("laptop/config")
}

/// The binary of the ranch, with the contexts as its only source of addresses and keys.
fn command(ranch: &Ranch, args: &[&str]) -> Command {
    let mut command = Command::new(ranch.binary());
    command.args(args).env_clear().env("RANCH_CONFIG_DIR", directory(ranch));
    fs::create_dir_all(directory(ranch)).unwrap();
    command.current_dir(ranch.dir().join("laptop")).kill_on_drop(true);
    command
}

/// Runs a command with the contexts, and returns its standard output.
pub async fn run(ranch: &Ranch, args: &[&str]) -> String {
    stdout(&command(ranch, args).output().await.unwrap())
}

/// Logs in with the binary of a release: with a private CA, as an administrator, as a tenant, and
/// with several routers.
pub async fn add(ranch: &Ranch, tenant: &Tenant) {
    let (certs, config) = (ranch.dir().join("https"), path(ranch.config()));
    run(ranch, &["certs", "init", "--dir", path(&certs), "--config", config]).await;
    let addr = free_ports(1).unwrap()[0].to_string();
    let _router = command(ranch, &["router", "--listen", &addr, "--config", config])
        .env("RANCH_ADMIN_KEY", ADMIN_KEY)
        .env("RANCH_ROUTER_TLS_CERT", certs.join("router.crt"))
        .env("RANCH_ROUTER_TLS_KEY", certs.join("router.key"))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let (https, ca, url) = (format!("https://{addr}"), certs.join("ca.crt"), ranch.url());
    let options = ["--name", "office", "--ca", path(&ca), "--patience-s", "60"];
    run(ranch, &[&["login", &https, "--key", &tenant.reader][..], &options].concat()).await;
    run(ranch, &["login", &url, "--key", ADMIN_KEY, "--name", "admin"]).await;
    run(ranch, &["login", &url, "--key", &tenant.key]).await;
    let current = parse_json(&fs::read_to_string(file(ranch)).unwrap())["current"].take();
    let routers = format!("http://{},{url}", free_ports(1).unwrap()[0]);
    run(ranch, &["login", &routers, "--key", &tenant.reader, "--name", SEVERAL]).await;
    run(ranch, &["context", "use", current.as_str().unwrap()]).await;
}

/// Asserts that commands use the contexts of a release, and that a change loses none of them. The
/// synced folder of the release must be in the directory of the ranch.
pub async fn assert_usable(release: &Path, ranch: &Ranch) {
    let text = fs::read_to_string(release.join(FILE)).unwrap();
    let released = parse_json(&text);
    let current = released["current"].as_str().unwrap();
    // Only the port of the router differs.
    let url = released["contexts"][current]["url"].as_str().unwrap();
    let text = text.replace(url, &ranch.url());
    fs::create_dir_all(directory(ranch)).unwrap();
    fs::write(file(ranch), &text).unwrap();

    let whoami = parse_json(&run(ranch, &["whoami", "--json"]).await);
    let expected = json!({"tenant_id": "farm", "context": current});
    assert_eq!(members(&whoami, &["tenant_id", "context"]), expected);
    assert!(run(ranch, &["tenant", "list", "--context", "admin"]).await.contains("farm"));
    if let Some(several) = released["contexts"].get(SEVERAL) {
        assert_eq!(several["other_urls"], json!([url]));
        let read = ["read", "issue/7", "--phext", "notes", "--context", SEVERAL];
        assert_eq!(run(ranch, &read).await.trim(), "the gate is open");
    }

    run(ranch, &["context", "use", "admin"]).await;
    let changed = parse_json(&fs::read_to_string(file(ranch)).unwrap());
    let before = &parse_json(&text)["contexts"];
    assert!(super::includes(&changed["contexts"], before), "{changed} was {before}");
    // The current context has no access to the scrolls now.
    let folder = vault::folder(ranch);
    assert_eq!(run(ranch, &["sync", path(&folder)]).await, "", "the folder is in sync");
}
