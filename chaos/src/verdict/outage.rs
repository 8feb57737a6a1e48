//! Writes that were sent while a majority was down. They cannot have taken effect then, and must
//! not take effect later.

use std::collections::HashSet;
use std::time::Duration;

use super::{Evidence, between};
use crate::fault::{FaultKind, Target};
use crate::history::{Operation, Outcome};

/// Time after which a leader notices that it has lost its majority. Earlier writes may be in its
/// log, and are committed if it stays leader.
const NOTICED_MAX: Duration = Duration::from_secs(3);

impl Evidence<'_> {
    /// Describes the writes that took effect although their clients had been told that they failed,
    /// or that their outcome was unknown.
    pub(super) fn late_writes(&self) -> Vec<String> {
        let shape = &self.scenario.ranch;
        // With more nodes than replicas, some shards keep their majority.
        let all_down = shape.nodes == shape.replicas;
        let gone = self.faults.iter().filter(|fault| {
            all_down && fault.kind == FaultKind::Kill && fault.target == Target::Majority
        });
        let gone: Vec<(u64, u64)> = gone.map(|fault| (fault.began_us, fault.healed_us)).collect();
        let within = |one: &Operation| {
            let noticed = |began_us| between(began_us, one.invoked_us) >= NOTICED_MAX;
            let ended = |healed_us| one.returned_us.is_some_and(|at| at <= healed_us);
            gone.iter().any(|(began_us, healed_us)| noticed(*began_us) && ended(*healed_us))
        };
        let failed = self.history.iter().filter(|one| {
            matches!(one.outcome, Outcome::Refused { .. } | Outcome::Unknown { .. }) && within(one)
        });
        let failed: HashSet<&str> = failed.filter_map(|one| one.action.token()).collect();
        let shown = self.history.iter().flat_map(|one| match &one.outcome {
            Outcome::Seen { tokens, .. } => tokens.as_slice(),
            _ => &[],
        });
        let late: HashSet<&str> =
            shown.map(String::as_str).filter(|token| failed.contains(token)).collect();
        let mut late: Vec<_> = late.into_iter().collect();
        late.sort_unstable();
        late.into_iter().map(|token| format!("{token} was applied after its answer")).collect()
    }
}
