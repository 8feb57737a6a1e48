//! The bytes of a purged tenant are erased from all files of all nodes.

use std::path::Path;

use ranch_proto::schema::{MetaCommand, meta_command::Action, request};
use ranch_proto::{GroupId, RequestId};

use crate::history::wait_until;
use crate::ranch::{CONVERGED, NODES, Ranch, SOON};

/// An incompressible text.
fn random_text(seed: u64, bytes: usize) -> String {
    let mut random = fastrand::Rng::with_seed(seed);
    (0..bytes).map(|_| random.alphanumeric()).collect()
}

/// Whether a file below a directory has the beginning of a text.
fn contains(dir: &Path, text: &str) -> bool {
    // Files are removed meanwhile.
    std::fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| {
        let has_text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(&text[..24]);
        let path = entry.path();
        !path.ends_with("reserve")
            && (contains(&path, text) || std::fs::read(&path).is_ok_and(has_text))
    })
}

/// One node misses the purge and receives a snapshot. Another one restarts after the purge. Nothing
/// is written afterwards.
#[tokio::test]
async fn purged_texts_are_erased_on_idle_and_restarted_nodes() {
    let mut ranch = Ranch::start("erasure", |config| config.storage.erase_within_s = 4).await;
    let client = ranch.client(NODES[0]);
    let (purged, kept) =
        (client.add_tenant("ann", SOON).await, client.add_tenant("bob", SOON).await);
    let (secrets, text) = ([random_text(1, 100), random_text(2, 20_000)], random_text(3, 20_000));
    for (tenant, text) in [(&purged, &secrets[0]), (&purged, &secrets[1]), (&kept, &text)] {
        client.append(tenant, RequestId::random(), text, SOON).await.expect("it is written");
    }
    let dirs = NODES.map(|node| ranch.data_dir(node));
    let has_secret = |dir: &Path| secrets.iter().any(|secret| contains(dir, secret));
    let are_stored = async || {
        dirs.iter().all(|dir| has_secret(&dir.join("log")) && has_secret(&dir.join("state")))
    };
    wait_until(SOON, are_stored, || "the texts are not in the files".into()).await;

    ranch.kill(NODES[2]).await;
    let request_id = RequestId::random().0.to_vec().into();
    let purge = MetaCommand { request_id, action: Some(Action::PurgeTenant(purged.id.clone())) };
    client
        .call(GroupId::META, request::Body::Meta(Box::new(purge)), SOON)
        .await
        .expect("it is accepted");
    let is_erased = async || !has_secret(&dirs[0].join("log"));
    wait_until(CONVERGED, is_erased, || "the first node's log has a purged text".into()).await;
    ranch.kill(NODES[1]).await;
    for node in [NODES[1], NODES[2]] {
        ranch.start_node(node).await;
    }
    let left = || dirs.iter().filter(|dir| has_secret(dir)).collect::<Vec<_>>();
    wait_until(CONVERGED, async || left().is_empty(), || format!("{:?} have a text", left())).await;
    assert_eq!(ranch.read_identical_text(&kept).await, text);
    ranch.stop().await;
}
