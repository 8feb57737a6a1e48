//! Pulls a snapshot that a leader offers. A thread does the work, while a task reports its
//! progress and limits its time.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ranch_groups::GroupCore;
use ranch_platform::host;
use ranch_proto::GroupId;
use ranch_proto::schema::snapshot_part::Content;
use ranch_proto::schema::snapshot_request::Kind;
use ranch_proto::schema::{
    SnapshotAnswer, SnapshotPart, SnapshotProgress, SnapshotQuery, SnapshotRequest,
};
use ranch_raft::convert::snapshot_meta_to_wire;
use ranch_store::{
    SnapshotFault, SnapshotHandle, SnapshotLink, StateError, background, pull_snapshot,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::incoming::{IncomingSnapshot, refuse};
use super::{SnapshotSender, answer_queue};
use crate::storage::Storage;

/// Time between two progress reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Time without progress after which a transfer ends.
const STALL_MAX: Duration = Duration::from_mins(5);
/// Requests that wait to be sent.
const QUEUED_REQUESTS_MAX: usize = 64;
const LOST: StateError = StateError::ThreadLost { action: "receive a snapshot" };

type Request = Result<SnapshotRequest, Status>;

/// What the task and the thread of a transfer share.
struct Pull {
    storage: Arc<Storage>,
    snapshots: Arc<SnapshotSender>,
    group: GroupId,
    requests: mpsc::Sender<Request>,
    started: Instant,
    steps: Arc<AtomicU64>,
    left_bytes: Mutex<Option<u64>>,
}

impl IncomingSnapshot {
    /// Starts to pull the snapshot. Returns the requests for its sender.
    pub(crate) fn pull(
        self,
        storage: Arc<Storage>,
        snapshots: Arc<SnapshotSender>,
        core: GroupCore,
    ) -> ReceiverStream<Request> {
        let (requests, stream) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let (group, started) = (core.group(), Instant::now());
        let (steps, left_bytes) = (Arc::default(), Mutex::default());
        let pull =
            Arc::new(Pull { storage, snapshots, group, requests, started, steps, left_bytes });
        tokio::spawn(async move {
            let last = tokio::select! {
                biased;
                last = pull.run(self, &core) => last,
                reason = pull.supervise() => Err(Status::aborted(reason)),
            };
            if let Err(status) = &last {
                tracing::info!(%group, reason = status.message(), "a snapshot is unfinished");
            }
            // Sending fails if the sender is gone.
            let _ = pull.requests.send(last.map(request)).await;
        });
        ReceiverStream::new(stream)
    }
}

impl Pull {
    /// Returns the last request.
    async fn run(
        self: &Arc<Self>,
        mut snapshot: IncomingSnapshot,
        core: &GroupCore,
    ) -> Result<Kind, Status> {
        let store = &self.storage.store;
        if snapshot.is_obsolete(store, core) {
            return snapshot.decline(store, core).await.map(Kind::Done);
        }
        let (attempts, disk) = (&self.snapshots.attempts, &self.storage.disk);
        // The snapshot may bring the deletions that free this disk.
        disk.ask_for_space();
        if let missing_bytes @ 1.. = attempts.missing_bytes(self.group, disk) {
            return Ok(Kind::MissingBytes(missing_bytes));
        }
        match self.receive(&mut snapshot).await {
            Ok(received) => {
                attempts.forget(self.group);
                snapshot.install(received, core).await.map(Kind::Done)
            }
            Err(StateError::Snapshot(SnapshotFault::NoSpace { missing_bytes })) => {
                let has_fetched = self.left_bytes.lock().is_some();
                let wasted = if has_fetched { Duration::ZERO } else { self.started.elapsed() };
                attempts.refuse(self.group, disk.free_bytes() + missing_bytes, wasted);
                Ok(Kind::MissingBytes(missing_bytes))
            }
            Err(error) => Err(refuse(&error)),
        }
    }

    async fn receive(
        self: &Arc<Self>,
        snapshot: &mut IncomingSnapshot,
    ) -> Result<SnapshotHandle, StateError> {
        let (arrived, answers) = answer_queue::new();
        let (done, mut received) = oneshot::channel();
        let link = Link { pull: Arc::clone(self), answers: RefCell::new(answers) };
        let meta = snapshot_meta_to_wire(&snapshot.meta);
        let work = move || {
            let Pull { storage, group, steps, .. } = &*link.pull;
            let store = &storage.store;
            let mut pulled = pull_snapshot(store, *group, meta, &link, Arc::clone(steps));
            // A snapshot that cannot be completed must not keep the disk full for other groups.
            if matches!(pulled, Err(StateError::Snapshot(SnapshotFault::NoSpace { .. })))
                && storage.disk.is_full()
            {
                pulled = store.discard_inbox(*group).and(pulled);
            }
            // Sending fails if the transfer has ended. The next one finds the inbox.
            let _ = done.send(pulled);
        };
        background::spawn_urgent(format!("stage-{}", self.group), work).map_err(|_| LOST)?;
        let forward = async move {
            while let Ok(Some(SnapshotPart { content: Some(Content::Answer(answer)) })) =
                snapshot.parts.message().await
                && let bytes = answer.page.len() as u64
                && answer_queue::send(&arrived, answer, bytes).await
            {}
        };
        let result = tokio::select! {
            biased;
            result = &mut received => result,
            () = forward => received.await,
        };
        result.map_err(|_| LOST)?
    }

    /// Reports the progress until the transfer must end, and returns the reason.
    async fn supervise(&self) -> &'static str {
        let (mut last_steps, mut advanced, mut limit) = (0, self.started, None);
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let (steps, left_bytes) = (self.steps.load(Relaxed), *self.left_bytes.lock());
            if std::mem::replace(&mut last_steps, steps) != steps {
                advanced = Instant::now();
            }
            if advanced.elapsed() > STALL_MAX {
                return "the transfer makes no progress";
            }
            let (attempts, elapsed) = (&self.snapshots.attempts, self.started.elapsed());
            if let Some(left @ 1..) = left_bytes {
                let (difference, time_max) = *limit
                    .get_or_insert_with(|| (left, attempts.time_max(self.group, left, elapsed)));
                if elapsed > time_max {
                    attempts.renew(self.group, difference, time_max);
                    return "the transfer continues with a newer snapshot";
                }
            }
            // If the queue is full, its requests show the sender that this node is alive.
            let report = request(Kind::Progress(SnapshotProgress { left_bytes, steps }));
            let _ = self.requests.try_send(Ok(report));
        }
    }
}

/// The thread's side of a transfer.
struct Link {
    pull: Arc<Pull>,
    answers: RefCell<mpsc::Receiver<SnapshotAnswer>>,
}

impl SnapshotLink for Link {
    fn ask(&self, query: SnapshotQuery) {
        // If the stream has ended, so do the answers.
        let _ = host::block_on(self.pull.requests.send(Ok(request(Kind::Query(query)))));
    }

    fn answer(&self) -> Option<SnapshotAnswer> {
        host::block_on(self.answers.borrow_mut().recv())
    }

    fn free_bytes(&self) -> u64 {
        self.pull.storage.disk.free_bytes()
    }

    fn reserve_bytes(&self) -> u64 {
        self.pull.storage.disk.reserve_bytes()
    }

    fn set_left_bytes(&self, bytes: u64) {
        *self.pull.left_bytes.lock() = Some(bytes);
    }
}

fn request(kind: Kind) -> SnapshotRequest {
    SnapshotRequest { kind: Some(kind) }
}
