//! Divides the connections of a router among tenants.
//!
//! A connection is charged to the sender of its last request. Until a request has a valid key, the
//! connection is anonymous. Tenants and administrators together never have all sockets, and if a
//! new connection finds none free, the oldest anonymous one is closed. A sender that may have no
//! further connection displaces an idle one of the tenant that has most, if that tenant has more.
//! So neither tenants nor clients without a key can lock others out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ranch_config::open_files::EXTRA_SOCKETS;
use ranch_platform::shares::{Owner, Share, Shares};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Number of the extra sockets that administrators may use.
const ADMIN_RESERVE: u64 = 16;
/// Minimum age at which an anonymous connection may be closed to make room for a new one. A client
/// needs this time to send its key.
const EVICTION_AGE: Duration = Duration::from_millis(250);
/// Minimum idle time after which a tenant's connection may be displaced.
const IDLE_MIN: Duration = Duration::from_secs(3);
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
    open: Mutex<BTreeMap<u64, Arc<Connection>>>,
    accepted: AtomicU64,
}

/// The part of a [`Slot`] that other connections see.
#[derive(Default)]
struct Connection {
    evicted: Arc<Notify>,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    share: Option<Share>,
    /// Since when the connection has had no request, and no byte to read or write.
    idle_since: Option<Instant>,
    /// The pending signal is for a displacement.
    is_displaced: bool,
}

/// How a connection must make room for others.
pub enum Eviction {
    Immediate,
    /// It is idle, and ends as its protocol prescribes.
    Orderly,
}

/// Held by a connection until it ends.
pub struct Slot {
    /// The number of the connection, from 1.
    pub number: u64,
    limit: Arc<ConnectionLimit>,
    connection: Arc<Connection>,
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
            open: Mutex::default(),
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
        let (number, connection) = (self.accepted.fetch_add(1, Relaxed) + 1, Arc::default());
        self.make_anonymous(number, &connection);
        self.open.lock().insert(number, Arc::clone(&connection));
        let (limit, read_buffer) = (Arc::clone(self), Mutex::default());
        Slot { number, limit, connection, read_buffer, _socket: socket }
    }

    fn make_anonymous(&self, number: u64, connection: &Connection) {
        self.anonymous.lock().insert(number, (Instant::now(), Arc::clone(&connection.evicted)));
    }

    /// Takes the share of an idle connection for `owner`. That connection is anonymous until it has
    /// ended, so it cannot keep its socket from others.
    fn displace_for(&self, owner: Owner) -> Option<Share> {
        let (held, now, open) = (self.identified.held_by(owner), Instant::now(), self.open.lock());
        let rank = |usage: &Usage| {
            let idle = usage.idle_since.map(|since| now - since).filter(|it| *it >= IDLE_MIN)?;
            let holder = usage.share.as_ref()?.owner();
            let is_other_tenant = holder != owner && matches!(holder, Owner::Tenant(_));
            let theirs = is_other_tenant.then(|| self.identified.held_by(holder))?;
            (theirs > held).then_some((theirs, idle))
        };
        // A connection whose state is locked is not idle, and may be waiting for `open`.
        let ranked = open.iter().filter_map(|it| Some((rank(&*it.1.usage.try_lock()?)?, it)));
        let (_, (number, connection)) = ranked.max_by_key(|(rank, _)| *rank)?;
        let mut usage = connection.usage.try_lock().filter(|usage| rank(usage).is_some())?;
        usage.is_displaced = true;
        self.make_anonymous(*number, connection);
        connection.evicted.notify_one();
        usage.share.take().map(|share| share.given_to(owner))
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
        let Usage { share, idle_since, .. } = &mut *self.connection.usage.lock();
        *idle_since = None;
        if share.as_ref().is_some_and(|share| is_multiplexed || share.owner() == owner) {
            return true;
        }
        let is_anonymous = share.take().is_none();
        let limit = &self.limit;
        *share = limit.identified.try_take(owner, 1).or_else(|| limit.displace_for(owner));
        if share.is_none() {
            return false;
        }
        // A connection that has just been evicted must not begin a request.
        !is_anonymous || limit.anonymous.lock().remove(&self.number).is_some()
    }

    /// Records since when the connection is idle, or that it is not.
    pub fn set_idle(&self, since: Option<Instant>) {
        self.connection.usage.lock().idle_since = since;
    }

    /// Charges a grown read buffer to the budget. Returns false if the connection may not keep it.
    pub fn count_read_buffer(&self) -> bool {
        let mut buffer = self.read_buffer.lock();
        if buffer.is_none() {
            let owner = self.connection.usage.lock().share.as_ref().map(Share::owner);
            let owner = owner.unwrap_or(Owner::Anonymous);
            *buffer = self.limit.read_buffers.try_take(owner, READ_BUFFER_BYTES);
        }
        buffer.is_some()
    }

    /// The signal for [`Slot::evicted`].
    pub fn eviction(&self) -> Arc<Notify> {
        Arc::clone(&self.connection.evicted)
    }

    /// Ready when the connection must make room for others. A displaced connection stays open if
    /// its client has sent something since.
    pub async fn evicted(&self) -> Eviction {
        loop {
            self.connection.evicted.notified().await;
            let mut usage = self.connection.usage.lock();
            if !std::mem::take(&mut usage.is_displaced) {
                return Eviction::Immediate;
            }
            if usage.idle_since.is_some() {
                return Eviction::Orderly;
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.open.lock().remove(&self.number);
        self.limit.anonymous.lock().remove(&self.number);
    }
}
