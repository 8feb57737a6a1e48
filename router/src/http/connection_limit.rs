//! Divides the connections of a router among tenants.
//!
//! A connection is charged to the sender of its last request. Until a request has a valid key, the
//! connection is anonymous. Tenants and administrators together never have all sockets, and if a
//! new connection finds none free, the oldest anonymous one is closed. So neither a tenant nor
//! clients without a key can lock others out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_config::open_files::EXTRA_SOCKETS;
use ranch_platform::shares::{Owner, Share, Shares};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Number of the extra sockets that administrators may use.
const ADMIN_RESERVE: u64 = 16;
/// Minimum age at which an anonymous connection may be closed to make room for a new one. A client
/// needs this time to send its key.
const EVICTION_AGE: Duration = Duration::from_millis(250);
/// Interval at which a new connection looks for one to close.
const EVICTION_INTERVAL: Duration = Duration::from_millis(20);
/// Memory of a read buffer that has grown to its maximum, in bytes.
const READ_BUFFER_BYTES: u64 = 160 << 10;

pub struct ConnectionLimit {
    sockets: Arc<Semaphore>,
    pub identified: Shares,
    read_buffers: Shares,
    /// Ordered by connection number, so the oldest is first.
    anonymous: Mutex<BTreeMap<u64, (Instant, Arc<Notify>)>>,
    accepted: AtomicU64,
}

/// Held by a connection until it ends.
pub struct Slot {
    /// The number of the connection, from 1.
    pub number: u64,
    limit: Arc<ConnectionLimit>,
    evicted: Arc<Notify>,
    share: Mutex<Option<Share>>,
    read_buffer: Mutex<Option<Share>>,
    _socket: OwnedSemaphorePermit,
}

impl ConnectionLimit {
    pub fn new(connections_max: u32, read_buffers: Shares) -> Arc<Self> {
        Arc::new(Self {
            sockets: Arc::new(Semaphore::new(connections_max as usize + EXTRA_SOCKETS as usize)),
            identified: Shares::new(connections_max.into(), ADMIN_RESERVE, 7),
            read_buffers,
            anonymous: Mutex::default(),
            accepted: AtomicU64::new(0),
        })
    }

    /// The slot of a new connection. Cancel-safe.
    pub async fn slot(self: &Arc<Self>) -> Slot {
        let socket = loop {
            if self.sockets.available_permits() == 0 {
                self.evict_oldest();
            }
            let free = Arc::clone(&self.sockets).acquire_owned();
            if let Ok(Ok(socket)) = tokio::time::timeout(EVICTION_INTERVAL, free).await {
                break socket;
            }
        };
        let (number, evicted) = (self.accepted.fetch_add(1, Relaxed) + 1, Arc::<Notify>::default());
        self.anonymous.lock().insert(number, (Instant::now(), Arc::clone(&evicted)));
        Slot {
            number,
            limit: Arc::clone(self),
            evicted,
            share: Mutex::default(),
            read_buffer: Mutex::default(),
            _socket: socket,
        }
    }

    fn evict_oldest(&self) {
        let mut anonymous = self.anonymous.lock();
        if let Some(oldest) = anonymous.first_entry()
            && oldest.get().0.elapsed() >= EVICTION_AGE
        {
            oldest.remove().1.notify_one();
        }
    }
}

impl Slot {
    /// Charges the connection to the sender of a request. Returns false if the sender has too many
    /// connections. An HTTP/2 connection stays with its first sender, because a proxy may use it
    /// for many senders at once.
    pub fn assign(&self, owner: Owner, is_multiplexed: bool) -> bool {
        let mut share = self.share.lock();
        if share.as_ref().is_some_and(|share| is_multiplexed || share.owner() == owner) {
            return true;
        }
        let is_anonymous = share.take().is_none();
        *share = self.limit.identified.try_take(owner, 1);
        if share.is_none() {
            return false;
        }
        // A connection that has just been evicted must not begin a request.
        !is_anonymous || self.limit.anonymous.lock().remove(&self.number).is_some()
    }

    /// Charges a grown read buffer to the budget. Returns false if the connection may not keep it.
    pub fn count_read_buffer(&self) -> bool {
        let mut buffer = self.read_buffer.lock();
        if buffer.is_none() {
            let owner = self.share.lock().as_ref().map_or(Owner::Anonymous, Share::owner);
            *buffer = self.limit.read_buffers.try_take(owner, READ_BUFFER_BYTES);
        }
        buffer.is_some()
    }

    /// The signal for [`Slot::evicted`].
    pub fn eviction(&self) -> Arc<Notify> {
        Arc::clone(&self.evicted)
    }

    /// Ready when the connection must make room for others.
    pub async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.anonymous.lock().remove(&self.number);
    }
}
