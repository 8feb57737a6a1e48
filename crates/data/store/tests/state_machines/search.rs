//! Searches: which texts they cover, and that threads and interruptions change nothing.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use ranch_proto::schema::search_scrolls::Query;
use ranch_proto::schema::{Op, SearchHit, SearchOrder, SearchReply, SearchScrolls, ShardEntry};
use ranch_proto::sizes::PIECE_BYTES;
use ranch_proto::versions::Feature;
use ranch_proto::{Command, Coordinate};
use ranch_store::ReadError;

use crate::support::*;

fn words(words: &str) -> SearchScrolls {
    let query = Some(Query::Words(words.into()));
    SearchScrolls { query, limit: 100, order: SearchOrder::Coordinate.into(), ..Default::default() }
}

pub fn search(replica: &Replica, request: &SearchScrolls) -> SearchReply {
    replica.reader().search(TENANT, request, 0, &|| true).unwrap()
}

/// The results as `phext coordinate`.
fn found(reply: &SearchReply) -> Vec<String> {
    let name = |hit: &SearchHit| {
        format!("{} {}", hit.phext, Coordinate::from_key(&hit.coordinate).unwrap())
    };
    reply.hits.iter().map(name).collect()
}

/// Scrolls with short texts, which header rows have, and longer ones.
fn small() -> Replica {
    let mut replica = Replica::new();
    let filler = "Lorem ipsum.\n".repeat(30);
    replica.run(
        1,
        command(vec![
            in_phext("a", write("1.1.1/1.1.1/1.1.1", "the first leader")),
            in_phext("a", write("1.1.1/1.1.1/1.1.2", &format!("{filler}a leader\n"))),
            in_phext("a", write("1.1.1/2.1.1/1.1.1", &format!("{filler}nobody"))),
            in_phext("a", write("2.1.1/2.1.1/1.1.1", "leader")),
            in_phext("a", write("notes/todo", &format!("leader {filler}"))),
            in_phext("b", write("1.1.1/1.1.1/1.1.1", "Leader!")),
            in_phext("b", write("notes/todo", "leaders")),
        ]),
    );
    let other = vec![in_phext("a", write("1.1.1/1.1.1/1.1.1", "the leader of another tenant"))];
    replica.run(2, Command::atomic("william", other));
    replica
}

#[test]
fn phexts_and_patterns_limit_a_search() {
    let replica = small();
    let all = search(&replica, &words("leader"));
    assert_eq!(
        found(&all),
        [
            "a 1.1.1/1.1.1/1.1.1",
            "a 1.1.1/1.1.1/1.1.2",
            "a 2.1.1/2.1.1/1.1.1",
            "a notes/todo",
            "b 1.1.1/1.1.1/1.1.1"
        ]
    );
    assert!(all.complete && all.next.is_none());
    assert_eq!(all.revision, 7);
    assert_eq!(all.hits[0].parts, ["the first ", "leader", ""]);
    assert_eq!((all.hits[1].offset, all.hits[1].revision), (392, 2));
    let within = |phext: &str, pattern: &str| {
        let (phext, pattern) = (phext.into(), pattern.into());
        found(&search(&replica, &SearchScrolls { phext, pattern, ..words("leader*") }))
    };
    assert_eq!(within("b", ""), ["b 1.1.1/1.1.1/1.1.1", "b notes/todo"]);
    assert_eq!(within("", "notes/"), ["a notes/todo", "b notes/todo"]);
    assert_eq!(within("a", "*.1.1/2.1.1"), ["a 2.1.1/2.1.1/1.1.1"]);
    assert_eq!(within("", "1.1.1/1.1.1/1.1.1").len(), 2);
    assert!(within("c", "").is_empty());
}

#[test]
fn patterns_find_scrolls_that_paths_share() {
    let mut replica = Replica::new();
    let old = Coordinate::parse("log/2026/07").unwrap().to_legacy().unwrap().to_key().into();
    let op = Op { coordinate: old, ..write("log/2026/07", "July") };
    let version = Feature::ExactPaths.since() - 1;
    replica.apply(&[ShardEntry { version, ..entry(1, vec![command(vec![op])]) }]);
    let below = |pattern: &str| SearchScrolls { pattern: pattern.into(), ..words("july") };
    assert_eq!(search(&replica, &below("log/2026/07")).hits.len(), 1);
    assert_eq!(search(&replica, &below("log/2026/08")).hits.len(), 0);
}

#[test]
fn malformed_searches_are_invalid() {
    let replica = small();
    let error = |request: &SearchScrolls| {
        let error = replica.reader().search(TENANT, request, 0, &|| true).unwrap_err();
        assert!(error.is_invalid_request(), "{error}");
        error
    };
    assert!(matches!(error(&words("")), ReadError::Query(_)));
    let regex = SearchScrolls { query: Some(Query::Regex("a(".into())), ..words("") };
    assert!(error(&regex).to_string().contains("character 2"));
    let cursor = SearchScrolls { after: "AAAA".into(), ..words("a") };
    assert!(matches!(error(&cursor), ReadError::Cursor(_)));
    let pattern = SearchScrolls { pattern: "1.1.1/1.1.1/1.1.1/1".into(), ..words("a") };
    assert!(matches!(error(&pattern), ReadError::Pattern(_)));
    assert!(matches!(error(&SearchScrolls::default()), ReadError::UnknownRequest));
}

#[test]
fn threads_and_interruptions_find_the_same() {
    let mut replica = Replica::new();
    let filler = "lorem ipsum dolor sit amet\n";
    // Some are in header rows, some in blob files, and one in parts.
    let lengths = [0, 3, 40, 600, 9].into_iter().cycle().take(1_500);
    let ops = (1..).zip(lengths).map(|(scroll, lines)| {
        let word = if scroll % 7 == 0 { "leader" } else { "follower" };
        write(&format!("1.1.1/1.1.1/1.1.{scroll}"), &format!("{}{word}", filler.repeat(lines)))
    });
    for ops in ops.collect::<Vec<_>>().chunks(100) {
        replica.run(1, command(ops.to_vec()));
    }
    let large = format!("{}leader", filler.repeat(5 * PIECE_BYTES / filler.len()));
    let large = vec![write("1.1.1/1.1.1/1.2.1", &large)];
    for part in in_parts(&command(large).with_scroll_max(64 << 20)) {
        replica.run(1, part);
    }
    assert!(replica.usage().storage_bytes > 10 << 20);
    for order in [SearchOrder::Rank, SearchOrder::Coordinate, SearchOrder::Newest] {
        let request = SearchScrolls { order: order.into(), limit: 50, ..words("leader") };
        let mut expected = Vec::new();
        let mut after = String::new();
        loop {
            let request = SearchScrolls { after, ..request.clone() };
            let alone = search(&replica, &request);
            let helped = replica.reader().search(TENANT, &request, 2, &|| true).unwrap();
            assert_eq!(found(&helped), found(&alone), "{order:?}");
            expected.extend(found(&alone));
            let Some(next) = alone.next else { break };
            after = next;
        }
        assert_eq!(expected.len(), 1_500 / 7 + 1, "{order:?}");
        assert!(order != SearchOrder::Newest || expected[0].ends_with("1.1.1/1.2.1"));
        // Time runs out again and again.
        let asked = AtomicUsize::new(0);
        let may_continue = || !asked.fetch_add(1, Relaxed).is_multiple_of(40);
        let (mut all, mut after, mut interrupted) = (Vec::new(), String::new(), 0);
        loop {
            let request = SearchScrolls { after: after.clone(), ..request.clone() };
            let mut reply = replica.reader().search(TENANT, &request, 2, &may_continue).unwrap();
            if reply.next.as_ref() == Some(&after) {
                // These texts are searched again, which takes more time.
                reply = search(&replica, &request);
            }
            interrupted += usize::from(!reply.complete);
            all.extend(found(&reply));
            let Some(next) = reply.next else { break };
            after = next;
        }
        assert!(interrupted > 0, "{order:?}");
        all.sort_unstable();
        expected.sort_unstable();
        assert_eq!(all, expected, "{order:?}");
    }
}
