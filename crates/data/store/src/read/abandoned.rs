//! Finds the uploads, staged commands and copies of long texts whose clients have left, the kept
//! reads that have expired, and the parts that are still to be freed.

use std::collections::BTreeMap;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::DropCopies;
use ranch_proto::{Command, CommandKind};

use crate::compat::copies::CopyRow;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::keys::{self, ContentsKeys, Kind};
use crate::scrolls::contents::freeing::entry_parts_max;
use crate::scrolls::contents::rows::{UploadRow, decode_row};
use crate::scrolls::contents::uploads::EXPIRED_MAX;
use crate::shard::{Clock, expired_reads, tenants_with_abandoned_commands};

/// Time without a new copy after which a tenant's copies are dropped. A router gives up earlier.
const IDLE_MS: u64 = 60_000;
/// Maximum copies that one command drops.
const DROPPED_MAX: usize = 64;
/// Maximum commands that free the parts of one tenant at a time: about 16 GiB.
const FREEING_COMMANDS_MAX: u64 = 256;

/// The commands that the leader should propose.
pub(crate) fn commands(
    store: &StateStore,
    group: GroupId,
    now_ms: u64,
    is_freeing: bool,
) -> Result<Vec<Command>, StateError> {
    let command = |tenant: &str, copies: &[u64]| {
        Command::upkeep(tenant, CommandKind::DropCopies(DropCopies { copies: copies.to_vec() }))
    };
    let malformed = |source| StateError::Key { what: "copy", source };
    // For each tenant, whether it is still copying, and its copies.
    let mut tenants: BTreeMap<String, (bool, Vec<u64>)> = BTreeMap::new();
    store.for_each(keys::kind_bounds(group, Kind::Copy), |key, row| {
        let tenant = keys::read_copy(key).map_err(malformed)?;
        let (is_copying, copies) = tenants.entry(tenant.to_owned()).or_default();
        *is_copying |= CopyRow::decode(row)?.age_ms(now_ms) < IDLE_MS;
        copies.push(keys::last_number(key).map_err(malformed)?);
        Ok(true)
    })?;
    let age_ms = Clock::load(store, group)?.age_at(now_ms);
    let staging = tenants_with_abandoned_commands(store, group, age_ms)?;
    let mut commands: Vec<_> = staging.iter().map(|it| command(it, &[])).collect();
    for (tenant, (_, copies)) in tenants.iter().filter(|(_, (is_copying, _))| !is_copying) {
        commands.extend(copies.chunks(DROPPED_MAX).map(|copies| command(tenant, copies)));
    }
    let for_parts = commands_for_parts(store, group, now_ms, is_freeing)?;
    for (tenant, count) in for_parts.into_iter().chain(expired_reads(store, group, now_ms)?) {
        commands.extend((0..count).map(|_| command(&tenant, &[])));
    }
    Ok(commands)
}

/// The tenants with idle uploads, unfreed parts or an unfinished trim, each with the number of
/// commands that it needs.
fn commands_for_parts(
    store: &StateStore,
    group: GroupId,
    now_ms: u64,
    is_freeing: bool,
) -> Result<BTreeMap<String, u64>, StateError> {
    let malformed = |source| StateError::Key { what: "tenant", source };
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    store.for_each(keys::kind_bounds(group, Kind::PartUpload), |key, row| {
        if decode_row::<UploadRow>(row)?.is_idle(now_ms) {
            let (keys, _) = ContentsKeys::split(key).map_err(malformed)?;
            *counts.entry(keys.tenant.to_owned()).or_default() += 1;
        }
        Ok(true)
    })?;
    for count in counts.values_mut() {
        *count = count.div_ceil(EXPIRED_MAX as u64);
    }
    if is_freeing {
        store.for_each(keys::kind_bounds(group, Kind::Usage), |key, row| {
            let contents = UsageRow::decode(row)?.contents;
            // Contents with a single part count twice against the limit of an entry.
            let needed = (2 * contents.unfreed_parts).div_ceil(entry_parts_max());
            let needed = needed.max(contents.trim_budget.is_some().into());
            if needed > 0 {
                let tenant = keys::read_usage(key).map_err(malformed)?;
                *counts.entry(tenant.to_owned()).or_default() += needed.min(FREEING_COMMANDS_MAX);
            }
            Ok(true)
        })?;
    }
    Ok(counts)
}
