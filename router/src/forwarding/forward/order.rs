//! Places a client's attempt among the others with its idempotency key, so that it cannot take
//! effect after a later one was refused.
//!
//! A group compares two attempts by itself if the client has numbered them, or if they came through
//! the same router. Otherwise it names the refused attempt. The router then sends the command again
//! only if it can show that its own request arrived after that refusal.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_net::link::clock_us;
use ranch_proto::schema::{Attempt, AttemptOrder, Overtaken, Request, reply, request};
use ranch_proto::{RequestId, Shards};

use super::Forward;

/// Maximum refused attempts that a router remembers.
const REFUSED_MAX: usize = 256;
/// The part of a time on another machine's clock that has certainly passed.
const CLOCK_RATE_MIN: f64 = 0.9;

pub(super) struct Arrivals {
    router: u64,
    /// Attempts at other routers, each with a time by which it had been refused. They let a
    /// client's next attempt pass where a group cannot tell the time of a refusal.
    refused: Mutex<VecDeque<(Attempt, Instant)>>,
}

impl Arrivals {
    pub fn new() -> Self {
        Self {
            router: u128::from_be_bytes(RequestId::random().0) as u64,
            refused: Mutex::default(),
        }
    }

    /// Whether a request that `arrived` then has certainly arrived after a refusal.
    fn is_after(&self, arrived: Instant, by: Attempt, ago_ms: u64, now: Instant) -> bool {
        // The group's timer drops fractions of a millisecond.
        let ago = Duration::from_millis(ago_ms.saturating_sub(1)).mul_f64(CLOCK_RATE_MIN);
        let mut refused = self.refused.lock();
        let known = refused.iter().find(|(it, _)| *it == by).map(|(_, time)| *time);
        if known.is_none() {
            refused.truncate(REFUSED_MAX - 1);
            refused.push_front((by, now));
        }
        now.duration_since(arrived) < ago || known.is_some_and(|time| time <= arrived)
    }
}

impl<S: Shards> Forward<S> {
    /// Adds the client's attempt to a command with an idempotency key.
    pub(super) fn add_order(&self, request: &mut Request, follows: Option<Attempt>) {
        let order = || self.own_attempt().map(|own| AttemptOrder { own: Some(own), follows });
        match &mut request.body {
            Some(request::Body::Command(command)) if command.retry.idempotency.is_some() => {
                command.retry.order = order().map(Box::new);
            }
            Some(request::Body::Meta(command)) => {
                if let Some(idempotency) = &mut command.idempotency {
                    idempotency.order = order();
                }
            }
            _ => {}
        }
    }

    /// Whether the client's attempt is later than the one that has stopped its command.
    pub(super) fn follows(&self, Overtaken { by, ago_ms }: Overtaken) -> bool {
        let (Some((sender, _)), Some(own), Some(by)) =
            (&self.context.sender, self.own_attempt(), by)
        else {
            return false;
        };
        own.is_not_before(&by).is_none()
            && self.arrivals.is_after(sender.arrived, by, ago_ms, Instant::now())
    }

    fn own_attempt(&self) -> Option<Attempt> {
        let (sender, number) = self.context.sender.as_ref()?;
        let (router, arrived_us) = (self.arrivals.router, clock_us(sender.arrived));
        Some(Attempt { router, arrived_us, number: *number })
    }
}

pub(super) fn overtaken(reply: &reply::Body) -> Option<Overtaken> {
    match reply {
        reply::Body::Command(result) => result.overtaken.as_deref().copied(),
        reply::Body::Meta(result) => result.overtaken,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_follows_only_a_refusal_that_certainly_preceded_it() {
        let (arrivals, start) = (Arrivals::new(), Instant::now());
        for (router, arrived_ms, now_ms, ago_ms, is_after, case) in [
            (1, 0, 100, 200, true, "the refusal is clearly older"),
            (2, 0, 100, 105, false, "the group's clock may be fast"),
            (3, 0, 100, 0, false, "the group does not know the time"),
            (3, 50, 200, 0, false, "it has arrived before the router learned of the refusal"),
            (3, 101, 300, 0, true, "it has arrived afterwards"),
        ] {
            let [arrived, now] = [arrived_ms, now_ms].map(|ms| start + Duration::from_millis(ms));
            let by = Attempt { router, ..Attempt::default() };
            assert_eq!(arrivals.is_after(arrived, by, ago_ms, now), is_after, "{case}");
        }
    }
}
