//! Decides how long each packet takes, and which ones are reordered or duplicated. No I/O: time and
//! packets come from the caller, and random choices from a seed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use ranch_platform::rate_limiter::{RateLimiter, time_for};

/// The properties of a slow link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    /// Minimum and maximum delay of a packet in milliseconds.
    pub delay_ms: [u64; 2],
    /// Percentage of packets that do not wait for earlier ones.
    pub reorder_percent: u32,
    /// Percentage of packets that arrive twice.
    pub duplicate_percent: u32,
}

/// Maximum number of packets in transit; further ones are lost, as in any queue.
const QUEUE_MAX: usize = 10_000;
/// Maximum time for which a packet waits at a limited uplink; later ones are lost, as in a modem.
const UPLINK_WAIT_MAX: Duration = Duration::from_millis(100);

/// Packets in transit, and the slow links.
#[derive(Debug)]
pub struct Links {
    rng: Rng,
    slow: Vec<LinkFault>,
    /// The uplinks with a limited rate, by their machine.
    uplinks: BTreeMap<Ipv4Addr, Uplink>,
    /// By due time, then by order of arrival.
    queue: BinaryHeap<Reverse<(Instant, u64, Vec<u8>)>>,
    /// When the last packet of each direction is due; later packets wait for it unless they
    /// overtake.
    last: BTreeMap<(Ipv4Addr, Ipv4Addr), Instant>,
    admitted: u64,
}

#[derive(Debug)]
struct LinkFault {
    fault: usize,
    pairs: Vec<(Ipv4Addr, Ipv4Addr)>,
    slowness: Slowness,
    delayed: u64,
}

#[derive(Debug, Default)]
struct Uplink {
    bytes_per_s: u64,
    queue: RateLimiter,
    sent_bytes: u64,
}

impl Links {
    /// A relay without slow links.
    pub fn new(seed: u64) -> Self {
        let (slow, queue, last) = (Vec::new(), BinaryHeap::new(), BTreeMap::new());
        Self { rng: Rng::with_seed(seed), slow, uplinks: BTreeMap::new(), queue, last, admitted: 0 }
    }

    /// Limits the rate at which a machine sends on all its slow links together.
    pub fn limit_uplink(&mut self, machine: Ipv4Addr, bytes_per_s: u64) {
        self.uplinks.insert(machine, Uplink { bytes_per_s, ..Uplink::default() });
    }

    /// The bytes that the limited uplink of a machine has carried.
    pub fn sent_bytes(&self, machine: Ipv4Addr) -> u64 {
        self.uplinks.get(&machine).map_or(0, |uplink| uplink.sent_bytes)
    }

    /// Slows links in both directions, as part of a fault. If a link is already slow, the latest
    /// setting applies.
    pub fn slow(&mut self, fault: usize, pairs: &[(Ipv4Addr, Ipv4Addr)], slowness: Slowness) {
        self.slow.push(LinkFault { fault, pairs: pairs.to_vec(), slowness, delayed: 0 });
    }

    /// Ends a fault, and returns the number of packets that it delayed. Packets in transit still
    /// arrive.
    pub fn heal(&mut self, fault: usize) -> u64 {
        let delayed = self.slow.iter().filter(|slow| slow.fault == fault).map(|slow| slow.delayed);
        let delayed = delayed.sum();
        self.slow.retain(|slow| slow.fault != fault);
        delayed
    }

    /// Accepts an IP packet.
    pub fn admit(&mut self, now: Instant, packet: &[u8]) {
        let Some(direction) = direction(packet) else { return };
        if self.queue.len() >= QUEUE_MAX {
            return;
        }
        let found = self.slow.iter_mut().rev().find(|slow| slow.covers(direction));
        let Some(slow) = found else {
            // The link is no longer slow, but the packet was still routed here.
            self.push(now, packet);
            return;
        };
        slow.delayed += 1;
        let Slowness { delay_ms: [low, high], reorder_percent, duplicate_percent } = slow.slowness;
        let uplink = self.uplinks.get_mut(&direction.0);
        let sent = uplink.map_or(Some(now), |uplink| uplink.send(now, packet.len() as u64));
        let Some(sent) = sent else { return };
        let due = sent + Duration::from_millis(self.rng.u64(low..=high));
        let overtakes = self.rng.u32(0..100) < reorder_percent;
        let due = match self.last.get(&direction) {
            Some(last) if !overtakes => due.max(*last),
            _ => due,
        };
        if !overtakes {
            self.last.insert(direction, due);
        }
        self.push(due, packet);
        if self.rng.u32(0..100) < duplicate_percent {
            self.push(due, packet);
        }
    }

    /// When the next packet is due.
    pub fn next_due(&self) -> Option<Instant> {
        self.queue.peek().map(|Reverse((due, ..))| *due)
    }

    /// Takes a packet that is due.
    pub fn pop_due(&mut self, now: Instant) -> Option<Vec<u8>> {
        if self.next_due()? > now {
            return None;
        }
        self.queue.pop().map(|Reverse((.., packet))| packet)
    }

    fn push(&mut self, due: Instant, packet: &[u8]) {
        self.admitted += 1;
        self.queue.push(Reverse((due, self.admitted, packet.to_vec())));
    }
}

impl Uplink {
    /// When a packet has left; `None` if the queue is full.
    fn send(&mut self, now: Instant, bytes: u64) -> Option<Instant> {
        let slot = time_for(bytes, self.bytes_per_s);
        let wait = self.queue.try_reserve(now.into(), slot, UPLINK_WAIT_MAX)?;
        self.sent_bytes += bytes;
        Some(now + wait + slot)
    }
}

impl LinkFault {
    fn covers(&self, (from, to): (Ipv4Addr, Ipv4Addr)) -> bool {
        self.pairs.iter().any(|pair| *pair == (from, to) || *pair == (to, from))
    }
}

/// Source and destination of an IPv4 packet; `None` for other packets.
fn direction(packet: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let is_v4 = packet.first()? >> 4 == 4;
    let field = |at: usize| packet.get(at..at + 4).and_then(|it| <[u8; 4]>::try_from(it).ok());
    let (from, to) = (field(12)?, field(16)?);
    is_v4.then(|| (from.into(), to.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const B: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
    const C: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 3);

    fn packet(from: Ipv4Addr, to: Ipv4Addr, number: u8) -> Vec<u8> {
        let mut packet = vec![0x45; 12];
        packet.extend(from.octets());
        packet.extend(to.octets());
        packet.push(number);
        packet
    }

    fn slowness(reorder_percent: u32, duplicate_percent: u32) -> Slowness {
        Slowness { delay_ms: [10, 50], reorder_percent, duplicate_percent }
    }

    /// The numbers of a hundred packets from A to B in their order of arrival.
    fn arrivals(seed: u64, slowness: Slowness) -> Vec<u8> {
        let mut links = Links::new(seed);
        links.slow(1, &[(B, A)], slowness);
        let now = Instant::now();
        for number in 0..100 {
            links.admit(now + Duration::from_millis(number.into()), &packet(A, B, number));
        }
        let late = now + Duration::from_secs(1);
        std::iter::from_fn(|| links.pop_due(late)).map(|packet| packet[20]).collect()
    }

    #[test]
    fn packets_are_delayed_and_keep_their_order() {
        let mut links = Links::new(1);
        links.slow(1, &[(A, B)], slowness(0, 0));
        let now = Instant::now();
        links.admit(now, &packet(A, B, 0));
        assert!(links.pop_due(now + Duration::from_millis(9)).is_none());
        assert!(links.pop_due(now + Duration::from_millis(50)).is_some());
        assert_eq!(arrivals(1, slowness(0, 0)), (0..100).collect::<Vec<_>>());
        assert_eq!(links.heal(1), 1);
    }

    #[test]
    fn some_packets_are_reordered_and_duplicated() {
        let mixed = arrivals(1, slowness(20, 10));
        assert_eq!(mixed, arrivals(1, slowness(20, 10)));
        assert_ne!(mixed, arrivals(2, slowness(20, 10)));
        assert!(mixed.len() > 100, "duplicates");
        assert!(!mixed.is_sorted(), "overtaking");
        let distinct: std::collections::BTreeSet<_> = mixed.iter().collect();
        assert_eq!(distinct.len(), 100, "none is lost");
    }

    #[test]
    fn the_packets_of_a_machine_share_its_uplink_and_overflow_its_queue() {
        let mut links = Links::new(1);
        links.slow(1, &[(A, B), (A, C)], Slowness { delay_ms: [0, 0], ..slowness(0, 0) });
        // A packet has 21 bytes, and takes 40 ms.
        links.limit_uplink(A, 525);
        let now = Instant::now();
        for (number, (from, to)) in (0..).zip([(A, B), (A, C), (A, B), (A, C), (B, A)]) {
            links.admit(now, &packet(from, to, number));
        }
        let arrived = [0, 39, 41, 81, 121, 999]
            .map(|ms| links.pop_due(now + Duration::from_millis(ms)).map(|packet| packet[20]));
        assert_eq!(arrived, [Some(4), None, Some(0), Some(1), Some(2), None]);
        assert_eq!((links.sent_bytes(A), links.sent_bytes(B)), (63, 0));
    }

    #[test]
    fn other_links_and_healed_ones_are_fast() {
        let mut links = Links::new(1);
        links.slow(7, &[(A, B)], slowness(0, 0));
        let now = Instant::now();
        links.admit(now, &packet(A, C, 1));
        assert!(links.pop_due(now).is_some());
        assert_eq!(links.heal(7), 0, "it delayed nothing");
        links.admit(now, &packet(A, B, 2));
        assert!(links.pop_due(now).is_some());
        links.admit(now, b"no packet");
        assert!(links.next_due().is_none());
    }
}
