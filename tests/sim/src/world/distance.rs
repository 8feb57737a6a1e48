//! The distances between machines, and slow lines. Unlike faults, distances and uplinks never heal.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::Host;

/// Maximum time for which the large transfers on an uplink delay other packets.
/// TCP keeps the rest of a transfer in the buffer of its socket.
const UPLINK_QUEUE: Duration = Duration::from_millis(50);
/// A connection with more bytes on their way than this counts as a large transfer.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// Maximum size of a packet on a line, so that its receiver sees a long message arrive.
const PACKET_BYTES_MAX: usize = 8 << 10;

/// The way of packets from one machine to a distant one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Path {
    /// The shortest time that a packet takes. It counts in whole milliseconds, at least one.
    pub delay: Duration,
    /// The maximum of a random time that is added for each packet.
    pub jitter: Duration,
}

#[derive(Default)]
pub(crate) struct Distances {
    paths: BTreeMap<(Host, Host), Path>,
    /// The lines that all packets from a machine to distant ones share.
    uplinks: BTreeMap<Host, Line>,
}

/// A slow line that several connections share.
pub(crate) struct Line {
    bytes_per_s: u64,
    /// Maximum time for which large transfers delay other packets.
    queue: Duration,
    /// The time at which it has sent all earlier packets.
    idle_us: u64,
}

impl Distances {
    pub(crate) fn set_path(&mut self, from: Host, to: Host, path: Path) {
        self.paths.insert((from, to), path);
    }

    pub(crate) fn set_uplink(&mut self, host: Host, bytes_per_s: u64) {
        self.uplinks.insert(host, Line::new(bytes_per_s, UPLINK_QUEUE));
    }

    pub(super) fn are_distant(&self, route: (Host, Host)) -> bool {
        self.paths.contains_key(&route)
    }

    /// The bytes that a connection may send now, if an uplink limits them.
    pub(super) fn room(&self, route: (Host, Host), unread_bytes: usize) -> Option<usize> {
        let (path, uplink) = (self.paths.get(&route)?, self.uplinks.get(&route.0)?);
        Some(uplink.room(path.delay + path.jitter, unread_bytes))
    }

    /// The time that a packet takes, in milliseconds; `None` if the machines are not distant.
    /// `unread_bytes` are those of its connection, including its own.
    pub(super) fn send(
        &mut self,
        route: (Host, Host),
        now_ms: u64,
        bytes: usize,
        unread_bytes: usize,
    ) -> Option<u64> {
        let path = self.paths.get(&route)?;
        let uplink = self.uplinks.get_mut(&route.0);
        let wait_ms = uplink.map_or(0, |it| it.send(now_ms, bytes, unread_bytes));
        let jitter_ms = fastrand::u64(..=path.jitter.as_millis() as u64);
        Some(wait_ms + (path.delay.as_millis() as u64).max(1) + jitter_ms)
    }
}

impl Line {
    pub(crate) fn new(bytes_per_s: u64, queue: Duration) -> Self {
        Self { bytes_per_s, queue, idle_us: 0 }
    }

    /// The bytes that a connection with this `delay` may send now. As with TCP, it has no more on
    /// their way than keep the line busy. So connections share the line, and a closed one soon
    /// stops using it.
    pub(super) fn room(&self, delay: Duration, unread_bytes: usize) -> usize {
        let way_us = (delay + self.queue).as_micros() as u64;
        let window_bytes = (self.bytes_per_s * way_us / 1_000_000) as usize;
        if unread_bytes < window_bytes.max(SMALL_BYTES_MAX) { PACKET_BYTES_MAX } else { 0 }
    }

    /// The time until a packet has left, in milliseconds.
    pub(super) fn send(&mut self, now_ms: u64, bytes: usize, unread_bytes: usize) -> u64 {
        let (sent_us, own_us) = (now_ms * 1_000, bytes as u64 * 1_000_000 / self.bytes_per_s);
        let queue_us = self.idle_us.saturating_sub(sent_us);
        self.idle_us = sent_us + queue_us + own_us;
        let is_large = unread_bytes > SMALL_BYTES_MAX;
        let wait_us = if is_large { queue_us } else { queue_us.min(self.queue.as_micros() as u64) };
        (own_us + wait_us) / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uplink_limits_large_transfers_and_lets_small_packets_pass() {
        let (route, mut distances) = ((Host::Node(1), Host::Node(2)), Distances::default());
        let path = Path { delay: Duration::from_millis(20), ..Path::default() };
        distances.set_path(route.0, route.1, path);
        distances.set_uplink(route.0, 1_000_000);
        assert_eq!(distances.send(route, 0, 500_000, 500_000), Some(520));
        assert_eq!(distances.send(route, 0, 500_000, 1_000_000), Some(1_020));
        assert_eq!(distances.send(route, 0, 1_000, 1_000), Some(71));
        assert_eq!(distances.send(route, 2_000, 1_000, 1_000), Some(21));
        assert_eq!(distances.send((route.1, route.0), 0, 1_000, 1_000), None);
        assert_eq!(distances.room(route, 69_000), Some(PACKET_BYTES_MAX));
        assert_eq!(distances.room(route, 70_000), Some(0));
        assert_eq!(distances.room((route.1, route.0), 70_000), None);
    }
}
