//! Membership changes: machines that join, leave, die permanently, or are away until they are
//! replaced.

use std::time::Duration;

use super::{FaultKind, Injection};
use crate::error::HarnessError;
use crate::ranch::Ranch;

/// Maximum wait until the fault takes effect.
const EFFECT_TIMEOUT: Duration = Duration::from_mins(2);
/// Maximum wait for the state of the cluster.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct MembershipChange {
    kind: FaultKind,
    node: u32,
    /// Number of replicas on the node before the change.
    replicas: u64,
}

impl MembershipChange {
    /// Starts the change.
    pub async fn begin(injection: Injection<'_>, ranch: &mut Ranch) -> Result<Self, HarnessError> {
        let (kind, node) =
            (injection.spec.kind, injection.nodes.first().copied().unwrap_or_default());
        let cluster =
            ranch.wait_cluster("the state of the cluster", STATUS_TIMEOUT, |_| true).await?;
        let replicas = cluster.replicas_on(node) as u64;
        match kind {
            FaultKind::Join => ranch.join(node)?,
            FaultKind::Leave => ranch.remove(node).await?,
            FaultKind::Replace => {
                ranch.node(node)?.kill()?;
                let spare = ranch.next_spare();
                spare.map_or(Ok(()), |spare| ranch.join(spare))?;
            }
            // A long failure: other nodes replace its replicas.
            _ => ranch.node(node)?.kill()?,
        }
        Ok(Self { kind, node, replicas })
    }

    /// Completes the change: removes a dead machine, or restarts one after others have replaced its
    /// replicas. Returns the number of replicas that had to move.
    pub async fn heal(self, ranch: &mut Ranch) -> Result<u64, HarnessError> {
        let Self { kind, node, replicas } = self;
        match kind {
            FaultKind::Join => {
                let filled = |cluster: &crate::Cluster| cluster.replicas_on(node) > 0;
                let cluster =
                    ranch.wait_cluster("a replica on the new node", EFFECT_TIMEOUT, filled).await;
                Ok(cluster.map_or(0, |cluster| cluster.replicas_on(node) as u64))
            }
            FaultKind::Leave => Ok(replicas),
            FaultKind::Replace => ranch.remove(node).await.map(|()| replicas),
            _ => {
                let others: Vec<_> =
                    ranch.node_ids().into_iter().filter(|id| *id != node).collect();
                let replaced =
                    |it: &crate::Cluster| it.is_redundant_on(&others, it.replicas as usize);
                let taken = ranch
                    .wait_cluster("other nodes to take over the replicas", EFFECT_TIMEOUT, replaced)
                    .await;
                ranch.node(node)?.start()?;
                // The time for the recovery begins when the ranch trusts the node again.
                let is_back = |it: &crate::Cluster| it.replicas_on(node) > 0;
                ranch.wait_cluster("the node to be taken back", EFFECT_TIMEOUT, is_back).await?;
                Ok(if taken.is_ok() { replicas } else { 0 })
            }
        }
    }
}
