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
use tokio::task::JoinSet;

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
/// The part of its rate that the uplink must carry to count as saturated. TCP does not fill
/// it evenly.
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
    /// Number of tenants at that node that make large writes.
    pub uploaders: u32,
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

/// The result of a large write.
type Upload = Result<(), String>;

/// What happened in the calm phase.
#[derive(Clone, Debug, Default)]
pub struct CalmPhase {
    time: Duration,
    /// Acknowledged writes of the workload.
    acked: u64,
    /// Failed requests of the workload.
    failed: u64,
    uploads: Vec<Upload>,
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
        if scenario.has_fault(FaultKind::SlowLinks) {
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

    /// Runs the calm phase, with large writes from the slow site.
    pub(crate) async fn stay_calm(
        &self,
        ranch: &Ranch,
        running: &RunningWorkload,
        mut rng: Rng,
    ) -> Result<CalmPhase, HarnessError> {
        let (router, mut clients) = (router_of(ranch, self.slow_node)?, Vec::new());
        for number in 1..=self.uploaders {
            let key = ranch.add_tenant(&format!("uploads-{number}")).await?;
            clients.push(Client::new(router, Some(&key)).with_limit(UPLOAD_LIMIT));
        }
        let (relay, uplink) = (ranch.relay()?, node_ip(self.slow_node));
        let (began, earlier) = (Instant::now(), elections(ranch));
        let (acked, failed, sent) = (running.acked(), running.failed(), relay.sent_bytes(uplink));
        let time = Duration::from_secs(self.calm_s);
        let start = |client| upload(client, self.upload_bytes, began + time, rng.fork());
        let uploaders: JoinSet<_> = clients.into_iter().map(start).collect();
        tokio::time::sleep(time).await;
        // The load falls while the last uploads end, so it is measured before.
        let capacity = self.uplink_bytes_per_s as f64 * began.elapsed().as_secs_f64();
        let uplink_use = (relay.sent_bytes(uplink) - sent) as f64 / capacity;
        let uploads = uploaders.join_all().await.concat();
        Ok(CalmPhase {
            time: began.elapsed(),
            acked: running.acked() - acked,
            failed: running.failed() - failed,
            uploads,
            uplink_use,
            elections: &elections(ranch) - &earlier,
        })
    }
}

/// Writes one random text after the other until `end`, and returns the results.
async fn upload(mut client: Client, bytes: usize, end: Instant, mut rng: Rng) -> Vec<Upload> {
    let mut uploads = Vec::new();
    while Instant::now() < end {
        let mut text = vec![0; bytes];
        rng.fill(&mut text);
        for byte in &mut text {
            *byte = b'0' + *byte % 64;
        }
        uploads.push(match client.write("large", "1.1.1/1.1.1/1.1.1", text).await {
            Ok(answer) if answer.status == 200 => Ok(()),
            Ok(answer) => Err(answer.text()),
            Err(error) => Err(error.to_string()),
        });
    }
    uploads
}

impl CalmPhase {
    /// `elections_of_run` shows that the nodes log their elections at all. With `slack`, a machine
    /// that is too slow to fill the uplink passes, too.
    pub(crate) fn judge(&self, elections_of_run: usize, slack: f64) -> Verdict {
        let Self { time, acked, failed, uplink_use, .. } = *self;
        let uploads = self.uploads.len();
        let mut broken: Vec<_> = self.elections.iter().take(SHOWN_MAX).cloned().collect();
        broken.extend((failed > 0).then(|| format!("{failed} failed requests")));
        let error = self.uploads.iter().find_map(|upload| upload.as_ref().err());
        broken.extend(error.map(|it| format!("a large write failed: {it}")));
        let figures = format!(
            "{acked} writes and {uploads} large ones in {time:.1?}, the uplink {:.0} % full",
            uplink_use * 100.0
        );
        if !broken.is_empty() {
            Verdict::Broken(broken)
        } else if elections_of_run == 0 {
            Verdict::NotShown("no node has logged an election, not even after a fault".to_owned())
        } else if acked == 0 || uplink_use < SATURATED / slack {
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
        let good = || CalmPhase { acked: 9, uplink_use: 0.9, ..CalmPhase::default() };
        assert!(matches!(good().judge(1, 1.0), Verdict::Kept(_)));
        for broken in [
            CalmPhase { elections: [ELECTION.to_owned()].into(), ..good() },
            CalmPhase { failed: 1, ..good() },
            CalmPhase { uploads: vec![Ok(()), Err("no leader".to_owned())], ..good() },
        ] {
            assert!(matches!(broken.judge(1, 1.0), Verdict::Broken(_)), "{broken:?}");
        }
        for (calm, elections_of_run) in [
            (good(), 0),
            (CalmPhase { acked: 0, ..good() }, 1),
            (CalmPhase { uplink_use: 0.1, ..good() }, 1),
        ] {
            assert!(matches!(calm.judge(elections_of_run, 1.0), Verdict::NotShown(_)), "{calm:?}");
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
