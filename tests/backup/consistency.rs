//! Consistency of a backup that was taken while clients wrote.

use std::collections::BTreeMap;
use std::ops::Range;

use ranch_chaos::Ranch;
use ranch_chaos::history::{Action, Operation, Outcome};
use ranch_chaos::token;
use ranch_chaos::workload::PHEXT;

use crate::backup::LIMIT;

/// Revision of an acknowledged write.
fn acked(operation: &Operation) -> Option<u64> {
    match operation.outcome {
        Outcome::Acked { revision } => Some(revision),
        _ => None,
    }
}

/// R1: asserts that a restored tenant equals its state at one moment during the backup, according
/// to the history of its load: each scroll has all writes until then and none after. These include
/// all writes that were acknowledged before the backup began, and none that began after its end.
/// `taken` is the time of the backup on the clock of the history. `moment` is the tenant's
/// revision in the backup.
pub async fn check_one_moment(
    ranch: &Ranch,
    key: &str,
    history: &[Operation],
    taken: Range<u64>,
    moment: u64,
) {
    let is_unknown = |one: &&Operation| matches!(one.outcome, Outcome::Unknown { .. });
    assert_eq!(history.iter().find(is_unknown), None, "the outcome of every write is known");
    let mut client = ranch.client(Some(key)).with_limit(LIMIT);
    let has_returned = |one: &&Operation| one.returned_us.is_some_and(|at_us| at_us < taken.start);
    let before = history.iter().filter(has_returned).filter_map(acked).max();
    let after = history.iter().filter(|one| one.invoked_us > taken.end).filter_map(acked).min();
    let (before, after) = (before.expect("writes before"), after.expect("writes after"));
    println!("the backup is as of revision {moment}, between {before} and {after}");
    assert!((before..after).contains(&moment), "{before}, {moment}, {after}");

    let mut scrolls: BTreeMap<&str, BTreeMap<u64, &Action>> = BTreeMap::new();
    for one in history.iter().filter(|one| one.action.is_about_a_scroll()) {
        let writes = scrolls.entry(&one.scroll).or_default();
        writes.extend(acked(one).filter(|at| *at <= moment).map(|at| (at, &one.action)));
    }
    for (scroll, writes) in scrolls {
        let (revision, text) = replay(&writes);
        let read = client.read(PHEXT, scroll).await.unwrap();
        let Some(revision) = revision else {
            assert_eq!(read.status, 404, "{scroll}: {}", read.text());
            continue;
        };
        assert_eq!((read.status, read.etag()), (200, Some(revision)), "{scroll}: {writes:?}");
        assert_eq!(read.text(), text, "{scroll} at {revision}");
    }
}

/// Revision and text of a scroll after `writes`.
fn replay(writes: &BTreeMap<u64, &Action>) -> (Option<u64>, String) {
    let (mut revision, mut text) = (None, String::new());
    for (at, action) in writes {
        if action.replaces() {
            text.clear();
        }
        text.push_str(&action.token().map_or_default(token::line));
        revision = action.token().map(|_| *at);
    }
    (revision, text)
}
