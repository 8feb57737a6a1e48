//! A schedule's state machine: when a backup is due, which machine takes it, and what its result
//! means. The meta group applies the changes, so a new rule needs a new cluster version.
//!
//! Times are compared by their distance, so a clock that jumps in either direction causes an extra
//! run, and never a pause.
//!
//! A change of access is due immediately, because a restore learns only from backups what to keep
//! closed. If the interval already has its backup, that run is an *extra* one.

use crate::schema::{BackupResult, RepositoryRecord};
use crate::turns::take_turn;

/// Maximum wait before another machine repeats a failed or unfinished run, in milliseconds.
const RETRY_MS: u64 = 5 * 60_000;
/// Milliseconds that a schedule may be silent beyond two intervals, as during a restart.
const GRACE_MS: u64 = 5 * 60_000;
/// Replaces [`GRACE_MS`] while a run is under way.
const RUNNING_GRACE_MS: u64 = 2 * 3_600_000;
/// Milliseconds that a machine's own timer may always be silent. Its interval is unknown.
const TIMER_SILENCE_MS: u64 = 36 * 3_600_000;
/// Extra runs in one interval, after which each waits for [`RETRY_MS`]. Tenants can cause them.
const PROMPT_EXTRA_RUNS: u32 = 10;

impl RepositoryRecord {
    /// Makes a run due that begins after this change of access.
    pub const fn note_access_change(&mut self) {
        (self.access_changed, self.claim_covers_access) = (self.interval_s > 0, false);
    }

    /// Sets the schedule. A run is due immediately, and only its success ends an earlier failure.
    pub fn schedule(&mut self, interval_s: u32, machine: String, stamp_ms: u64) {
        (self.interval_s, self.active_ms) = (interval_s, stamp_ms);
        (self.claimed_ms, self.machine, self.running) = (0, machine, false);
        self.tried.clear();
    }

    /// Begins a run that is due. Without `has_turns`, only the last machine is remembered.
    pub fn claim(&mut self, machine: String, stamp_ms: u64, has_turns: bool) {
        // An earlier run may still report a backup that it has read before the change.
        if !self.running && self.tried.is_empty() {
            self.claim_covers_access = self.access_changed;
        }
        if has_turns {
            take_turn(&mut self.tried, machine.clone());
        }
        let interval = |ms: u64| ms.checked_div(u64::from(self.interval_s) * 1_000);
        let has_backup = [self.claimed_ms, self.stored_ms].map(interval) == [interval(stamp_ms); 2];
        self.extra_runs = if self.access_changed && has_backup { self.extra_runs + 1 } else { 0 };
        (self.claimed_ms, self.machine, self.running) = (stamp_ms, machine, true);
    }

    /// Records the result of any run.
    pub fn record(&mut self, result: BackupResult, stamp_ms: u64) {
        self.running = false;
        if !result.repository_id.is_empty() {
            (self.id, self.on_node_disk) = (result.repository_id, result.on_node_disk);
        }
        if !result.failure.is_empty() {
            self.failing = true;
            (self.failure, self.failed_ms) = (result.failure, stamp_ms);
        } else if result.scheduled || self.interval_s == 0 {
            self.failing = false;
        } else if self.failing {
            // Other credentials say nothing about the schedule's, so a scheduled run becomes due.
            self.claimed_ms = 0;
        }
        if result.stored {
            self.stored_ms = stamp_ms;
            self.unencrypted = result.unencrypted;
            self.tried.clear();
            self.access_changed &= !(result.scheduled && self.claim_covers_access);
        }
        // A run that failed early knows nothing about damage.
        if result.stored || result.damaged_chunks > 0 {
            self.damaged_chunks = result.damaged_chunks;
        }
        if result.scheduled || result.from_timer {
            let previous_ms = std::mem::replace(&mut self.active_ms, stamp_ms);
            self.gap_ms = if previous_ms > 0 { stamp_ms.saturating_sub(previous_ms) } else { 0 };
        }
    }

    /// Whether `machine` may begin a scheduled run. Intervals count from the Unix epoch, so late
    /// runs do not shift the schedule.
    #[must_use]
    pub fn is_due(&self, machine: &str, now_ms: u64) -> bool {
        let interval_ms = u64::from(self.interval_s) * 1_000;
        if interval_ms == 0 {
            return false;
        }
        // A run that only failed to prune is not repeated early, which would fill the repository.
        let lacks_backup = self.running || (self.failing && self.stored_ms < self.failed_ms);
        if !lacks_backup && self.tried.is_empty() {
            let may_repeat =
                self.extra_runs < PROMPT_EXTRA_RUNS || now_ms.abs_diff(self.claimed_ms) >= RETRY_MS;
            return now_ms / interval_ms != self.claimed_ms / interval_ms
                || self.access_changed && may_repeat;
        }
        // The machine may be the cause, so the others get the first chance.
        let has_tried = machine == self.machine || self.tried.iter().any(|it| it == machine);
        let turns = if has_tried { 2 } else { 1 };
        let retry_ms = interval_ms.min(RETRY_MS);
        // Timers do not fire exactly.
        now_ms.abs_diff(self.claimed_ms) + retry_ms / 4 >= turns * retry_ms
    }

    /// For how many milliseconds no automatic run has ended, if that is too long. A repository with
    /// only manual runs never stalls.
    #[must_use]
    pub fn stalled_ms(&self, now_ms: u64) -> Option<u64> {
        let grace_ms = if self.running { RUNNING_GRACE_MS } else { GRACE_MS };
        let limit_ms = match u64::from(self.interval_s) {
            0 => TIMER_SILENCE_MS.max(self.gap_ms.saturating_mul(2)),
            // The first run is due immediately, so perhaps no machine has the timer.
            _ if self.claimed_ms == 0 => GRACE_MS,
            interval_s => 2 * interval_s * 1_000 + grace_ms,
        };
        let silent_ms = now_ms.abs_diff(self.active_ms);
        (self.active_ms > 0 && silent_ms > limit_ms).then_some(silent_ms)
    }
}
