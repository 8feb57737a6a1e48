//! Nodes at distant sites. Each node is a site and a zone of its own, whose clients use its
//! embedded router. The delays last for the whole run, and the faults come on top of them. The
//! stand-alone router has no delay, and only serves the harness.
//!
//! A calm phase precedes the faults. It has no fault, but large writes saturate the slow uplink of
//! one site. Distance and load alone must cause neither an election nor a failed request.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use serde::Deserialize;

use crate::client::Client;
use crate::error::HarnessError;
use crate::fault::FaultKind;
use crate::fault::link::SlowLinks;
use crate::ranch::Ranch;
use crate::scenario::{Scenario, Topology};
use crate::verdict::Verdict;
use crate::workload::RunningWorkload;
use crate::world::network::node_ip;
use crate::world::relay::Slowness;

/// Text in a node's log that marks an election. A leadership transfer has no such line.
const ELECTION: &str = "standing for election";
/// The part of its rate that the uplink must carry to count as saturated. A single writer leaves
/// it idle between its requests.
const SATURATED: f64 = 0.5;
/// Maximum time for one large write.
const UPLOAD_LIMIT: Duration = Duration::from_mins(2);
/// Maximum number of elections in a report; the logs have them all.
const SHOWN_MAX: usize = 5;

/// The section `[sites]` of a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sites {
    pub paths: Vec<Path>,
    /// Maximum random time that is added to a round trip.
    pub jitter_ms: u64,
    /// The node whose packets to all other nodes share a slow uplink.
    pub slow_node: u32,
    pub uplink_bytes_per_s: u64,
    /// Size of each large write.
    pub upload_bytes: usize,
    /// Duration of the calm phase.
    pub calm_s: u64,
}

/// The network between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Path {
    pub between: [u32; 2],
    pub round_trip_ms: u64,
}

/// What happened in the calm phase.
#[derive(Clone, Debug, Default)]
pub struct CalmPhase {
    time: Duration,
    /// Acknowledged writes of the workload.
    acked: u64,
    /// Failed requests of the workload.
    failed: u64,
    uploads: usize,
    upload_errors: Vec<String>,
    /// The part of its rate that the uplink has carried.
    uplink_use: f64,
    elections: BTreeSet<String>,
}

impl Sites {
    /// Checks that the rest of a scenario suits these sites.
    pub(crate) fn fits(&self, scenario: &Scenario) -> Result<(), &'static str> {
        let shape = &scenario.ranch;
        if shape.topology != Topology::Namespaces || shape.spare > 0 || shape.released_data {
            return Err("[sites] needs namespaces, and excludes spares and released data");
        }
        // Its end would remove the routes to the relay.
        if scenario.faults.iter().any(|fault| fault.kind == FaultKind::SlowLinks) {
            return Err("[sites] excludes the fault slow-links");
        }
        let mut named = self.paths.iter().flat_map(|path| path.between).chain([self.slow_node]);
        if named.any(|node| !(1..=shape.nodes).contains(&node)) {
            return Err("[sites] names a node that [ranch] does not have");
        }
        Ok(())
    }

    /// Puts the distance between the nodes.
    pub(crate) fn separate(&self, ranch: &Ranch) -> Result<(), HarnessError> {
        for &Path { between, round_trip_ms } in &self.paths {
            let delay_ms = [round_trip_ms, round_trip_ms + self.jitter_ms].map(|ms| ms.div_ceil(2));
            let slowness = Slowness { delay_ms, reorder_percent: 0, duplicate_percent: 0 };
            SlowLinks::for_good(between, slowness, ranch)?;
        }
        ranch.relay()?.limit_uplink(node_ip(self.slow_node), self.uplink_bytes_per_s);
        Ok(())
    }

    /// Runs the calm phase, with one large write after the other from the slow site.
    pub(crate) async fn stay_calm(
        &self,
        ranch: &Ranch,
        running: &RunningWorkload,
        mut rng: Rng,
    ) -> Result<CalmPhase, HarnessError> {
        let key = ranch.add_tenant("uploads").await?;
        let router = router_of(ranch, self.slow_node)?;
        let mut client = Client::new(router, Some(&key)).with_limit(UPLOAD_LIMIT);
        let (relay, uplink) = (ranch.relay()?, node_ip(self.slow_node));
        let (began, earlier) = (Instant::now(), elections(ranch));
        let (acked, failed, sent) = (running.acked(), running.failed(), relay.sent_bytes(uplink));
        let mut calm = CalmPhase::default();
        while began.elapsed().as_secs() < self.calm_s {
            let text: String = (0..self.upload_bytes).map(|_| rng.alphanumeric()).collect();
            match client.write("large", "1.1.1/1.1.1/1.1.1", text).await {
                Ok(answer) if answer.status == 200 => calm.uploads += 1,
                Ok(answer) => calm.upload_errors.push(answer.text()),
                Err(error) => calm.upload_errors.push(error.to_string()),
            }
        }
        let time = began.elapsed();
        let capacity = self.uplink_bytes_per_s as f64 * time.as_secs_f64();
        Ok(CalmPhase {
            time,
            acked: running.acked() - acked,
            failed: running.failed() - failed,
            uplink_use: (relay.sent_bytes(uplink) - sent) as f64 / capacity,
            elections: &elections(ranch) - &earlier,
            ..calm
        })
    }
}

impl CalmPhase {
    /// `elections_of_run` shows that the nodes log their elections at all.
    pub(crate) fn judge(&self, elections_of_run: usize) -> Verdict {
        let Self { time, acked, failed, uploads, uplink_use, .. } = *self;
        let mut broken: Vec<_> = self.elections.iter().take(SHOWN_MAX).cloned().collect();
        broken.extend((failed > 0).then(|| format!("{failed} failed requests")));
        broken.extend(self.upload_errors.first().map(|it| format!("a large write failed: {it}")));
        let figures = format!(
            "{acked} writes and {uploads} large ones in {time:.1?}, the uplink {:.0} % full",
            uplink_use * 100.0
        );
        if !broken.is_empty() {
            Verdict::Broken(broken)
        } else if elections_of_run == 0 {
            Verdict::NotShown("no node has logged an election, not even after a fault".to_owned())
        } else if acked == 0 || uplink_use < SATURATED {
            Verdict::NotShown(format!("too little load: {figures}"))
        } else {
            Verdict::Kept(format!("no election and no failed request; {figures}"))
        }
    }
}

/// The address of the router at a node's site.
pub(crate) fn router_of(ranch: &Ranch, node: u32) -> Result<SocketAddr, HarnessError> {
    let missing = || HarnessError::NotRunning { name: format!("the router of node {node}") };
    ranch.node_config(node)?.listen.ok_or_else(missing)
}

/// The lines about elections in all logs. Each begins with its time, so no two are the same.
pub(crate) fn elections(ranch: &Ranch) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (name, log) in ranch.logs() {
        let lines = log.lines().filter(|line| line.contains(ELECTION));
        found.extend(lines.map(|line| format!("{name} said: {line}")));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_calm_phase_needs_load_and_allows_no_election_and_no_failure() {
        let good = || CalmPhase { acked: 9, uploads: 2, uplink_use: 0.9, ..CalmPhase::default() };
        assert!(matches!(good().judge(1), Verdict::Kept(_)));
        for broken in [
            CalmPhase { elections: [ELECTION.to_owned()].into(), ..good() },
            CalmPhase { failed: 1, ..good() },
            CalmPhase { upload_errors: vec!["no leader".to_owned()], ..good() },
        ] {
            assert!(matches!(broken.judge(1), Verdict::Broken(_)), "{broken:?}");
        }
        for (calm, elections_of_run) in [
            (good(), 0),
            (CalmPhase { acked: 0, ..good() }, 1),
            (CalmPhase { uplink_use: 0.1, ..good() }, 1),
        ] {
            assert!(matches!(calm.judge(elections_of_run), Verdict::NotShown(_)), "{calm:?}");
        }
    }

    #[test]
    fn sites_must_fit_their_scenario() {
        let scenario = Scenario::find("three-sites").unwrap();
        let sites = scenario.sites.clone().unwrap();
        assert!(Sites { slow_node: 4, ..sites.clone() }.fits(&scenario).is_err());
        for other in ["kill-leader", "flaky-links"] {
            assert!(sites.fits(&Scenario::find(other).unwrap()).is_err(), "{other}");
        }
    }
}
