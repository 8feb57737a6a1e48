//! The vectors of a tenant: which rows the steps leave, and which of them a search counts.

mod passes;

use bytes::Bytes;
use ranch_proto::schema::search_scrolls::Query;
use ranch_proto::schema::{Op, OpStatus, QueryVector, SearchScrolls, StoreVectors, range_op};
use ranch_proto::{Command, CommandKind};
use ranch_store::keys::Kind;
use ranch_store::{Embedded, Vector, VectorOptions, VectorPass, is_postponed};

use crate::journal::rows_of;
use crate::ranges::{range, transfer};
use crate::support::*;

const OPTIONS: VectorOptions = VectorOptions { model: 7, inputs_max: 64, passages_max: 100_000 };

/// Texts are similar if they begin with the same letter.
fn vector(text: &str) -> Bytes {
    let mut values = [0.0; 26];
    values[usize::from(text.trim_start_matches(['#', ' ']).as_bytes()[0] - b'a')] = 1.0;
    Vector::encode(&values).unwrap().into()
}

fn storing(vectors: StoreVectors) -> Command {
    Command::request(TENANT, CommandKind::Vectors(Box::new(vectors)))
}

fn store(replica: &mut Replica, vectors: StoreVectors) -> OpStatus {
    replica.run(1, storing(vectors)).results[0].status()
}

/// The next step with the model, and its inputs.
fn plan(replica: &Replica, options: VectorOptions) -> (StoreVectors, Vec<String>) {
    let step = replica.reader().vectors().embed(TENANT, options, &VectorPass::Changes).unwrap();
    let inputs: Vec<_> = step.inputs.iter().map(|input| input.text.clone()).collect();
    (step.finish(&inputs.iter().map(|text| accepted(text)).collect::<Vec<_>>()), inputs)
}

fn accepted(text: &str) -> Embedded {
    Embedded { vector: vector(text), is_rejected: false }
}

fn by_meaning(query: &str) -> SearchScrolls {
    SearchScrolls {
        query: Some(Query::Any(query.into())),
        limit: 10,
        meaning: true,
        query_vector: Some(QueryVector { model: OPTIONS.model, vector: vector(query), rules: 0 }),
        ..SearchScrolls::default()
    }
}

fn reconcile(replica: &mut Replica) {
    let vectors = replica.reader().vectors();
    while vectors.lag(TENANT, None).unwrap().needs_reconciling {
        assert_eq!(store(replica, vectors.reconcile(TENANT, u64::MAX).unwrap()), OpStatus::OpOk);
    }
}

/// Does what a leader does, and returns the number of texts that the model has got.
fn catch_up(replica: &mut Replica, options: VectorOptions) -> usize {
    reconcile(replica);
    let mut embedded = 0;
    while replica.reader().vectors().lag(TENANT, Some(options.model)).unwrap().needs_embedding {
        let (command, inputs) = plan(replica, options);
        assert_eq!(store(replica, command), OpStatus::OpOk);
        embedded += inputs.len();
    }
    embedded
}

fn count(replica: &Replica) -> u64 {
    let vectors = rows_of(replica, Kind::Vector);
    assert_eq!(rows_of(replica, Kind::VectorOwner), vectors);
    vectors
}

/// The excerpts of the results, and the number of pending scrolls.
fn search(replica: &Replica, query: &str) -> (Vec<String>, u64) {
    let reply = replica.reader().search(TENANT, &by_meaning(query), 0, &|| true).unwrap();
    (reply.hits.iter().map(|hit| hit.parts.concat()).collect(), reply.meaning.unwrap().pending)
}

fn with(ops: Vec<Op>) -> Replica {
    let mut replica = Replica::new();
    replica.run(1, command(ops));
    catch_up(&mut replica, OPTIONS);
    replica
}

fn erasure(path: &str) -> Command {
    range(range_op::Kind::EraseHistory, path, |_| ())
}

/// A text with this many passages.
fn book(passages: usize) -> String {
    let chapter = |n| format!("# chapter {n}\nIt has enough text for a passage.\n");
    (0..passages).map(chapter).collect::<Vec<_>>().concat()
}

#[test]
fn outdated_vectors_find_nothing() {
    let mut replica = with(vec![write("x", "apple"), write("y", "apricot"), write("z", "almond")]);
    assert_eq!(search(&replica, "avocado").0.len(), 3);
    replica.run(2, command(vec![delete("x"), write("y", "banana"), write("w", "anise")]));
    replica.run(3, command(vec![write("z", "almond")]));
    assert_eq!(search(&replica, "avocado"), (vec!["almond".into()], 3));
    assert_eq!(search(&replica, "anise").0[0], "anise");
    reconcile(&mut replica);
    assert_eq!(count(&replica), 1);
    assert_eq!(catch_up(&mut replica, OPTIONS), 2);
    assert_eq!(search(&replica, "berry"), (vec!["banana".into()], 0));
}

#[test]
fn a_copied_vector_tells_a_scoped_key_nothing() {
    let mut replica = with(vec![write("hidden/x", "apple")]);
    replica.run(2, command(vec![write("own/guess", "apple")]));
    reconcile(&mut replica);
    let request = by_meaning("avocado");
    let pattern = ranch_proto::Pattern::parse("own/").unwrap().to_wire();
    let rule = ranch_proto::schema::ScopeRule { pattern, ..Default::default() };
    let reader = replica.reader().within(&[rule]).unwrap();
    let found = || reader.search(TENANT, &request, 0, &|| true).unwrap().hits.len();
    assert_eq!(found(), 0);
    catch_up(&mut replica, OPTIONS);
    assert_eq!(found(), 1);
}

#[test]
fn a_packed_copy_changes_no_result_and_ends_with_an_erasure() {
    let text = |n: usize| format!("{} {n}", ["apple", "banana", "cherry"][n % 3]);
    let mut replica = with(vec![write("m/book", &book(4_100))]);
    replica.run(2, command((0..300).map(|n| write(&format!("n/{n}"), &text(n))).collect()));
    catch_up(&mut replica, OPTIONS);
    let results = |replica: &Replica| {
        let searches = [("avocado", "*"), ("berry", "n/"), ("cat", "m/"), ("date", "n/7")];
        searches.map(|(query, pattern)| {
            let pattern = ranch_proto::Pattern::parse(pattern).unwrap().to_wire();
            let request = SearchScrolls { pattern, limit: 100, ..by_meaning(query) };
            replica.reader().search(TENANT, &request, 0, &|| true).unwrap()
        })
    };
    let copy = |replica: &Replica| {
        results(replica);
        replica.reader().maintain_search_index(TENANT);
        assert_eq!(replica.store().vector_copy_count(), 1);
    };
    let plain = results(&replica);
    copy(&replica);
    assert_eq!(results(&replica), plain);

    let changes = [("a/first", "almond"), ("n/7", "damson"), ("n/8", "beet"), ("z/last", "anise")];
    let changes = changes.map(|(path, text)| write(path, text));
    replica.run(3, command([&changes[..], &[delete("n/0"), delete("n/1")]].concat()));
    catch_up(&mut replica, OPTIONS);
    replica.store().expire_search_indexes(u64::MAX);
    let with_changes = results(&replica);
    assert_eq!((replica.store().vector_copy_count(), with_changes[3].hits.len()), (1, 1));
    replica.store().expire_search_indexes(0);
    assert_eq!(replica.store().vector_copy_count(), 0);
    assert_eq!(results(&replica), with_changes);

    replica.store().expire_search_indexes(u64::MAX);
    let clear = storing(StoreVectors { clear: true, ..StoreVectors::default() });
    for removal in [erasure("n/7"), clear] {
        copy(&replica);
        replica.run(4, removal);
        replica.store().expire_search_indexes(u64::MAX);
        assert_eq!(replica.store().vector_copy_count(), 0);
    }
}

#[test]
fn files_are_not_embedded() {
    let mut replica = with(vec![write("a.txt", "apple")]);
    replica
        .run(2, command(vec![Op { media_type: "text/plain".into(), ..write("a.txt", "apple") }]));
    assert_eq!(search(&replica, "avocado").0, [""; 0]);
    assert_eq!((catch_up(&mut replica, OPTIONS), count(&replica)), (0, 0));
}

#[test]
fn a_long_text_moves_in_steps_without_the_model() {
    let mut replica = with(vec![write("x", &book(3_000))]);
    replica.run(2, command(vec![write("y", &book(3_000)), delete("x")]));
    assert_eq!(catch_up(&mut replica, OPTIONS), 0);
    assert_eq!(count(&replica), 3_000);
}

#[test]
fn vectors_go_although_their_deletions_are_forgotten() {
    let mut replica = with(vec![write("x", "apple"), write("y", "banana"), write("z", "cherry")]);
    let forgetful = |ops| command(ops).dropping_history();
    replica.run(2, forgetful(vec![delete("x"), delete("z")]));
    for round in 0..2 {
        let paths: Vec<_> = (0..5_000).map(|n| format!("n{round}-{n}")).collect();
        replica.run(3, command(paths.iter().map(|path| write(path, "t")).collect()));
        replica.run(4, forgetful(paths.iter().map(|path| delete(path)).collect()));
    }
    let first = replica.reader().vectors().reconcile(TENANT, u64::MAX).unwrap();
    assert!(first.state.unwrap().sweep_from.is_some());
    reconcile(&mut replica);
    assert_eq!(count(&replica), 1);
}

#[test]
fn a_tenant_at_its_limit_can_change_its_model() {
    let options = VectorOptions { passages_max: 100, ..OPTIONS };
    let mut replica = with(vec![write("x", &book(100))]);
    assert_eq!(catch_up(&mut replica, VectorOptions { model: 8, ..options }), 100);
    assert_eq!(count(&replica), 100);
    assert_eq!(search(&replica, "cat"), (Vec::new(), 1));
    replica.run(2, command(vec![write("y", "one more")]));
    let options = VectorOptions { model: 8, ..options };
    let step = replica.reader().vectors().embed(TENANT, options, &VectorPass::Changes);
    assert!(step.is_ok_and(|step| step.is_full && step.inputs.is_empty()));
}

#[test]
fn an_erasure_removes_stored_vectors_and_rejects_those_on_their_way() {
    let mut replica = with(vec![write("x", "secret")]);
    replica.run(2, command(vec![write("x", "secret again")]));
    let (late, _) = plan(&replica, OPTIONS);
    replica.run(3, command(vec![write("x", "public")]));
    replica.run(4, erasure("x"));
    assert_eq!(store(&mut replica, late), OpStatus::OpAborted);
    assert_eq!(count(&replica), 0);
    assert_eq!(catch_up(&mut replica, OPTIONS), 1);
}

#[test]
fn an_erasure_removes_the_vectors_at_the_source_of_a_move() {
    let mut replica = with(vec![write("x", "secret"), write("other", "apple")]);
    replica.run(2, transfer(range_op::Kind::Move, "x", "y"));
    replica.run(3, command(vec![write("y", "public")]));
    replica.run(4, erasure("y"));
    assert_eq!(count(&replica), 1);
}

#[test]
fn a_plan_applies_once_and_its_rows_belong_to_the_tenant() {
    let clear = storing(StoreVectors { clear: true, ..StoreVectors::default() });
    for removal in [clear, purge(0)] {
        let mut replica = with(vec![write("x", "apple")]);
        replica.run(2, command(vec![write("y", "banana")]));
        let step = storing(plan(&replica, OPTIONS).0);
        let entries = [entry(3, vec![step.clone(), step.clone()]), entry(4, vec![step])];
        let results = replica.apply(&entries);
        assert!(is_postponed(&results[0][1]));
        assert_eq!(results[1][0].results[0].status(), OpStatus::OpAborted);
        assert_eq!(count(&replica), 2);
        replica.run(5, removal);
        assert_eq!(count(&replica), 0);
        assert!(replica.reader().vectors().tenants().unwrap().is_empty());
    }
}
