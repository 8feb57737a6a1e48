//! R13: every name that programs can use with the previous release still exists, unless
//! `removed-interfaces.txt` lists it. `scripts/interface.py` lists the names of a build.

use std::collections::BTreeSet;
use std::fs;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Layout, Ranch};
use tokio::process::Command;

use super::{last_release, read_list};
use crate::lifecycle::LIMIT;
use crate::support::{BINARY, stdout};

/// The list in the previous release's directory.
pub const FILE: &str = "interface.txt";
const REMOVED: &str = "removed-interfaces.txt";

/// Lists the interfaces of a binary and its sources.
pub async fn list(binary: &str, sources: &str) -> String {
    // Some metrics exist only with TLS, a full quota, an error, a backup or a verification.
    let ranch = Ranch::launch(binary, &Layout { tls: true, ..Layout::default() }).await.unwrap();
    let key = ranch.add_tenant_with("will", 0.01, None).await.unwrap();
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    for (path, status) in [("a/b", 200), ("a/c", 507)] {
        assert_eq!(client.write("p", path, "x".repeat(9_500)).await.unwrap().status, status);
    }
    for words in [&["backup", "backup"][..], &["verify-state"]] {
        let mut command = Command::new(binary);
        command.args(words).args(["--url", &ranch.url(), "--admin-key", ADMIN_KEY]);
        stdout(&command.current_dir(ranch.dir()).output().await.unwrap());
    }

    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/interface.py"));
    script.args([sources, binary, &ranch.url(), &key, ADMIN_KEY]);
    stdout(&script.output().await.unwrap())
}

/// The items of a list: the owner of each line, and the owner with each of its members.
fn items(list: &str) -> BTreeSet<String> {
    let mut items = BTreeSet::new();
    for line in list.lines() {
        let (owner, members) = line.split_once(": ").unwrap_or((line, ""));
        items.insert(owner.to_owned());
        items.extend(members.split_whitespace().map(|member| format!("{owner}: {member}")));
    }
    items
}

#[tokio::test]
async fn no_interface_of_a_release_has_disappeared() {
    let present = items(&list(BINARY, env!("CARGO_MANIFEST_DIR")).await);
    let released = items(&fs::read_to_string(last_release().0.join(FILE)).unwrap());
    assert!(!released.is_empty(), "the release has an empty list");
    let (gone, removed) = (&released - &present, read_list(REMOVED));
    let is_listed = |item: &str| {
        removed.contains(item) || item.split_once(": ").is_some_and(|it| removed.contains(it.0))
    };
    let missing: Vec<_> = gone.iter().map(String::as_str).filter(|it| !is_listed(it)).collect();
    assert!(
        missing.is_empty(),
        "restore these, or list them in {REMOVED}:\n{}",
        missing.join("\n")
    );
    let needless = &removed - &gone;
    assert!(needless.is_empty(), "{REMOVED} lists what was not removed: {needless:?}");
}
