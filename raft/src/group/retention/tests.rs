//! Tests of log retention on a leader, which is replica 1 of node 1, with a clock of their own.

use openraft::testing::log_id;

use super::*;

/// Only the number of entries is limited.
const LIMITS: RetentionLimits = RetentionLimits {
    entries: 1_000,
    hold_after: None,
    purge_replicated: None,
    purge_lagging: None,
    purge_always: None,
};

fn id(node: u32) -> ReplicaId {
    ReplicaId::new(NodeId(node), 1)
}

/// Metrics of a leader with the entries `first..=last`, all of them applied and durable. Each
/// member has a node and its last entry.
fn leader(first: u64, last: u64, members: &[(u32, Option<u64>)]) -> RaftMetrics<TypeConfig> {
    let at = |index| log_id::<TypeConfig>(1, 1, index);
    let mut metrics = RaftMetrics::<TypeConfig>::new_initial(id(1).0);
    metrics.last_log_index = Some(last);
    metrics.snapshot = Some(at(last));
    metrics.purged = first.checked_sub(1).map(at);
    let member = |(node, matched): &(u32, Option<u64>)| (id(*node).0, matched.map(at));
    metrics.replication =
        Some(members.iter().map(member).chain([(id(1).0, Some(at(last)))]).collect());
    metrics
}

/// Retention of one log, and the current time.
struct Log {
    retention: Arc<Retention>,
    now: Instant,
}

impl Log {
    fn new() -> Self {
        Self { retention: Arc::default(), now: Instant::now() }
    }

    /// The purge index while all members are connected.
    fn purge(&self, metrics: &RaftMetrics<TypeConfig>, limits: RetentionLimits) -> Option<u64> {
        self.retention.purge_index(metrics, &limits, |_| true, self.now)
    }

    /// The purge index while a node is not connected.
    fn purge_without(&self, away: u32, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
        self.retention.purge_index(metrics, &LIMITS, |node| node != NodeId(away), self.now)
    }
}

#[test]
fn keeps_a_number_of_entries_and_purges_replicated_ones_by_size() {
    let log = Log::new();
    let limits = |entries, purge_replicated| RetentionLimits {
        entries,
        purge_replicated,
        ..RetentionLimits::default()
    };
    let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
    assert_eq!(log.purge(&metrics, limits(0, Some(9))), None, "no state is durable");
    metrics.snapshot = Some(log_id::<TypeConfig>(1, 1, 900));
    metrics.purged = Some(log_id::<TypeConfig>(1, 1, 99));
    assert_eq!(log.purge(&metrics, limits(1000, None)), None);
    assert_eq!(log.purge(&metrics, limits(545, None)), Some(355));
    assert_eq!(log.purge(&metrics, limits(546, None)), None, "too few entries for a purge");
    assert_eq!(log.purge(&metrics, limits(1000, Some(99))), None, "already purged");
    assert_eq!(log.purge(&metrics, limits(1000, Some(100))), Some(100));
    assert_eq!(log.purge(&metrics, limits(1000, Some(950))), Some(900), "the rest is not durable");
    let metrics = leader(100, 900, &[(2, Some(300))]);
    assert_eq!(log.purge(&metrics, limits(1000, Some(500))), Some(300), "a member lags");
    let metrics = leader(100, 900, &[(2, None)]);
    assert_eq!(log.purge(&metrics, limits(1000, Some(500))), None, "a member has no entries");
}

#[test]
fn keeps_the_log_after_a_snapshot_until_the_member_has_caught_up() {
    let mut log = Log::new();
    let transfer = log.retention.begin_snapshot(id(3), 5_000);
    let learner = |last, matched| leader(4_001, last, &[(2, Some(last)), (3, matched)]);
    assert_eq!(log.purge(&learner(8_000, None), LIMITS), Some(5_000), "up to the snapshot");
    log.now += Duration::from_hours(1);
    let metrics = leader(5_001, 90_000, &[(2, Some(90_000)), (3, None)]);
    assert_eq!(log.purge(&metrics, LIMITS), None, "the transfer takes an hour");
    assert_eq!(log.retention.retained_for_members(), 84_000);
    assert_eq!(log.purge_without(3, &metrics), None, "the connection is interrupted");
    let by_size = RetentionLimits { purge_replicated: Some(80_000), ..LIMITS };
    assert_eq!(log.purge(&metrics, by_size), None, "the log is large");

    transfer.installed();
    log.now = Instant::now();
    assert_eq!(log.purge(&metrics, LIMITS), None, "openraft's metrics are still old");
    let metrics = leader(5_001, 91_000, &[(2, Some(91_000)), (3, Some(50_000))]);
    assert_eq!(log.purge(&metrics, LIMITS), Some(50_000), "the member is catching up");
    let metrics = leader(50_001, 91_000, &[(2, Some(91_000)), (3, Some(90_500))]);
    assert_eq!(log.purge(&metrics, LIMITS), Some(90_000), "the member has caught up");
    assert_eq!(log.retention.retained_for_members(), 0);
    let metrics = leader(90_001, 99_000, &[(3, Some(90_500))]);
    assert_eq!(log.purge_without(3, &metrics), Some(98_000), "the member is away");
}

#[test]
fn keeps_nothing_after_a_failed_snapshot() {
    let log = Log::new();
    let metrics = leader(5_001, 90_000, &[(2, Some(90_000)), (3, Some(100))]);
    let transfer = log.retention.begin_snapshot(id(3), 5_000);
    assert_eq!(log.purge(&metrics, LIMITS), None);
    drop(transfer);
    assert_eq!(log.purge(&metrics, LIMITS), Some(89_000), "the member needs another snapshot");
}

#[test]
fn keeps_the_entries_that_a_slow_follower_lacks() {
    let mut log = Log::new();
    let slow = |first, last, matched| leader(first, last, &[(2, Some(last)), (3, Some(matched))]);
    let upto = log.purge(&slow(1, 9_000, 2_000), LIMITS);
    assert_eq!(upto, Some(2_000), "with more, openraft would purge nothing");
    assert_eq!(log.retention.retained_for_members(), 6_000);
    assert!(!log.retention.needs_snapshot(2_000));
    log.now += SILENCE_MAX / 2;
    assert_eq!(log.purge(&slow(2_001, 9_500, 2_500), LIMITS), Some(2_500), "it makes progress");
    log.now += SILENCE_MAX / 2;
    assert_eq!(log.purge(&slow(2_501, 9_600, 2_500), LIMITS), None);
    assert_eq!(log.purge_without(3, &slow(2_501, 9_600, 2_500)), Some(8_600), "it is away");

    let mut log = Log::new();
    assert_eq!(log.purge(&slow(1, 9_000, 9_000), LIMITS), Some(8_000));
    log.now += Duration::from_mins(1);
    assert_eq!(log.purge(&slow(8_001, 9_000, 9_000), LIMITS), None, "there are no writes");
    assert_eq!(log.purge(&slow(8_001, 20_000, 9_000), LIMITS), Some(9_000), "writes resume");
    log.now += SILENCE_MAX;
    assert_eq!(log.purge(&slow(9_001, 20_000, 9_000), LIMITS), Some(19_000), "no progress");
    assert!(log.retention.needs_snapshot(9_000), "its stream must end before the purge");
}

#[test]
fn purges_entries_of_members_that_lag_too_far() {
    let log = Log::new();
    let metrics = leader(1, 9_000, &[(2, Some(9_000)), (3, Some(2_000))]);
    let lagging = |upto| RetentionLimits { purge_lagging: Some(upto), ..LIMITS };
    assert_eq!(log.purge(&metrics, lagging(2_000)), Some(2_000));
    assert_eq!(log.purge(&metrics, lagging(2_001)), Some(8_000), "a snapshot is smaller");
    let few = leader(7_900, 9_000, &[(2, Some(9_000)), (3, Some(100))]);
    assert_eq!(log.purge(&few, LIMITS), None);
    assert_eq!(log.purge(&few, lagging(7_950)), Some(7_950), "a few large entries");

    let log = Log::new();
    let transfer = log.retention.begin_snapshot(id(3), 2_000);
    assert_eq!(log.purge(&metrics, lagging(5_000)), Some(2_000), "a snapshot is being sent");
    let always = |upto| RetentionLimits { purge_always: Some(upto), ..LIMITS };
    assert_eq!(log.purge(&metrics, always(5_000)), Some(5_000), "the disk is filling up");
    let metrics = leader(5_001, 9_000, &[(2, Some(9_000)), (3, Some(100))]);
    assert_eq!(log.purge(&metrics, LIMITS), Some(8_000), "the member needs another snapshot");
    drop(transfer);
}

#[test]
fn purges_entries_of_a_member_that_falls_behind_after_a_snapshot() {
    let log = Log::new();
    let limits = RetentionLimits { purge_lagging: Some(5_000), ..LIMITS };
    log.retention.begin_snapshot(id(3), 2_000).installed();
    let metrics = |last, matched| leader(1, last, &[(2, Some(last)), (3, Some(matched))]);
    assert_eq!(log.purge(&metrics(6_000, 2_000), limits), Some(2_000));
    assert_eq!(log.purge(&metrics(10_000, 2_500), limits), Some(2_500), "it may catch up");
    assert_eq!(log.purge(&metrics(12_000, 3_000), limits), Some(11_000), "it lags too far");
    assert!(log.retention.needs_snapshot(3_000));
}

#[test]
fn keeps_a_limited_log_during_the_snapshots_of_a_slow_member() {
    let log = Log::new();
    let lagging = |upto| RetentionLimits { purge_lagging: Some(upto), ..LIMITS };
    let metrics = |first, last| leader(first, last, &[(2, Some(last)), (3, Some(2_000))]);
    assert_eq!(log.purge(&metrics(1, 6_000), lagging(2_000)), Some(2_000));
    assert_eq!(log.purge(&metrics(2_001, 9_000), lagging(5_000)), Some(8_000), "it falls behind");
    let transfer = log.retention.begin_snapshot(id(3), 9_000);
    assert_eq!(log.purge(&metrics(8_001, 12_000), lagging(8_000)), Some(9_000));
    assert_eq!(log.purge(&metrics(9_001, 20_000), lagging(16_000)), Some(19_000));
    drop(transfer);

    log.purge_without(3, &metrics(19_001, 20_000));
    let _transfer = log.retention.begin_snapshot(id(3), 20_000);
    let upto = log.purge(&metrics(19_001, 40_000), lagging(36_000));
    assert_eq!(upto, Some(20_000), "it may have been repaired while it was away");
}

#[test]
fn a_new_leader_waits_for_the_positions_of_its_followers() {
    let mut log = Log::new();
    let metrics = leader(101, 9_000, &[(2, Some(9_000)), (3, None)]);
    assert_eq!(log.purge(&metrics, LIMITS), None);
    log.now += SILENCE_MAX;
    assert_eq!(log.purge(&metrics, LIMITS), Some(8_000));
}

#[test]
fn keeps_what_an_absent_member_lacks_within_a_budget() {
    let log = Log::new();
    let purge = |first, limits| {
        let metrics = leader(first, 90_000, &[(2, Some(90_000)), (3, Some(2_000))]);
        log.retention.purge_index(&metrics, &limits, |node| node != NodeId(3), log.now)
    };
    let holding = |after| RetentionLimits { hold_after: Some(after), ..LIMITS };
    assert_eq!(purge(1, holding(0)), Some(2_000));
    assert_eq!(log.retention.needed_after(), Some(2_000));
    let scarce = RetentionLimits { purge_always: Some(7_000), ..holding(0) };
    assert_eq!(purge(2_001, scarce), Some(7_000), "the disk needs the space");
    assert_eq!(purge(2_001, holding(3_000)), Some(3_000), "the budget is used up");
    assert_eq!(purge(3_001, holding(3_000)), Some(89_000), "the rest is useless");
    assert_eq!(log.retention.needed_after(), None);
    log.retention.erase_up_to(50_000);
    assert_eq!(purge(2_001, holding(0)), Some(50_000), "an erasure does not wait");
}

#[test]
fn a_follower_keeps_what_its_leader_asks_for() {
    let (log, mut metrics) = (Log::new(), leader(101, 90_000, &[]));
    metrics.replication = None;
    let limits = RetentionLimits { hold_after: Some(0), purge_replicated: Some(80_000), ..LIMITS };
    assert_eq!(log.purge(&metrics, limits), None, "it has just started");
    log.retention.set_needed_after(Some(2_000));
    assert_eq!(log.purge(&metrics, limits), Some(2_000));
    assert_eq!(log.purge(&metrics, LIMITS), Some(89_000), "the number of entries is fixed");
    log.retention.set_needed_after(None);
    assert_eq!(log.purge(&metrics, limits), Some(89_000));
}
