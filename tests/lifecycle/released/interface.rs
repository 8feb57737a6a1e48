//! R13: every name that programs can use with a release still exists. `scripts/interface.py` lists
//! these names, for a release and for this build.

use std::collections::BTreeSet;
use std::fs;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::{Layout, Ranch};
use tokio::process::Command;

use super::releases;
use crate::lifecycle::LIMIT;
use crate::support::{BINARY, stdout};

/// The list in the directory of a release.
pub const FILE: &str = "interface.txt";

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
    for (release, _) in releases() {
        let released = items(&fs::read_to_string(release.join(FILE)).unwrap());
        assert!(!released.is_empty(), "{} has an empty list", release.display());
        let missing: Vec<_> = released.difference(&present).map(String::as_str).collect();
        assert!(missing.is_empty(), "{} had:\n{}", release.display(), missing.join("\n"));
    }
}
