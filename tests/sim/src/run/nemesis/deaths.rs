//! Nodes die one after the other, and every group must regain its redundancy without an operator
//! (R28). Machines join when too few are left, and some of the dead return.

use std::time::Duration;

use fastrand::Rng;
use http::Method;
use ranch_chaos::probes::Probes;
use serde_json::json;
use tokio::time::sleep;

use super::{Injection, Nemesis};
use crate::cluster::Host;
use crate::run::failure::{Failure, ensure};
use crate::run::machines::Claim;
use crate::run::plan::{AMPLE_QUOTA_KB, chance, pick};
use crate::run::{admin, load, rare_paths, recovery};

const TENANT: &str = "witness";
/// Time for which probes run before and after a death or a return.
const PROBE_TIME: Duration = Duration::from_millis(700);

/// A dead node, whose process may only be suspended.
type Dead<'a> = (u32, Claim<'a>);

impl Nemesis<'_> {
    /// Must begin before all other faults. `duration` is the delay of healing.
    pub(super) async fn let_nodes_die(&self, injection: Injection) -> Result<(), Failure> {
        let Injection { duration: delay, mut rng, .. } = injection;
        let key = admin::add_tenant(TENANT, AMPLE_QUOTA_KB).await?;
        let mut dead: Vec<Dead<'_>> = Vec::new();
        for round in 0..rng.u32(1..=3) {
            let (id, claim) = self.claim_victim(&mut rng).await;
            let end = || match rng.u32(..3) {
                0 => self.cluster.kill(claim.host),
                1 => self.cluster.power_off(claim.host),
                _ => self.cluster.pause(claim.host),
            };
            probe_around(claim.host, &key, end).await?;
            dead.push((id, claim));
            let lacks_machine = self.living(&dead).len() < self.machines.replicas();
            if lacks_machine || chance(&mut rng, 20) {
                sleep(delay.mul_f64(2.0 * rng.f64())).await;
                self.machines.add_node();
                self.counts.add(rare_paths::HEALED_BY_JOIN, lacks_machine.into());
            } else if chance(&mut rng, 30) {
                // The node returns just as its replicas begin to move.
                sleep(delay.mul_f64(0.9 + rng.f64() / 5.0)).await;
                self.revive(dead.pop(), &key).await?;
            }
            recovery::wait_until_redundant(self.machines, &self.living(&dead)).await?;
            let tenant = json!({ "tenant_id": format!("heir-{round}") }).to_string();
            admin::insist(admin::KEY, Method::POST, "admin/tenants/add", &tenant, &[201, 409])
                .await?;
            if !dead.is_empty() && chance(&mut rng, 40) {
                self.revive(Some(dead.swap_remove(rng.usize(..dead.len()))), &key).await?;
                self.counts.add(rare_paths::REPLACED_NODE_RETURNS, 1);
            }
        }
        // Only now does an operator come, so that the run ends with running members.
        for (id, claim) in dead {
            self.cluster.power_off(claim.host);
            self.remove(id).await?;
        }
        Ok(())
    }

    fn living(&self, dead: &[Dead<'_>]) -> Vec<u32> {
        let members = self.machines.member_ids().into_iter();
        members.filter(|id| dead.iter().all(|(dead, _)| dead != id)).collect()
    }

    /// Often the leader of the meta group, or of the probed shard.
    async fn claim_victim(&self, rng: &mut Rng) -> Dead<'_> {
        loop {
            let status = admin::status().await.unwrap_or_default();
            let any = pick(rng, &self.machines.member_ids());
            let meta_leader = status.meta.as_ref().and_then(|meta| meta.leader);
            let id = pick(rng, &[meta_leader, status.leader_of(TENANT), None]).unwrap_or(any);
            if let Some(claim) = self.machines.claim(Host::Node(id)) {
                return (id, claim);
            }
            sleep(admin::RETRY_INTERVAL).await;
        }
    }

    async fn revive(&self, dead: Option<Dead<'_>>, key: &str) -> Result<(), Failure> {
        let Some((_, claim)) = dead else { return Ok(()) };
        let start = || {
            self.cluster.resume(claim.host);
            self.machines.start_process(claim.host);
        };
        probe_around(claim.host, key, start).await
    }
}

/// Looks for stale reads through a node's router, before and after an event.
async fn probe_around(node: Host, key: &str, event: impl FnOnce()) -> Result<(), Failure> {
    let routers = [Host::Router(1), node].map(Host::http_addr);
    let probes = Probes::start(&routers, key, fastrand::u64(..));
    sleep(PROBE_TIME).await;
    event();
    sleep(PROBE_TIME).await;
    let violations = load::broken("R2", probes.finish());
    ensure(violations.is_empty(), || violations.join("; "))
}
