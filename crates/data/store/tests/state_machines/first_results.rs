//! R3: an administrator's change with an idempotency key applies once.

use prost::Message as _;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::{MetaCommand, MetaEntry, MetaIdempotency, MetaResult, MetaStatus};
use ranch_proto::versions::FORMATS;
use ranch_store::{IDEMPOTENCY_MS, MetaPreview, STEP_MAX_MS};

use crate::meta_support::{Meta, add, bootstrap, command, key};
use crate::support::{log_id, rows};

fn current() -> Meta {
    Meta::at_version(FORMATS.max, bootstrap())
}

fn keyed(key: u8, content: u8, action: Action) -> MetaCommand {
    let (key, content) = (vec![key; 16].into(), vec![content; 16].into());
    let request = MetaIdempotency { key, content, sealed_secret: "sealed".into(), order: None };
    MetaCommand { idempotency: Some(request), ..command(action) }
}

/// Applies empty entries with these stamps.
fn idle(meta: &mut Meta, stamps: impl Iterator<Item = u64>) {
    for stamp_ms in stamps {
        meta.apply(stamp_ms, Vec::new());
    }
}

#[test]
fn a_retry_gets_the_first_result_and_changes_nothing() {
    let mut meta = current();
    let request = || keyed(1, 1, add("ann", Vec::new()));
    let first = meta.send(request());
    meta.accepted(Action::PurgeTenant("ann".into()));
    // Request ids are forgotten after this many commands.
    let others = (0..4_100).map(|_| command(Action::RevokeTokens(true))).collect();
    meta.apply(1_000, others);
    meta.reopen();
    let epoch = meta.directory().epoch;
    let repeated = MetaResult { repeated: true, sealed_secret: "sealed".into(), ..first };
    assert_eq!(meta.send(request()), repeated);
    assert_eq!(meta.send(MetaCommand { action: None, ..request() }), repeated);
    let other = meta.send(keyed(1, 2, add("bob", Vec::new())));
    assert_eq!((other.status(), meta.directory().epoch), (MetaStatus::MetaKeyReused, epoch));
}

#[test]
fn a_refusal_leaves_the_key_unused() {
    let mut meta = current();
    let purge = || keyed(1, 1, Action::PurgeTenant("ann".into()));
    assert_eq!(meta.send(purge()).status(), MetaStatus::MetaNotFound);
    meta.accepted(add("ann", Vec::new()));
    assert_eq!(meta.send(purge()).status(), MetaStatus::MetaOk);
}

#[test]
fn results_expire_with_time_but_not_with_a_jump_of_the_clock() {
    const YEAR_MS: u64 = 365 * 24 * 3_600_000;
    let mut meta = current();
    let request = || keyed(1, 1, Action::RevokeTokens(true));
    meta.send(request());
    idle(&mut meta, std::iter::repeat_n(YEAR_MS, 32));
    assert!(meta.send(request()).repeated);
    let before = rows(meta.store(), GroupId::META).pairs;
    idle(&mut meta, (0..2 * IDEMPOTENCY_MS).step_by(STEP_MAX_MS as usize));
    assert_eq!(rows(meta.store(), GroupId::META).pairs, before - 2);
    assert!(!meta.send(request()).repeated);
}

#[test]
fn an_unapplied_retry_suspends_no_credential() {
    let mut meta = current();
    let purge = |id: &str, key| keyed(key, 1, Action::PurgeTenant(id.into()));
    meta.send(keyed(1, 1, add("ann", vec![key(7, "ann", "k")])));
    let mut preview = MetaPreview::new(meta.store(), &meta.feed).unwrap();
    let mut suspensions = |command| {
        let entry = MetaEntry { version: FORMATS.max, stamp_ms: 1_009, commands: vec![command] };
        preview.run(log_id(9), entry.encode_to_vec().into()).unwrap().len()
    };
    assert_eq!(suspensions(purge("ann", 1)), 0, "this key is used");
    assert!(suspensions(purge("ann", 2)) > 0);
}
