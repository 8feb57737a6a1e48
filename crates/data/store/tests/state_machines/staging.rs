//! Commands that arrive in parts: they run once and completely, or expire without a trace.

use ranch_proto::schema::{
    CommandResult, Idempotency, Op, OpStatus, Restored, ScanScrolls, StagePart, Trial,
};
use ranch_proto::stage::STAGED_BYTES_MAX;
use ranch_proto::{Command, CommandKind};
use ranch_store::{STAGED_MS, STAGED_TENANT_MAX, STEP_MAX_MS};

use crate::support::*;

const A: &str = "1.1.1/1.1.1/1.1.1";
const LENGTH: usize = 1_300_000;

fn large() -> Command {
    command(vec![append(A, &"x".repeat(LENGTH))]).with_scroll_max(64 << 20)
}

/// Rows of a shard without any data: the last applied entry, the clock, the last forgotten entry,
/// the state of the change feed, and the row that says that marks are recorded.
const BARE: u64 = 5;

fn status(result: &CommandResult) -> OpStatus {
    assert_eq!(result.results.len(), 1);
    result.results[0].status()
}

/// Rows other than those of request ids.
fn other_rows(replica: &Replica, commands: u64) -> u64 {
    replica.rows().pairs - commands
}

#[test]
fn a_command_runs_once_whatever_the_order_of_its_parts() {
    let mut replica = Replica::new();
    let mut parts = in_parts(&large());
    let commit = parts.pop().unwrap();
    assert_eq!(parts.len(), 3);
    let bare = other_rows(&replica, 0);
    for n in [2, 0, 2, 1] {
        assert_eq!(status(&replica.run(1, parts[n].clone())), OpStatus::OpOk);
        assert_eq!(replica.text(A), None, "parts are invisible before the commit");
    }
    let first = replica.run(2, commit.clone());
    assert_eq!(first.results, [ok(1, LENGTH as u64)]);
    assert_eq!(replica.text(A).unwrap().len(), LENGTH);
    let again = replica.run(3, commit.clone());
    assert_eq!((again.repeated_request, &again.results), (true, &first.results));
    // All parts are sent again, as after a commit with an unknown outcome. The command still runs
    // once.
    for part in parts {
        assert_eq!(status(&replica.run(4, part)), OpStatus::OpOk);
    }
    let again = replica.run(5, commit);
    assert_eq!((again.repeated_request, &again.results), (true, &first.results));
    assert_eq!(replica.text(A).unwrap().len(), LENGTH);
    // The five rows of an empty shard, then usage, phext, header, manifest and the change. The
    // contents have five list rows, and two different parts with their counts. No row is staged.
    assert_eq!(other_rows(&replica, 1) - bare, BARE + 5 + (1 + 5 + 2 * 2));
}

#[test]
fn missing_or_wrong_parts_are_reported_and_can_be_sent_again() {
    let mut replica = Replica::new();
    let command = large();
    let mut parts = in_parts(&command);
    let commit = parts.pop().unwrap();
    assert_eq!(status(&replica.run(1, commit.clone())), OpStatus::OpNotStaged);
    replica.run(1, parts[0].clone());
    replica.run(1, parts[2].clone());
    assert_eq!(status(&replica.run(1, commit.clone())), OpStatus::OpNotStaged);
    let mut wrong = parts[1].clone();
    let CommandKind::Stage(stage) = &mut wrong.kind else { panic!("not a part") };
    stage.bytes = vec![b'y'; stage.bytes.len()].into();
    replica.run(1, wrong);
    assert_eq!(status(&replica.run(1, commit.clone())), OpStatus::OpNotStaged);
    assert_eq!(replica.text(A), None);
    assert_eq!(replica.rows().pairs, BARE, "the command with the wrong part is deleted");
    for part in in_parts(&command) {
        replica.run(1, part);
    }
    assert_eq!(replica.text(A).unwrap().len(), LENGTH);
}

#[test]
fn a_tenant_cannot_commit_a_staged_command_of_another() {
    let mut replica = Replica::new();
    let command = large();
    let mut parts = in_parts(&command);
    let commit = parts.pop().unwrap();
    for part in parts {
        replica.run(1, part);
    }
    let foreign = commit.clone().for_tenant("will-b");
    assert_eq!(status(&replica.run(2, foreign)), OpStatus::OpNotStaged);
    // A tenant cannot stage a command for another one either.
    let mut forged = in_parts(&large().for_tenant("ann"));
    let last = forged.len() - 1;
    for command in &mut forged {
        command.tenant = "will-b".into();
    }
    for part in &forged[..last] {
        assert_eq!(status(&replica.run(2, part.clone())), OpStatus::OpOk);
    }
    assert_eq!(status(&replica.run(2, forged[last].clone())), OpStatus::OpInvalid);
    for tenant in ["ann", "will-b"] {
        assert_eq!(replica.reader().usage(tenant).unwrap().scrolls, 0);
        let scan = ScanScrolls { phext: PHEXT.into(), ..Default::default() };
        assert!(replica.reader().scan(tenant, &scan).unwrap().scrolls.is_empty());
    }
    assert_eq!(status(&replica.run(3, commit)), OpStatus::OpOk);
}

fn trial_of(command: &Command) -> Command {
    let ops =
        command.ops().iter().map(|op| Op { text: bytes::Bytes::new(), ..op.clone() }).collect();
    let text_bytes = command.ops().iter().map(|op| op.text.len() as u32).collect();
    let (trial, independent) = (Box::new(Trial { ops, text_bytes }), command.is_independent());
    command.with_kind(CommandKind::Trial { trial, independent })
}

#[test]
fn a_trial_predicts_a_refusal_and_changes_nothing() {
    const B: &str = "notes/other";
    let (mut tried, mut untried) = (Replica::new(), Replica::new());
    let text = "x".repeat(LENGTH);
    let idempotency = Some(Idempotency { key: vec![1; 16].into(), content: vec![2; 16].into() });
    let limited =
        |ops| command(ops).with_quota(2 * LENGTH as u64 + 1_000).with_scroll_max(2 * LENGTH as u64);
    let keyed = || limited(vec![append(A, &text)]).with_idempotency(idempotency.clone());
    let both = || vec![write(B, &text), append(A, &text)];
    for (command, is_refused) in [
        (limited(vec![append(A, &text)]), false),
        (limited(both()), true),
        (keyed(), false),
        // The retry gets its first answer, although the text does not fit again.
        (keyed(), false),
        (limited(vec![append(A, &text)]), true),
        (limited(vec![write(B, &text)]), true),
        (limited(both()).independently(), true),
        (limited(vec![at_revision(1, write(A, &text))]), true),
        (limited(vec![write(B, &text), read(A), delete(A)]), true),
        (limited(vec![write(B, &text), delete(A)]), false),
    ] {
        let predicted = tried.run(1, trial_of(&command)).results;
        untried.apply(&[entry(1, Vec::new())]);
        assert_eq!(tried.rows(), untried.rows());
        let results = tried.run(1, command.clone()).results;
        untried.run(1, command);
        assert_eq!(predicted, if is_refused { results } else { Vec::new() });
    }
}

/// The first part of a command that reserves the maximum.
fn reserving(id: u8) -> Command {
    let length = STAGED_BYTES_MAX;
    let parts = ranch_proto::stage::STAGE_PARTS_MAX;
    let upload = vec![id; 16].into();
    let stage =
        StagePart { upload, part: 0, parts, length, bytes: "p".into(), ..StagePart::default() };
    Command::request(TENANT, CommandKind::Stage(Box::new(stage)))
}

#[test]
fn staged_bytes_are_limited_and_idle_commands_are_replaced() {
    let mut replica = Replica::new();
    let fit = u8::try_from(STAGED_TENANT_MAX / STAGED_BYTES_MAX).unwrap();
    for id in 0..fit {
        assert_eq!(status(&replica.run(1_000, reserving(id))), OpStatus::OpOk);
    }
    let full = OpStatus::OpStagingFull;
    assert_eq!(status(&replica.run(1_000, reserving(fit))), full);
    let other = reserving(fit).for_tenant("ann");
    assert_eq!(
        status(&replica.run(1_000, other)),
        OpStatus::OpOk,
        "the limit applies to each tenant"
    );
    // A command with a new part keeps its reservation; the idle one loses it.
    assert_eq!(status(&replica.run(15_000, reserving(0))), OpStatus::OpOk);
    assert_eq!(status(&replica.run(16_000, reserving(fit))), full);
    assert_eq!(status(&replica.run(16_001, reserving(fit))), OpStatus::OpOk);
    replica.reopen();
    assert_eq!(status(&replica.run(16_002, reserving(fit + 1))), full);
}

#[test]
fn a_purge_deletes_staged_commands() {
    let mut replica = Replica::new();
    replica.run(1, large().for_tenant("ann"));
    let before = replica.rows().pairs;
    let (done, mut under_way) = (in_parts(&large()), in_parts(&large()));
    let commit = under_way.pop().unwrap();
    done.into_iter().chain(under_way).for_each(|part| {
        assert_eq!(status(&replica.run(2, part)), OpStatus::OpOk);
    });
    replica.run(3, purge(0));
    assert_eq!(status(&replica.run(4, commit.clone())), OpStatus::OpTenantGone);
    let successor = of(1, commit);
    assert_eq!(status(&replica.run(5, successor)), OpStatus::OpNotStaged);
    // The ended generation and two request ids stay.
    assert!(replica.rows().pairs <= before + 3, "{} {before}", replica.rows().pairs);
    // A restore uses revision 1 again, and the hash state of the old text must not be continued.
    let restored = Some(Restored { revision: 1, created_ms: 1, modified_ms: 1 });
    let ops = || vec![Op { restored, ..write(A, &"b".repeat(LENGTH)) }, append(A, "c")];
    let anew = of(1, large()).restoring();
    for op in ops() {
        replica.run(6, with_new_id(&anew.with_kind(CommandKind::ops(vec![op], false))));
    }
    let (header, text) = replica.reader().get(TENANT, PHEXT, &key(A)).unwrap().unwrap();
    assert_eq!((header.revision, text.len()), (2, LENGTH + 1));
    assert_eq!(header.hash, Some(xxhash_rust::xxh3::xxh3_128(&text)));
}

#[test]
fn uncommitted_commands_expire() {
    let mut replica = Replica::new();
    let rows = replica.rows().pairs;
    replica.run(1_000, reserving(1));
    replica.run(2_000, reserving(2));
    let mut stamp_ms = 2_000;
    let mut quiet = |replica: &mut Replica, until_ms: u64| {
        // An entry ages its shard by at most a minute, and expired rows are deleted by entries that
        // begin a batch on every replica.
        let mut entries = Vec::new();
        while stamp_ms < until_ms {
            stamp_ms = until_ms.min(stamp_ms + STEP_MAX_MS);
            entries.push(entry(stamp_ms, Vec::new()));
        }
        entries.extend(vec![entry(stamp_ms, Vec::new()); 256]);
        replica.apply(&entries);
        replica.rows().pairs - rows - BARE
    };
    assert_eq!(quiet(&mut replica, 1_000 + STAGED_MS), 4);
    // From now on, one row records the tenant's last mark for erasure.
    assert_eq!(quiet(&mut replica, 1_001 + STAGED_MS), 1 + 2);
    assert_eq!(quiet(&mut replica, 2_001 + STAGED_MS), 1);
}

#[test]
fn malformed_parts_and_commits_are_refused() {
    let mut replica = Replica::new();
    let part = |change: fn(&mut StagePart)| {
        let mut command = in_parts(&large()).remove(0);
        let CommandKind::Stage(part) = &mut command.kind else { panic!("not a part") };
        change(part);
        command
    };
    for bad in [
        part(|p| p.upload = vec![1; 15].into()),
        part(|p| p.part = p.parts),
        part(|p| p.parts += 1),
        part(|p| p.length = 0),
        part(|p| p.length = STAGED_BYTES_MAX + 1),
        part(|p| p.bytes = Vec::new().into()),
        part(|p| p.bytes = vec![0; 512 << 10].into()),
        part(|_| ()).for_tenant("a\0b"),
    ] {
        assert_eq!(status(&replica.run(1, bad.clone())), OpStatus::OpInvalid, "{bad:?}");
    }
    assert_eq!(replica.rows().pairs, BARE);
    let commit = Command::request(TENANT, CommandKind::Commit(Box::default()));
    assert_eq!(status(&replica.run(1, commit)), OpStatus::OpNotStaged);
    // The assembled command must be valid, and not a part or commit itself.
    for inside in [part(|_| ()), large().with_kind(CommandKind::Commit(Box::default()))] {
        let answers = in_parts(&inside).into_iter().map(|command| replica.run(2, command));
        assert_eq!(status(&answers.last().unwrap()), OpStatus::OpInvalid);
    }
    assert_eq!(replica.rows().pairs, BARE);
}
