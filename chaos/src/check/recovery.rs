//! Checks histories of appends and reads in which a majority was lost.
//!
//! A recovery may lose acknowledged writes, but only the last ones of each tenant, only those that
//! no survivor has, and only if the recovery's plan announces the loss. The rest of the history
//! must pass [`check`].
//!
//! Writes that were under way when the survivors were cut off count as having an unknown outcome. A
//! survivor may have logged such a write as a leader, before its successor committed it at another
//! log index.
//!
//! [`check`]: super::check

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::index::shared_revision;
use super::violation::{Violation, violation};
use crate::history::{Action, Operation, Outcome};

/// Two revisions of a tenant that differ by this much have a recovery between them.
const GAP: u64 = 1_000_000_000;

/// A recovery, with times on the clock of the history.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// From this time on, the survivors received nothing.
    pub cut_off_us: u64,
    /// When the survivors were started again. No node had run for a while.
    pub restarted_us: u64,
    /// The tokens in the logs and rows of the survivors.
    pub logged: BTreeSet<String>,
    /// The tenants that the plan names, each with the time since which writes may be lost.
    pub lost_since_us: BTreeMap<String, u64>,
}

/// Checks the losses in a history, and returns the operations that no recovery has undone.
pub fn surviving(
    history: &[Operation],
    recoveries: &[Recovery],
    violations: &mut Vec<Violation>,
) -> Vec<Operation> {
    let losses = Losses::new(history, recoveries);
    losses.check_writes(violations);
    losses.check_logs(violations);
    let ended = losses.ended_watchers(violations);
    let survives = |operation: &&Operation| {
        if operation.action.is_watching() {
            !ended.contains(&operation.client)
        } else {
            !losses.is_undone(operation)
        }
    };
    let adjusted = |operation: &Operation| {
        let mut operation = operation.clone();
        if matches!(operation.outcome, Outcome::Acked { .. }) && losses.was_under_way(&operation) {
            (operation.outcome, operation.returned_us) = (Outcome::Unknown { status: None }, None);
        }
        operation
    };
    history.iter().filter(survives).map(adjusted).collect()
}

struct Losses<'a> {
    history: &'a [Operation],
    recoveries: &'a [Recovery],
    writes: HashMap<&'a str, &'a Operation>,
    /// The tokens that the last reads show.
    kept: HashSet<&'a str>,
}

impl<'a> Losses<'a> {
    fn new(history: &'a [Operation], recoveries: &'a [Recovery]) -> Self {
        let mut last_reads = HashMap::new();
        for read in history.iter().filter(|operation| operation.action == Action::Read) {
            if let Outcome::Seen { tokens, .. } = &read.outcome {
                let last = last_reads.entry((&read.tenant, &read.scroll)).or_insert((0, tokens));
                *last = (*last).max((read.invoked_us, tokens));
            }
        }
        let kept = last_reads.into_values().flat_map(|(_, tokens)| tokens).map(String::as_str);
        let writes = history.iter().filter_map(|write| Some((write.action.token()?, write)));
        Self { history, recoveries, writes: writes.collect(), kept: kept.collect() }
    }

    /// The first recovery after an operation was sent.
    fn recovery_after(&self, operation: &Operation) -> Option<&'a Recovery> {
        self.recoveries.iter().find(|recovery| operation.invoked_us < recovery.restarted_us)
    }

    fn was_under_way(&self, write: &Operation) -> bool {
        self.recovery_after(write).is_some_and(|recovery| {
            write.invoked_us <= recovery.cut_off_us
                && write.returned_us >= Some(recovery.cut_off_us)
        })
    }

    fn is_lost(&self, write: &Operation) -> bool {
        write.action.token().is_some_and(|token| !self.kept.contains(token))
    }

    /// Whether this is a lost write, or a read of a state that a later recovery has abandoned.
    fn is_undone(&self, operation: &Operation) -> bool {
        let Some(recovery) = self.recovery_after(operation) else { return false };
        match &operation.outcome {
            Outcome::Acked { .. } => self.is_lost(operation),
            Outcome::Seen { tokens, .. } => {
                let mut shown = tokens.iter().filter_map(|token| self.writes.get(token.as_str()));
                let is_lost_now = |write: &&Operation| {
                    let by = self.recovery_after(write).map(|by| by.restarted_us);
                    self.is_lost(write) && by == Some(recovery.restarted_us)
                };
                operation.returned_us >= Some(recovery.cut_off_us) || shown.any(is_lost_now)
            }
            _ => false,
        }
    }

    fn check_writes(&self, violations: &mut Vec<Violation>) {
        let mut by_tenant = BTreeMap::<&str, Vec<(u64, &str)>>::new();
        for (token, write) in &self.writes {
            if let Outcome::Acked { revision } = write.outcome {
                by_tenant.entry(&write.tenant).or_default().push((revision, token));
            }
        }
        for (tenant, mut acked) in by_tenant {
            acked.sort_unstable();
            let shared = acked.windows(2).filter(|pair| pair[0].0 == pair[1].0);
            violations.extend(
                shared.map(|pair| shared_revision(tenant, pair[0].0, pair[0].1, pair[1].1)),
            );
            for between_recoveries in acked.chunk_by(|one, next| next.0 - one.0 < GAP) {
                violations.extend(self.wrong_loss(tenant, between_recoveries));
            }
        }
    }

    /// Checks acknowledged writes, which are given by revision and token, in order.
    fn wrong_loss(&self, tenant: &str, acked: &[(u64, &str)]) -> Option<Violation> {
        let tokens = acked.iter().map(|(_, token)| *token);
        let mut from_loss = tokens.skip_while(|token| self.kept.contains(token));
        let lost = from_loss.next()?;
        let write = self.writes[lost];
        let since_us = self.recovery_after(write).and_then(|by| by.lost_since_us.get(tenant));
        if since_us.is_none_or(|since_us| write.returned_us < Some(*since_us)) {
            return Some(violation!(
                R1,
                "{tenant} lost the acknowledged {lost}, which no plan announced"
            ));
        }
        let is_kept =
            |token: &&str| self.kept.contains(token) && !self.was_under_way(self.writes[token]);
        let kept = from_loss.find(is_kept)?;
        Some(violation!(R1, "the recovery of {tenant} kept {kept}, but lost the earlier {lost}"))
    }

    fn check_logs(&self, violations: &mut Vec<Violation>) {
        for recovery in self.recoveries {
            for token in &recovery.logged {
                let Some(write) = self.writes.get(token.as_str()) else { continue };
                if self.is_lost(write) && !self.may_be_rejected(write, recovery) {
                    violations.push(violation!(R1, "{token} was lost, though a survivor had it"));
                }
            }
        }
    }

    /// Whether the state machine may have rejected a write that is in the logs at `recovery`.
    ///
    /// If a router retries a write across an earlier recovery, the shard logs it, but may reject it
    /// because it refers to a lost log index. The outcome then stays unknown.
    fn may_be_rejected(&self, write: &Operation, recovery: &Recovery) -> bool {
        match write.outcome {
            Outcome::Refused { .. } => true,
            Outcome::Unknown { .. } => self
                .recovery_after(write)
                .is_some_and(|first| first.restarted_us < recovery.restarted_us),
            _ => false,
        }
    }

    /// The watchers that a recovery must have ended.
    fn ended_watchers(&self, violations: &mut Vec<Violation>) -> HashSet<u32> {
        let mut ended = HashSet::new();
        for recovery in self.recoveries {
            let is_affected = |operation: &&Operation| {
                operation.action.is_watching()
                    && recovery.lost_since_us.contains_key(&operation.tenant)
            };
            let mut reached = HashMap::new();
            for operation in self.history.iter().filter(is_affected) {
                let Some(revision) = received_revision(operation) else { continue };
                let client = operation.client;
                if operation.returned_us < Some(recovery.restarted_us) {
                    reached.insert(client, revision);
                    ended.insert(client);
                } else if reached.get(&client).is_some_and(|before| *before != revision) {
                    let tenant = &operation.tenant;
                    violations.push(violation!(
                        R2,
                        "watcher {client} of {tenant} continued after a recovery without a 410"
                    ));
                    reached.remove(&client);
                }
            }
        }
        ended
    }
}

fn received_revision(operation: &Operation) -> Option<u64> {
    match operation.outcome {
        Outcome::Seen { revision: Some(revision), .. }
        | Outcome::Changed { revision, .. }
        | Outcome::Complete { revision } => Some(revision).filter(|revision| *revision > 0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;

    fn operation(at_us: u64, action: Action, outcome: Outcome) -> Operation {
        let client = u32::from(action.is_watching());
        let example = Operation::example(at_us, Some(at_us + 1), action, outcome);
        Operation { client, tenant: "will".to_owned(), scroll: "notes".to_owned(), ..example }
    }

    fn append(at_us: u64, token: &str, revision: u64) -> Operation {
        operation(at_us, Action::Append(token.to_owned()), Outcome::Acked { revision })
    }

    fn read(at_us: u64, tokens: &str, revision: u64) -> Operation {
        let tokens = tokens.chars().map(String::from).collect();
        let outcome = Outcome::Seen { revision: Some(revision), tokens, applied: None };
        operation(at_us, Action::Read, outcome)
    }

    /// The survivor has `a`. The lost nodes also had `b` and `c`.
    fn recovery() -> Recovery {
        Recovery {
            cut_off_us: 15,
            restarted_us: 100,
            logged: ["a".to_owned()].into(),
            lost_since_us: [("will".to_owned(), 10)].into(),
        }
    }

    fn violations(recovery: Recovery, after: &[Operation]) -> Vec<Violation> {
        let before =
            [append(10, "a", 1), append(20, "b", 2), append(30, "c", 3), read(40, "abc", 3)];
        let mut found = Vec::new();
        let rest = surviving(&[&before[..], after].concat(), &[recovery], &mut found);
        found.extend(check(&rest).err().unwrap_or_default());
        found
    }

    #[track_caller]
    fn assert_finds(recovery: Recovery, after: &[Operation], message: &str) {
        let found = violations(recovery, after);
        assert!(found.iter().any(|found| found.message.contains(message)), "{found:?}");
    }

    #[test]
    fn only_the_last_writes_that_the_plan_announces_and_no_survivor_has_may_be_lost() {
        let good = [append(110, "d", 2 * GAP), read(120, "ad", 2 * GAP)];
        assert_eq!(violations(recovery(), &good), []);
        assert_finds(recovery(), &[read(120, "ac", 3)], "kept c, but lost the earlier b");
        let logged = Recovery { logged: ["b".to_owned()].into(), ..recovery() };
        assert_finds(logged, &good, "though a survivor had it");
        for lost_since_us in [BTreeMap::new(), [("will".to_owned(), 25)].into()] {
            let plan = Recovery { lost_since_us, ..recovery() };
            assert_finds(plan, &good, "which no plan announced");
        }
        let later = [append(110, "d", 2 * GAP), read(120, "a", 1)];
        assert_finds(recovery(), &later, "which no plan announced");
    }

    #[test]
    fn a_write_that_was_retried_across_an_earlier_recovery_may_be_logged_and_rejected() {
        let found = |invoked_us, outcome| {
            let write = operation(invoked_us, Action::Append("b".to_owned()), outcome);
            let history = [append(10, "a", 1), write, read(220, "a", 1)];
            let logged = ["a".to_owned(), "b".to_owned()].into();
            let second = Recovery { cut_off_us: 150, restarted_us: 200, logged, ..recovery() };
            let mut found = Vec::new();
            surviving(&history, &[recovery(), second], &mut found);
            found
        };
        let lost = [violation!(R1, "b was lost, though a survivor had it")];
        assert_eq!(found(50, Outcome::Unknown { status: Some(503) }), []);
        assert_eq!(found(120, Outcome::Unknown { status: Some(503) }), lost);
        assert_eq!(found(50, Outcome::Acked { revision: 2 * GAP }), lost);
    }

    #[test]
    fn nothing_of_the_lost_history_returns() {
        let reused = [append(110, "d", 2), read(120, "ad", 2)];
        assert_finds(recovery(), &reused, "was given to");
        let from_a_lost_node = [read(110, "abc", 3), read(120, "a", 1)];
        assert_finds(recovery(), &from_a_lost_node, "which nobody wrote");
        let watch =
            |at_us, revision| operation(at_us, Action::Watch, Outcome::Complete { revision });
        let watched = [watch(50, 3), watch(110, 2 * GAP), read(120, "a", 1)];
        assert_finds(recovery(), &watched, "without a 410");
    }
}
