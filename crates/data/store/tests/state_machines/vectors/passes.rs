//! The passes that follow changed rules and send rejected passages again.

use ranch_proto::Pattern;
use ranch_proto::schema::{OpStatus, ScopeRule};
use ranch_store::{Embedded, ShardVectors, VectorOptions, VectorPass, VectorRules};

use super::{OPTIONS, accepted, book, catch_up, count, search, store, with};
use crate::support::*;

fn excluding(replica: &Replica, patterns: &[&str]) -> ShardVectors {
    let rule = |text: &&str| ScopeRule {
        pattern: Pattern::parse(text).unwrap().to_wire(),
        ..ScopeRule::default()
    };
    replica.reader().vectors().with(VectorRules::excluding(patterns.iter().map(rule).collect()))
}

fn reconcile(replica: &mut Replica, vectors: &ShardVectors) {
    while vectors.lag(TENANT, None).unwrap().needs_reconciling {
        assert_eq!(store(replica, vectors.reconcile(TENANT, u64::MAX).unwrap()), OpStatus::OpOk);
    }
}

/// Takes a pass to its end, and returns the texts that the model has got.
fn run(
    replica: &mut Replica,
    vectors: &ShardVectors,
    pass: VectorPass,
    model: impl Fn(&str) -> Embedded,
) -> Vec<String> {
    let (mut next, mut sent) = (Some(pass), Vec::new());
    while let Some(pass) = next {
        let mut step =
            vectors.embed(TENANT, VectorOptions { inputs_max: 4, ..OPTIONS }, &pass).unwrap();
        let results: Vec<_> = step.inputs.iter().map(|input| model(&input.text)).collect();
        sent.extend(step.inputs.iter().map(|input| input.text.clone()));
        next = step.next.take();
        assert_eq!(store(replica, step.finish(&results)), OpStatus::OpOk);
    }
    sent
}

/// R20.
#[test]
fn excluded_scrolls_lose_their_vectors_without_the_model() {
    let mut replica = with(vec![write("private/x", "apple"), write("privateer", "apricot")]);
    let vectors = excluding(&replica, &[]);
    run(&mut replica, &vectors, VectorPass::Review, accepted);
    let vectors = excluding(&replica, &["private/"]);
    reconcile(&mut replica, &vectors);
    assert_eq!((count(&replica), search(&replica, "avocado").0), (1, vec!["apricot".into()]));
    replica.run(2, command(vec![write("private/y", "almond"), write("private/z", "apricot")]));
    reconcile(&mut replica, &vectors);
    for pass in [VectorPass::Changes, VectorPass::Review] {
        assert_eq!(run(&mut replica, &vectors, pass, accepted), [""; 0]);
    }
    assert_eq!((count(&replica), search(&replica, "avocado").1), (1, 0));

    let vectors = excluding(&replica, &[]);
    reconcile(&mut replica, &vectors);
    assert_eq!(search(&replica, "avocado").1, 4);
    assert_eq!(run(&mut replica, &vectors, VectorPass::Review, accepted), ["apple", "almond"]);
    assert_eq!((count(&replica), search(&replica, "avocado").1), (4, 0));
}

/// R12: release 0.4.0 has identified passages by the hashes of their texts alone.
#[test]
fn vectors_of_earlier_rules_stay_until_all_new_ones_are_there() {
    let text = format!("{}# apple\nIt is the last one of this book.", book(9));
    let mut replica = with(vec![write("x", &text)]);
    let found = search(&replica, "avocado").0;
    assert!(found[0].starts_with("# apple"), "{found:?}");

    let vectors = excluding(&replica, &[]);
    reconcile(&mut replica, &vectors);
    let step = vectors.embed(TENANT, OPTIONS, &VectorPass::Review).unwrap();
    let first = accepted(&step.inputs[0].text);
    store(&mut replica, step.finish(&[first]));
    assert_eq!((count(&replica), &search(&replica, "avocado").0), (11, &found));
    assert_eq!(run(&mut replica, &vectors, VectorPass::Review, accepted).len(), 9);
    assert_eq!((count(&replica), search(&replica, "avocado")), (10, (found, 0)));
    assert!(!vectors.lag(TENANT, None).unwrap().needs_review);
}

/// R20: release 0.5.0 has overlooked an indented opt-out.
#[test]
fn an_upgrade_removes_only_the_vectors_of_notes_that_opt_out() {
    let [mut replica, mut released] =
        ["---\n  ranch_embed: false\n---\napple", "apple"].map(|text| {
            let mut replica = Replica::new();
            replica.run(1, command(vec![write("x", text), write("y", "apricot")]));
            replica
        });
    let mut rules = VectorRules::excluding(Vec::new());
    rules.id = xxhash_rust::xxh3::xxh3_64(&[2]);
    let vectors = released.reader().vectors().with(rules);
    while vectors.lag(TENANT, Some(OPTIONS.model)).unwrap().needs_embedding {
        let step = vectors.embed(TENANT, OPTIONS, &VectorPass::Changes).unwrap();
        let results: Vec<_> = step.inputs.iter().map(|input| accepted(&input.text)).collect();
        let planned = step.finish(&results);
        assert_eq!(store(&mut released, planned.clone()), OpStatus::OpOk);
        assert_eq!(store(&mut replica, planned), OpStatus::OpOk);
    }
    assert_eq!(count(&replica), 2);

    let vectors = excluding(&replica, &[]);
    reconcile(&mut replica, &vectors);
    assert_eq!((count(&replica), search(&replica, "avocado").0), (1, vec!["apricot".into()]));
    assert_eq!(run(&mut replica, &vectors, VectorPass::Review, accepted), [""; 0]);
}

#[test]
fn rejected_passages_are_counted_and_sent_again() {
    let mut replica = with(vec![write("other", "banana")]);
    replica.run(2, command(vec![write("x", &book(9)), write("y", "apple")]));
    let vectors = replica.reader().vectors();
    let retry = || VectorPass::Retry { start: Vec::new() };
    let rejects = |text: &str| match text {
        "apple" => Embedded { is_rejected: true, ..accepted(text) },
        _ => Embedded { is_rejected: true, ..Embedded::default() },
    };
    for pass in [VectorPass::Changes, retry()] {
        assert_eq!(run(&mut replica, &vectors, pass, rejects).len(), 10);
        assert_eq!((vectors.rejected(TENANT, OPTIONS.model).unwrap(), count(&replica)), (10, 12));
        assert_eq!(search(&replica, "avocado"), (vec!["apple".into()], 0));
    }
    replica.run(3, command(vec![write("moved", "apple"), delete("y")]));
    assert_eq!(catch_up(&mut replica, OPTIONS), 0);
    assert_eq!(run(&mut replica, &vectors, retry(), accepted).len(), 10);
    assert_eq!((vectors.rejected(TENANT, OPTIONS.model).unwrap(), count(&replica)), (0, 11));
    assert_eq!(search(&replica, "cat").0.len(), 1);
}
