//! Erasures that reach more addresses than their report lists. Very few seeds have that many.

use ranch_model::op::{Access, Action, Content, FolderChange, Lifetime, Moment, Place};
use ranch_model::op::{Transfer, Verb};
use ranch_model::spec::expiry::Span;
use ranch_model::spec::names::Address;
use ranch_model::{Limits, Op, Session, Setup};
use ranch_model_store::campaign::block_on;
use ranch_model_store::driver::{StoreDriver, environment};
use serde_json::{Value, json};

/// One more than a list of the report holds.
const SCROLLS: u64 = 101;

fn place(number: u64) -> Place {
    Place { phext: "index", address: Address::Path(format!("old/n{number}")) }
}

fn erase(pattern: &str) -> Op {
    Op::new(Action::EraseAll { phext: "index", pattern: pattern.to_owned() })
}

/// Writes each scroll in `old/` at the revision of its number, and moves them all to `new/`.
async fn after_move() -> Session<StoreDriver> {
    let setup = Setup { limits: Limits::default(), ..Setup::random(0, &environment()) };
    let mut session = Session::open_bare(StoreDriver::start(&setup).await, setup).await.unwrap();
    for number in 1..=SCROLLS {
        let verb = Verb::Write(Content::text("secret"), Lifetime::Default);
        let write = Access { place: place(number), verb, condition: Vec::new() };
        session.perform(Op::new(Action::Change(write))).await.unwrap();
    }
    let change = FolderChange::Transfer(Transfer {
        is_move: true,
        phext: "index",
        from: "old/".to_owned(),
        to_phext: "index",
        to: "new/".to_owned(),
        overwrites: false,
        updates_links: false,
    });
    session.perform(Op::new(Action::Folder { change, is_dry_run: false })).await.unwrap();
    session
}

#[test]
fn versions_that_a_full_report_omits_are_erased() {
    for pattern in ["old/", "new/", "*"] {
        block_on(async {
            let mut session = after_move().await;
            session.perform(erase(pattern)).await.unwrap();
            for number in 1..=SCROLLS {
                let (place, at) = (place(number), Some(Moment::Revision(number)));
                let condition = Vec::new();
                let read = Action::Read { place, at, cached: None, condition, range: None };
                session.perform(Op::new(read)).await.unwrap();
            }
            assert_eq!(session.coverage().refused, SCROLLS, "{pattern}");
        });
    }
}

#[test]
fn only_a_full_list_may_omit_addresses_and_must_admit_those_outside_the_pattern() {
    block_on(async {
        let session = after_move().await;
        for (pattern, erased, kept, complete, is_allowed) in [
            ("*", 100, 0, true, true),
            ("*", 99, 0, false, false),
            ("new/", 100, 0, false, true),
            ("new/", 100, 0, true, false),
            ("old/", 100, 100, false, true),
            ("old/", 100, 100, true, false),
            ("old/", 100, 99, false, false),
        ] {
            let entry = |folder: &str, number: u64| {
                let coordinate = format!("{folder}/n{number}");
                json!({"p": "index", "coordinate": coordinate, "versions": 1, "reason": "current"})
            };
            let list = |folder, length| (1..=length).map(|n| entry(folder, n)).collect::<Value>();
            let (erased, kept) = (list("old", erased), list("new", kept));
            let report = json!({"erased": erased, "kept": kept, "complete": complete});
            let response = json!({"done": true, "scrolls": SCROLLS, "erasure": report});
            let expected =
                session.tenant().expect(&erase(pattern), Span { start_ms: 0, end_ms: 0 });
            assert_eq!(
                expected.unwrap().success.unwrap().fits(&response),
                is_allowed,
                "{response}"
            );
        }
    });
}
