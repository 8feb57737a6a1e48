//! Snapshots as a stream of all rows, for clusters whose version has no differential snapshots.

use ranch_proto::schema::snapshot_part::Content;
use ranch_proto::schema::{SnapshotPart, SnapshotReply};
use ranch_raft::GroupCore;
use ranch_raft::convert::snapshot_meta_to_wire;
use ranch_store::{SnapshotPiece, SnapshotSink, SnapshotSource};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::incoming::{IncomingSnapshot, next, refuse};
use super::{Client, PART_TIMEOUT, SendError, Transfer};
use crate::replicas::Replicas;

impl Transfer<'_> {
    pub(super) async fn send_whole(&self, mut client: Client) -> Result<SnapshotReply, SendError> {
        let source = SnapshotSource::open(&self.sender.store, self.receiver.0).await?;
        let head = self.head(source.meta().clone())?;
        let (parts, outgoing) = mpsc::channel(2);
        let installing = client.install_snapshot(ReceiverStream::new(outgoing));
        let (sent, installed) = tokio::join!(self.send_parts(head, source, parts), installing);
        let reply = installed?.into_inner();
        sent.map(|()| reply)
    }

    /// Writes the parts to the stream. Stops without an error if the receiver has closed it: the
    /// reply says why.
    async fn send_parts(
        &self,
        mut part: Content,
        mut source: SnapshotSource,
        parts: mpsc::Sender<SnapshotPart>,
    ) -> Result<(), SendError> {
        loop {
            let bytes = size(&part);
            let last = matches!(part, Content::End(_));
            let sent = parts.send_timeout(SnapshotPart { content: Some(part) }, PART_TIMEOUT).await;
            if last || sent.is_err() {
                return Ok(());
            }
            self.update(|progress| progress.bytes += bytes);
            self.sender.limiter.acquire(bytes, self.is_low_priority).await;
            part = match source.next().await? {
                SnapshotPiece::Chunk(chunk) => Content::Chunk(chunk),
                SnapshotPiece::End(end) => Content::End(end),
            };
        }
    }
}

fn size(part: &Content) -> u64 {
    let Content::Chunk(chunk) = part else { return 0 };
    chunk.keys.iter().chain(&chunk.values).map(|bytes| bytes.len() as u64).sum()
}

impl IncomingSnapshot {
    /// Receives and checks the remaining parts, and installs the snapshot if the replica needs it.
    pub(crate) async fn receive_whole(
        mut self,
        replicas: &Replicas,
        core: &GroupCore,
    ) -> Result<SnapshotReply, Status> {
        let (store, attempts) = (&replicas.context.store, &replicas.context.snapshots.attempts);
        let (disk, full) =
            (replicas.admission.disk(), || Status::resource_exhausted("the disk here is full"));
        let (started, free_bytes) = (Instant::now(), disk.free_bytes());
        if disk.is_full() || attempts.missing_bytes(core.group(), disk) > 0 {
            return Err(full());
        }
        if self.is_obsolete(store, core) {
            return self.decline(store, core).await;
        }
        let sink = SnapshotSink::open(store, core.group(), snapshot_meta_to_wire(&self.meta));
        let mut sink = sink.map_err(|error| refuse(&error))?;
        let staged = loop {
            match next(&mut self.parts).await? {
                Some(Content::Chunk(_)) if disk.is_full() => {
                    // The stream does not say how much is missing.
                    attempts.refuse(
                        core.group(),
                        free_bytes + disk.reserve_bytes(),
                        started.elapsed(),
                    );
                    return Err(full());
                }
                Some(Content::Chunk(chunk)) => {
                    sink = sink.push(chunk).await.map_err(|error| refuse(&error))?;
                }
                Some(Content::End(end)) => {
                    break sink.finish(end).await.map_err(|error| refuse(&error))?;
                }
                _ => return Err(Status::data_loss("the snapshot is incomplete")),
            }
        };
        self.install(staged, core).await
    }
}
