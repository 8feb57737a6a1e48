//! The simulated network: TCP connections, their packets, and faults.
//!
//! As with TCP, the bytes of a connection arrive in order and without gaps. A partition holds them
//! back until it heals, even if their sender has closed the connection or crashed meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::{Range, RangeInclusive};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use ranch_proto::schema::Request;

use super::distance::{Distances, Line};
use crate::cluster::Host;
use crate::trace::Trace;

/// Time that a packet takes within a site and without faults, in milliseconds.
const LATENCY_MS: RangeInclusive<u64> = 1..=3;
/// Maximum bytes that a socket accepts in one write.
const PACKET_BYTES_MAX: usize = 256 << 10;
/// Maximum bytes that a socket has sent and its peer has not read.
const WINDOW_BYTES: usize = 256 << 10;
/// The same between distant machines, where Linux enlarges the window up to this size.
const DISTANT_WINDOW_BYTES: usize = 4 << 20;
/// Maximum bytes of a connection that are kept for [`Network::duplicate`].
const RECORDED_BYTES_MAX: usize = 256 << 10;
/// Time for which a duplicated connection stays open, in milliseconds.
const DUPLICATE_OPEN_MS: u64 = 1_000;
/// After a stall, packets arrive this many times faster than they were sent. If all arrived at
/// once, a node would cancel every late request because its connection has closed.
const CATCH_UP_FACTOR: u64 = 4;
/// Maximum size of a packet that passes an MTU black hole.
const BLACK_HOLE_MTU: usize = 1_280;
/// The first bytes of HTTP/2, whose flow control would reject a duplicate.
const HTTP2_PREFACE: &[u8] = b"PRI";

/// The index of an end. The end that connects has an even one, and its peer the next.
pub(crate) type EndId = usize;

/// Whether a request from one machine to another is lost.
type RequestFilter = Box<dyn Fn(Host, Host, &Request) -> bool + Send>;

#[derive(Default)]
pub(crate) struct Network {
    now_ms: u64,
    pub(super) ends: Vec<End>,
    pub(super) listeners: BTreeMap<SocketAddr, Backlog>,
    /// Packets by their time of arrival and their number.
    in_flight: BTreeMap<(u64, u64), Packet>,
    /// Packets that are due, but cannot reach their receivers.
    held: BTreeMap<(u64, u64), Packet>,
    sent: u64,
    cuts: BTreeSet<(Host, Host)>,
    pub(crate) black_holes: BTreeSet<(Host, Host)>,
    /// The ends that wait for a packet which a black hole has dropped.
    blocked: BTreeSet<EndId>,
    delays_ms: BTreeMap<(Host, Host), u64>,
    /// The slow lines through which machines receive.
    pub(crate) throttles: BTreeMap<Host, Line>,
    /// Until when new connections are held back.
    connects_held_until_ms: BTreeMap<(Host, Host), u64>,
    powered_off: BTreeSet<Host>,
    pub(crate) distances: Distances,
    pub(crate) has_fixed_latency: bool,
    pub(crate) request_filter: Option<RequestFilter>,
}

/// One end of a connection.
pub(super) struct End {
    host: Host,
    pub(super) addr: SocketAddr,
    pub(super) state: State,
    pub(super) received: VecDeque<Bytes>,
    /// The peer has closed its sending side.
    pub(super) has_received_all: bool,
    pub(super) has_sent_all: bool,
    /// Bytes that this end has sent and the peer has not read.
    pub(super) unread_bytes: usize,
    /// No further packet of this end arrives earlier.
    last_arrival_ms: u64,
    /// The time in which its packets are held back.
    stall_ms: Range<u64>,
    /// The first bytes that this end has sent.
    recorded: Vec<u8>,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Connecting,
    Open,
    Reset,
    /// No process has this end.
    Closed,
    /// The sender of a duplicate, which ignores all replies.
    Duplicate,
}

/// Connections that a listener has not accepted yet.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) ends: VecDeque<EndId>,
    pub(super) acceptor: Option<Waker>,
}

struct Packet {
    to: EndId,
    kind: Kind,
}

pub(super) enum Kind {
    Connect,
    Accept,
    Data(Bytes),
    Finish,
    Reset,
}

impl End {
    fn new(host: Host, addr: SocketAddr, state: State) -> Self {
        Self {
            host,
            addr,
            state,
            received: VecDeque::new(),
            has_received_all: false,
            has_sent_all: false,
            unread_bytes: 0,
            last_arrival_ms: 0,
            stall_ms: 0..0,
            recorded: Vec::new(),
            reader: None,
            writer: None,
        }
    }
}

impl Network {
    pub(super) fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    pub(super) fn next_arrival(&self) -> Option<u64> {
        self.in_flight.first_key_value().map(|((arrival_ms, _), _)| *arrival_ms)
    }

    /// The receiver of the next packet that is due.
    pub(super) fn next_receiver(&mut self) -> Option<Host> {
        loop {
            let first =
                self.in_flight.first_entry().filter(|first| first.key().0 <= self.now_ms)?;
            let (from, to) = (self.ends[first.get().to ^ 1].host, self.ends[first.get().to].host);
            let is_off = self.powered_off.contains(&from) || self.powered_off.contains(&to);
            let is_large = matches!(&first.get().kind, Kind::Data(it) if it.len() > BLACK_HOLE_MTU);
            if is_large && self.black_holes.contains(&(from, to)) {
                self.blocked.insert(first.get().to);
            }
            if !is_off
                && !self.blocked.contains(&first.get().to)
                && !self.cuts.contains(&(from, to))
            {
                return Some(to);
            }
            let (key, packet) = first.remove_entry();
            self.held.insert(key, packet);
        }
    }

    pub(super) fn deliver_next(&mut self, trace: &Trace) {
        let Some((_, Packet { to, kind })) = self.in_flight.pop_first() else { return };
        let name = match kind {
            Kind::Connect => "connect",
            Kind::Accept => "accept",
            Kind::Data(_) => "data",
            Kind::Finish => "finish",
            Kind::Reset => "reset",
        };
        let from = self.ends[to ^ 1].host;
        let end = &mut self.ends[to];
        // Sizes are omitted: the status of a node includes measurements of the real process.
        trace.write(self.now_ms, end.host, &format_args!("< {from} #{} {name}", to / 2));
        match (kind, end.state) {
            (Kind::Connect, _) => {
                let Some(backlog) = self.listeners.get_mut(&end.addr) else {
                    return self.send(to, Kind::Reset);
                };
                end.state = State::Open;
                backlog.ends.push_back(to);
                backlog.acceptor.take().into_iter().for_each(Waker::wake);
                return self.send(to, Kind::Accept);
            }
            (Kind::Data(_), State::Closed) => return self.send(to, Kind::Reset),
            (_, State::Closed | State::Duplicate | State::Reset) => return,
            (Kind::Accept, _) => end.state = State::Open,
            (Kind::Data(bytes), _) => end.received.push_back(bytes),
            (Kind::Finish, _) => end.has_received_all = true,
            (Kind::Reset, _) => end.state = State::Reset,
        }
        end.reader.take().into_iter().chain(end.writer.take()).for_each(Waker::wake);
    }

    /// Begins a connection, and returns the end that connects.
    pub(super) fn connect(&mut self, from: Host, to: Host, addr: SocketAddr) -> EndId {
        let id = self.ends.len();
        let port = 0x8000 | (id / 2) as u16;
        self.ends.push(End::new(from, SocketAddr::new(from.ip(), port), State::Connecting));
        self.ends.push(End::new(to, addr, State::Closed));
        let held_until_ms = self.connects_held_until_ms.get(&(from, to));
        self.ends[id].last_arrival_ms = held_until_ms.copied().unwrap_or(0);
        self.send(id, Kind::Connect);
        id
    }

    fn route(&self, from: EndId) -> (Host, Host) {
        (self.ends[from].host, self.ends[from ^ 1].host)
    }

    /// The maximum size of an end's next packet; 0 if it must wait until its peer has read more.
    pub(super) fn room(&self, from: EndId) -> usize {
        let (route, unread_bytes) = (self.route(from), self.ends[from].unread_bytes);
        let is_distant = self.distances.are_distant(route);
        if unread_bytes >= if is_distant { DISTANT_WINDOW_BYTES } else { WINDOW_BYTES } {
            return 0;
        }
        let throttled =
            self.throttles.get(&route.1).map(|it| it.room(Duration::ZERO, unread_bytes));
        throttled.or_else(|| self.distances.room(route, unread_bytes)).unwrap_or(PACKET_BYTES_MAX)
    }

    pub(super) fn send(&mut self, from: EndId, kind: Kind) {
        let route = self.route(from);
        let bytes = if let Kind::Data(bytes) = &kind { bytes.len() } else { 0 };
        let (now_ms, unread_bytes) = (self.now_ms, self.ends[from].unread_bytes);
        let base_ms = match self.distances.send(route, now_ms, bytes, unread_bytes) {
            Some(ms) => ms,
            None if self.has_fixed_latency => *LATENCY_MS.start(),
            None => fastrand::u64(LATENCY_MS),
        };
        let throttle = self.throttles.get_mut(&route.1);
        let queued_ms = throttle.map_or(0, |line| line.send(now_ms, bytes, unread_bytes));
        let latency_ms = base_ms + queued_ms + self.delays_ms.get(&route).unwrap_or(&0);
        let end = &mut self.ends[from];
        if let Kind::Data(bytes) = &kind
            && from.is_multiple_of(2)
            && !matches!(end.host, Host::Clients | Host::Laptop)
            && end.recorded.len() < RECORDED_BYTES_MAX
        {
            end.recorded.extend_from_slice(bytes);
        }
        let mut leaves_ms = self.now_ms;
        if end.stall_ms.contains(&leaves_ms) {
            leaves_ms = end.stall_ms.end + (leaves_ms - end.stall_ms.start) / CATCH_UP_FACTOR;
        }
        end.last_arrival_ms = end.last_arrival_ms.max(leaves_ms + latency_ms);
        self.sent += 1;
        self.in_flight.insert((end.last_arrival_ms, self.sent), Packet { to: from ^ 1, kind });
    }

    /// Closes an end. As in Linux, unread bytes cause a reset.
    pub(super) fn close(&mut self, id: EndId) {
        let end = &mut self.ends[id];
        let state = std::mem::replace(&mut end.state, State::Closed);
        let has_unread = !std::mem::take(&mut end.received).is_empty();
        end.recorded = Vec::new();
        match state {
            State::Connecting | State::Open if has_unread => self.send(id, Kind::Reset),
            State::Connecting | State::Open if !end.has_sent_all => self.send(id, Kind::Finish),
            _ => {}
        }
    }

    /// Closes the listeners and connections of a process that has ended.
    pub(super) fn close_all(&mut self, host: Host) {
        self.listeners.retain(|addr, _| addr.ip() != host.ip());
        for id in 0..self.ends.len() {
            if self.ends[id].host == host {
                self.close(id);
            }
        }
    }

    pub(super) fn power_off(&mut self, host: Host) {
        self.powered_off.insert(host);
    }

    pub(super) fn power_on(&mut self, host: Host) {
        self.powered_off.remove(&host);
        self.in_flight.append(&mut self.held);
    }

    pub(crate) fn cut(&mut self, from: Host, to: Host) {
        self.cuts.insert((from, to));
    }

    pub(crate) fn delay(&mut self, from: Host, to: Host, ms: u64) {
        self.delays_ms.insert((from, to), ms);
    }

    pub(crate) fn heal(&mut self) {
        self.cuts.clear();
        self.black_holes.clear();
        self.blocked.clear();
        self.delays_ms.clear();
        self.throttles.clear();
        self.request_filter = None;
        self.in_flight.append(&mut self.held);
    }

    /// The ends that `from` has of its open connections with `to`.
    pub(crate) fn open_ends(&self, from: Host, to: Host) -> Vec<EndId> {
        let is_open = |id: &EndId| {
            let (end, peer) = (&self.ends[*id], &self.ends[id ^ 1]);
            end.host == from && peer.host == to && end.state == State::Open
        };
        (0..self.ends.len()).filter(is_open).collect()
    }

    /// `choose_ms` returns the stall of each connection, counted from now.
    pub(crate) fn stall(
        &mut self,
        from: Host,
        to: Host,
        mut choose_ms: impl FnMut() -> Range<u64>,
    ) {
        for id in self.open_ends(from, to) {
            let Range { start, end } = choose_ms();
            self.ends[id].stall_ms = self.now_ms + start..self.now_ms + end;
        }
    }

    pub(crate) fn hold_connects(&mut self, from: Host, to: Host, ms: u64) {
        self.connects_held_until_ms.insert((from, to), self.now_ms + ms);
    }

    pub(crate) fn reset(&mut self, one: Host, other: Host) {
        for id in self.open_ends(one, other) {
            self.send(id, Kind::Reset);
            let end = &mut self.ends[id];
            end.state = State::Reset;
            end.reader.take().into_iter().chain(end.writer.take()).for_each(Waker::wake);
        }
    }

    pub(crate) fn duplicate(&mut self, from: Host, to: Host) {
        for id in self.open_ends(from, to) {
            let recorded = Bytes::copy_from_slice(&self.ends[id].recorded);
            if recorded.is_empty() || recorded.starts_with(HTTP2_PREFACE) {
                continue;
            }
            let copy = self.connect(from, to, self.ends[id ^ 1].addr);
            self.ends[copy].state = State::Duplicate;
            self.send(copy, Kind::Data(recorded));
            self.ends[copy].last_arrival_ms += DUPLICATE_OPEN_MS;
            self.send(copy, Kind::Reset);
        }
    }
}
