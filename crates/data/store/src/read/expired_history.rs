//! Finds the tenants whose earlier versions have expired. Writes drop such versions, so these are
//! tenants that have stopped writing.

use ranch_proto::Command;
use ranch_proto::ids::GroupId;

use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::format::Format;
use crate::keys::{self, Kind};
use crate::shard::Clock;

/// Maximum commands at once.
const COMMANDS_MAX: usize = 256;
/// Time after which an idle shard gets an entry, so that its clock does not mistake the pause for a
/// clock jump.
const IDLE_MS: u64 = 3_600_000;

/// The time at which a leader looks for expired versions.
#[derive(Clone, Copy, Debug)]
pub struct LeaderTime {
    /// The leader's wall clock.
    pub now_ms: u64,
    /// Whether a majority of the shard's nodes have steady clocks that show this time.
    pub is_confirmed: bool,
    pub cluster_version: u32,
}

/// The commands that the leader should propose. `history_ms` gives the retention of a tenant that
/// has a setting.
pub(crate) fn commands(
    store: &StateStore,
    group: GroupId,
    LeaderTime { now_ms, is_confirmed, cluster_version }: LeaderTime,
    history_ms: impl Fn(&str) -> Option<u64>,
) -> Result<Vec<Command>, StateError> {
    let command = |tenant: &str| Command::expire_history(tenant, history_ms(tenant));
    let mut clock = Clock::load(store, group)?;
    let is_idle = clock.stamp_ms().abs_diff(now_ms) >= IDLE_MS;
    clock.start_history_clock(now_ms);
    let expiry = clock.advance(now_ms, Format::of_version(cluster_version)).expiry;
    if is_confirmed && expiry.now_ms < now_ms {
        return Ok(vec![Command::advance_clock(Some(now_ms))]);
    }
    let (mut commands, mut has_history) = (Vec::new(), false);
    let malformed = |source| StateError::Key { what: "tenant", source };
    store.for_each(keys::kind_bounds(group, Kind::Usage), |key, row| {
        let usage = UsageRow::decode(row)?;
        let totals = usage.change_totals();
        let is_pinned = usage.sizes.is_some_and(|sizes| sizes.is_pinned(expiry.now_ms));
        has_history |= totals.history_bytes > 0;
        if totals.history_bytes > 0 && !is_pinned {
            let command = command(keys::read_usage(key).map_err(malformed)?);
            let oldest = [totals.history_since_ms, usage.contents.protected_since_ms()];
            if oldest.into_iter().any(|it| expiry.keeping(command.policy.history_ms).is_due(it)) {
                commands.push(command);
            }
        }
        Ok(commands.len() < COMMANDS_MAX)
    })?;
    if is_idle && has_history && commands.is_empty() {
        commands.push(Command::advance_clock(None));
    }
    Ok(commands)
}
