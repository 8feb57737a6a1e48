//! Serves a replica that pulls a snapshot. A thread answers its queries.

use std::future::pending;
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message as _;
use ranch_net::link::Pace;
use ranch_platform::host;
use ranch_platform::round_trip::is_distant;
use ranch_proto::schema::snapshot_part::Content;
use ranch_proto::schema::snapshot_request::Kind;
use ranch_proto::schema::{
    SnapshotAnswer, SnapshotPart, SnapshotQuery, SnapshotReply, SnapshotRequest,
};
use ranch_store::{SNAPSHOT_QUERIES_MAX, SnapshotServer, StateError, background};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Client, PART_TIMEOUT, SendError, Transfer, answer_queue};

/// Bytes that are sent between two waits for the rate limit. Most answers are far smaller, and a
/// wait takes at least a millisecond.
const BURST_BYTES: u64 = 64 << 10;
const LOST: StateError = StateError::ThreadLost { action: "read a snapshot" };

type Answers = mpsc::Receiver<Result<SnapshotAnswer, StateError>>;

impl Transfer<'_> {
    /// Answers the receiver until it has installed the snapshot.
    pub(super) async fn serve(&self, mut client: Client) -> Result<SnapshotReply, SendError> {
        let (store, group) = (Arc::clone(&self.sender.store), self.receiver.0);
        let blocks_reclaim = self.sender.store.blocks_reclaim();
        let (opened, opening) = oneshot::channel();
        let (queries, mut asked) = mpsc::channel::<SnapshotQuery>(SNAPSHOT_QUERIES_MAX);
        let (answered, answers) = answer_queue::new();
        let pace = Arc::<Mutex<Pace>>::default();
        let compresses = {
            let (links, pace) = (Arc::clone(&self.sender.links), Arc::clone(&pace));
            let node = self.receiver.1.node();
            move || {
                links.round_trip(node).is_some_and(is_distant)
                    || pace.lock().is_slow(Instant::now().into_std())
            }
        };
        // Sending fails only if the transfer has ended, which also ends the queries.
        let answer_all = move || match SnapshotServer::open(&store, group) {
            Ok(server) => {
                let server = server.compress_while(&compresses);
                let _ = opened.send(Ok(server.meta().clone()));
                let send = |answer: Result<SnapshotAnswer, StateError>| {
                    let bytes = answer.as_ref().map_or(0, |answer| answer.size);
                    host::block_on(answer_queue::send(&answered, answer, bytes))
                };
                while let Some(query) = host::block_on(asked.recv()) {
                    if let Err(error) = server.answer(&query, &mut |page| send(Ok(page))) {
                        send(Err(error));
                        break;
                    }
                }
            }
            Err(error) => drop(opened.send(Err(error))),
        };
        background::spawn_urgent(format!("snapshot-{group}"), answer_all).map_err(|_| LOST)?;
        let head = self.head(opening.await.map_err(|_| LOST)??)?;
        let (parts, outgoing) = answer_queue::new();
        let listening = async {
            let call = timeout(PART_TIMEOUT, client.offer_snapshot(ReceiverStream::new(outgoing)));
            self.listen(call.await.map_err(|_| silent())??.into_inner(), queries, blocks_reclaim)
                .await
        };
        tokio::select! {
            biased;
            reply = listening => reply,
            error = self.send_answers(head, answers, parts, &pace) => Err(error.into()),
        }
    }

    async fn listen(
        &self,
        mut requests: Streaming<SnapshotRequest>,
        queries: mpsc::Sender<SnapshotQuery>,
        blocks_reclaim: impl Fn() -> bool,
    ) -> Result<SnapshotReply, SendError> {
        let (mut steps, started, mut compared) = (0, Instant::now(), None);
        loop {
            let request =
                timeout(PART_TIMEOUT, requests.message()).await.map_err(|_| silent())??;
            let kind = request.and_then(|request| request.kind).ok_or_else(silent)?;
            // Each attempt fetches for at least as long as it has compared, so the transfer ends.
            if matches!(&kind, Kind::Progress(report) if report.left_bytes > Some(0))
                && started.elapsed() > *compared.get_or_insert_with(|| started.elapsed()) * 2
                && blocks_reclaim()
            {
                return Err(SendError::BlocksReclaim);
            }
            match kind {
                // If the thread has ended, its last answer says why.
                Kind::Query(query) => drop(queries.send(query).await),
                Kind::Progress(report) => self.update(|progress| {
                    // The status must see that a receiver works even while it needs no rows.
                    if std::mem::replace(&mut steps, report.steps) != report.steps {
                        progress.bytes += report.encoded_len() as u64;
                        // Writes do not slow down for a snapshot that yields to them.
                        if !self.is_low_priority {
                            let now = Instant::now().into_std();
                            self.backlogs.record_snapshot_progress(self.receiver.1, now);
                        }
                    }
                    if report.left_bytes.is_some() {
                        (progress.left_bytes, progress.missing_bytes) = (report.left_bytes, 0);
                    }
                }),
                Kind::MissingBytes(bytes) => {
                    self.update(|it| {
                        (it.bytes, it.left_bytes, it.missing_bytes) = (0, None, bytes);
                    });
                    return Err(Status::resource_exhausted("its disk lacks the space").into());
                }
                Kind::Done(reply) => return Ok(reply),
            }
        }
    }

    /// Returns only if the rows cannot be read. If the stream ends, the requests say why.
    async fn send_answers(
        &self,
        mut part: Content,
        mut answers: Answers,
        parts: mpsc::Sender<SnapshotPart>,
        pace: &Mutex<Pace>,
    ) -> StateError {
        let (mut unpaid, mut bytes, mut packed_bytes) = (0, 0, 0);
        while answer_queue::send(&parts, SnapshotPart { content: Some(part) }, bytes).await {
            pace.lock().record(packed_bytes, Instant::now().into_std());
            if unpaid >= BURST_BYTES {
                self.sender
                    .limiter
                    .acquire(std::mem::take(&mut unpaid), self.is_low_priority)
                    .await;
            }
            let answer = match answers.recv().await.unwrap_or(Err(LOST)) {
                Ok(answer) => answer,
                Err(error) => return error,
            };
            unpaid += answer.size;
            self.update(|progress| progress.bytes += answer.size);
            (bytes, packed_bytes) = (answer.size, answer.page.len());
            // Small answers wait for other tasks, not for the network.
            if answer.size >= BURST_BYTES {
                pace.lock().begin_wait(Instant::now().into_std());
            }
            part = Content::Answer(answer);
        }
        pending().await
    }
}

fn silent() -> Status {
    Status::deadline_exceeded("the receiver stopped responding")
}
