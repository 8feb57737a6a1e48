//! Decides whether a peer gets this node's gossip in a round. News goes out in the next round, but
//! unchanged gossip is rarely repeated.

use std::time::{Duration, Instant};

use ranch_proto::schema::{BootTime, Gossip, TimeOfDay};

/// Time after news or a failure in which every round includes the peer. The peer ignores some news
/// until it knows the leaders, and a late reply can overwrite newer gossip.
const REPEAT_FOR: Duration = Duration::from_secs(1);
/// Maximum time between two exchanges.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Deviation from the expected time at which a clock reading is news, in milliseconds.
const JUMP_MS: u64 = 100;

/// The last exchange with one peer.
#[derive(Default)]
pub(super) struct Schedule {
    told: Option<(Gossip, Instant)>,
    heard: Option<Gossip>,
    repeat_until: Option<Instant>,
}

impl Schedule {
    /// Returns whether to send `gossip`. If so, assumes that it arrives.
    pub(super) fn take_turn(&mut self, gossip: &Gossip, now: Instant) -> bool {
        let known = self.told.as_ref().filter(|(told, at)| !is_news(gossip, told, now - *at));
        match known {
            None => self.repeat_until = Some(now + REPEAT_FOR),
            Some((_, at)) if now - *at < REFRESH_INTERVAL && self.repeat_until < Some(now) => {
                return false;
            }
            Some(_) => {}
        }
        self.told = Some((gossip.clone(), now));
        true
    }

    /// Asks again after a reply with news. If that state ends before the peer's own next round, the
    /// peer sees no change to report.
    pub(super) fn record_reply(&mut self, reply: Gossip, now: Instant) {
        if self.heard.as_ref().is_some_and(|heard| timeless(&reply) != timeless(heard)) {
            self.repeat_until = Some(now + REPEAT_FOR);
        }
        self.heard = Some(reply);
    }
}

/// Whether anything has changed, except that the clocks have advanced by `passed`.
fn is_news(gossip: &Gossip, told: &Gossip, passed: Duration) -> bool {
    let times = |it: &Gossip| [it.clock.map(|clock| clock.ms), it.time.map(|time| time.machine_ms)];
    let mut pairs = times(gossip).into_iter().flatten().zip(times(told).into_iter().flatten());
    timeless(gossip) != timeless(told)
        || pairs.any(|(new, old)| new.abs_diff(old + passed.as_millis() as u64) >= JUMP_MS)
}

fn timeless(gossip: &Gossip) -> Gossip {
    let clock = gossip.clock.map(|clock| BootTime { ms: 0, ..clock });
    let time = gossip.time.map(|it| TimeOfDay { is_agreed: it.is_agreed, ..TimeOfDay::default() });
    Gossip { clock, time, steady_time_ms: gossip.steady_time_ms.and(Some(0)), ..gossip.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_news_and_clock_jumps_are_sent_immediately() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let seconds = (0..20).filter(|&second| {
            let ms = second * 1_000 + if second >= 17 { JUMP_MS } else { 0 };
            let clock = Some(BootTime { boot: 1, ms });
            let gossip = Gossip { disk_full: second >= 8, clock, ..Gossip::default() };
            schedule.take_turn(&gossip, start + Duration::from_secs(second))
        });
        assert_eq!(seconds.collect::<Vec<_>>(), [0, 1, 6, 8, 9, 14, 17, 18]);
        for disk_full in [false, true] {
            let now = start + Duration::from_secs(20);
            schedule.record_reply(Gossip { disk_full, ..Gossip::default() }, now);
            assert_eq!(schedule.repeat_until > Some(now), disk_full);
        }
    }
}
