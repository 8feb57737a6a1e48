//! Decides when a connection sends pings. Packet headers are most of an idle cluster's traffic, so
//! pings avoid extra packets. See decision 027.
//!
//! | link | pings |
//! |---|---|
//! | any | at each check while the peer is silent |
//! | control | in the gaps between requests; a measuring ping joins a request |
//! | data | to measure the round trip; rarely while it relies on the control link |
//!
//! Between nodes, the control link detects failures, and an idle data link relies on it.

use std::time::{Duration, Instant};

use super::Lane;

/// Id of a ping that measures the round trip, which no request reaches. Others have the id 0.
pub(super) const MEASURING_ID: u64 = u64::MAX;
/// Maximum gap between two messages on a control link. Raft's default heartbeats leave none.
pub(super) const GAP_MAX: Duration = Duration::from_millis(215);
/// Silence after which a data link pings at each check.
const DATA_SILENCE_MAX: Duration = Duration::from_millis(210);
/// The same for a control link, and for a data link that relies on one.
const CONTROL_SILENCE_MAX: Duration = Duration::from_millis(250);
/// Time after which the round trip is measured again.
const MEASURE_INTERVAL: Duration = Duration::from_millis(500);
/// The same for an idle data link. Any longer, and the peer would send TCP keepalives.
const IDLE_INTERVAL: Duration = Duration::from_millis(4_500);
/// Time after which a pending request, such as a watch, no longer keeps a link busy.
const BUSY_FOR: Duration = Duration::from_secs(1);

/// The methods that return an id expect the caller to send this ping.
pub(super) struct Pings {
    lane: Lane,
    last_request: Instant,
    last_ping: Instant,
    last_measuring: Option<Instant>,
    /// One measuring ping is in flight at a time, so a pause of the peer spoils only one sample.
    pub(super) measuring_since: Option<Instant>,
}

impl Pings {
    pub(super) fn new(lane: Lane, now: Instant) -> Self {
        let (last_request, last_ping) = (now, now);
        Self { lane, last_request, last_ping, last_measuring: None, measuring_since: None }
    }

    pub(super) fn before_request(&mut self, now: Instant) -> Option<u64> {
        self.last_request = now;
        let is_due = self.lane == Lane::Control && self.is_due(MEASURE_INTERVAL, now);
        is_due.then(|| self.ping(true, now))
    }

    /// The time by which a control link must send its next message.
    pub(super) fn gap_end(&self) -> Instant {
        self.last_request.max(self.last_ping) + GAP_MAX
    }

    pub(super) fn fill_gap(&mut self, now: Instant) -> Option<u64> {
        let measures = self.is_due(2 * GAP_MAX, now);
        (now >= self.gap_end()).then(|| self.ping(measures, now))
    }

    /// Whether this is a data link that expects no prompt reply.
    pub(super) fn is_idle(&self, has_pending: bool, now: Instant) -> bool {
        let is_busy = has_pending && now - self.last_request < BUSY_FOR;
        self.lane == Lane::Data && self.measuring_since.is_none() && !is_busy
    }

    /// The periodic check. `relies_on_control` says that `silence` is the control link's.
    pub(super) fn check(
        &mut self,
        silence: Duration,
        relies_on_control: bool,
        now: Instant,
    ) -> Option<u64> {
        let is_unused = relies_on_control && Some(self.last_request) < self.last_measuring;
        let interval = if is_unused { IDLE_INTERVAL } else { MEASURE_INTERVAL };
        let is_data = self.lane == Lane::Data;
        let limit =
            if is_data && !relies_on_control { DATA_SILENCE_MAX } else { CONTROL_SILENCE_MAX };
        (silence >= limit || (is_data && self.is_due(interval, now))).then(|| self.ping(true, now))
    }

    fn is_due(&self, interval: Duration, now: Instant) -> bool {
        self.measuring_since.is_none() && self.last_measuring.is_none_or(|at| now - at >= interval)
    }

    pub(super) fn ping(&mut self, measures: bool, now: Instant) -> u64 {
        self.last_ping = now;
        if !measures || self.measuring_since.is_some() {
            return 0;
        }
        (self.last_measuring, self.measuring_since) = (Some(now), Some(now));
        MEASURING_ID
    }
}
