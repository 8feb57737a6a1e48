//! Plans a move that lists its scrolls. Its position is the index of the next move.

use ranch_proto::Coordinate;
use ranch_proto::schema::Difference;
use ranch_proto::schema::listed_moves::Move;
use ranch_proto::schema::range_progress::State;

use super::{Item, Plan, Planner, Refusal, Slice};
use crate::error::StateError;
use crate::history::past::Version;
use crate::keys;

impl Planner<'_> {
    pub(super) fn add_listed(
        &self,
        moves: &[Move],
        mut plan: Plan,
    ) -> Result<Result<Plan, Refusal>, StateError> {
        let meter = self.past.view.meter();
        let slice_end = meter.work().saturating_add(self.slice.work());
        let first = self.progress.after[..].try_into().map_or(0, u32::from_be_bytes);
        (plan.next, plan.is_cut) = (None, false);
        for (index, listed) in (0u32..).zip(moves).skip(first as usize) {
            if meter.work() >= slice_end && index > first {
                (plan.next, plan.is_cut) = (Some(index.to_be_bytes().to_vec().into()), true);
                break;
            }
            let item = match self.listed_item(listed)? {
                Ok(item) => item,
                // A client has deleted the source since the check, so the job is checked again.
                Err(_) if matches!(self.slice, Slice::Changing { .. }) => continue,
                Err(refusal) => return Ok(Err(refusal)),
            };
            meter.charge_bytes(match self.slice {
                Slice::Changing { .. } => item.work(self.op, &self.past.usage),
                _ => item.memory(),
            });
            self.add(item, &mut plan);
        }
        Ok(Ok(plan))
    }

    fn listed_item(&self, listed: &Move) -> Result<Result<Item, Refusal>, StateError> {
        let (past, phext) = (self.past, &self.op.phext);
        let (source, coordinate) = (listed.source.clone(), listed.target.clone());
        let mut change = Difference { phext: phext.clone(), coordinate, source, ..<_>::default() };
        // This comes before any read, so that no refusal reveals a scroll outside the scope.
        if !self.may_make(&change) {
            return Ok(Err((State::OutOfScope, None)));
        }
        let key_of = |at: &[u8]| keys::header(past.group, past.tenant, phext, at);
        let key = key_of(&listed.source);
        let Some(header) = past.versions(&key).current()? else {
            return Ok(Err((State::NoSource, Some(change))));
        };
        if !matches!(self.slice, Slice::Changing { .. }) {
            let target = Coordinate::from_key(&listed.target).ok();
            if target.is_none_or(|target| header.is_file && target.is_numeric()) {
                return Ok(Err((State::InvalidTarget, Some(change))));
            }
            if past.versions(&key_of(&listed.target)).current()?.is_some() {
                return Ok(Err((State::TargetExists, Some(change))));
            }
        }
        let (version, expires_ms) = (Version::Current(header), header.expires_ms);
        change.after = Some(version.info());
        let source = Some((key, version));
        Ok(Ok(Item { change, source, expires_ms, moved_at: None, merged: None }))
    }
}
