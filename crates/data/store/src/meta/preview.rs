//! Finds the credentials that unapplied entries of the meta group would end.
//!
//! The entries run through the plans of the state machine, on a copy of the directory. So the
//! preview needs no list of the commands that revoke something, and a refused command ends nothing.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use ranch_meta::Planner;
use ranch_proto::directory::Directory;
use ranch_proto::ids::{GroupId, RequestId};
use ranch_proto::schema::{LogId, MetaEntry, MetaResult, MetaStatus, Suspension};

use super::MetaFeed;
use super::first_results::FirstResults;
use crate::db::apply::request_ids::RequestIds;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;

/// The directory as it would be after the entries that were passed so far.
pub struct MetaPreview {
    directory: Directory,
    dedup: RequestIds<MetaResult>,
    first_results: FirstResults,
    planner: Planner,
}

impl MetaPreview {
    /// Begins with the applied entries. Blocks on the disk.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn new(store: &Arc<StateStore>, feed: &MetaFeed) -> Result<Self, StateError> {
        let directory = feed.directory().read().clone();
        let dedup = RequestIds::load(store, GroupId::META)?;
        let first_results = FirstResults::load(store)?;
        Ok(Self { directory, dedup, first_results, planner: Planner::default() })
    }

    /// Runs the next entry, and returns a suspension for each credential that it ends.
    ///
    /// # Errors
    /// When the entry is malformed.
    pub fn run(&mut self, id: LogId, payload: Bytes) -> Result<Vec<Suspension>, StateError> {
        let entry = MetaEntry::decode(payload)
            .map_err(|source| StateError::MalformedEntry { index: id.index, source })?;
        let (mut ended, mut unwritten) = (Vec::new(), ApplyBatch::default());
        self.first_results.begin_entry(id.index, entry.stamp_ms, &mut unwritten)?;
        for command in entry.commands {
            let Some(request_id) = RequestId::from_slice(&command.request_id) else { continue };
            match self.dedup.find(&request_id) {
                // The state machine runs meanwhile, and may have forgotten the id and its row.
                Ok(None) | Err(StateError::Row { .. }) => {}
                Ok(Some(_)) => continue,
                Err(error) => return Err(error),
            }
            let first = command.idempotency.as_ref().map(|it| self.first_results.find(it));
            let first = first.transpose()?.flatten();
            if first.as_ref().is_none_or(|first| first.overtaken.is_none()) {
                self.dedup.remember(request_id, MetaResult::default());
            }
            if first.is_some() {
                continue;
            }
            let plan = self.planner.plan(&self.directory, command.action, entry.stamp_ms);
            if let Some(request) = command.idempotency {
                let status =
                    if plan.is_ok() { MetaStatus::MetaOk } else { MetaStatus::MetaInvalid };
                let result = MetaResult { status: status.into(), ..<_>::default() };
                self.first_results.remember(request, &result, &mut unwritten)?;
            }
            let records = plan.unwrap_or_default().records;
            self.directory.epoch += u64::from(!records.is_empty());
            for record in records {
                ended.extend(self.directory.ended_by(&record));
                self.directory.apply(record);
            }
        }
        Ok(ended.into_iter().map(|credential| credential.until(id)).collect())
    }
}
