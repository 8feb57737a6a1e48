//! The round trips between nodes, and the timeouts that are too short for them. `ranch status` and
//! `ranch doctor` share these rules. All other waits follow the round trip.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ranch_proto::schema::PeerRoundTrip;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Each setting, with the number of round trips that it needs, and the number that is advised. The
/// gap between them keeps a small change of the delay from raising the warning again.
const TIMEOUTS: [(&str, u32, u32); 2] = [
    // A leader accepts writes only with an acknowledged heartbeat of at most this age. Heartbeats
    // wait for each other, so the last one is up to two round trips old.
    ("[cluster] election_max_ms", 2, 4),
    // A request must outlast the failure of a leader and the election of the next one.
    ("[limits] request_deadline_ms", 15, 20),
];

/// What a node has measured on its connection to another node, in the last ten seconds.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct RoundTrip {
    /// The other node.
    pub node: u32,
    /// The shortest round trip, in microseconds. Load does not lengthen it.
    pub min_us: u64,
    /// The second longest round trip, in microseconds. It includes jitter and queues.
    pub high_us: u64,
}

impl From<&PeerRoundTrip> for RoundTrip {
    fn from(&PeerRoundTrip { node, min_us, high_us }: &PeerRoundTrip) -> Self {
        Self { node, min_us, high_us }
    }
}

/// A timeout that is too short, with the value to set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortTimeout {
    setting: &'static str,
    value_ms: u64,
    advised_ms: u64,
}

impl ShortTimeout {
    /// Those of a node's `settings` that are too short for this round trip.
    pub fn all(settings: &BTreeMap<String, String>, round_trip: Duration) -> Vec<Self> {
        let ms = |count: u32| (round_trip * count).as_millis() as u64;
        let check = |(setting, needed, advised)| {
            let value_ms: u64 = settings.get(setting)?.parse().ok()?;
            let advised_ms = ms(advised).next_multiple_of(10);
            (value_ms < ms(needed)).then_some(Self { setting, value_ms, advised_ms })
        };
        TIMEOUTS.into_iter().filter_map(check).collect()
    }
}

impl fmt::Display for ShortTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { setting, value_ms, advised_ms } = self;
        write!(f, "raise {setting} from {value_ms} to {advised_ms}")
    }
}

#[cfg(test)]
mod tests {
    use ranch_config::Config;

    use super::*;

    fn short(config: &Config, round_trip_ms: u64) -> Vec<ShortTimeout> {
        ShortTimeout::all(&config.node_settings(), Duration::from_millis(round_trip_ms))
    }

    #[test]
    fn the_defaults_suit_round_trips_of_up_to_300_ms() {
        let advice = |ms| -> Vec<String> {
            short(&Config::default(), ms).iter().map(ToString::to_string).collect()
        };
        assert!(advice(0).is_empty() && advice(300).is_empty());
        assert_eq!(advice(301), ["raise [cluster] election_max_ms from 600 to 1210"]);
        assert_eq!(advice(1_500)[1], "raise [limits] request_deadline_ms from 10000 to 30000");
        assert!(ShortTimeout::all(&BTreeMap::new(), Duration::from_secs(3)).is_empty());
    }

    #[test]
    fn the_advice_is_valid_and_ends_the_warning() {
        for round_trip_ms in (1..3_000).step_by(37) {
            let mut config = Config::default();
            for ShortTimeout { setting, advised_ms, .. } in short(&config, round_trip_ms) {
                match setting {
                    "[cluster] election_max_ms" => config.cluster.election_max_ms = advised_ms,
                    _ => config.limits.request_deadline_ms = advised_ms,
                }
            }
            config.validate().unwrap();
            assert_eq!(short(&config, round_trip_ms), []);
        }
    }
}
