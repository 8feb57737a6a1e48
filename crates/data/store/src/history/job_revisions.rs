//! Keeps a job atomic in the history, although other changes have revisions between its own.
//!
//! ```text
//! job revisions = 0x01, then the message JobRevisions
//! ```
//!
//! At all revisions before the last one of such a job, its scrolls read as they were before it.
//! Only the request for a single version finds one of its own changes. A tenant has one job at a
//! time that changes scrolls in several steps, so its rows never overlap.

use std::sync::Arc;

use prost::Message as _;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{JobRevisions, Span};
use ranch_proto::spans::Spans;

use crate::db::read::view::View;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind};

const VERSION: u8 = 1;
/// Takes the place of the last revision in the key of an open job.
const OPEN: u64 = u64::MAX;
/// Maximum outdated rows that the end of a job deletes.
const DELETED_MAX: usize = 16;

/// A job that had begun at some revision, and had not ended.
pub(crate) struct UnfinishedJob {
    /// The tenant's revision before the job.
    pub(crate) start: u64,
    runs: Vec<Span>,
    /// `None` while the job is open, because reads of its scrolls then wait.
    pub(crate) spans: Option<Spans>,
}

impl UnfinishedJob {
    /// Whether the job has made the change with this revision.
    pub(crate) fn has_made(&self, revision: u64) -> bool {
        self.run_of(revision).is_some()
    }

    /// The latest revision up to this one that the job has not made.
    pub(crate) fn last_other(&self, revision: u64) -> u64 {
        self.run_of(revision).map_or(revision, |run| run.start)
    }

    /// The revision at which to read a scroll, given by its phext and coordinate as in keys.
    pub(crate) fn revision_for(&self, scroll: &[u8], revision: u64) -> u64 {
        if self.spans.as_ref().is_some_and(|it| it.contains(scroll)) {
            self.start
        } else {
            revision
        }
    }

    fn run_of(&self, revision: u64) -> Option<&Span> {
        let run = self.runs.get(self.runs.partition_point(|run| run.end < revision));
        run.filter(|run| run.start < revision)
    }
}

/// The rows of one tenant.
#[derive(Clone, Copy)]
pub(crate) struct JobRevisionRows<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) group: GroupId,
    pub(crate) tenant: &'a str,
}

impl JobRevisionRows<'_> {
    /// The job that was unfinished at a revision, if it is open or has other changes in between.
    pub(crate) fn around(self, revision: u64) -> Result<Option<Arc<UnfinishedJob>>, StateError> {
        let (_, end) = keys::tenant_bounds(Kind::JobRevisions, self.group, self.tenant);
        let mut next = None;
        self.view.for_each((self.key(revision.saturating_add(1)), end), |_, row| {
            let message = row.strip_prefix(&[VERSION]).and_then(|it| JobRevisions::decode(it).ok());
            next = Some(message.ok_or(StateError::Row { what: "job revisions" })?);
            Ok(false)
        })?;
        let JobRevisions { runs, spans } = next.unwrap_or_default();
        let start = runs.first().map(|run| run.start).filter(|start| *start < revision);
        let spans = || spans.as_ref().map(Spans::from_wire);
        Ok(start.map(|start| Arc::new(UnfinishedJob { start, runs, spans: spans() })))
    }

    /// Records the revisions of the open job.
    pub(crate) fn put_open(self, runs: &[Span], batch: &mut ApplyBatch) {
        self.put(OPEN, &JobRevisions { runs: runs.to_vec(), spans: None }, batch);
    }

    /// Records the end of the open job, and deletes rows from before the `history_start`.
    pub(crate) fn end(
        self,
        runs: &[Span],
        spans: &Spans,
        history_start: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        batch.delete(self.key(OPEN));
        let [_, .., last] = runs else { return Ok(()) };
        ranch_platform::host::reached("a job has other changes in between");
        let mut deleted = 0;
        self.view.for_each(
            (self.key(0), self.key(history_start.saturating_add(1))),
            |key, _| {
                batch.delete(key);
                deleted += 1;
                Ok(deleted < DELETED_MAX)
            },
        )?;
        let row = JobRevisions { runs: runs.to_vec(), spans: Some(spans.changed().to_wire()) };
        self.put(last.end, &row, batch);
        Ok(())
    }

    fn put(self, last: u64, row: &JobRevisions, batch: &mut ApplyBatch) {
        batch.put(self.key(last), [vec![VERSION], row.encode_to_vec()].concat());
    }

    fn key(self, last: u64) -> Vec<u8> {
        keys::job_revisions(self.group, self.tenant, last)
    }
}
