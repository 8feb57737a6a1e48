//! Finds the tenants whose earlier versions have expired. Writes drop such versions, so these are
//! tenants that have stopped writing.

use ranch_proto::ids::GroupId;
use ranch_proto::keys::{self, Kind};
use ranch_proto::schema::Command;

use crate::db::store::StateStore;
use crate::db::totals_rows::UsageRow;
use crate::error::StateError;
use crate::shard::Clock;

/// Maximum commands at once.
const COMMANDS_MAX: usize = 256;
/// Time after which an idle shard gets an entry, so that its clock does not take the pause for a
/// jump.
const IDLE_MS: u64 = 3_600_000;

/// The commands that the leader should propose when its wall clock shows `now_ms`.
pub(crate) fn commands(
    store: &StateStore,
    group: GroupId,
    now_ms: u64,
) -> Result<Vec<Command>, StateError> {
    let command = |tenant: &str| Command {
        tenant: tenant.into(),
        expire_history: true,
        ..Command::default()
    };
    let mut clock = Clock::load(store, group)?;
    let is_idle = clock.stamp_ms().abs_diff(now_ms) >= IDLE_MS;
    clock.start_history_clock(now_ms);
    let expiry = clock.advance(now_ms).expiry;
    let mut commands = Vec::new();
    store.for_each(keys::kind_bounds(group, Kind::Usage), |key, row| {
        let totals = UsageRow::decode(row)?.change_totals();
        if totals.history_bytes > 0 && expiry.is_due(totals.history_since_ms) {
            let malformed = |source| StateError::Key { what: "usage", source };
            commands.push(command(keys::read_usage(key).map_err(malformed)?));
        }
        Ok(commands.len() < COMMANDS_MAX)
    })?;
    if is_idle && commands.is_empty() {
        commands.push(command(""));
    }
    Ok(commands)
}
