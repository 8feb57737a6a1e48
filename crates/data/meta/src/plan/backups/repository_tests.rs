//! Claims, results and silence of several repositories.

use super::*;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// The start of an hour.
const START_MS: u64 = 500_000 * HOUR_MS;

#[derive(Default)]
struct Cluster(Directory);

impl Cluster {
    fn hourly() -> Self {
        let mut cluster = Self::default();
        assert!(cluster.change("s3", "a", Change::Schedule(3_600), START_MS));
        cluster
    }

    fn apply(&mut self, plan: Plan) {
        plan.records.into_iter().for_each(|record| self.0.apply(record));
    }

    fn change(&mut self, name: &str, machine: &str, kind: Change, at_ms: u64) -> bool {
        let request =
            ChangeRepository { name: name.into(), machine: machine.into(), change: Some(kind) };
        change(&self.0, request, at_ms).map(|plan| self.apply(plan)).is_ok()
    }

    fn claim(&mut self, machine: &str, at_ms: u64) -> bool {
        self.change("s3", machine, Change::Claim(true), at_ms)
    }

    /// Runs of `s3` are scheduled, and those of `timer` come from a machine's timer.
    fn end(&mut self, name: &str, failure: &str, at_ms: u64) {
        let result = BackupResult {
            repository: name.into(),
            stored: failure.is_empty(),
            failure: failure.into(),
            scheduled: name == "s3",
            from_timer: name == "timer",
            ..<_>::default()
        };
        self.apply(record_result(&self.0, result, at_ms));
    }

    fn all(&self) -> &[RepositoryRecord] {
        &self.0.backup.as_ref().unwrap().repositories
    }
}

#[test]
fn one_machine_gets_each_interval_even_if_the_clock_jumps() {
    let mut it = Cluster::hourly();
    let year_ms = 9_000 * HOUR_MS;
    for at_ms in [START_MS, START_MS + HOUR_MS, START_MS + year_ms, START_MS + 2 * HOUR_MS] {
        assert!(it.claim("a", at_ms) && !it.claim("b", at_ms + 1));
        it.end("s3", "", at_ms + 2);
        assert!(!it.claim("a", at_ms + HOUR_MS - 1));
    }
}

#[test]
fn other_machines_repeat_a_failed_or_unfinished_run_first() {
    let mut it = Cluster::hourly();
    assert!(it.claim("a", START_MS));
    assert!(!it.claim("b", START_MS + 3 * MINUTE_MS));
    assert!(!it.claim("a", START_MS + 5 * MINUTE_MS) && it.claim("b", START_MS + 5 * MINUTE_MS));
    it.end("s3", "denied", START_MS + 6 * MINUTE_MS);
    assert!(!it.claim("b", START_MS + 10 * MINUTE_MS) && it.claim("b", START_MS + 15 * MINUTE_MS));
}

#[test]
fn only_the_same_repository_ends_a_failure() {
    let mut it = Cluster::hourly();
    it.end("s3", "denied", START_MS + 1);
    it.end("usb", "full", START_MS + 2);
    for number in 0..100 {
        it.end(&format!("dated-{number}"), "", START_MS + 3);
    }
    assert!(it.change("s3", "a", Change::Schedule(60), START_MS + 4));
    assert!(it.all().len() == REPOSITORIES_MAX && it.all()[0].failing && it.all()[1].failing);
    it.end("s3", "", START_MS + 5);
    let s3 = &it.all()[0];
    assert_eq!((s3.failing, &*s3.failure, s3.failed_ms), (false, "denied", START_MS + 1));
}

#[test]
fn a_late_result_does_not_revive_a_removed_schedule() {
    let mut it = Cluster::hourly();
    assert!(it.claim("a", START_MS) && it.change("s3", "", Change::Forget(true), START_MS));
    it.end("s3", "denied", START_MS + 1);
    assert!(it.all().is_empty() && !it.claim("b", START_MS + HOUR_MS));
}

#[test]
fn schedules_and_timers_stall_but_manual_backups_do_not() {
    let mut it = Cluster::hourly();
    assert!(it.all()[0].stalled_ms(START_MS + 6 * MINUTE_MS).is_some(), "no machine takes part");
    assert!(it.claim("a", START_MS));
    it.end("s3", "", START_MS);
    it.end("timer", "", START_MS);
    it.end("usb", "", START_MS);
    let stalled = |it: &Cluster, hours: u64| -> Vec<bool> {
        it.all().iter().map(|one| one.stalled_ms(START_MS + hours * HOUR_MS).is_some()).collect()
    };
    assert_eq!(stalled(&it, 2), [false, false, false]);
    assert_eq!(stalled(&it, 3), [true, false, false]);
    // A run that hangs, or is killed each time, only delays the problem.
    assert!(it.claim("a", START_MS + 3 * HOUR_MS));
    assert_eq!(stalled(&it, 4), [false, false, false]);
    assert_eq!(stalled(&it, 37), [true, true, false]);
    // The timer turns out to be weekly.
    it.end("timer", "", START_MS + 168 * HOUR_MS);
    assert_eq!(stalled(&it, 400), [true, false, false]);
    assert_eq!(stalled(&it, 600), [true, true, false]);
}

#[test]
fn schedules_are_limited() {
    let mut it = Cluster::default();
    let mut add = |number: usize| it.change(&number.to_string(), "a", Change::Schedule(60), 1);
    assert!((0..SCHEDULES_MAX).all(&mut add));
    assert!(!add(SCHEDULES_MAX) && add(0));
}

#[test]
fn a_schedule_and_other_runs_do_not_end_each_other_s_failures() {
    let mut it = Cluster::hourly();
    it.end("", "from an older release", START_MS);
    assert!(it.claim("a", START_MS));
    it.end("s3", "denied", START_MS + 1);
    assert_eq!(it.0.backup.as_ref().unwrap().failure, "from an older release");
    let manual = BackupResult { repository: "s3".into(), stored: true, ..<_>::default() };
    it.apply(record_result(&it.0, manual, START_MS + 2));
    assert!(it.all()[0].failing && it.claim("a", START_MS + 3));
}

#[test]
fn a_run_that_only_fails_to_prune_is_not_repeated_early() {
    let mut it = Cluster::hourly();
    assert!(it.claim("a", START_MS));
    let (repository, failure) = ("s3".into(), "cannot prune".into());
    let result =
        BackupResult { repository, failure, stored: true, scheduled: true, ..<_>::default() };
    it.apply(record_result(&it.0, result, START_MS + 1));
    assert!(it.all()[0].failing && !it.claim("b", START_MS + 30 * MINUTE_MS));
}

#[test]
fn each_change_of_access_is_followed_by_a_run_but_a_flood_is_slowed() {
    let mut it = Cluster::hourly();
    let revoke =
        |it: &mut Cluster| it.0.backup.as_mut().unwrap().repositories[0].note_access_change();
    assert!(it.claim("a", START_MS));
    for run in 1..=10 {
        // The running backup may already have read the keys.
        revoke(&mut it);
        it.end("s3", "", START_MS);
        assert!(it.claim("a", START_MS) && it.all()[0].extra_runs == run);
    }
    revoke(&mut it);
    it.end("s3", "", START_MS);
    assert!(!it.claim("a", START_MS + MINUTE_MS) && it.claim("a", START_MS + 5 * MINUTE_MS));
    it.end("s3", "", START_MS + 5 * MINUTE_MS);
    assert!(!it.claim("a", START_MS + 30 * MINUTE_MS));
    revoke(&mut it);
    assert!(it.claim("a", START_MS + HOUR_MS) && it.all()[0].extra_runs == 0);
}

#[test]
fn a_slow_run_does_not_settle_a_change_of_access_that_it_has_missed() {
    let mut it = Cluster::hourly();
    assert!(it.claim("a", START_MS));
    it.0.backup.as_mut().unwrap().repositories[0].note_access_change();
    // This machine finds the repository locked, and reports nothing.
    assert!(it.claim("b", START_MS + 5 * MINUTE_MS));
    it.end("s3", "", START_MS + 6 * MINUTE_MS);
    assert!(it.claim("a", START_MS + 7 * MINUTE_MS));
    it.end("s3", "", START_MS + 8 * MINUTE_MS);
    assert!(!it.claim("a", START_MS + 30 * MINUTE_MS));
}
