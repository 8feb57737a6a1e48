//! Search indexes: they change no result, follow all changes, and stay within their limits.

use proptest::prelude::*;
use ranch_proto::Command;
use ranch_proto::schema::search_scrolls::Query;
use ranch_proto::schema::{Op, Restored, ScopeRule, SearchOrder, SearchReply, SearchScrolls};
use ranch_store::{ShardReader, StateOptions};

use crate::costs::{apply_all, numbers, work};
use crate::pull_support::pull;
use crate::search::search;
use crate::support::*;

/// Scrolls that make a tenant large enough for an index, with about `words` different words.
fn filler(words: usize) -> Vec<Op> {
    let text = |scroll: usize| -> String {
        (0..1_000)
            .flat_map(|word| [format!("{:029}", (scroll * 1_000 + word) % words), " ".into()])
            .collect()
    };
    (0..40).map(|scroll| write(&format!("filler/n{scroll}"), &text(scroll))).collect()
}

fn indexed(words: usize) -> Replica {
    let mut replica = Replica::new();
    replica.run(1, command(filler(words)));
    replica.op(write("notes/old", "leader"));
    replica.reader().maintain_search_index(TENANT);
    replica
}

fn words(words: &str) -> SearchScrolls {
    SearchScrolls { query: Some(Query::Words(words.into())), limit: 3, ..SearchScrolls::default() }
}

/// The texts with the word "leader".
fn leaders(replica: &Replica) -> Vec<String> {
    search(replica, &words("leader")).hits.iter().map(|hit| hit.parts.concat()).collect()
}

/// A search with no time left is complete only if it has an index.
fn uses_index(replica: &Replica, tenant: &str) -> bool {
    replica.reader().search(tenant, &words("leader"), 0, &|| false).unwrap().complete
}

fn any_op() -> impl Strategy<Value = Op> {
    let place = r"notes/[a-c]|[12]\.1\.1/1\.1\.1/1\.1\.[12]";
    let text = "((leader|Leaders|café|log|東京都)[ \n]?){1,8}";
    (0..4, "a|ab", place, text).prop_map(|(kind, phext, place, text)| {
        let op = match kind {
            0 => delete(&place),
            1 => append(&place, &text),
            _ => write(&place, &text),
        };
        Op { phext, ..op }
    })
}

fn any_search() -> impl Strategy<Value = SearchScrolls> {
    let query = prop_oneof![
        3 => r#"(leader\*?|cafe|京都|"log leader")( -?log)?"#.prop_map(Query::Words),
        1 => "eaders?|log\\.".prop_map(Query::Regex),
        2 => "((the|leading|laeders|notes|ab|京都) ){1,3}".prop_map(Query::Any),
        1 => "leaders? (log|b)".prop_map(Query::Auto),
    ];
    (query, "|a", "||notes/|2", 0..3).prop_map(|(query, phext, pattern, order)| SearchScrolls {
        query: Some(query),
        phext,
        pattern,
        order,
        ..words("")
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2))]

    #[test]
    fn an_index_changes_no_result(
        steps in prop::collection::vec(
            (prop::collection::vec(any_op(), 1..5), any_search(), any::<bool>()),
            40,
        ),
    ) {
        let (mut with, mut without) = (indexed(9), indexed(9));
        without.store().expire_search_indexes(0);
        for (ops, mut request, maintains) in steps {
            with.run(2, command(ops.clone()));
            without.run(2, command(ops));
            loop {
                let expected = search(&without, &request);
                prop_assert_eq!(&search(&with, &request), &expected);
                let Some(next) = expected.next else { break };
                request.after = next;
            }
            if maintains {
                with.reader().maintain_search_index(TENANT);
            }
        }
        prop_assert!(uses_index(&with, TENANT) && !uses_index(&without, TENANT));
    }
}

/// A replica with these scrolls and an index, and one that always scans them all.
fn with_and_without(ops: &[Op]) -> [Replica; 2] {
    let mut replicas = [indexed(9), indexed(9)];
    replicas[1].store().expire_search_indexes(0);
    apply_to(&mut replicas, ops);
    replicas[0].reader().maintain_search_index(TENANT);
    replicas
}

fn apply_to(replicas: &mut [Replica; 2], ops: &[Op]) {
    for replica in replicas {
        apply_all(replica, ops.to_vec());
    }
}

/// The reply, which both replicas must agree on, and the bytes that the first one reads.
fn compare([with, without]: &[Replica; 2], request: &SearchScrolls) -> (SearchReply, u64) {
    let expected = search(without, request);
    let bytes = work(|| assert_eq!(search(with, request), expected, "{request:?}"));
    (expected, bytes)
}

fn task(number: u64, version: u64) -> Op {
    let text = "- [ ] call\n".repeat(version as usize % 5) + &"back ".repeat(version as usize % 99);
    write(&format!("{}/n{number}", if number.is_multiple_of(8) { "other" } else { "tasks" }), &text)
}

#[test]
fn later_pages_read_only_their_results_and_the_changed_texts() {
    let mut random = numbers();
    let mut replicas = with_and_without(&Vec::from_iter((0..1_000).map(|it| task(it, it))));
    let (regex, any) = (Query::Regex(r"\[ \]".into()), Query::Any("calls back".into()));
    for (query, order) in [
        (regex.clone(), SearchOrder::Rank),
        (regex, SearchOrder::Newest),
        (Query::Words("\"call back\"".into()), SearchOrder::Rank),
        (Query::Words("call".into()), SearchOrder::Rank),
        (Query::Words("call".into()), SearchOrder::Coordinate),
        (any, SearchOrder::Rank),
    ] {
        let (query, order, pattern) = (Some(query), order.into(), "tasks/".into());
        let mut request = SearchScrolls { query, order, pattern, limit: 30, ..words("") };
        let mut costs = Vec::new();
        loop {
            let (reply, bytes) = compare(&replicas, &request);
            costs.push(bytes);
            let Some(next) = reply.next else { break };
            if costs.len() == 9 {
                // The client repeats a request, and the node has lost its rankings.
                compare(&replicas, &request);
                (0..300).for_each(|_| replicas[0].store().expire_search_indexes(u64::MAX));
            }
            let deleted = delete(&format!("tasks/n{}", random(1_000)));
            apply_to(&mut replicas, &[task(random(1_000), random(1_000)), deleted]);
            request.after = next;
        }
        let scans = costs.iter().filter(|bytes| **bytes > 70_000).count();
        assert!(costs.len() > 15 && scans <= 3, "{request:?}: {costs:?}");
    }
}

#[test]
fn tenants_and_scopes_have_their_own_rankings() {
    let mut replica = Replica::new();
    for (tenant, step) in [("a", 1), ("b", 2)] {
        let ops = (0..1_000).map(|number| task(number, number * step)).collect();
        replica.run(1, Command::atomic(tenant, ops));
    }
    let rule = ScopeRule { pattern: "other/".into(), ..ScopeRule::default() };
    let (all, scoped) = (replica.reader(), &replica.reader().within(&[rule]).unwrap());
    let page = |reader: &ShardReader, tenant, request: &SearchScrolls| {
        reader.search(tenant, request, 0, &|| true).unwrap()
    };
    let second = |tenant, query: &str| {
        let request = SearchScrolls { query: Some(Query::Regex(query.into())), ..words("") };
        SearchScrolls { after: page(all, tenant, &request).next.unwrap(), ..request }
    };
    let request = second("a", "call");
    let expected = [page(scoped, "a", &request), page(all, "b", &request)];
    let scan = work(|| assert!(!expected.contains(&page(all, "a", &request))));
    assert_eq!([page(scoped, "a", &request), page(all, "b", &request)], expected);
    // Another tenant's many searches evict only its own rankings.
    let evicted = second("b", "call|0");
    for number in 0..260 {
        page(all, "b", &second("b", &format!("call|{number}")));
    }
    assert!(work(|| drop(page(all, "a", &request))) < scan / 10);
    assert!(work(|| drop(page(all, "b", &evicted))) > scan / 2);
}

#[test]
fn appended_texts_are_found_as_by_a_scan() {
    const PIECES: [&str; 9] = ["lea", "der", " ", "new ", "leader ", "café", "\n", "東京", "log."];
    let mut random = numbers();
    let text = |pieces: u64, random: &mut dyn FnMut(u64) -> u64| -> String {
        let ascii = " ".repeat(pieces as usize * 300);
        ascii + &String::from_iter((0..pieces).map(|_| PIECES[random(9) as usize]))
    };
    let mut replicas = with_and_without(&[write("logs/a", &text(900, &mut random))]);
    let queries = [
        Query::Words("leader".into()),
        Query::Words("cafe lea* -nothing".into()),
        Query::Words("\"new leader\" first".into()),
        Query::Regex("first|derder".into()),
        Query::Any("first leaders café logs".into()),
    ];
    for round in 0..40 {
        let (path, pieces) = (["logs/a", "logs/b"][random(2) as usize], random(4).pow(5));
        let added = text(pieces, &mut random);
        let op = match random(20) {
            0 => delete(path),
            1 | 2 => write(path, &format!("first {}", text(500, &mut random))),
            // A word and a phrase continue in the next append.
            _ => append(path, &format!("der {added} new lea")),
        };
        apply_to(&mut replicas, &[op, task(round, round)]);
        for _ in 0..2 {
            for query in &queries {
                let (query, order) = (Some(query.clone()), random(2) as i32);
                compare(&replicas, &SearchScrolls { query, order, ..words("") });
            }
            replicas[0].reader().maintain_search_index(TENANT);
        }
    }
    assert_eq!(replicas[0].store().search_index_count(), 1);
}

#[test]
fn only_what_the_index_lacks_is_read() {
    let log = "first entry\n".repeat(4_000);
    let mut replicas = with_and_without(&vec![append("log.md", &log); 60]);
    for number in 0..8 {
        apply_to(&mut replicas, &[append("log.md", &format!("{log}entry{number}\n"))]);
        let bytes = work(|| replicas[0].reader().maintain_search_index(TENANT));
        assert!(bytes < 1 << 20, "{number}: {bytes}");
        assert_eq!(compare(&replicas, &words(&format!("first entry{number}"))).0.hits.len(), 1);
    }
    // This is too much to index during a search.
    apply_to(&mut replicas, &[write("notes/new", &(log.repeat(5) + "leader"))]);
    let (reply, bytes) = compare(&replicas, &words("leader"));
    assert!(reply.hits.len() == 2 && bytes < 1 << 20, "{bytes}");
}

/// Scores and cursors equal those of a tenant that has only the scrolls of the scope.
#[test]
fn a_search_in_a_scope_ignores_other_scrolls() {
    let rule = ScopeRule { pattern: "notes/".into(), ..ScopeRule::default() };
    let mut replies = Vec::new();
    for (other, has_index) in [("nothing", false), ("leader log", false), ("leader log", true)] {
        let mut replica = indexed(9);
        for (path, text) in [("notes/a", "log of a leader"), ("agents/a", other), ("z/a", other)] {
            replica.op(write(path, text));
        }
        if !has_index {
            replica.store().expire_search_indexes(0);
        }
        assert_eq!(uses_index(&replica, TENANT), has_index);
        let reader = replica.reader().within(std::slice::from_ref(&rule)).unwrap();
        let request = SearchScrolls { limit: 1, ..words("leader") };
        let first = reader.search(TENANT, &request, 0, &|| true).unwrap();
        let request = SearchScrolls { after: first.next.clone().unwrap(), ..request };
        let second = reader.search(TENANT, &request, 0, &|| true).unwrap();
        assert_eq!((second.hits.len(), &second.next), (1, &None));
        replies.push((first, second));
    }
    assert!(replies.iter().all(|reply| *reply == replies[0]), "{replies:?}");
}

#[test]
fn an_index_follows_an_installed_snapshot() {
    let (mut source, mut target) = (indexed(40_000), indexed(40_000));
    source.op(delete("notes/old"));
    source.op(write("notes/large", &format!("{}leader", " ".repeat(2 << 20))));
    pull(&source, &mut target);
    assert!(!uses_index(&target, TENANT), "a scan is faster than indexing the large text");
    target.reader().maintain_search_index(TENANT);
    assert!(uses_index(&target, TENANT));
    source.store().expire_search_indexes(0);
    assert_eq!(search(&target, &words("leader")), search(&source, &words("leader")));
}

#[test]
fn a_restored_tenant_does_not_use_the_index_of_its_predecessor() {
    let mut replica = indexed(9);
    replica.run(2, purge(0));
    // As many scrolls and revisions as before.
    let ops = filler(9).into_iter().chain([write("notes/new", "Leader")]).zip(1..);
    let restored = |revision| Some(Restored { revision, created_ms: 1, modified_ms: 1 });
    let ops = ops.map(|(op, revision)| Op { restored: restored(revision), ..op }).collect();
    replica.run(3, of(5, command(ops)).restoring());
    assert_eq!(leaders(&replica), ["Leader"]);
    replica.reader().maintain_search_index(TENANT);
    assert!(uses_index(&replica, TENANT));
    assert_eq!(leaders(&replica), ["Leader"]);
    replica.run(4, purge(5));
    replica.store().expire_search_indexes(u64::MAX);
    assert_eq!(replica.store().search_index_count(), 0, "no word of a purged tenant stays");
}

#[test]
fn an_index_that_missed_deletions_is_built_again() {
    let mut replica = indexed(9);
    replica.op(delete("notes/old"));
    let ops = (0..4_100).flat_map(|_| [write("notes/brief", "leader"), delete("notes/brief")]);
    replica.run(2, command(ops.collect()));
    assert!(leaders(&replica).is_empty() && !uses_index(&replica, TENANT));
    replica.reader().maintain_search_index(TENANT);
    assert!(leaders(&replica).is_empty() && uses_index(&replica, TENANT));
}

#[test]
fn indexes_stay_within_their_limits() {
    let mut replica = Replica::with(StateOptions {
        search_index_bytes: 300 << 10,
        search_index_files_max: 1,
        ..options()
    });
    for tenant in ["a", "b", "c"] {
        replica.run(1, Command::atomic(tenant, filler(40_000)));
    }
    replica.op(write("notes/small", "leader"));
    replica.reader().maintain_search_index(TENANT);
    assert_eq!(
        replica.store().search_index_count(),
        0,
        "neither writes nor small tenants make one"
    );
    let wait = |seconds| (0..seconds).for_each(|_| replica.store().expire_search_indexes(u64::MAX));
    let gets_index = |tenant| {
        replica.reader().maintain_search_index(tenant);
        uses_index(&replica, tenant)
    };
    assert!(gets_index("a") && !gets_index("b"));
    assert_eq!(replica.store().search_overflow().unwrap().tenants, ["b"]);
    wait(60);
    assert!(!gets_index("b"), "a failed build is not repeated soon");
    assert!(gets_index("c") && !uses_index(&replica, "a"));
    wait(3_600);
    assert_eq!(replica.store().search_index_count(), 0);
    assert!(gets_index("b"));
    assert_eq!(replica.store().search_overflow(), None);
    replica.store().expire_search_indexes(0);
    assert!(!gets_index("b"), "the disk is nearly full");
}

#[test]
fn the_best_of_many_matches_is_found_with_an_index() {
    let mut replica = Replica::new();
    let text = |number: u32| match number {
        1 => "new leader new leader log x x",
        _ if number % 9 < 4 => "new leader log log log log log",
        _ => "log x x x x x x",
    };
    let ops = (0..38_000).map(|number| write(&format!("n/n{number}"), text(number)));
    replica.run(1, command(ops.collect()));
    replica.reader().maintain_search_index(TENANT);
    assert_eq!(replica.store().search_index_count(), 1);
    assert_eq!(search(&replica, &words("\"new leader\" log")).hits[0].parts.concat(), text(1));
}

/// Another thread could drop matches that are needed when this one runs out of time.
#[test]
fn one_thread_looks_for_the_newest_matches() {
    let mut replica = Replica::new();
    let text = "leader ".repeat(10_000);
    replica.run(1, command((0..200).map(|at| write(&format!("n/n{at}"), &text)).collect()));
    let request = SearchScrolls { order: SearchOrder::Newest.into(), ..words("follower") };
    let thread = std::thread::current().id();
    let reply =
        replica.reader().search(TENANT, &request, 3, &|| std::thread::current().id() == thread);
    assert!(reply.unwrap().complete);
}
