//! A replay of appends with their texts takes little work for each page, however long the scrolls
//! have become.

use ranch_proto::schema::{ChangesReply, ListChanges};
use ranch_proto::sizes::PIECE_BYTES;
use ranch_proto::versions::Feature;

use crate::changes::{PLACES, all_changes};
use crate::costs::apply_all;
use crate::support::*;
use crate::text_rows::with_bytes_read;

fn replay() -> ListChanges {
    ListChanges { every: true, texts: true, ..ListChanges::default() }
}

/// The first page of a replay, and the bytes that it has read from the database.
fn first_page(replica: &Replica) -> (ChangesReply, u64) {
    with_bytes_read(|| replica.reader().changes(TENANT, &replay(), false).unwrap())
}

#[test]
fn a_page_follows_the_appends_to_each_scroll_once() {
    const APPENDS: usize = 3_000;
    let mut replica = Replica::new();
    let letters = ["a", "b"];
    let ops: Vec<_> = (0..APPENDS).map(|n| append(PLACES[n % 2], letters[n % 2])).collect();
    apply_all(&mut replica, ops);
    // The text of one scroll now belongs to an earlier version, and the other scroll's text is in
    // parts.
    replica.op(write(PLACES[0], "other"));
    replica.op(append(PLACES[1], &"c".repeat(PIECE_BYTES - 1_000)));
    let (page, bytes) = first_page(&replica);
    assert!(page.changes.len() > 1_000, "{}", page.changes.len());
    assert!(bytes < 3 << 20, "{bytes}");
    for (n, change) in all_changes(&replica, replay())[..APPENDS].iter().enumerate() {
        assert_eq!(change.text.clone().unwrap(), letters[n % 2].repeat(n / 2 + 1));
    }
}

/// Before cluster version 5, a short version stays a prefix of the long text that follows it.
#[test]
fn a_page_loads_a_limited_number_of_long_texts_for_short_versions() {
    const SCROLLS: usize = 100;
    let mut replica = Replica::new();
    let to_all = |text: &str| -> Vec<_> {
        (0..SCROLLS).map(|n| append(&format!("log/{n}"), text)).collect()
    };
    for op in to_all("first").into_iter().chain(to_all(&"x".repeat(500_000))) {
        replica.run_at(Feature::KeptPrefixes.since() - 1, 1_000, command(vec![op]));
    }
    let (page, bytes) = first_page(&replica);
    assert!(bytes < 25 << 20, "{bytes}");
    assert!(!page.changes.is_empty());
    assert!(page.changes.iter().all(|change| change.text.as_deref() == Some(b"first")));
}
