//! The state machine of the meta group: nodes, shards, tenants and keys.
//!
//! The [`Planner`] checks each command against the directory, and returns the records to put
//! or remove. This file applies them to the rows, to the directory that this process shares,
//! and to the feed of changes. Every command is remembered by its request id, even if it was
//! refused, so a router's retry gets the first answer. A client's retry gets it by its idempotency
//! key ([`first_results`]).

mod dedup;
mod feed;
mod first_results;
mod preview;
mod records;

use std::sync::Arc;

use bytes::Bytes;
pub use feed::{FeedPosition, MetaFeed};
use first_results::FirstResults;
pub use preview::MetaPreview;
use prost::Message;
use ranch_meta::{Plan, Planner, Refusal, as_stored};
use ranch_proto::ids::{GroupId, RequestId};
use ranch_proto::schema::meta_command::Action;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{MetaCommand, MetaEntry, MetaResult, MetaStatus};
use ranch_proto::versions::SupportedVersions;

use crate::db::apply::machine::{ApplyResult, Machine, check_entry};
use crate::db::apply::request_ids::RequestIds;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys;

/// Applies the entries of the meta group.
pub(crate) struct MetaMachine {
    feed: Arc<MetaFeed>,
    dedup: RequestIds<MetaResult>,
    first_results: FirstResults,
    planner: Planner,
}

impl MetaMachine {
    /// Loads the directory from its rows, and fills the feed with it.
    pub(crate) fn open(store: &Arc<StateStore>, feed: &Arc<MetaFeed>) -> Result<Self, StateError> {
        let dedup = RequestIds::load(store, GroupId::META)?;
        let first_results = FirstResults::load(store)?;
        let directory = records::load(store)?;
        let (found, known) = (directory.version(), SupportedVersions::ours().opened());
        if directory.cluster.is_some() && !known.contains(found) {
            return Err(StateError::ClusterVersion { found, known });
        }
        feed.reset(directory);
        feed.notify();
        Ok(Self { feed: Arc::clone(feed), dedup, first_results, planner: Planner::default() })
    }

    /// Applies a command, unless its request id or its idempotency key is known.
    fn apply_command(
        &mut self,
        command: MetaCommand,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<MetaResult, StateError> {
        let Some(id) = RequestId::from_slice(&command.request_id) else {
            return Ok(Refusal::invalid(Code::NoRequestId(())).into());
        };
        if let Some(first) = self.dedup.find(&id)? {
            return Ok(first);
        }
        let result = match command.idempotency {
            Some(request) => {
                if let Some(first) = self.first_results.find(&request)? {
                    first
                } else {
                    let result = self.run(command.action, stamp_ms, batch);
                    self.first_results.remember(request, &result, batch)?;
                    result
                }
            }
            None => self.run(command.action, stamp_ms, batch),
        };
        // The router may send an overtaken command again, under the same request id.
        if result.overtaken.is_none() {
            self.dedup.remember(id, result.clone());
        }
        Ok(result)
    }

    fn run(&mut self, action: Option<Action>, stamp_ms: u64, batch: &mut ApplyBatch) -> MetaResult {
        let is_recovery = matches!(action, Some(Action::Recover(_)));
        let plan = self.planner.plan(&self.feed.directory().read(), action, stamp_ms);
        let result = match plan {
            Ok(plan) => {
                if is_recovery {
                    self.feed.skip_epochs();
                }
                self.execute(plan, batch)
            }
            Err(refusal) => refusal.into(),
        };
        as_stored(&self.feed.directory().read(), result)
    }

    fn execute(&self, plan: Plan, batch: &mut ApplyBatch) -> MetaResult {
        let descendants = plan.ended_descendants();
        if !plan.records.is_empty() {
            plan.records.iter().for_each(|record| records::store(record, batch));
            let epoch = self.feed.apply(plan.records);
            batch.put(keys::meta_epoch(), records::encode_epoch(epoch));
        }
        let epoch = self.feed.directory().read().epoch;
        let status = MetaStatus::MetaOk.into();
        MetaResult { status, record: plan.answer, epoch, descendants, ..MetaResult::default() }
    }
}

impl Machine for MetaMachine {
    fn apply(
        &mut self,
        index: u64,
        payload: Bytes,
        batch: &mut ApplyBatch,
    ) -> Result<ApplyResult, StateError> {
        let entry = MetaEntry::decode(payload)
            .map_err(|source| StateError::MalformedEntry { index, source })?;
        check_entry(index, entry.version)?;
        let stamp_ms = entry.stamp_ms;
        if self.feed.directory().read().has_admin_idempotency() {
            self.first_results.begin_entry(index, stamp_ms, batch)?;
        }
        let commands = entry.commands.into_iter();
        let results = commands.map(|command| self.apply_command(command, stamp_ms, batch));
        let results = results.collect::<Result<_, _>>()?;
        self.dedup.store_entry(index, stamp_ms, batch);
        while self.dedup.size().ops > dedup::IDS_MAX {
            self.dedup.forget_oldest(batch);
        }
        Ok(ApplyResult::Meta(results))
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.dedup.finish_batch();
        self.first_results.finish_batch(batch)
    }

    fn publish(&mut self) {
        self.feed.notify();
    }
}
