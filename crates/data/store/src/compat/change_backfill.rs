//! Backfills change rows for scrolls that were stored before changes were recorded.
//!
//! A shard records changes from its first entry of `Feature::Changes` on, and does not stop, even
//! if a later leader has not learnt the cluster version yet. Older scrolls get their rows step by
//! step. The leader requests each step with a command. The following log entry executes the step,
//! because all earlier rows are in the database by then. The state is stored, so any leader can
//! continue.
//!
//! ```text
//! state = 0x01 0x00            all scrolls have change rows
//!       | 0x01 0x01 scroll     those up to this key of a header have, after group and kind
//!       | 0x01 0x02 scroll     the same, and the next entry takes a step
//! ```

use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::CommandResult;
use ranch_proto::versions::Feature;

use crate::db::apply::component::Component;
use crate::db::read::view::decode_header;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::change_rows::{ChangeKind, ChangeRow, Details, VERSION_COST};
use crate::keys::{self, Kind};

/// Maximum scrolls that get change rows in one step, which takes a few milliseconds.
pub const PREPARED_SCROLLS_MAX: usize = 1_024;

const VERSION: u8 = 1;
const DONE: u8 = 0;
const WAITING: u8 = 1;
const REQUESTED: u8 = 2;
/// Offset of the part of a key that follows the group and the kind.
const REST_AT: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Done,
    /// The last header whose scroll has a change row, and whether the next entry takes a step.
    Preparing {
        last: Vec<u8>,
        requested: bool,
    },
}

/// Whether a shard records changes, and which older scrolls have change rows.
pub(crate) struct ChangesState {
    store: Arc<StateStore>,
    group: GroupId,
    state: Option<State>,
    changed: bool,
}

impl ChangesState {
    pub(crate) fn load(store: &Arc<StateStore>, group: GroupId) -> Result<Self, StateError> {
        let row = store.get(&keys::changes_state(group))?;
        let state = row.map(|row| decode(&row)).transpose()?;
        Ok(Self { store: Arc::clone(store), group, state, changed: false })
    }

    /// Begins an entry, and returns whether its changes are recorded. `is_first` says that the
    /// shard has applied no entry before. All entries of a batch get the same result.
    pub(crate) fn begin_entry(
        &mut self,
        version: u32,
        is_first: bool,
        batch: &mut ApplyBatch,
    ) -> Result<bool, StateError> {
        if let Some(State::Preparing { last, requested: true }) = &self.state {
            let last = last.clone();
            self.set(self.take_step(&last, batch)?);
            return Ok(true);
        }
        if self.state.is_some() {
            return Ok(true);
        }
        if version < Feature::Changes.since() {
            return Ok(false);
        }
        if is_first {
            self.set(State::Done);
            return Ok(true);
        }
        self.set(State::Preparing { last: Vec::new(), requested: false });
        batch.close();
        Ok(false)
    }

    /// Whether all scrolls have change rows.
    pub(crate) fn is_done(&self) -> bool {
        self.state == Some(State::Done)
    }

    /// Schedules a step for the next entry.
    pub(crate) fn request_step(&mut self, batch: &mut ApplyBatch) -> CommandResult {
        if let Some(State::Preparing { requested, .. }) = &mut self.state {
            *requested = true;
            self.changed = true;
            // The next entry must find all rows in the database.
            batch.close();
        }
        CommandResult::default()
    }

    fn set(&mut self, state: State) {
        self.state = Some(state);
        self.changed = true;
    }

    /// Writes the change rows of the scrolls after the header `last`.
    fn take_step(&self, last: &[u8], batch: &mut ApplyBatch) -> Result<State, StateError> {
        let (mut low, high) = keys::kind_bounds(self.group, Kind::Header);
        if !last.is_empty() {
            low.extend_from_slice(last);
            // The smallest key after `last`.
            low.push(0);
        }
        let mut tenant = String::new();
        // The last revision of the tenant before its changes were recorded.
        let mut unrecorded_until = 0;
        let (mut key_buffer, mut row_buffer) = (Vec::new(), Vec::new());
        let mut next = State::Done;
        let mut last = Vec::new();
        let mut left = PREPARED_SCROLLS_MAX;
        self.store.for_each((low, high), |key, row| {
            if left == 0 {
                next = State::Preparing { last: std::mem::take(&mut last), requested: false };
                return Ok(false);
            }
            left -= 1;
            if left == 0 {
                last = key[REST_AT..].to_vec();
            }
            let malformed = |source| StateError::Key { what: "header", source };
            let scroll = keys::read_scroll(key).map_err(malformed)?;
            if scroll.tenant != tenant {
                scroll.tenant.clone_into(&mut tenant);
                let usage = self.store.get(&keys::usage(self.group, &tenant))?;
                let usage = usage.map_or(Ok(UsageRow::default()), |row| UsageRow::decode(&row))?;
                // Take the lower value, because a recovery moves `since` beyond changes that the
                // journal has.
                let recorded = usage.changes.map(|totals| totals.since.min(totals.history_start));
                unrecorded_until = recorded.unwrap_or(u64::MAX);
            }
            let header = decode_header(row)?;
            if header.revision <= unrecorded_until {
                let change = ChangeRow {
                    details: Details::default(),
                    kind: ChangeKind::Write,
                    stamp_ms: header.modified_ms,
                    replaced: 0,
                    kept_bytes: 0,
                    overhead: VERSION_COST as u16,
                    rows: None,
                    scroll: keys::scroll_part(key).map_err(malformed)?,
                };
                change.encode(&mut row_buffer);
                keys::change_into(&mut key_buffer, self.group, &tenant, header.revision);
                batch.put(&key_buffer, &row_buffer);
            }
            Ok(true)
        })?;
        Ok(next)
    }
}

impl Component for ChangesState {
    /// This state belongs to the group, so there is nothing to forget.
    fn forget_tenant(&mut self, _tenant: &str) {}

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        if let (true, Some(state)) = (std::mem::take(&mut self.changed), &self.state) {
            batch.put(keys::changes_state(self.group), encode(state));
        }
        Ok(())
    }
}

/// Whether the row says that all scrolls have change rows.
pub(crate) fn is_prepared(row: &[u8]) -> Result<bool, StateError> {
    decode(row).map(|state| state == State::Done)
}

fn encode(state: &State) -> Vec<u8> {
    match state {
        State::Done => vec![VERSION, DONE],
        State::Preparing { last, requested } => {
            let step = if *requested { REQUESTED } else { WAITING };
            [&[VERSION, step], last.as_slice()].concat()
        }
    }
}

fn decode(row: &[u8]) -> Result<State, StateError> {
    match row {
        [VERSION, DONE] => Ok(State::Done),
        [VERSION, step @ (WAITING | REQUESTED), last @ ..] => {
            Ok(State::Preparing { last: last.to_vec(), requested: *step == REQUESTED })
        }
        _ => Err(StateError::Row { what: "changes state" }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let preparing = |requested| State::Preparing { last: b"will".to_vec(), requested };
        for (state, golden) in [
            (State::Done, &[1, 0][..]),
            (preparing(false), b"\x01\x01will"),
            (preparing(true), b"\x01\x02will"),
        ] {
            assert_eq!(encode(&state), golden);
            assert_eq!(decode(golden).unwrap(), state);
        }
        assert!(decode(&[1, 3]).is_err() && decode(&[2, 0]).is_err());
    }
}
