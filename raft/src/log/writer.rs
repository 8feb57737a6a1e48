//! The log writer: the only thread that changes the logs of all groups of a node.
//!
//! It writes everything that is queued as one batch, with one fsync, then publishes the watermark,
//! and only then completes the writes. The longer an fsync takes, the more writes share the next
//! one.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use openraft::storage::IOFlushed;
use prost::Message;
use ranch_platform::host;
use tokio::sync::oneshot;

use super::crash_point::crash_point;
use super::error::EngineError;
use super::group_state::GroupState;
use super::keys;
use super::queue::Write;
use super::record;
use super::segments::SegmentWriter;
use super::store::Shared;
use super::watermark::Watermark;
use crate::convert::{log_id_to_wire, vote_to_wire};
use crate::types::{TypeConfig, Vote};

/// A batch that takes this long is limited by the latency of the disk, not by the number of bytes.
const SLOW_COMMIT: Duration = Duration::from_millis(200);

/// Time between two attempts to write to a full disk.
const NO_SPACE_PAUSE: Duration = Duration::from_millis(50);

/// Completes a write after its batch is durable.
enum Completion {
    Appended { group: Arc<GroupState>, number: u64, done: IOFlushed<TypeConfig> },
    Voted { group: Arc<GroupState>, vote: Vote, done: oneshot::Sender<()> },
    Removed { done: oneshot::Sender<()> },
    Truncated,
    Purged,
}

/// State of the log writer's thread.
pub(super) struct Writer {
    shared: Arc<Shared>,
    batch: SegmentWriter,
    watermark: Watermark,
    /// Buffer for encoding a record.
    record: BytesMut,
    /// Completions of the writes in the batch, in order.
    completions: Vec<Completion>,
    /// Bytes of the batch that count against the limit of the queue.
    queued_bytes: usize,
    /// Time to write and sync the last batch.
    commit_time: Duration,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, watermark: Watermark) -> Self {
        Self {
            batch: shared.segments.writer(),
            shared,
            watermark,
            record: BytesMut::with_capacity(256),
            completions: Vec::new(),
            queued_bytes: 0,
            commit_time: Duration::ZERO,
        }
    }

    /// Maximum bytes of the next batch. On a slow disk an fsync must cover more bytes, or a
    /// follower cannot keep up with the others.
    fn batch_bytes_max(&self) -> usize {
        let options = &self.shared.options;
        if self.commit_time < SLOW_COMMIT {
            options.batch_bytes_max
        } else {
            options.batch_bytes_max.max(options.queue_bytes_max / 2)
        }
    }

    /// Writes until the queue is closed and empty, then saves the committed log ids.
    pub(super) fn run(mut self, finished: oneshot::Sender<()>) {
        let guard = AbortOnPanic { path: self.shared.path.clone() };
        let mut writes = Vec::new();
        while self.shared.queue.take_all(&mut writes) {
            for write in writes.drain(..) {
                self.stage(write);
                if self.batch.size() >= self.batch_bytes_max() {
                    self.commit();
                }
            }
            if !self.completions.is_empty() {
                self.commit();
            }
        }
        self.save_committed();
        if let Err(error) = self.watermark.sync() {
            abort("syncing", self.watermark.path(), &error);
        }
        // Closes the files first, because the receiver may reopen it.
        drop(self);
        drop(guard);
        // Fails only if the store was dropped without `close`.
        let _ = finished.send(());
    }

    /// Adds a write to the batch.
    fn stage(&mut self, write: Write) {
        self.queued_bytes += write.bytes();
        let completion = match write {
            Write::Append { group, number, indexes, records, done } => {
                self.stage_entries(&group, indexes.start, records);
                if !indexes.is_empty() {
                    group.written_end.store(indexes.end, Relaxed);
                }
                self.stage_committed(&group);
                Completion::Appended { group, number, done }
            }
            Write::Vote { group, vote, done } => {
                crash_point("log_before_vote");
                self.put_record(&keys::vote(group.id), &vote_to_wire(&vote));
                Completion::Voted { group, vote, done }
            }
            Write::Truncate { group, removed } => {
                crash_point("log_before_truncate");
                self.delete_entries(&group, &removed);
                group.end_truncation(removed.start);
                Completion::Truncated
            }
            Write::Purge { group, removed, upto } => {
                crash_point("log_before_purge");
                self.put_record(&keys::purged(group.id), &log_id_to_wire(&upto));
                self.delete_entries(&group, &removed);
                let end = upto.index + 1;
                if removed.end > end {
                    // The log restarts after `upto`: see `LogStore::skip_to_applied`.
                    group.written_end.store(end, Relaxed);
                } else {
                    group.written_end.fetch_max(end, Relaxed);
                }
                self.stage_committed(&group);
                Completion::Purged
            }
            Write::Remove { group, done } => {
                let (from, to) = keys::bounds(group.id);
                self.batch.delete_range(&from, &to);
                Completion::Removed { done }
            }
        };
        self.completions.push(completion);
    }

    fn stage_entries(&mut self, group: &GroupState, first: u64, mut records: Bytes) {
        let mut index = first;
        while records.has_remaining() {
            let length = records.get_u32_le() as usize;
            self.batch.put(&keys::entry(group.id, index), &records[..length]);
            records.advance(length);
            index += 1;
        }
    }

    /// Adds the committed log id to the batch if it has changed, but only if its entry is written.
    /// Otherwise a restart would report that committed entries are missing.
    fn stage_committed(&mut self, group: &GroupState) -> bool {
        let committed = group.take_unsaved_committed();
        if let Some(committed) = &committed {
            self.put_record(&keys::committed(group.id), &log_id_to_wire(committed));
        }
        committed.is_some()
    }

    fn put_record<M: Message>(&mut self, key: &[u8], message: &M) {
        self.record.clear();
        record::encode(&mut self.record, message);
        self.batch.put(key, &self.record);
    }

    fn delete_entries(&mut self, group: &GroupState, indexes: &Range<u64>) {
        if !indexes.is_empty() {
            let (from, to) = keys::entry_bounds(group.id, indexes.start, indexes.end);
            self.batch.delete_range(&from, &to);
        }
    }

    /// Writes and syncs the batch, then completes its writes in order.
    fn commit(&mut self) {
        let started = Instant::now();
        crash_point("log_before_write");
        if let Some(simulator) = host::simulator() {
            simulator.wait_for_log_disk();
        }
        let bytes = self.batch.size();
        let sequence = match self.commit_batch() {
            Ok(sequence) => sequence,
            Err(error) => abort("writing", &self.shared.path, &error),
        };
        self.commit_time = started.elapsed();
        crash_point("log_after_write");
        if let Err(error) = self.watermark.publish(sequence) {
            abort("writing", self.watermark.path(), &error);
        }
        self.shared.durable_sequence.store(sequence, Relaxed);
        crash_point("log_after_watermark");
        let writes = self.completions.len() as u64;
        self.shared.counters.record_batch(self.commit_time, writes, bytes as u64);
        for completion in self.completions.drain(..) {
            complete(completion);
        }
        self.shared.queue.release(std::mem::take(&mut self.queued_bytes));
        self.shared.evict();
    }

    /// Commits the batch. While the disk has no space, retries until there is space or the
    /// log closes.
    fn commit_batch(&mut self) -> Result<u64, EngineError> {
        let mut has_waited = false;
        loop {
            match self.batch.commit() {
                Err(EngineError::NoSpace { detail }) if !self.shared.queue.is_closed() => {
                    if !std::mem::replace(&mut has_waited, true) {
                        tracing::error!("the log waits for free disk space: {detail}");
                    }
                    host::sleep(NO_SPACE_PAUSE);
                }
                result => return result,
            }
        }
    }

    /// Saves the committed log ids that have changed since the last write of their groups.
    fn save_committed(&mut self) {
        let groups: Vec<Arc<GroupState>> = self.shared.groups.lock().values().cloned().collect();
        let staged = groups.iter().filter(|group| self.stage_committed(group)).count();
        if staged > 0 {
            self.commit();
        }
    }
}

fn complete(completion: Completion) {
    match completion {
        Completion::Appended { group, number, done } => {
            group.set_durable_append(number);
            done.io_completed(Ok(()));
            crash_point("log_after_callback");
        }
        Completion::Voted { group, vote, done } => {
            group.tail.lock().vote = Some(vote);
            crash_point("log_after_vote");
            // The caller may have been cancelled. The vote is saved nevertheless.
            let _ = done.send(());
        }
        Completion::Removed { done } => {
            let _ = done.send(());
        }
        Completion::Truncated => crash_point("log_after_truncate"),
        Completion::Purged => crash_point("log_after_purge"),
    }
}

/// Aborts the process because writes may not be on disk. A retry is not safe: after a failed fsync
/// the kernel may have dropped the pages, and the next fsync would report success without them.
fn abort(action: &str, path: &Path, error: &dyn std::error::Error) -> ! {
    tracing::error!(
        path = %path.display(),
        "{action} the log failed ({error}): stopping this process, so that it acknowledges nothing \
         that is not on disk; check the disk, then start the node again"
    );
    // The tracing subscriber may write in the background, and would not finish before the abort.
    eprintln!("ranch: {action} {} failed: {error}; stopping", path.display());
    std::process::abort()
}

/// Aborts the process if the log writer panics, because every group would wait for it forever.
struct AbortOnPanic {
    path: PathBuf,
}

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            abort("writing", &self.path, &std::io::Error::other("the log writer panicked"));
        }
    }
}
