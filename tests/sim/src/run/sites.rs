//! The three sites over which some runs spread their servers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;

use super::plan::{chance, milliseconds};
use crate::cluster::{Cluster, Host, Path};

const SITES: u32 = 3;
/// The shortest delay between sites, in milliseconds. From here on, leaders overlap their entries.
const DELAY_MS_MIN: u64 = 4;
/// Rates of a slow uplink, in bytes per second.
const UPLINK_BYTES_PER_S: RangeInclusive<u64> = 250_000..=2_500_000;

#[derive(Clone, Debug)]
pub struct Sites {
    /// The path from each site to each other one.
    paths: BTreeMap<(u32, u32), Path>,
    /// The site whose machines have slow uplinks, and their rate in bytes per second.
    uplink: Option<(u32, u64)>,
}

impl Sites {
    /// Chooses unequal paths. A packet takes at most `delay_ms_max`, and a third more with jitter.
    pub fn choose(rng: &mut Rng, delay_ms_max: u64) -> Self {
        let mut paths = BTreeMap::new();
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            let longer = milliseconds(rng, DELAY_MS_MIN..=delay_ms_max);
            let shorter = if chance(rng, 25) { longer / 2 } else { longer };
            let jitter = if rng.bool() { longer / 3 } else { Duration::ZERO };
            let (from, to) = if rng.bool() { (one, other) } else { (other, one) };
            paths.insert((from, to), Path { delay: longer, jitter });
            paths.insert((to, from), Path { delay: shorter, jitter });
        }
        let uplink = chance(rng, 35).then(|| (rng.u32(..SITES), rng.u64(UPLINK_BYTES_PER_S)));
        Self { paths, uplink }
    }

    /// No round trip takes longer, unless it waits for an uplink.
    pub fn round_trip_max(&self) -> Duration {
        2 * self.paths.values().map(|path| path.delay + path.jitter).max().unwrap_or_default()
    }

    /// Puts a new server at its site, at a distance from the `others` at other sites.
    pub fn place(&self, cluster: &Cluster, server: Host, others: &[Host]) {
        for (from, to) in others.iter().flat_map(|other| [(server, *other), (*other, server)]) {
            if let Some(path) = self.paths.get(&(site_of(from), site_of(to))) {
                cluster.set_path(from, to, *path);
            }
        }
        if let Some((_, bytes_per_s)) = self.uplink.filter(|(site, _)| *site == site_of(server)) {
            cluster.set_uplink(server, bytes_per_s);
        }
    }
}

fn site_of(host: Host) -> u32 {
    match host {
        Host::Node(number) | Host::Router(number) => number % SITES,
        Host::Clients | Host::Laptop => SITES,
    }
}
