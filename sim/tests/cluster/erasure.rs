//! The bytes of a purged tenant are erased from all files of all nodes.

use std::path::Path;
use std::time::Duration;

use ranch_proto::config::Config;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::{GroupId, NodeId};

use crate::ranch::{NODES, simulate_with, wait_until};

/// An incompressible text.
fn random_text(bytes: usize) -> String {
    (0..bytes).map(|_| fastrand::alphanumeric()).collect()
}

/// Whether a file below a directory has the beginning of a text.
fn contains(dir: &Path, text: &str) -> bool {
    std::fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| {
        let has_text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(&text[..24]);
        let path = entry.path();
        !path.ends_with("reserve")
            && (contains(&path, text) || std::fs::read(&path).is_ok_and(has_text))
    })
}

/// One node misses the purge and receives a snapshot. Another one restarts after the purge. Nothing
/// is written afterwards.
#[test]
fn purged_texts_are_erased_on_idle_and_restarted_nodes() {
    let erase_soon = |config: &mut Config| config.storage.erase_within_s = 4;
    simulate_with(erase_soon, async |ranch| {
        let (secrets, text) = ([random_text(100), random_text(20_000)], random_text(20_000));
        let purged = ranch.add_tenant("ann", GroupId(1), &secrets[0]).await;
        ranch.call(purged.append(&secrets[1])).await;
        // Only a write to the log causes a flush, so one must follow the apply of the secrets.
        ranch.wait_until_converged().await;
        let kept = ranch.add_tenant("bob", GroupId(1), &text).await;
        // Reading all files takes much longer than simulating a second.
        let wait_for_secret = async |node: NodeId, folder, expected| {
            let dir = ranch.cluster.data_dir(node.into()).join(folder);
            let is_as_expected = async || {
                tokio::time::sleep(Duration::from_secs(1)).await;
                secrets.iter().any(|secret| contains(&dir, secret)) == expected
            };
            wait_until(&format!("{} has a text: {expected}", dir.display()), is_as_expected).await;
        };
        for node in NODES {
            wait_for_secret(node, "log", true).await;
            wait_for_secret(node, "state", true).await;
        }
        ranch.kill(NODES[2]);
        ranch.propose(Action::PurgeTenant(purged.id)).await;
        wait_for_secret(NODES[0], "log", false).await;
        ranch.kill(NODES[1]);
        ranch.start(NODES[1]).await;
        ranch.start(NODES[2]).await;
        for node in NODES {
            wait_for_secret(node, ".", false).await;
        }
        assert_eq!(ranch.converged_text(&kept).await, text);
    });
}
