//! Reads whose work must not grow with the phext, the log or the tenant. Work is the number of
//! bytes that a read gets from the database. Each reply is compared with that of a full scan.

use std::collections::BTreeMap;

use bytes::Bytes;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::phext::delimiters_between;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::measure_phext::Subject;
use ranch_proto::schema::{
    Change, ListChanges, MeasurePhext, MeasureProgress, Op, PhextSize, ScanScrolls, read_reply,
    read_request,
};
use rocksdb::perf::PerfMetric;

use crate::changes::text_at;
use crate::small_questions;
use crate::support::*;

/// The approximate size of a header row.
const ROW_BYTES: u64 = 64;

pub fn work(read: impl FnOnce()) -> u64 {
    let context = count_work();
    read();
    // Without statistics, `RocksDB` counts the bytes of lookups and seeks, but not those of steps.
    let steps = context.metric(PerfMetric::NextOnMemtableCount);
    let bytes =
        context.metric(PerfMetric::GetReadBytes) + context.metric(PerfMetric::IterReadBytes);
    bytes + steps * ROW_BYTES
}

pub fn apply_all(replica: &mut Replica, ops: impl IntoIterator<Item = Op>) {
    for some in ops.into_iter().collect::<Vec<_>>().chunks(500) {
        replica.run(1_000, command(some.to_vec()));
    }
}

/// A generator of numbers below a limit, which are the same in each run.
pub fn numbers() -> impl FnMut(u64) -> u64 {
    let mut state = 1_u64;
    move |limit| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % limit
    }
}

fn measuring(subject: Subject, prefix: &[u32]) -> MeasurePhext {
    let (phext, subject) = (PHEXT.to_owned(), subject.into());
    MeasurePhext { phext, subject, prefix: prefix.to_vec(), progress: None }
}

fn measure(replica: &Replica, scope: &[&str], request: MeasurePhext) -> PhextSize {
    let reply = replica.answer_within(scope, read_request::Kind::Measure(request));
    let read_reply::Kind::Size(size) = reply else { panic!("{reply:?}") };
    size
}

/// The coordinates and lengths of all scrolls.
fn scan(replica: &Replica, scope: &[&str]) -> Vec<(Coordinate, u64)> {
    let scrolls = small_questions::scan(replica, scope, ScanScrolls::default());
    scrolls.iter().map(|it| (Coordinate::from_key(&it.coordinate).unwrap(), it.length)).collect()
}

fn sum(scrolls: &[(Coordinate, u64)]) -> MeasureProgress {
    let (mut sum, mut at) = (MeasureProgress::default(), [1; 9]);
    for (coordinate, length) in scrolls {
        let next = coordinate.numeric().unwrap_or(at);
        sum.scrolls += 1;
        sum.text_bytes += length;
        sum.delimiters += delimiters_between(at, next);
        (at, sum.after) = (next, coordinate.to_key().into());
    }
    MeasureProgress { last: at.to_vec(), ..sum }
}

fn assert_sizes(replica: &Replica) {
    for scope in [&[][..], &["2", "notes/"], &["*/*/*.2"]] {
        let scrolls = scan(replica, scope);
        let all = sum(&scrolls);
        // A request can continue at any scroll, also one that another replica has reached.
        for progress in [None, Some(sum(&scrolls[..scrolls.len() / 3]))] {
            let continued = MeasurePhext { progress, ..measuring(Subject::Text, &[]) };
            let size = measure(replica, scope, continued);
            let expected = (all.scrolls, all.text_bytes + all.delimiters);
            assert_eq!((size.scrolls, size.bytes), expected, "{scope:?}");
        }
        for prefix in [&[][..], &[2], &[1, 1, 1, 1, 1, 1, 1, 2], &[9]] {
            let mut below = scrolls.clone();
            below.retain(|(at, _)| at.numeric().is_some_and(|at| at.starts_with(prefix)));
            let size = measure(replica, scope, measuring(Subject::Numeric, prefix));
            let expected = sum(&below);
            let expected = (expected.scrolls, expected.text_bytes);
            assert_eq!((size.scrolls, size.bytes), expected, "{scope:?} {prefix:?}");
        }
    }
}

#[test]
fn sizes_equal_those_of_a_scan_after_any_changes() {
    let (mut replica, mut below) = (Replica::new(), numbers());
    let mut random_op = move || {
        let place = match below(4) {
            0 => format!("notes/{}", below(400)),
            1 => format!("{}.1.1/1.1.1/{}.1.{}", 1 + below(2), 1 + below(300), 1 + below(2)),
            _ => format!("{}.1.1/1.1.1/1.{}.{}", 1 + below(2), 1 + below(4), 1 + below(200)),
        };
        let text = "x".repeat(1 + below(9) as usize);
        match below(8) {
            0 | 1 => delete(&place),
            2 => append(&place, &text),
            3 => in_phext("other", write(&place, &text)),
            _ => write(&place, &text),
        }
    };
    for changes in [0, 1, 4_000, 1, 1, 2, 5, 0, 30, 300, 1, 3] {
        apply_all(&mut replica, (0..changes).map(|_| random_op()));
        assert_sizes(&replica);
    }
    // The journal no longer has this change.
    let deletion = command(vec![delete(&scan(&replica, &[])[700].0.to_string())]);
    replica.run(1_000, deletion.dropping_history());
    assert_sizes(&replica);
    let named = scan(&replica, &["notes/"]).into_iter().map(|(at, _)| delete(&at.to_string()));
    apply_all(&mut replica, named);
    assert_sizes(&replica);
}

#[test]
fn a_size_after_a_write_takes_little_work_at_any_size() {
    let place = |number: u32| format!("1.1.1/1.1.1/{}.1.1", number + 1);
    let [small, large] = [1_000, 10_000].map(|scrolls| {
        let mut replica = Replica::new();
        apply_all(&mut replica, (0..scrolls).map(|number| write(&place(number), "text")));
        replica.op(write("notes/todo", "named"));
        let both = |replica: &Replica| {
            for subject in [Subject::Text, Subject::Numeric] {
                assert!(measure(replica, &[], measuring(subject, &[])).scrolls >= scrolls.into());
            }
        };
        both(&replica);
        let unchanged = work(|| both(&replica));
        assert!(unchanged < 1_000, "{unchanged}");
        replica.op(write(&place(300), "changed"));
        work(|| both(&replica))
    });
    assert!(large < 2 * small, "{large} against {small}");
}

#[test]
fn the_first_size_of_long_sections_skips_most_scrolls() {
    let mut replica = Replica::new();
    let place = |number: u32| format!("1.1.1/1.1.1/1.{}.{}", number / 500 + 1, number % 500 + 1);
    apply_all(&mut replica, (0..5_000).map(|number| write(&place(number), "text")));
    let all = work(|| drop(scan(&replica, &[])));
    let first = |subject| work(|| drop(measure(&replica, &[], measuring(subject, &[]))));
    let (text, numeric) = (first(Subject::Text), first(Subject::Numeric));
    assert!(text < all / 20 && numeric < 1_000, "{text} and {numeric} of {all}");
}

#[test]
fn the_version_changes_with_the_phext_and_the_scope_but_not_with_other_phexts() {
    let mut replica = Replica::new();
    let version = |replica: &Replica, scope: &[&str]| {
        measure(replica, scope, measuring(Subject::Version, &[])).version
    };
    assert!(version(&replica, &[]).is_empty());
    let mut seen = Vec::new();
    let mut assert_new = |version| {
        assert!(!seen.contains(&version), "version {} is not new", seen.len());
        seen.push(version);
    };
    replica.run(1_000, command(vec![write("a", "1"), write("b", "1")]));
    let first = version(&replica, &[]);
    replica.op(in_phext("other", write("a", "1")));
    assert_eq!(version(&replica, &[]), first);
    assert_new(first);
    assert_new(version(&replica, &["a"]));
    // A new leader may not know the cluster version yet.
    for entry_version in [4, 2] {
        let mut entry = entry(1_000, vec![command(vec![write("1.1.1/1.1.1/1.1.1", "2")])]);
        entry.version = entry_version;
        replica.apply(&[entry]);
        assert_new(version(&replica, &[]));
    }
    replica.run(1_000, purge(0));
    let again = command(vec![write("a", "3"), write("b", "3")]);
    replica.run(1_000, of(1, again));
    assert_new(version(&replica, &[]));
}

/// Appends a line of 100 bytes at each of these times.
fn log(times: impl Iterator<Item = u64>) -> Replica {
    let mut replica = Replica::new();
    let line = |ms| entry(ms, vec![command(vec![append("log", &"x".repeat(100))])]);
    replica.apply(&times.map(line).collect::<Vec<_>>());
    replica
}

fn lines_at(replica: &Replica, at: At) -> usize {
    text_at(replica, &key("log").into(), at).map_or(0, |text| text.len() / 100)
}

#[test]
fn an_old_version_takes_the_same_work_in_a_long_log() {
    let [short, long] = [300, 3_000].map(|lines| {
        let replica = log((1..=lines).map(|line| 1_000 + 10 * line));
        for line in [0, 1, 40, 41, 42, lines / 2, lines - 1, lines] {
            for at in [At::TimeMs(1_000 + 10 * line), At::TimeMs(1_009 + 10 * line)] {
                assert_eq!(lines_at(&replica, at), line as usize);
            }
        }
        let read = |at| work(|| assert_eq!(lines_at(&replica, at), 10));
        read(At::Revision(10)) + read(At::TimeMs(1_100))
    });
    assert!(long < short * 3 / 2, "{long} against {short}");
}

#[test]
fn a_time_finds_the_versions_after_a_clock_that_was_ahead() {
    let replica = log((9_000..9_100).chain(1_001..=1_010));
    for line in 1..=10 {
        assert_eq!(lines_at(&replica, At::TimeMs(1_000 + line)), 100 + line as usize);
    }
}

/// All pages of changes up to `list.as_of`, or up to the last revision.
fn changes(replica: &Replica, scope: &[&str], mut list: ListChanges) -> Vec<Change> {
    let mut changes = Vec::new();
    loop {
        let reply = replica.answer_within(scope, read_request::Kind::Changes(list.clone()));
        let read_reply::Kind::Changes(mut page) = reply else { panic!("{reply:?}") };
        assert!(!page.too_old);
        changes.append(&mut page.changes);
        if page.complete_to >= page.as_of {
            return changes;
        }
        if list.after == 0 {
            list.deletions_after = page.as_of;
        }
        list.after = page.complete_to;
    }
}

#[test]
fn the_changes_of_a_phext_are_those_among_all_changes() {
    let (mut replica, mut below) = (Replica::new(), numbers());
    let ops = (0..1_500).map(|number| {
        let place = format!("{}/{}", ["a", "b"][below(2) as usize], below(5));
        match below(90) {
            0 => delete(&place),
            1 => append(&place, "more"),
            2 => write(&place, &format!("text {number}")),
            _ => in_phext("other", write(&format!("a/{number}"), "x")),
        }
    });
    apply_all(&mut replica, ops);
    for case in 0..96 {
        let is = |bit: u32| (case >> bit) & 1 == 1;
        let list = ListChanges {
            after: [0, 1, 600][case >> 5],
            as_of: if is(0) { 1_100 } else { 0 },
            every: is(1),
            texts: is(2),
            pattern: if is(3) { "a/".into() } else { String::new() },
            ..ListChanges::default()
        };
        let scope = if is(4) { &["a/1", "b/"][..] } else { &[] };
        let mut expected = changes(&replica, scope, list.clone());
        expected.retain(|change| change.phext == PHEXT);
        for limit in [0, 3] {
            let list = ListChanges { phext: PHEXT.into(), limit, ..list.clone() };
            assert_eq!(changes(&replica, scope, list.clone()), expected, "{list:?} {scope:?}");
        }
    }
}

#[test]
fn the_changes_of_a_small_phext_take_the_same_work_in_a_large_tenant() {
    let [small, large] = [1_000, 10_000].map(|scrolls| {
        let mut replica = Replica::new();
        let others =
            (0..scrolls).map(|number| in_phext("other", write(&format!("a/{number}"), "x")));
        replica.op(write("first", "1"));
        apply_all(&mut replica, others);
        apply_all(&mut replica, [write("second", "2"), write("third", "3"), delete("first")]);
        [(0, false, 2), (1, false, 3), (0, true, 4)].map(|(after, every, expected)| {
            let list = ListChanges { phext: PHEXT.into(), after, every, ..ListChanges::default() };
            work(|| assert_eq!(changes(&replica, &[], list).len(), expected))
        })
    });
    for (small, large) in small.into_iter().zip(large) {
        assert!(large < small * 3 / 2, "{large} against {small}");
    }
}

/// The revisions of the last `count` changes, from pages that are read backwards.
fn latest(replica: &Replica, scope: &[&str], mut list: ListChanges, count: usize) -> Vec<u64> {
    let mut found = Vec::new();
    list.latest_until = u64::MAX;
    while list.latest_until > 0 && found.len() < count {
        let reply = replica.answer_within(scope, read_request::Kind::Changes(list.clone()));
        let read_reply::Kind::Changes(page) = reply else { panic!("{reply:?}") };
        found.splice(..0, page.changes.iter().map(|change| change.revision));
        list.latest_until = page.omitted_until;
    }
    found
}

#[test]
fn both_directions_list_the_last_change_of_each_scroll() {
    // The history of the second tenant has dropped most changes.
    for is_dropped in [false, true] {
        let (mut replica, mut below, mut newest) = (Replica::new(), numbers(), BTreeMap::new());
        for number in 0..1_500 {
            let place = format!("{}/{}", ["a", "b"][below(2) as usize], below(9));
            let (phext, op) = match below(40) {
                0 => (PHEXT, delete(&place)),
                1 => (PHEXT, write(&place, &format!("text {number}"))),
                2 => ("other", write(&place, "x")),
                _ => ("other", append("log", "more")),
            };
            let (scroll, is_deletion) = ((phext, op.coordinate.clone()), op.text.is_empty());
            let drop_history = is_dropped && (1_200..1_300).contains(&number);
            let mut command = command(vec![in_phext(phext, op)]);
            command.policy.drop_history = drop_history;
            let result = &replica.run(1_000, command).results[0];
            if !is_deletion || result.bytes > 0 {
                newest.insert(scroll, result.revision);
            }
        }
        for case in 0..16 {
            let is = |bit: u32| (case >> bit) & 1 == 1;
            let (phext, pattern) = (if is(0) { PHEXT } else { "" }, if is(1) { "a/" } else { "" });
            let scope = if is(2) { &["a/"][..] } else { &[] };
            let is_selected = |(name, key): &(&str, Bytes)| {
                let is_below = Coordinate::from_key(key).unwrap().name().starts_with("a/");
                (!is(0) || *name == PHEXT) && (is_below || !(is(1) || is(2)))
            };
            let selected = newest.iter().filter(|(scroll, _)| is_selected(scroll));
            let mut expected: Vec<_> = selected.map(|(_, revision)| *revision).collect();
            expected.sort_unstable();
            let (phext, pattern, limit) = (phext.into(), pattern.into(), u32::from(is(3)) * 3);
            let list = ListChanges { phext, pattern, limit, deletions_after: 1, ..<_>::default() };
            assert_eq!(latest(&replica, scope, list.clone(), usize::MAX), expected, "{list:?}");
            let forwards = changes(&replica, scope, ListChanges { limit: 0, ..list });
            assert!(forwards.iter().map(|change| change.revision).eq(expected), "{case}");
        }
    }
}

#[test]
fn recent_changes_take_the_same_work_in_a_long_history() {
    let [short, long] = [1_000, 10_000].map(|count| {
        let mut replica = Replica::new();
        apply_all(&mut replica, [write("notes/a", "1"), write("notes/b", "2"), delete("notes/b")]);
        apply_all(&mut replica, (0..count).map(|_| append("log", "more")));
        let list = ListChanges { limit: 50, deletions_after: 1, ..ListChanges::default() };
        let measured = |replica: &Replica, list: &ListChanges, expected| {
            work(|| assert_eq!(latest(replica, &[], list.clone(), 50).len(), expected))
        };
        let forwards = work(|| assert_eq!(changes(&replica, &[], list.clone()).len(), 3));
        let backwards = measured(&replica, &list, 3);
        apply_all(&mut replica, (0..count).map(|number| write(&format!("b/{number}"), "x")));
        let notes = ListChanges { pattern: "notes/".into(), ..list.clone() };
        [forwards, backwards, measured(&replica, &list, 50), measured(&replica, &notes, 2)]
    });
    assert!(short.iter().zip(long).all(|(short, long)| long < short * 3 / 2), "{long:?} {short:?}");
}
