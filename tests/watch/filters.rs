//! R14: the work for a change does not grow with the number of watchers that it does not concern,
//! and the memory of a window has a limit.

use std::sync::Arc;

use futures_util::FutureExt as _;
use proptest::prelude::*;
use ranch_platform::shares::{Owner, Shares};
use ranch_proto::schema::{Change, ChangeKind, ChangesReply, ScopeRule};
use ranch_proto::scope::Scope;
use ranch_proto::{Coordinate, Pattern};
use ranch_router::change_feeds::{Delivery, Filter, Subscription, Window};

const AMPLE: u64 = 1 << 30;
const PHEXT: &str = "index";

fn scope(rules: &[(&str, &str)]) -> Scope {
    let rule = |&(phext, pattern): &(&str, &str)| ScopeRule {
        phext: phext.to_owned(),
        pattern: Pattern::parse(pattern).unwrap().to_wire(),
        access: 0,
    };
    Scope::of_request(&rules.iter().map(rule).collect::<Vec<_>>()).unwrap()
}

fn subscribe(window: &Window, phext: &str, pattern: &str, scope: Scope) -> Subscription {
    let filter = Filter::of_pattern(phext, Pattern::parse(pattern).unwrap(), scope);
    window.subscribe(&Arc::new(filter))
}

/// Begins to deliver writes of `bytes` to these addresses.
fn begin(window: &Window, memory: &Shares, addresses: &[&str], bytes: usize) -> Delivery {
    let change = |(address, revision): (&&str, u64)| Change {
        revision,
        kind: ChangeKind::ChangeWrite.into(),
        phext: PHEXT.to_owned(),
        coordinate: Coordinate::parse(address).unwrap().to_key().into(),
        text: Some(vec![b'x'; bytes].into()),
        ..Change::default()
    };
    let changes = addresses.iter().zip(window.end() + 1..).map(change).collect();
    let revision = window.end() + addresses.len() as u64;
    let reply = ChangesReply { changes, complete_to: revision, revision, ..Default::default() };
    Delivery::begin(window, reply, memory.clone(), Owner::tenant("will")).unwrap()
}

/// Returns how many filters were tested.
fn deliver(window: &Window, addresses: &[&str], bytes: usize) -> u64 {
    let mut delivery = begin(window, &Shares::new(AMPLE, 0, 1), addresses, bytes);
    assert!(delivery.run(u64::MAX, true).unwrap());
    delivery.tests()
}

fn is_woken(subscription: &Subscription, revision: u64) -> bool {
    subscription.wait(revision).now_or_never().is_some()
}

fn revisions(subscription: &Subscription, after: u64) -> Option<Vec<u64>> {
    Some(subscription.after(after)?.changes.iter().map(|change| change.revision).collect())
}

#[test]
fn a_change_is_tested_only_against_the_filters_that_it_may_concern() {
    let window = Window::new(0, 1_024);
    let of_agent = |number: usize| {
        let folder = format!("agents/{number}/");
        [
            subscribe(&window, "", &folder, Scope::ALL),
            subscribe(&window, "", "*", scope(&[(PHEXT, &folder), ("", "shared/")])),
            subscribe(&window, &format!("diary{number}"), "**/*.md", Scope::ALL),
        ]
    };
    let agents: Vec<_> = (0..1_000).map(of_agent).collect();
    let tests = deliver(&window, &["agents/7/todo.md", "other/todo.md"], 1);
    assert_eq!(tests, 2, "a change is tested against filters that it cannot concern");
    let woken = agents.iter().flatten().filter(|it| is_woken(it, 0));
    assert_eq!(woken.count(), 2);
    assert_eq!(revisions(&agents[7][1], 0).unwrap(), [1]);
    assert_eq!(agents[8][1].after(0).unwrap().complete_to, 2);
}

#[test]
fn equal_filters_are_tested_once() {
    let window = Window::new(0, 1_024);
    let mut watchers: Vec<_> =
        (0..300).map(|_| subscribe(&window, "", "**/*.md", Scope::ALL)).collect();
    assert_eq!(deliver(&window, &["a/b.txt"], 1), 1, "a pattern is tested for each watcher");
    assert!(!watchers.iter().any(|it| is_woken(it, 0)));
    watchers.truncate(1);
    assert_eq!(deliver(&window, &["a/b.md"], 1), 1);
    assert!(is_woken(&watchers[0], 1));
    watchers.clear();
    assert_eq!(deliver(&window, &["a/b.md"], 1), 0);
}

#[test]
fn costly_filters_are_tested_in_slices_and_the_page_appears_at_once() {
    let window = Window::new(0, 1_024);
    let pattern = |number| format!("**/*{number}*");
    let watchers: Vec<_> =
        (0..300).map(|number| subscribe(&window, "", &pattern(number), Scope::ALL)).collect();
    let mut delivery = begin(&window, &Shares::new(AMPLE, 0, 1), &["a/0", "b/0"], 1);
    assert!(!delivery.run(10_000, false).unwrap());
    assert_eq!(delivery.tests(), 0);
    assert!(!delivery.run(10_000, true).unwrap());
    assert_eq!((delivery.tests(), revisions(&watchers[0], 0)), (300, Some(Vec::new())));
    // This watcher has missed the first change of the page.
    let late = subscribe(&window, "", "*", Scope::ALL);
    assert!(delivery.run(10_000, true).unwrap());
    assert_eq!(revisions(&watchers[0], 0).unwrap(), [1, 2]);
    assert!(is_woken(&late, 0) && late.after(0).is_none() && late.after(2).is_some());
}

#[test]
fn only_the_loss_of_its_own_changes_sends_a_watcher_to_the_shard() {
    let window = Window::new(0, 4);
    let [busy, idle] = ["a/", "b/"].map(|folder| subscribe(&window, "", folder, Scope::ALL));
    deliver(&window, &["a/x"; 10], 1);
    assert_eq!((revisions(&busy, 5), revisions(&busy, 6)), (None, Some(vec![7, 8, 9, 10])));
    deliver(&window, &["a/x"], 1 << 20);
    assert_eq!((revisions(&busy, 9), revisions(&busy, 10)), (None, Some(vec![11])));
    assert_eq!(idle.after(0).unwrap().complete_to, 11);
    // A watcher that has read from the shard may be ahead.
    assert_eq!(idle.after(12).unwrap().complete_to, 12);
}

#[test]
fn a_watcher_takes_large_changes_one_by_one() {
    let window = Window::new(0, 1_024);
    let all = subscribe(&window, "", "*", Scope::ALL);
    deliver(&window, &["a/x", "a/y"], 64 << 10);
    assert_eq!((revisions(&all, 0).unwrap(), all.after(0).unwrap().complete_to), (vec![1], 1));
    assert_eq!(revisions(&all, 1).unwrap(), [2]);
}

#[test]
fn a_watcher_is_consistent_only_at_the_end_of_a_page() {
    let window = Window::new(0, 1_024);
    let all = subscribe(&window, "", "*", Scope::ALL);
    for _ in 0..2 {
        deliver(&window, &["a/x", "a/y", "a/z"], 25 << 10);
    }
    let take = |after| all.after(after).map(|it| (it.changes.len(), it.complete_to, it.as_of));
    assert_eq!([take(0), take(2), take(3)], [Some((2, 2, 3)), Some((1, 3, 3)), Some((2, 5, 6))]);
}

#[test]
fn changes_count_as_memory_until_the_last_watcher_has_sent_them() {
    let (window, memory) = (Window::new(0, 1_024), Shares::new(250 << 10, 0, 1));
    let all = subscribe(&window, "", "*", Scope::ALL);
    let write = || assert!(begin(&window, &memory, &["a/x"], 100 << 10).run(0, true).unwrap());
    write();
    let unsent = all.after(0).unwrap().changes[0].event().clone();
    write();
    assert!(is_woken(&all, 1) && all.after(1).is_none());
    assert!((100 << 10..110 << 10).contains(&memory.used()));
    drop(unsent);
    write();
    assert_eq!(revisions(&all, 2).unwrap(), [3]);
    window.drop_until(3);
    assert_eq!(memory.used(), 0);
}

fn any_rule() -> impl Strategy<Value = (&'static str, String)> {
    let words = r"(a|b|07|7|1\.2|a\.b\.c|\*|\*\*|a\*)(/(a|b|7|\*|\*\*)){0,2}/?";
    let is_valid = |text: &String| Pattern::parse(text).is_ok();
    (prop::sample::select(vec!["", PHEXT, "other"]), words.prop_filter("a pattern", is_valid))
}

proptest! {
    #[test]
    fn the_index_finds_what_a_test_of_each_filter_finds(
        filters in prop::collection::vec((any_rule(), prop::collection::vec(any_rule(), 0..3)), 20),
        addresses in prop::collection::vec(
            r"\./(a|ab|b|07|7|1\.2|a\.b\.c)(/(a|b|7)){0,3}|(1\.2|7\.1|a\.b)\.3/7\.1\.1/1\.1\.1",
            20,
        ),
    ) {
        let window = Window::new(0, 1_024);
        let mut watchers = Vec::new();
        for ((phext, pattern), rules) in &filters {
            let rules: Vec<_> = rules.iter().map(|(phext, text)| (*phext, text.as_str())).collect();
            let (scope, parsed) = (scope(&rules), Pattern::parse(pattern).unwrap());
            let selected = (1..).zip(&addresses).filter(|(_, address)| {
                let at = Coordinate::parse(address).unwrap();
                *phext != "other" && parsed.matches(&at) && scope.contains(PHEXT, &at.to_key())
            });
            let expected: Vec<u64> = selected.map(|(revision, _)| revision).collect();
            watchers.push((subscribe(&window, phext, pattern, scope), expected));
        }
        deliver(&window, &addresses.iter().map(String::as_str).collect::<Vec<_>>(), 1);
        for (subscription, expected) in watchers {
            prop_assert_eq!(is_woken(&subscription, 0), !expected.is_empty());
            prop_assert_eq!(revisions(&subscription, 0), Some(expected));
        }
    }
}
