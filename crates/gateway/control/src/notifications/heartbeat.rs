//! Which router sends the heartbeats. The routers [take turns](ranch_proto::turns), and a turn
//! lasts until a heartbeat fails. The cluster metadata stores this as JSON.

use std::collections::BTreeSet;

use ranch_proto::turns::take_turn;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub struct Heartbeats {
    pub tried: Vec<u64>,
    /// Why the last heartbeat has failed.
    pub failure: Option<String>,
}

impl Heartbeats {
    /// `routers` are the connected ones, which may lack `router` itself.
    pub fn is_turn(&self, router: u64, routers: &BTreeSet<u64>) -> bool {
        let rank = |id: &u64| (self.tried.contains(id), *id);
        routers.iter().all(|other| rank(&router) <= rank(other))
    }

    pub fn record(&mut self, router: u64, failure: Option<String>) {
        if failure.is_some() {
            take_turn(&mut self.tried, router);
        }
        self.failure = failure;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_that_reaches_the_service_gets_the_turn_and_keeps_it() {
        let (mut state, routers) = (Heartbeats::default(), BTreeSet::from([1, 2, 3]));
        for working in [3, 2, 1, 3] {
            for beat in 0..6 {
                let mut senders = routers.iter().filter(|id| state.is_turn(**id, &routers));
                let (sender, None) = (*senders.next().unwrap(), senders.next()) else { panic!() };
                assert!(beat < 3 || sender == working, "{sender} instead of {working}");
                state.record(sender, (sender != working).then(String::new));
            }
        }
    }
}
