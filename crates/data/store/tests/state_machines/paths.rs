//! Paths: each has a scroll of its own, also where earlier versions stored several in one place.

use std::collections::BTreeMap;

use proptest::prelude::*;
use ranch_proto::Coordinate;
use ranch_proto::schema::{
    GetMany, GetPart, GetScroll, Op, OpStatus, ScanScrolls, ShardEntry, op::Kind, read_reply,
    read_request,
};
use ranch_proto::versions::Feature;

use crate::support::*;

const BEFORE: u32 = Feature::ExactPaths.since() - 1;

/// An entry as a leader without exact paths proposes it.
fn old_entry(ops: Vec<Op>) -> ShardEntry {
    let old = |op: Op| {
        let coordinate = Coordinate::from_key(&op.coordinate).unwrap();
        let coordinate = coordinate.to_legacy().unwrap().to_key().into();
        Op { coordinate, ..op }
    };
    let ops = ops.into_iter().map(old).collect();
    ShardEntry { version: BEFORE, ..entry(500, vec![command(ops)]) }
}

fn with_legacy_paths(scrolls: &[(&str, &str)]) -> Replica {
    let mut replica = Replica::new();
    let writes = scrolls.iter().map(|(path, text)| write(path, text)).collect();
    replica.apply(&[old_entry(writes)]);
    replica
}

fn usage(replica: &Replica) -> (u64, u64) {
    let usage = replica.usage();
    (usage.scrolls, usage.storage_bytes)
}

fn listed(replica: &Replica, pattern: &str) -> Vec<String> {
    let scan = ScanScrolls { phext: PHEXT.into(), pattern: pattern.into(), ..Default::default() };
    let found = replica.reader().scan(TENANT, &scan).unwrap().scrolls;
    found.iter().map(|s| Coordinate::from_key(&s.coordinate).unwrap().to_string()).collect()
}

#[test]
fn new_paths_do_not_share_scrolls() {
    let mut replica = Replica::new();
    replica.op(write("issue/7", "seven"));
    for other in ["issue/7/1", "issue/07", "issue;7", "issue/7/1/1"] {
        assert_eq!(replica.text(other), None, "{other}");
        assert_eq!(replica.op(read(other)), ok(0, 0), "{other}");
        assert_eq!(replica.op(delete(other)).bytes, 0, "{other}");
        replica.op(append(other, other));
    }
    assert_eq!(replica.text("issue/7").as_deref(), Some("seven"));
    assert_eq!(replica.text("issue/7/1").as_deref(), Some("issue/7/1"));
    assert_eq!(usage(&replica).0, 5);
}

#[test]
fn arms_with_semicolons_read_their_coordinate_until_the_path_has_a_scroll() {
    const ARMS: &str = "1.1;notes.todo.1;1.1.1";
    let mut replica = Replica::new();
    replica.op(write("notes/todo", "hay"));
    for alias in [ARMS, "1.1/notes.todo.1;1.1.1", "1.1%3Bnotes.todo.1%3B1.1.1"] {
        assert_eq!(replica.text(alias).as_deref(), Some("hay"), "{alias}");
    }
    assert_eq!(replica.text("1.1;notes.todo;1"), None);
    replica.op(write(ARMS, "own"));
    assert_eq!(replica.text(ARMS).as_deref(), Some("own"));
    assert_eq!(replica.op(delete(ARMS)).bytes, 3);
    assert_eq!(replica.op(delete(ARMS)).bytes, 0);
    assert_eq!(replica.text("notes/todo").as_deref(), Some("hay"));
}

#[test]
fn scrolls_of_earlier_versions_are_found_by_the_path_that_stored_them() {
    let replica = with_legacy_paths(&[("issue/7/1", "seven"), ("log/2026/01/02", "day")]);
    for path in ["issue/7/1", "issue/7", "issue/007"] {
        assert_eq!(replica.text(path).as_deref(), Some("seven"), "{path}");
    }
    let get = |path: &str| GetScroll { phext: PHEXT.into(), coordinate: key(path).into() };
    let ask = |kind| replica.answer(kind);
    let read_reply::Kind::Get(got) = ask(read_request::Kind::Get(get("log/2026/01/02"))) else {
        panic!("not a scroll")
    };
    let scroll = got.scroll.unwrap();
    assert_eq!(scroll.text.as_deref(), Some(&b"day"[..]));
    assert_eq!(scroll.coordinate, key("log/2026/01/02"));
    let many = GetMany { scrolls: vec![get("issue/7/1"), get("issue/8")], max_bytes: 0, at: None };
    let many = replica.reader().many(TENANT, &many).unwrap().scrolls;
    assert_eq!(many[0].scroll.as_ref().unwrap().text.as_deref(), Some(&b"seven"[..]));
    assert!(many[1].scroll.is_none());
    let part =
        GetPart { phext: PHEXT.into(), coordinate: key("issue/7/1").into(), revision: 1, part: 0 };
    assert_eq!(replica.reader().part(TENANT, &part).unwrap().as_deref(), Some(&b"seven"[..]));
    // A list shows the path that the coordinate is printed as, whichever path stored the scroll.
    assert_eq!(listed(&replica, "log/2026/01/"), ["log/2026/1/2"]);
    assert_eq!(listed(&replica, "log/2026/02/"), Vec::<String>::new());
    assert_eq!(listed(&replica, ""), ["issue/7", "log/2026/1/2"]);
}

#[test]
fn a_write_does_not_change_a_shared_scroll() {
    let mut replica = with_legacy_paths(&[("issue/7", "seven")]);
    let late = at_revision(9, write("issue/7/1", "first"));
    assert_eq!(replica.op(late), refused(OpStatus::OpPreconditionFailed, 1));
    assert_eq!(replica.op(at_revision(1, write("issue/7/1", "first"))), ok(2, 5));
    assert_eq!(replica.op(append("issue/07", " up")), ok(3, 3));
    for (path, text) in [("issue/7", "seven"), ("issue/7/1", "first"), ("issue/07", "seven up")] {
        assert_eq!(replica.text(path).as_deref(), Some(text), "{path}");
    }
    assert_eq!(usage(&replica), (3, 3 * 64 + 5 + 5 + 8));
    // Deleting the path's own scroll does not reveal or delete the shared one.
    assert_eq!(replica.op(delete("issue/7/1")).bytes, 5);
    assert_eq!(replica.text("issue/7/1"), None);
    assert_eq!(replica.op(delete("issue/7/1")).bytes, 0);
    assert_eq!(replica.text("issue/7").as_deref(), Some("seven"));
    assert_eq!(usage(&replica), (2, 2 * 64 + 5 + 8));
}

#[test]
fn a_shared_scroll_is_deleted_by_any_of_its_paths() {
    let mut replica = with_legacy_paths(&[("issue/7/1", "seven")]);
    assert_eq!(replica.op(delete("issue/7/1")), ok(2, 5));
    assert_eq!((replica.text("issue/7"), replica.text("issue/7/1")), (None, None));
    assert_eq!(usage(&replica), (0, 0));
}

#[test]
fn a_changed_scroll_is_no_longer_shared() {
    let mut replica = with_legacy_paths(&[("issue/7", "seven")]);
    replica.op(append("issue/7", "!"));
    assert_eq!(replica.text("issue/7").as_deref(), Some("seven!"));
    assert_eq!(replica.text("issue/7/1"), None);
    replica.reopen();
    assert_eq!(replica.text("issue/7/1"), None);
}

#[test]
fn a_large_shared_scroll_is_copied_whole() {
    let large = "x".repeat(2_500_000);
    let mut replica = Replica::new();
    let whole = command(vec![Op { text: large.clone().into(), ..write("big/1", "") }]);
    for part in in_parts(&whole) {
        replica.apply(&[ShardEntry { version: BEFORE, ..entry(500, vec![part]) }]);
    }
    replica.op(append("big/1/1", "y"));
    assert_eq!(replica.text("big/1/1").unwrap(), format!("{large}y"));
    assert_eq!(replica.text("big/1").unwrap(), large);
}

#[test]
fn a_refused_batch_changes_no_shared_scroll() {
    let mut replica = with_legacy_paths(&[("issue/7", "seven"), ("issue/8", "eight")]);
    replica.op(write("issue/8/1", "own"));
    let (rows, usage_before) = (replica.rows(), usage(&replica));
    let ops = vec![
        append("issue/7/1", "!"),
        delete("issue/8/1"),
        delete("issue/07"),
        at_revision(99, write("issue/9", "x")),
    ];
    let result = replica.run(2_000, command(ops));
    assert_eq!(result.results[3].status(), OpStatus::OpPreconditionFailed);
    assert_eq!(usage(&replica), usage_before);
    assert_eq!(replica.text("issue/7/1").as_deref(), Some("seven"));
    assert_eq!(replica.text("issue/8/1").as_deref(), Some("own"));
    assert_ne!(rows, replica.rows(), "the refusal is remembered");
}

/// Earlier versions refuse exact paths, so all replicas must do the same in their entries.
#[test]
fn entries_of_earlier_versions_refuse_exact_paths() {
    let mut replica = Replica::new();
    let result = replica.run_at(BEFORE, 500, command(vec![write("README.md", "x")]));
    assert_eq!(result.results[0].status(), OpStatus::OpInvalid);
}

const PATHS: [&str; 7] = ["a/1", "a/1/1", "a/01", "a", "a/b", "a/b/1", "a/b.c"];

fn ops() -> impl Strategy<Value = Vec<(Kind, usize)>> {
    let kinds = [Kind::Write, Kind::Append, Kind::Delete, Kind::Read];
    prop::collection::vec((prop::sample::select(kinds.to_vec()), 0..PATHS.len()), 0..14)
}

fn op_of(kind: Kind, path: &str, text: &str) -> Op {
    match kind {
        Kind::Write => write(path, text),
        Kind::Append => append(path, text),
        Kind::Delete => delete(path),
        _ => read(path),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// The text at each path follows from the rules, and the rows do not depend on how entries are
    /// batched.
    #[test]
    fn texts_by_path_match_the_model(before in ops(), since in ops()) {
        let old = |path: usize| {
            Coordinate::parse(PATHS[path]).unwrap().to_legacy().map(|c| c.to_string())
        };
        let before = before.into_iter().filter(|(_, path)| old(*path).is_some());
        let mut entries: Vec<ShardEntry> = before
            .enumerate()
            .map(|(at, (kind, path))| old_entry(vec![op_of(kind, PATHS[path], &format!("o{at}"))]))
            .collect();
        let count = entries.len();
        let since = since.into_iter().enumerate().map(|(at, (kind, path))| {
            entry(500, vec![command(vec![op_of(kind, PATHS[path], &format!("n{at}"))])])
        });
        entries.extend(since);

        // Shared texts by the path that they are printed as, and the own text of each path.
        let mut shared = BTreeMap::<String, String>::new();
        let mut own = BTreeMap::<String, String>::new();
        let path_of = |op: &Op| Coordinate::from_key(&op.coordinate).unwrap().to_string();
        for (at, entry) in entries.iter().enumerate() {
            let op = &entry.commands[0].ops()[0];
            let (path, text) = (path_of(op), String::from_utf8(op.text.to_vec()).unwrap());
            let printed = Coordinate::parse(&path).unwrap().to_legacy();
            let printed = printed.map_or_default(|c| c.to_string());
            if at < count {
                match op.kind() {
                    Kind::Write => { shared.insert(path, text); }
                    Kind::Append => shared.entry(path).or_default().push_str(&text),
                    Kind::Delete => { shared.remove(&path); }
                    _ => {}
                }
                continue;
            }
            let seen = own.get(&path).or_else(|| shared.get(&printed)).cloned();
            match op.kind() {
                Kind::Write => { own.insert(path.clone(), text); }
                Kind::Append => { own.insert(path.clone(), seen.unwrap_or_default() + &text); }
                Kind::Delete => {
                    // When the path's own scroll is deleted, the shared one remains only with the
                    // path that owns it.
                    if own.remove(&path).is_none() {
                        shared.remove(&printed);
                    } else if let Some(text) = shared.remove(&printed) {
                        own.insert(printed.clone(), text);
                    }
                }
                _ => {}
            }
            if path == printed && op.kind() != Kind::Read {
                shared.remove(&printed);
            }
        }

        let (one, each) = (Replica::after(&entries, usize::MAX), Replica::after(&entries, 1));
        prop_assert_eq!(one.rows(), each.rows());
        for path in PATHS {
            let printed = Coordinate::parse(path).unwrap().to_legacy();
            let printed = printed.map_or_default(|c| c.to_string());
            let expected = own.get(path).or_else(|| shared.get(&printed)).cloned();
            prop_assert_eq!(one.text(path), expected, "{}", path);
        }
        prop_assert_eq!(usage(&one).0, (own.len() + shared.len()) as u64);
    }
}
