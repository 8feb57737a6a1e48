//! Differences, counts of folders and lookups of links: their work follows their result, and
//! neither the journal, a cache nor an index changes it.

use std::collections::BTreeMap;

use ranch_markdown::links::{Format, keys};
use ranch_proto::Coordinate;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::read_reply::Kind as Reply;
use ranch_proto::schema::read_request::Kind as Ask;
use ranch_proto::schema::{CountScrolls, ListDifferences, Op, ScanScrolls, Scroll, ScrollCount};
use ranch_proto::scroll_counts::{CountedScroll, ScrollCounter};

use crate::costs::{apply_all, numbers, work};
use crate::support::*;

const SCOPES: [&[&str]; 2] = [&[], &["f1/", "**/n7.md"]];

pub fn scan(replica: &Replica, scope: &[&str], scan: ScanScrolls) -> Vec<Scroll> {
    let (mut scan, mut scrolls) = (ScanScrolls { phext: PHEXT.into(), ..scan }, Vec::new());
    loop {
        let Reply::Scan(page) = replica.answer_within(scope, Ask::Scan(scan.clone())) else {
            panic!()
        };
        scrolls.extend(page.scrolls);
        if !page.more {
            return scrolls;
        }
        scan.after = page.next_after;
    }
}

/// The counts of all pages. Adjacent counts of one group are summed.
fn counts(replica: &Replica, scope: &[&str], pattern: &str, limit: u32) -> Vec<ScrollCount> {
    let (phext, pattern) = (PHEXT.into(), Pattern::parse(pattern).unwrap().to_wire());
    let mut request = CountScrolls { phext, pattern, components: 3, limit, ..Default::default() };
    let mut all: Vec<ScrollCount> = Vec::new();
    loop {
        let Reply::Counts(page) = replica.answer_within(scope, Ask::Counts(request.clone())) else {
            panic!()
        };
        assert!(limit == 0 || page.counts.len() <= limit as usize);
        for mut count in page.counts {
            if let Some(before) = all.pop_if(|last| last.name == count.name) {
                count.scrolls += before.scrolls;
                count.bytes += before.bytes;
                count.revision = count.revision.max(before.revision);
            }
            all.push(count);
        }
        if !page.more {
            return all;
        }
        request.after = page.next_after;
    }
}

/// The encoded coordinates of the scrolls that differ.
fn differences(replica: &Replica, scope: &[&str], (at, until): (u64, u64)) -> Vec<Vec<u8>> {
    let mut list =
        ListDifferences { phext: PHEXT.into(), at, until, limit: 50, ..Default::default() };
    let mut found = Vec::new();
    loop {
        let Reply::Differences(page) = replica.answer_within(scope, Ask::Differences(list.clone()))
        else {
            panic!()
        };
        found.extend(page.differences.iter().map(|it| it.coordinate.to_vec()));
        if page.next.is_empty() {
            return found;
        }
        list.after = page.next;
    }
}

/// The keys of a note with a link to each of these names, and those of the names.
fn keys_of(names: &[&str]) -> Vec<u32> {
    let of_name = |name: &&str| {
        let of_link = keys::of_text(Format::Note, &format!("[[{name}]]"));
        [of_link, keys::of_address(&Coordinate::parse(name).unwrap())].concat()
    };
    names.iter().flat_map(of_name).collect()
}

/// Changes of notes in a few large folders, of many at the top, and of another phext.
fn random_ops() -> impl FnMut() -> Op {
    let mut below = numbers();
    move || {
        let place = match below(9) {
            0 => format!("n{}.md", below(60)),
            1 => format!("{}.1.1/1.1.1/1.1.{}", 1 + below(2), 1 + below(90)),
            _ => format!("f{}/g{}/n{}.md", below(3), below(3), below(150)),
        };
        let text = format!("[[n{}]] ", below(12));
        match below(8) {
            0 | 1 => delete(&place),
            2 => append(&place, &text),
            3 => in_phext("other", write(&place, &text)),
            _ => write(&place, &text),
        }
    }
}

const CHANGES: [usize; 11] = [0, 1, 3_000, 1, 2, 0, 30, 300, 1, 70, 3];

fn assert_counts(replica: &Replica) {
    for (scope, pattern) in SCOPES.into_iter().flat_map(|it| [(it, "*"), (it, "f1/")]) {
        let parsed = Pattern::parse(pattern).unwrap();
        let mut counter = ScrollCounter::new(&parsed, 3);
        let request = ScanScrolls { pattern: parsed.to_wire(), ..ScanScrolls::default() };
        for Scroll { coordinate, length, revision, modified_ms, .. } in
            scan(replica, scope, request)
        {
            counter.add(&coordinate, CountedScroll { length, revision, modified_ms }).unwrap();
        }
        let expected = counter.finish();
        for limit in [3, 0] {
            assert_eq!(counts(replica, scope, pattern, limit), expected, "{scope:?} {pattern}");
        }
    }
}

#[test]
fn counts_equal_those_of_a_scan_after_any_changes() {
    let (mut replica, mut random_op) = (Replica::new(), random_ops());
    for changes in CHANGES {
        apply_all(&mut replica, (0..changes).map(|_| random_op()));
        assert_counts(&replica);
    }
    // The journal no longer has this change.
    let deletion = command(vec![write("f1/new", "x"), delete("f1/new"), write("f1/other", "x")]);
    replica.run(1_000, deletion.dropping_history());
    assert_counts(&replica);
    replica.run(1_000, purge(0));
    replica.run(1_000, of(1, command(vec![write("f1/a", "again")])));
    assert_counts(&replica);
}

#[test]
fn differences_equal_those_of_two_scans() {
    let (mut replica, mut random_op, mut states) = (Replica::new(), random_ops(), Vec::new());
    for changes in CHANGES {
        apply_all(&mut replica, (0..changes).map(|_| random_op()));
        let texts = SCOPES.map(|scope| {
            let all = scan(&replica, scope, ScanScrolls { texts: true, ..ScanScrolls::default() });
            all.into_iter().map(|it| (it.coordinate.to_vec(), it.text)).collect::<BTreeMap<_, _>>()
        });
        states.push((replica.usage().revision, texts));
    }
    for (first, second) in [(1, 2), (2, 3), (2, 6), (4, 5), (7, 6), (3, 10), (8, 9), (9, 10)] {
        let ((at, before), (until, after)) = (&states[first], &states[second]);
        for (scope, (before, after)) in SCOPES.into_iter().zip(before.iter().zip(after)) {
            let mut expected: Vec<_> = before.keys().chain(after.keys()).cloned().collect();
            expected.retain(|key| before.get(key) != after.get(key));
            expected.sort();
            expected.dedup();
            assert_eq!(differences(&replica, scope, (*at, *until)), expected, "{at} to {until}");
        }
    }
}

#[test]
fn link_keys_select_the_same_scrolls_with_and_without_an_index() {
    let (mut replicas, mut random_op) = ([Replica::new(), Replica::new()], random_ops());
    let link_keys = [keys_of(&["n3.md", "n7.md"]), vec![keys::ALWAYS]].concat();
    let long = format!("{} [[n3]]", "hay ".repeat(100_000));
    let special = ["a/All.base", "a/.obsidian/app.json", "f1/1.md", "f1/2.md", "f1/3.txt"];
    for replica in &mut replicas {
        for path in special {
            replica.op(write(path, &long));
        }
    }
    for changes in CHANGES {
        let mut ops: Vec<_> = (0..changes).map(|_| random_op()).collect();
        ops.extend(["f1/2.md", "f1/3.txt"].map(|path| append(path, " hay")));
        for replica in &mut replicas {
            apply_all(replica, ops.clone());
        }
        for scope in SCOPES {
            let mut expected =
                scan(&replicas[0], scope, ScanScrolls { texts: true, ..Default::default() });
            expected.retain(|it| {
                let name = Coordinate::from_key(&it.coordinate).unwrap().to_string();
                let text = str::from_utf8(it.text.as_ref().unwrap()).unwrap();
                let has_link = text.contains("[[n3]]") || text.contains("[[n7]]");
                let is_named = matches!(name.rsplit('/').next(), Some("n3.md" | "n7.md"));
                (has_link && name != "f1/3.txt") || is_named
            });
            let facts = |all: Vec<Scroll>| -> Vec<_> {
                all.into_iter().map(|it| (it.coordinate, it.revision, it.length)).collect()
            };
            let expected = facts(expected);
            for replica in &replicas {
                let request = ScanScrolls { link_keys: link_keys.clone(), ..Default::default() };
                assert_eq!(facts(scan(replica, scope, request)), expected);
            }
        }
        replicas[1].reader().maintain_search_index(TENANT);
    }
    assert_eq!(replicas.each_ref().map(|it| it.store().search_index_count()), [0, 1]);
}

#[test]
fn ten_times_the_notes_take_the_same_work_after_a_write() {
    let [small, large] = [1_200, 12_000].map(|notes| {
        let mut replica = Replica::new();
        let note = |number: usize| {
            let text = format!("[[n{}]] {}", number / 10, "hay ".repeat(220));
            write(&format!("f{}/n{number}.md", number % 3), &text)
        };
        apply_all(&mut replica, (0..notes).map(note));
        replica.reader().maintain_search_index(TENANT);
        counts(&replica, &[], "*", 0);
        let before = replica.usage().revision;
        replica.op(write("f1/n100.md", "changed"));
        let links = ScanScrolls { link_keys: keys_of(&["n5.md"]), ..ScanScrolls::default() };
        [
            work(|| assert_eq!(differences(&replica, &[], (before, before + 1)).len(), 1)),
            work(|| assert_eq!(counts(&replica, &[], "*", 0).len(), 3)),
            work(|| assert_eq!(scan(&replica, &[], links).len(), 11)),
        ]
    });
    for (small, large) in small.into_iter().zip(large) {
        assert!(large < 2 * small, "{large} against {small}");
    }
}
