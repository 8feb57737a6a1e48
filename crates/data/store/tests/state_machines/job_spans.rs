//! The other commands and the reads of a tenant while one of its jobs runs.

use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::rename::Rename;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    CommandResult, JobState, ListChanges, ListedMoves, OpStatus, ReadRequest, ResolveMoment,
    ScanScrolls, listed_moves, read_reply, read_request,
};
use ranch_proto::versions::{FORMATS, Feature};
use ranch_proto::{Command, Coordinate, Pattern};
use ranch_store::{JobAction, is_postponed};

use crate::changes::text_at;
use crate::parts_support::Leader;
use crate::ranges::{range, remove, restore, transfer};
use crate::support::*;

pub const NOTES: &str = "a/n0 a/n1 a/n2 a/n3";

/// A leader with [`NOTES`] at the revisions 1 to 4. Each step of a job changes one scroll.
pub fn with_notes(version: u32) -> Leader {
    lower_on_this_thread(&[(Limit::StepWork, 1)]);
    let mut leader = Leader::new();
    leader.version = version;
    for path in NOTES.split(' ') {
        put(&mut leader, path);
    }
    leader
}

/// A move or copy of the folder `a` to `b`, as a router sends it.
pub fn a_to_b(kind: Kind) -> Command {
    let (from, to) = Rename::parse("a/", "b/").unwrap().to_wire();
    transfer(kind, &from, &to)
}

pub fn put(leader: &mut Leader, path: &str) -> CommandResult {
    leader.propose(&Command { may_disturb: true, ..command(vec![write(path, "hay")]) })
}

fn scan(pattern: &str, at: Option<u64>) -> ReadRequest {
    let pattern = Pattern::parse(pattern).unwrap().to_wire();
    let scan = ScanScrolls { phext: PHEXT.into(), pattern, at, ..ScanScrolls::default() };
    request(read_request::Kind::Scan(scan))
}

/// The sorted paths, now or at a revision.
pub fn paths(leader: &Leader, at: Option<u64>) -> String {
    let reply = leader.replica.reader().read(&scan("*", at)).unwrap();
    let Some(read_reply::Kind::Scan(page)) = reply.kind else { return "dropped".to_owned() };
    let names = page.scrolls.iter().map(|it| Coordinate::from_key(&it.coordinate).unwrap());
    let mut names: Vec<_> = names.map(|name| name.to_string()).collect();
    names.sort();
    names.join(" ")
}

#[test]
fn only_requests_within_the_spans_wait() {
    let mut leader = with_notes(FORMATS.max);
    let id = leader.begin(&a_to_b(Kind::Move));
    leader.take_step(id);
    for _ in 0..2 {
        for (path, waits) in [("a/n3", true), ("a/new", true), ("b/new", true), ("c", false)] {
            assert_eq!(is_postponed(&put(&mut leader, path)), waits, "{path}");
            let jobs = leader.replica.reader().jobs();
            assert_eq!(jobs.was_visible(&scan(path, None), jobs.epoch()), !waits, "{path}");
        }
        leader.fail_over();
    }
    leader.finish_job(id);
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3 c");
    leader.assert_clean_and_replicated();
}

#[test]
fn a_job_is_checked_again_after_a_write_within_its_spans() {
    let mut leader = with_notes(FORMATS.max);
    let id = leader.begin(&a_to_b(Kind::Move));
    let mut planner = leader.replica.reader().job_planner(TENANT, id);
    let step = loop {
        if let JobAction::Propose(step) = planner.plan().unwrap() {
            break step;
        }
    };
    assert!(is_postponed(&leader.propose(&command(vec![write("a/unseen", "hay")]))));
    assert!(!is_postponed(&put(&mut leader, "a/late")));
    assert_eq!(leader.propose(&step).job(), JobState::JobOutdated);
    assert!(is_postponed(&put(&mut leader, "a/later")), "the job may never get its turn");
    let progress = leader.finish_job(id).unwrap().range.unwrap();
    assert_eq!((progress.done.unwrap().created, progress.undo_at), (5, 5));
    assert_eq!(paths(&leader, None), "b/late b/n0 b/n1 b/n2 b/n3");
    leader.assert_clean_and_replicated();
}

/// A list that moves each of the [`NOTES`] to the folder `b`.
fn listed() -> Command {
    let to_b = |path: &str| listed_moves::Move {
        source: key(path).into(),
        target: key(&path.replace("a/", "b/")).into(),
    };
    let (from, to) = Rename::parse("/", "/").unwrap().to_wire();
    let listed = Some(ListedMoves { moves: NOTES.split(' ').map(to_b).collect() });
    range(Kind::Move, &from, |op| (op.to_phext, op.to, op.listed) = (PHEXT.into(), to, listed))
}

#[test]
fn a_list_is_refused_if_a_source_is_deleted_in_any_slice_before_its_first_step() {
    for slices in 0.. {
        let mut leader = with_notes(FORMATS.max);
        let id = leader.begin(&listed());
        let mut planner = leader.replica.reader().job_planner(TENANT, id);
        if (0..slices).any(|_| matches!(planner.plan().unwrap(), JobAction::Propose(_))) {
            assert!(slices > 1);
            break;
        }
        let deletion = Command { may_disturb: true, ..command(vec![delete("a/n0")]) };
        assert!(!is_postponed(&leader.propose(&deletion)));
        let result = planner.finish(|step| Ok(leader.propose(step))).unwrap().unwrap();
        assert_eq!(result.range.unwrap().state(), State::NoSource);
        assert_eq!(paths(&leader, None), "a/n1 a/n2 a/n3");
        leader.assert_clean_and_replicated();
    }
}

#[test]
fn later_leaders_finish_a_list() {
    let mut leader = with_notes(FORMATS.max);
    let id = leader.begin(&listed());
    for _ in 0..2 {
        leader.take_step(id);
        leader.fail_over();
        assert!(["a/n3", "b/n3"].iter().all(|path| is_postponed(&put(&mut leader, path))));
    }
    leader.finish_job(id);
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3");
    leader.assert_clean_and_replicated();
}

#[test]
fn a_dry_run_holds_nothing() {
    let mut leader = with_notes(FORMATS.max);
    let id = leader.begin(&range(Kind::Delete, "a/", |op| op.dry_run = true));
    assert!(!is_postponed(&leader.propose(&command(vec![write("a/n0", "oats")]))));
    assert_eq!(leader.finish_job(id).unwrap().range.unwrap().done.unwrap().deleted, 4);
    leader.assert_clean_and_replicated();
}

#[test]
fn a_job_and_another_write_never_share_the_last_room() {
    for is_job_first in [true, false] {
        let mut leader = with_notes(FORMATS.max);
        let quota = 2 * leader.usage().storage_bytes;
        let limited = |command: Command| command.with_quota(quota);
        let id = leader.begin(&limited(a_to_b(Kind::Copy)));
        if is_job_first {
            leader.take_step(id);
        }
        let written =
            leader.propose(&limited(command(vec![write("c", "hay")]))).results[0].status();
        let copied = leader.finish_job(id).unwrap().range.unwrap().state();
        let (expected, rest) = if is_job_first {
            ((OpStatus::OpQuotaExceeded, State::Done), "b/n0 b/n1 b/n2 b/n3")
        } else {
            ((OpStatus::OpOk, State::QuotaExceeded), "c")
        };
        assert_eq!((written, copied), expected);
        assert_eq!(paths(&leader, None), format!("{NOTES} {rest}"));
        leader.assert_clean_and_replicated();
    }
}

#[test]
fn no_moment_between_the_steps_shows_half_of_a_job() {
    let mut leader = with_notes(FORMATS.max);
    let id = leader.begin(&a_to_b(Kind::Move));
    leader.take_step(id);
    let between = put(&mut leader, "c").results[0].revision;
    leader.take_step(id);
    let during_ms = leader.now_ms;
    let list = ListChanges { after: 4, every: true, marks_unfinished: true, ..Default::default() };
    let changes = leader.replica.reader().changes(TENANT, &list, false).unwrap().changes;
    let finished: Vec<_> = changes.iter().filter(|it| !it.is_unfinished).collect();
    assert!(changes.len() > 2 && matches!(finished[..], [only] if only.revision == between));
    put(&mut leader, "d");
    let end = leader.finish_job(id).unwrap().range.unwrap().revision;

    assert_eq!(paths(&leader, Some(between - 1)), NOTES);
    assert_eq!(paths(&leader, Some(between)), format!("{NOTES} c"));
    assert_eq!(paths(&leader, Some(end)), "b/n0 b/n1 b/n2 b/n3 c d");
    for at in [At::Revision(between), At::TimeMs(during_ms)] {
        let text = |path| text_at(&leader.replica, &key(path).into(), at);
        assert_eq!([text("a/n0"), text("b/n0")], [Some("hay".to_owned()), None], "{at:?}");
    }
    leader.assert_clean_and_replicated();
}

#[test]
fn the_present_is_not_the_middle_of_a_job_that_has_trimmed_the_history() {
    let mut leader = with_notes(FORMATS.max);
    let id = leader.begin(&a_to_b(Kind::Move).dropping_history());
    leader.take_step(id);
    let now = read_request::Kind::Moment(ResolveMoment { revision: u64::MAX, time_ms: None });
    let reply = leader.replica.reader().read(&request(now)).unwrap();
    assert_eq!(reply.kind, Some(read_reply::Kind::Dropped(true)));
}

#[test]
fn a_page_of_a_feed_ends_between_commands_or_marks_its_changes() {
    let mut leader = with_notes(FORMATS.max);
    leader.run(&a_to_b(Kind::Move));
    let feed = ListChanges { every: true, marks_unfinished: true, ..ListChanges::default() };
    let page = |after, limit| {
        let list = ListChanges { after, limit, ..feed.clone() };
        let reply = leader.replica.reader().changes(TENANT, &list, false).unwrap();
        (reply.complete_to, reply.changes.iter().filter(|it| it.is_unfinished).count())
    };
    assert_eq!([page(2, 2), page(2, 4), page(4, 4), page(4, 8)], [(4, 0), (4, 0), (8, 4), (12, 0)]);
}

#[test]
fn other_writes_drop_no_version_that_a_restore_needs() {
    let mut leader = with_notes(FORMATS.max);
    leader.run(&remove("a/"));
    let id = leader.begin(&restore("a/", 4));
    while leader.take_step(id).is_some() {
        leader.now_ms += 5_000;
        let forgetful = |command: Command| command.with_history_ms(0);
        leader.propose(&forgetful(command(vec![write("c", "oats")])));
        leader.propose(&Command::expire_history(TENANT, Some(0)));
    }
    assert_eq!(paths(&leader, None), format!("{NOTES} c"));
    assert_eq!(paths(&leader, Some(4)), "dropped");
    leader.assert_clean_and_replicated();
}

#[test]
fn one_job_of_a_tenant_changes_scrolls_at_a_time() {
    let mut leader = with_notes(FORMATS.max);
    put(&mut leader, "c/n0");
    put(&mut leader, "c/n1");
    let (first, second) = (leader.begin(&a_to_b(Kind::Move)), leader.begin(&remove("c/")));
    assert!(is_postponed(&leader.propose(&remove("b/"))));
    leader.take_step(first);
    let planner = leader.replica.reader().job_planner(TENANT, second);
    let mut was_postponed = false;
    let result = planner.finish(|step| {
        let result = leader.propose(step);
        if is_postponed(&result) {
            was_postponed = true;
            leader.finish_job(first);
        }
        Ok(result)
    });
    assert!(was_postponed && result.unwrap().unwrap().range.unwrap().state() == State::Done);
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3");
    leader.assert_clean_and_replicated();
}

#[test]
fn a_job_of_cluster_version_5_holds_its_tenant_until_its_end() {
    let mut leader = with_notes(Feature::Jobs.since());
    let id = leader.begin(&a_to_b(Kind::Move));
    for version in [Feature::Jobs.since(), FORMATS.max] {
        leader.version = version;
        assert!(is_postponed(&put(&mut leader, "c")));
        leader.take_step(id);
        leader.fail_over();
    }
    assert_eq!(leader.finish_job(id).unwrap().range.unwrap().undoable, None);
    assert_eq!(paths(&leader, None), "b/n0 b/n1 b/n2 b/n3");
    leader.assert_clean_and_replicated();
}
