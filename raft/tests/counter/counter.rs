//! The state machine: a number, to which each command adds.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use parking_lot::Mutex;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{SnapshotMeta, StoredMembership};
use ranch_raft::group::Batching;
use ranch_raft::{AppliedPosition, Entry, Snapshot, StateMachine};

/// Stands in for a file with the last snapshot. It outlives a restart.
pub type Disk = Arc<Mutex<Option<Snapshot<u64>>>>;

pub struct Counter {
    /// Shared with readers.
    pub value: Arc<AtomicU64>,
    position: Arc<AppliedPosition>,
    disk: Disk,
}

impl Counter {
    /// Starts from the last snapshot. Raft applies the later entries again.
    pub fn open(disk: Disk) -> Self {
        let counter = Self { value: Arc::default(), position: Arc::default(), disk };
        if let Some(snapshot) = counter.current_snapshot() {
            counter.load(&snapshot);
        }
        counter
    }

    fn load(&self, snapshot: &Snapshot<u64>) {
        self.value.store(snapshot.data, SeqCst);
        self.position.install(&snapshot.meta);
    }

    fn add(&self, amount: u8) -> u64 {
        self.value.fetch_add(amount.into(), SeqCst) + u64::from(amount)
    }
}

impl StateMachine for Counter {
    /// The value after each command of an entry.
    type Output = Vec<u64>;
    type SnapshotData = u64;

    fn position(&self) -> &Arc<AppliedPosition> {
        &self.position
    }

    async fn apply<R: Send>(
        &mut self,
        mut entries: impl Stream<Item = io::Result<(Entry, Option<R>)>> + Send + Unpin,
        respond: impl Fn(R, Vec<u64>) + Send,
    ) -> io::Result<()> {
        while let Some((Entry { log_id, payload }, responder)) = entries.try_next().await? {
            let (values, membership) = match payload {
                Payload::Normal(amounts) => {
                    (amounts.iter().map(|it| self.add(*it)).collect(), None)
                }
                Payload::Membership(members) => {
                    let (log_id, membership) = (Some(log_id), Some(members));
                    (Vec::new(), Some(StoredMembership { log_id, membership }))
                }
                Payload::Blank(_) => (Vec::new(), None),
            };
            self.position.advance(log_id, membership);
            if let Some(responder) = responder {
                respond(responder, values);
            }
        }
        Ok(())
    }

    fn build_snapshot(
        &self,
        _flush: bool,
    ) -> impl Future<Output = io::Result<Snapshot<u64>>> + Send + use<> {
        let snapshot = Snapshot { meta: self.position.meta(), data: self.value.load(SeqCst) };
        *self.disk.lock() = Some(snapshot.clone());
        std::future::ready(Ok(snapshot))
    }

    fn current_snapshot(&self) -> Option<Snapshot<u64>> {
        self.disk.lock().clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: u64) -> io::Result<()> {
        let snapshot = Snapshot { meta: meta.clone(), data };
        *self.disk.lock() = Some(snapshot.clone());
        self.load(&snapshot);
        Ok(())
    }
}

/// An entry has one byte for each command: the amount to add.
pub struct Additions;

impl Batching for Additions {
    type Machine = Counter;
    type Command = u8;
    type Outcome = u64;

    fn encode(&self, _stamp_ms: u64, amounts: Vec<u8>) -> Bytes {
        amounts.into()
    }

    fn outcomes(values: Vec<u64>) -> Vec<u64> {
        values
    }

    fn scope(_amount: &u8) -> &'static str {
        ""
    }
}
