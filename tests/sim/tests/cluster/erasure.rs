//! The bytes of purged tenants and erased versions disappear from all files of all nodes.

use std::path::Path;
use std::time::Duration;

use http::Method;
use ranch_config::Config;
use ranch_proto::limit::Limit;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::{GroupId, NodeId};
use ranch_sim::cluster::Host;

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
        ranch.restart(NODES[1]).await;
        ranch.start(NODES[2]).await;
        for node in NODES {
            wait_for_secret(node, ".", false).await;
        }
        assert_eq!(ranch.converged_text(&kept).await, text);
    });
}

/// The parts of a write arrive once more, after their text was erased and before they expire.
#[test]
fn late_copies_of_an_upload_do_not_bring_an_erased_text_back() {
    let erase_soon = |config: &mut Config| config.storage.erase_within_s = 4;
    simulate_with(erase_soon, async |ranch| {
        ranch.cluster.set_limit(Limit::CommandBytes, 2_000);
        let (tenant, _) = ranch.first_tenant().await;
        let (mut admin, secret) = (ranch.start_router().await, random_text(6_000));
        for (method, verb, body) in [
            (Method::PUT, "write", secret.clone()),
            (Method::DELETE, "delete", String::new()),
            (Method::DELETE, "history", String::new()),
        ] {
            let path = format!("/api/v2/{verb}/password?p=notes&tenant={}", tenant.id);
            let response = admin.send(method, &path, &[], body).await.unwrap();
            assert_eq!(response.status, 200, "{}", response.text());
        }
        for node in NODES {
            ranch.cluster.duplicate(Host::Router(1), node.into());
        }
        // Longer than an idle upload lasts.
        tokio::time::sleep(Duration::from_secs(90)).await;
        for node in NODES {
            assert!(!contains(&ranch.cluster.data_dir(node.into()), &secret), "node {node}");
        }
    });
}
