//! A tenant moves between the state machines of two shards, and the meta group decides the outcome.

use ranch_proto::Command;
use ranch_proto::schema::{
    AdvanceTenantMove, CommandResult, Idempotency, MoveReason, MoveTenant, MovedRows, Op, OpStatus,
    RestoreTenant, RestoredFrom, ShardEntry, TenantRecord, advance_tenant_move::Step as Advance,
    get_version::At, meta_command::Action, move_step::Step, range_op, tenant_move::Phase,
};
use ranch_proto::stage::CommandParts;
use ranch_proto::versions::Feature;
use ranch_store::keys::Kind;
use ranch_store::{MovePass, MovePiece, TenantSource, hash_tenant_rows};
use rocksdb::perf::PerfMetric;

use crate::changes::text_at;
use crate::garbage::{assert_cheap_erasure, erase, is_on_disk, store_photos};
use crate::journal::rows_of;
use crate::meta_support::{self, Meta};
use crate::parts_support::{adding, cut, noise};
use crate::ranges::{range, transfer};
use crate::support::*;

const A: &str = "log/a";
const B: &str = "log/b";
const ATTEMPT: u64 = 50;

/// A command of a router that knows of the move `arrived`.
fn routed(arrived: u64, ops: Vec<Op>) -> Command {
    of(7, command(ops)).arrived_at(arrived)
}

fn run(replica: &mut Replica, command: Command) -> CommandResult {
    let clock = Some(replica.reader().expiry().entry_clock());
    replica.apply(&[ShardEntry { clock, ..entry(1_000, vec![command]) }]).remove(0).remove(0)
}

fn status(replica: &mut Replica, command: Command) -> OpStatus {
    run(replica, command).results[0].status()
}

fn try_step(replica: &mut Replica, attempt: u64, step: Step) -> OpStatus {
    status(replica, with_tenure(move_step(attempt, step), 0))
}

#[track_caller]
fn step(replica: &mut Replica, step: Step) {
    assert_eq!(try_step(replica, ATTEMPT, step), OpStatus::OpOk);
}

/// Two shards, and the attempt between them.
struct Move {
    // Dropped before the store of the source.
    rows: TenantSource,
    source: Replica,
    target: Replica,
}

impl Move {
    /// Begins to move a tenant that has the text "1" at [`A`].
    fn begin() -> Self {
        let (mut source, mut target) = (Replica::new(), Replica::new());
        assert_eq!(status(&mut source, routed(0, vec![write(A, "1")])), OpStatus::OpOk);
        run(&mut target, Command::atomic("other", vec![write(A, "theirs")]));
        let rows = TenantSource::open(source.reader(), TENANT);
        step(&mut source, Step::Prepare(true));
        step(&mut target, Step::Begin(true));
        Self { rows, source, target }
    }

    /// Makes the copy find the source's present rows by itself, and not as changed rows.
    fn forget_changes(&mut self) {
        self.rows = TenantSource::open(self.source.reader(), TENANT);
    }

    /// Sends each piece of a pass twice, and returns whether all hashes were equal.
    fn pass(&mut self, pass: MovePass) -> bool {
        self.pass_with(pass, |_, _| ())
    }

    /// The same, and calls `on_rows` with the source before each piece of rows arrives.
    fn pass_with(
        &mut self,
        pass: MovePass,
        mut on_rows: impl FnMut(&mut Replica, &MovedRows),
    ) -> bool {
        let mut is_equal = true;
        self.rows.begin(pass).unwrap();
        while let Some(piece) = block_on(self.rows.next()).unwrap() {
            match piece {
                MovePiece::Changed(moved) | MovePiece::Copied(moved) => {
                    on_rows(&mut self.source, &moved);
                    step(&mut self.target, Step::Rows(moved.clone()));
                    step(&mut self.target, Step::Rows(moved));
                }
                MovePiece::Hash(range, hash) => {
                    let found = hash_tenant_rows(self.target.store(), GROUP, &range).unwrap();
                    is_equal &= found == hash;
                }
            }
        }
        is_equal
    }

    fn erase_history(&mut self, path: &str) {
        run(&mut self.source, of(7, range(range_op::Kind::EraseHistory, path, |_| ())));
    }

    /// Completes an attempt whose rows are copied.
    fn finish(&mut self) {
        assert!(self.pass(MovePass::Compare));
        step(&mut self.source, Step::Hold(true));
        self.pass(MovePass::Last);
        step(&mut self.source, Step::Release(4));
    }
}

#[test]
fn writes_during_the_copy_arrive_and_revisions_and_history_continue() {
    let (mut moving, large) = (Move::begin(), "x".repeat(900_000));
    run(&mut moving.source, routed(0, vec![write(B, "gone soon"), write("log/c", &large)]));
    moving.pass(MovePass::Copy);
    run(&mut moving.source, routed(0, vec![delete(B)]));
    let last = run(&mut moving.source, routed(0, vec![append(A, "2")])).results[0].revision;
    let (usage, source_bytes) = {
        let reader = moving.source.reader();
        (reader.usage(TENANT).unwrap(), reader.bytes())
    };
    let target_bytes = moving.target.reader().bytes();
    moving.finish();
    let Move { mut source, mut target, rows } = moving;
    drop(rows);
    target.reopen();
    assert_eq!(ranch_store::audit(target.store(), GROUP).unwrap().problems, [""; 0]);
    let arrived = target.usage();
    assert_eq!((arrived.scrolls, arrived.storage_bytes), (usage.scrolls, usage.storage_bytes));
    assert_eq!(target.reader().bytes(), target_bytes + source_bytes);
    assert!(target.text(B).is_none() && target.text("log/c") == Some(large));
    assert_eq!(run(&mut target, routed(ATTEMPT, vec![append(A, "3")])).results, [ok(last + 1, 1)]);
    assert_eq!(text_at(&target, &key(A).into(), At::Revision(1)).as_deref(), Some("1"));
    source.reopen();
    assert_eq!((source.text(A), source.reader().bytes()), (None, 0));
    assert_eq!(rows_of(&source, Kind::Journal), 0);
}

#[test]
fn a_move_continues_after_an_erasure_and_the_target_erases_its_copy() {
    for next in [MovePass::Compare, MovePass::Last] {
        let (mut moving, secrets) = (Move::begin(), [noise(1, 2_000), noise(2, 20_000)]);
        for text in [&secrets[0], &secrets[1], "public"] {
            run(&mut moving.source, routed(0, vec![write(B, text)]));
        }
        moving.pass(MovePass::Copy);
        moving.target.store().flush().unwrap();
        assert!(secrets.iter().all(|secret| is_on_disk(&moving.target, secret)));
        assert!(moving.target.store().pending_erasure().unwrap().is_none());

        moving.erase_history(B);
        step(&mut moving.source, Step::Hold(true));
        assert!(moving.pass(next));
        erase(&moving.target, u64::MAX, &secrets);
        assert_eq!(moving.target.text(B).as_deref(), Some("public"));
    }
}

/// R22.
#[test]
fn a_moved_file_keeps_its_parts_together_and_each_part_is_sent_once() {
    let (mut moving, mut sent) = (Move::begin(), 0);
    store_photos(|op| drop(run(&mut moving.source, routed(0, vec![op]))));
    run(&mut moving.source, routed(0, vec![write("same", &noise(20, 900_000))]));
    moving.forget_changes();
    moving.pass_with(MovePass::Copy, |_, moved| {
        sent += moved.rows.iter().filter(|row| row.key[0] == Kind::Part as u8).count();
    });
    assert_eq!(sent as u64, rows_of(&moving.source, Kind::Part));
    moving.finish();
    assert!(moving.target.store().pending_moves().unwrap().is_none());
    assert_cheap_erasure(&mut moving.target, |it| of(7, it).arrived_at(ATTEMPT));
}

#[test]
fn a_part_arrives_although_only_a_list_that_the_copy_has_passed_still_names_it() {
    let (mut moving, text) = (Move::begin(), noise(100, 60_000));
    let add = |source: &mut Replica, parts: &[_]| {
        let add =
            with_tenure(add_parts(adding(1, text.len(), 0, parts)), 0).with_scroll_max(1 << 30);
        assert_eq!(status(source, add), OpStatus::OpOk);
    };
    add(&mut moving.source, &[]);
    // More than one step of the copy.
    for n in 0..6 {
        run(&mut moving.source, routed(0, vec![write(&format!("big/{n}"), &noise(n, 900_000))]));
    }
    run(&mut moving.source, routed(0, vec![write(B, &text)]));
    moving.forget_changes();
    moving.pass_with(MovePass::Copy, |source, moved| {
        if moved.sequence == 1 {
            add(source, &cut(&text));
            run(source, routed(0, vec![delete(B)]));
            run(source, of(7, range(range_op::Kind::EraseHistory, B, |_| ())));
        }
    });
    assert!(moving.pass(MovePass::Compare), "a part is missing");
}

#[test]
fn the_target_learns_where_scrolls_were_renamed_during_the_copy() {
    for is_old in [false, true] {
        let mut moving = Move::begin();
        moving.pass(MovePass::Copy);
        let (version, clock) = (
            Feature::MoveSources.since() - u32::from(is_old),
            Some(moving.source.reader().expiry().entry_clock()),
        );
        let rename = entry(1_000, vec![of(7, transfer(range_op::Kind::Move, A, B))]);
        moving.source.apply(&[ShardEntry { version, clock, ..rename }]);
        moving.finish();
        assert_eq!(moving.target.store().pending_erasure().unwrap().is_some(), is_old);
        assert_eq!(rows_of(&moving.target, Kind::MoveSources) == 0, is_old);
    }
}

#[test]
fn the_moves_of_a_node_share_the_memory_for_changed_keys() {
    let mut moving = Move::begin();
    assert!(moving.pass(MovePass::Copy));
    let other = TenantSource::open(moving.source.reader(), "ann");
    let folder = format!("{}/", "a".repeat(250)).repeat(4);
    // The keys take about 10 MiB.
    let writes = || (0..5_000).map(|n| write(&format!("{folder}{n}"), "x")).collect();
    run(&mut moving.source, routed(0, writes()));
    assert!(!moving.rows.backlog().is_full());
    run(&mut moving.source, Command::atomic("ann", writes()));
    assert!(moving.rows.backlog().is_full() && other.backlog().is_full());
    moving.pass(MovePass::CatchUp);
    assert!(!moving.rows.backlog().is_full() && !other.backlog().is_full());
}

#[test]
fn the_source_removes_a_tenant_without_reading_all_its_deleted_rows() {
    let options = ranch_store::StateOptions { write_buffer_bytes: 64 << 20, ..options() };
    let mut source = Replica::with(options);
    let paths = || (0..12_000).map(|n| format!("deleted/{n}"));
    run(&mut source, routed(0, paths().map(|path| write(&path, "x")).collect()));
    run(&mut source, routed(0, paths().map(|path| delete(&path)).collect()));
    run(&mut source, routed(0, vec![write(A, "1")]));
    step(&mut source, Step::Hold(true));
    let context = count_work();
    step(&mut source, Step::Release(2));
    let skipped = context.metric(PerfMetric::InternalDeleteSkippedCount);
    assert!((1..20_000).contains(&skipped), "{skipped} of 24,000 headers and bodies");
    assert_eq!([Kind::Header, Kind::Body].map(|kind| rows_of(&source, kind)), [0, 0]);
}

#[test]
fn a_retry_that_crosses_the_switch_is_applied_once() {
    let mut moving = Move::begin();
    moving.pass(MovePass::Copy);
    let applied = routed(0, vec![append(A, "2")]);
    let first = run(&mut moving.source, applied.clone());
    moving.finish();
    let again = run(&mut moving.source, applied);
    assert!(again.repeated_request, "the source forgot a request id: {again:?}");
    assert_eq!(again.results, first.results);
    assert_eq!(moving.target.text(A).as_deref(), Some("12"));
}

/// R12: a replica of release 0.6.0 rejects all moved rows after one of an unknown kind.
#[test]
fn an_erasure_at_the_previous_version_sends_no_new_kind_of_row() {
    let mut moving = Move::begin();
    moving.pass(MovePass::Copy);
    let erasure = of(7, range(range_op::Kind::EraseHistory, A, |_| ()));
    moving.source.apply(&[ShardEntry { version: 7, ..entry(1_000, vec![erasure]) }]);
    moving.rows.begin(MovePass::CatchUp).unwrap();
    let mut has_erased = false;
    while let Some(MovePiece::Changed(moved)) = block_on(moving.rows.next()).unwrap() {
        assert!(moved.rows.iter().all(|row| row.key[0] != Kind::KeptReadTotals as u8));
        has_erased |= moved.erases;
    }
    assert!(has_erased);
}

#[test]
fn a_retry_gets_its_reads_from_the_target() {
    let mut moving = Move::begin();
    moving.pass(MovePass::Copy);
    let idempotency = Some(Idempotency { key: vec![1; 16].into(), content: vec![2; 16].into() });
    let take = routed(0, vec![read(A), delete(A)]).with_idempotency(idempotency);
    let first = run(&mut moving.source, take.clone());
    moving.pass(MovePass::CatchUp);
    moving.finish();
    let again = run(&mut moving.target, with_new_id(&take).arrived_at(ATTEMPT));
    assert_eq!(
        (again.results[0].text.as_deref(), &again.results),
        (Some(&b"1"[..]), &first.results)
    );
    assert_eq!(rows_of(&moving.source, Kind::KeptRead), 0);
}

#[test]
fn the_source_refuses_writes_from_the_hold_on() {
    let mut moving = Move::begin();
    let late = routed(0, vec![append(A, "late")]);
    moving.pass(MovePass::Copy);
    assert_eq!(status(&mut moving.target, routed(ATTEMPT, vec![write(B, "")])), OpStatus::OpHeld);
    step(&mut moving.source, Step::Hold(true));
    assert_eq!(status(&mut moving.source, late.clone()), OpStatus::OpHeld, "passed the fence");
    moving.finish();
    assert_eq!(status(&mut moving.source, late.clone()), OpStatus::OpMoved, "passed the fence");
    let relocated = late.arrived_at(ATTEMPT);
    assert_eq!(status(&mut moving.target, relocated), OpStatus::OpOk);
    assert_eq!(moving.target.text(A).as_deref(), Some("1late"));
}

#[test]
fn idempotency_keys_and_uploads_continue_on_the_target() {
    let mut moving = Move::begin();
    let keyed = |arrived| {
        let idempotency = Idempotency { key: vec![1; 16].into(), content: vec![2; 16].into() };
        routed(arrived, vec![append(A, "2")]).with_idempotency(Some(idempotency))
    };
    let first = run(&mut moving.source, keyed(0));
    let text = "€".repeat(500_000);
    let upload = CommandParts::new(routed(0, vec![write(B, &text)]));
    let part = |part, arrived| with_tenure(upload.part(part), arrived);
    assert_eq!(status(&mut moving.source, part(0, 0)), OpStatus::OpOk);
    moving.pass(MovePass::Copy);
    moving.finish();
    assert_eq!(run(&mut moving.target, keyed(ATTEMPT)).results, first.results);
    assert_eq!(moving.target.text(A).as_deref(), Some("12"));
    for number in 1..upload.parts() {
        assert_eq!(status(&mut moving.target, part(number, ATTEMPT)), OpStatus::OpOk);
    }
    assert_eq!(status(&mut moving.target, with_tenure(upload.commit(), ATTEMPT)), OpStatus::OpOk);
    assert!(moving.target.text(B) == Some(text));
}

fn with_tenure(command: Command, arrived: u64) -> Command {
    Command { tenure: routed(arrived, Vec::new()).tenure, ..command }
}

#[test]
fn steps_of_a_failed_attempt_have_no_effect_after_its_rollback() {
    let mut moving = Move::begin();
    moving.pass(MovePass::Copy);
    step(&mut moving.source, Step::Hold(true));
    step(&mut moving.source, Step::Resume(true));
    step(&mut moving.target, Step::Discard(true));
    assert_eq!(try_step(&mut moving.source, ATTEMPT, Step::Hold(true)), OpStatus::OpInvalid);
    assert_eq!(try_step(&mut moving.target, ATTEMPT, Step::Begin(true)), OpStatus::OpInvalid);
    assert_eq!(status(&mut moving.source, routed(0, vec![append(A, "2")])), OpStatus::OpOk);
    assert_eq!(moving.target.text(A), None);
    assert!(moving.target.reader().get("other", PHEXT, &key(A)).unwrap().is_some());
}

#[test]
fn a_target_that_lacks_rows_is_noticed() {
    let mut moving = Move::begin();
    assert!(!moving.pass(MovePass::Compare));
    moving.rows.begin(MovePass::Copy).unwrap();
    let Some(MovePiece::Copied(mut moved)) = block_on(moving.rows.next()).unwrap() else {
        panic!("no rows");
    };
    assert_eq!(block_on(moving.rows.next()).unwrap(), None);
    moved.rows.pop();
    assert_eq!(try_step(&mut moving.target, ATTEMPT, Step::Rows(moved)), OpStatus::OpInvalid);
}

/// A directory in which an attempt is copying, with the source, the target and the attempt.
fn copying() -> (Meta, AdvanceTenantMove) {
    let mut meta = Meta::bootstrapped();
    meta.run(meta_support::add(TENANT, Vec::new()));
    let from = meta.directory().tenants[TENANT].shard;
    let to = from % 4 + 1;
    meta.accepted(move_to(to));
    let mut attempt = AdvanceTenantMove { tenant: TENANT.into(), from, to, ..<_>::default() };
    advance(&mut meta, &attempt, Advance::Claim);
    attempt.attempt = meta.directory().tenant_moves[TENANT].attempt;
    (meta, attempt)
}

fn move_to(to: u32) -> Action {
    Action::MoveTenant(MoveTenant { tenant: TENANT.into(), to, reason: MoveReason::Manual.into() })
}

/// Records a step, and returns the phase and the tenant's shard afterwards.
fn advance(meta: &mut Meta, attempt: &AdvanceTenantMove, step: Advance) -> (Option<Phase>, u32) {
    meta.run(Action::AdvanceTenantMove(AdvanceTenantMove { step: step.into(), ..attempt.clone() }));
    let directory = meta.directory();
    let known = directory.tenant_moves.get(TENANT);
    (known.map(ranch_proto::schema::TenantMove::phase), directory.tenants[TENANT].shard)
}

#[test]
fn an_attempt_either_switches_or_rolls_back() {
    let (mut meta, attempt) = copying();
    let rolling_back = (Some(Phase::RollingBack), attempt.from);
    assert_eq!(advance(&mut meta, &attempt, Advance::Fail), rolling_back);
    assert_eq!(advance(&mut meta, &attempt, Advance::Switch), rolling_back);
    assert_eq!(advance(&mut meta, &attempt, Advance::End), (Some(Phase::Waiting), attempt.from));

    let (mut meta, attempt) = copying();
    let switched = (Some(Phase::Switched), attempt.to);
    assert_eq!(advance(&mut meta, &attempt, Advance::Switch), switched);
    meta.reopen();
    assert_eq!(advance(&mut meta, &attempt, Advance::Fail), switched);
    assert_eq!(advance(&mut meta, &attempt, Advance::End), (None, attempt.to));
}

#[test]
fn reopening_serves_complete_rows_with_new_revisions_and_drops_incomplete_ones() {
    let mut moving = Move::begin();
    moving.pass(MovePass::Copy);
    step(&mut moving.source, Step::Hold(true));
    for (replica, text) in [(&mut moving.source, "12"), (&mut moving.target, "2")] {
        assert_eq!(try_step(replica, ATTEMPT + 1, Step::Reopen(true)), OpStatus::OpOk);
        let revision = run(replica, routed(0, vec![append(A, "2")])).results[0].revision;
        assert!(revision > 1_000_000_000, "{revision}");
        assert_eq!(replica.text(A).as_deref(), Some(text));
    }
    let first = moving.target.reader().inventory("", 1).unwrap();
    let second = moving.target.reader().inventory("other", 1).unwrap();
    assert_eq!((first.tenants[0].id.as_str(), first.more, second.more), ("other", true, false));
    let item = &second.tenants[0];
    assert_eq!((item.id.as_str(), item.generation, item.is_written), (TENANT, 7, true));
    assert_eq!(item.fence.unwrap().attempt, ATTEMPT + 1);
}

#[test]
fn impossible_moves_are_refused() {
    let (mut meta, attempt) = copying();
    assert!(meta.refused(move_to(5)).1.contains("no shard 5"));
    assert!(meta.refused(move_to(attempt.to % 4 + 1)).1.contains("--cancel"));

    let mut meta = Meta::bootstrapped();
    let restored = Some(RestoredFrom { backup: vec![1; 32].into(), ..RestoredFrom::default() });
    let tenant = Some(TenantRecord { restored, ..meta_support::tenant(TENANT) });
    meta.run(Action::RestoreTenant(RestoreTenant { tenant, ..RestoreTenant::default() }));
    let to = meta.directory().tenants[TENANT].shard % 4 + 1;
    assert!(meta.refused(move_to(to)).1.contains("being restored"));
    assert!(meta.directory().tenant_moves.is_empty());
}

#[test]
fn a_snapshot_has_the_parts_that_arrive_before_their_counts() {
    let (mut moving, mut follower) = (Move::begin(), Replica::new());
    run(&mut moving.source, routed(0, vec![write(B, &noise(1, 900_000))]));
    moving.rows.begin(MovePass::Copy).unwrap();
    let mut has_lacked_counts = false;
    while let Some(MovePiece::Changed(moved) | MovePiece::Copied(moved)) =
        block_on(moving.rows.next()).unwrap()
    {
        step(&mut moving.target, Step::Rows(moved));
        crate::pull_support::pull(&moving.target, &mut follower);
        has_lacked_counts |= rows_of(&follower, Kind::Part) > rows_of(&follower, Kind::PartCount);
    }
    assert!(has_lacked_counts);
}
