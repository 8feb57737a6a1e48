//! Throttled machines: a token bucket on the machine's interface limits the rate at which it sends.

use super::Injection;
use crate::error::HarnessError;
use crate::tool;
use crate::world::network::node_name;

/// The names of the throttled machines.
#[derive(Debug)]
pub struct Throttle(Vec<String>);

impl Throttle {
    /// Limits the rates. The queue is short, so that heartbeats still arrive in time.
    pub fn begin(injection: Injection<'_>) -> Result<Self, HarnessError> {
        let machines: Vec<_> = injection.nodes.iter().copied().map(node_name).collect();
        let bucket = format!("tbf rate {}kbit burst 3k latency 100ms", injection.spec.kbit_per_s);
        for machine in &machines {
            tc(machine, &format!("qdisc add dev eth0 root {bucket}"))?;
        }
        Ok(Self(machines))
    }

    /// Removes the limits. Returns how often they held back a packet.
    pub fn heal(self) -> Result<u64, HarnessError> {
        let mut held = 0;
        for machine in &self.0 {
            let listing = tc(machine, "qdisc show dev eth0")?;
            let count = listing.split_whitespace().skip_while(|word| *word != "overlimits").nth(1);
            held += count.and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
            tc(machine, "qdisc delete dev eth0 root")?;
        }
        Ok(held)
    }
}

fn tc(machine: &str, command: &str) -> Result<String, HarnessError> {
    tool::feed("tc", &["-netns", machine, "-statistics", "-batch", "-"], command)
}
