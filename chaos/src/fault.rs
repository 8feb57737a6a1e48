//! The faults of a scenario: their kinds, targets and times. Each family has its own file, which
//! begins and heals its faults.
//!
//! To add a kind, add a [`FaultKind`] with its needs and whether it takes its nodes down, and
//! implement `begin` and `heal` in the file of its family. A fault that may have no effect must
//! count its effects, because a run whose faults had none proves nothing.

pub mod backlog;
pub mod certs;
pub mod clock;
pub mod disk;
pub mod link;
pub mod members;
pub mod names;
pub mod network;
pub mod process;
pub mod rot;
pub mod storm;
pub mod throttle;

use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::error::HarnessError;
use crate::ranch::Ranch;
use crate::world::relay::Slowness;

/// A kind of fault in a scenario, with its parameters.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultSpec {
    pub kind: FaultKind,
    /// The affected nodes.
    pub target: Target,
    /// Minimum and maximum duration in milliseconds.
    pub hold_ms: [u64; 2],
    /// Minimum and maximum pause, in milliseconds, between recovery and the next fault.
    pub pause_ms: [u64; 2],
    /// Relative frequency.
    #[serde(default = "one")]
    pub weight: u32,
    /// Percentage of packets that are lost.
    #[serde(default = "ten")]
    pub loss_percent: u32,
    /// Minimum and maximum delay of a packet on a slow link, in milliseconds. For backlogs, the
    /// time by which outbound traffic stalls later than inbound traffic.
    #[serde(default = "slow")]
    pub delay_ms: [u64; 2],
    /// Percentage of packets on a slow link that overtake others.
    #[serde(default = "few")]
    pub reorder_percent: u32,
    /// Percentage of packets on a slow link that arrive twice.
    #[serde(default = "few")]
    pub duplicate_percent: u32,
    /// The rate at which a throttled node sends.
    #[serde(default = "throttled")]
    pub kbit_per_s: u32,
}

impl FaultSpec {
    fn slowness(&self) -> Slowness {
        let Self { delay_ms, reorder_percent, duplicate_percent, .. } = *self;
        Slowness { delay_ms, reorder_percent, duplicate_percent }
    }
}

fn slow() -> [u64; 2] {
    [10, 80]
}

fn throttled() -> u32 {
    128
}

fn few() -> u32 {
    2
}

fn one() -> u32 {
    1
}

fn ten() -> u32 {
    10
}

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// `kill -9`, then a start.
    Kill,
    /// SIGSTOP, then SIGCONT, as in a long pause of the machine.
    Pause,
    /// SIGTERM, then a start.
    Restart,
    /// `kill -9`, and the data directory is removed.
    LostDisk,
    /// The node and the other nodes cannot reach each other; the router reaches both sides.
    Partition,
    /// No other process reaches the node, and it reaches none.
    Isolate,
    /// The node receives from the other nodes, but they do not receive from it.
    OneWayOut,
    /// The other nodes receive from the node, but it does not receive from them.
    OneWayIn,
    /// Two halves, connected only through one node that reaches both.
    Bridge,
    /// All links are cut except those of one node, which is not the target.
    Star,
    /// The router and the node cannot reach each other.
    RouterCut,
    /// Packets to the node are answered with a TCP reset.
    Resets,
    /// Some packets from and to the node are lost.
    Loss,
    /// Large packets from and to the node are dropped, as in a VPN with the wrong MTU.
    BlackHole,
    /// The node sends at a low rate.
    Throttle,
    /// No host name resolves, and the node restarts.
    DnsDown,
    /// The node gets another IP address while it runs, and its host name follows.
    AddressChange,
    /// Packets from and to the node are delayed; some are reordered or duplicated.
    SlowLinks,
    /// Each direction of each of the node's connections stalls, and then delivers its backlog.
    Backlogs,
    /// The clock of the node jumps, and jumps back at the end.
    ClockJump,
    /// The clock of the node runs too fast or too slowly, and is corrected at the end.
    ClockDrift,
    /// One more machine joins the ranch, and stays.
    Join,
    /// The node is removed from the ranch, and exits when its replicas have moved.
    Leave,
    /// `kill -9` permanently: another machine joins, and the admin API removes the dead one.
    Replace,
    /// `kill -9`; the node returns after the ranch has replaced its replicas and its meta vote.
    LongDead,
    /// SIGTERM, then a start from the other of two binaries.
    Upgrade,
    /// Several nodes stop, and start again with each other's names and addresses.
    Exchange,
    /// Leaderships of all shards are transferred continuously.
    TransferStorm,
    /// All certificates and keys are replaced repeatedly.
    CertRotation,
    DiskFull,
    /// The disk stalls, so writes wait.
    DiskStall,
    /// The disk stalls briefly, again and again.
    DiskSlow,
    /// A write or `fsync` of the process fails, and so do all later ones.
    DiskError,
    /// The node loses power, and with it all data that was not synced.
    PowerCut,
    /// Some data is damaged before the node starts again.
    Rot,
    /// The data is replaced by an older copy.
    StaleBackup,
}

/// What a fault requires from the environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Need {
    /// A network between machines, in namespaces.
    Network,
    /// A relay that can delay packets.
    Detour,
    /// A separate clock for each node.
    Clocks,
    /// A separate disk for each node.
    Disks,
}

/// The nodes that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// The leader of the first tenant's shard.
    Leader,
    /// A node that is not this leader.
    Follower,
    /// Any node.
    Any,
    /// The largest minority, at random.
    Minority,
    /// The smallest majority, at random.
    Majority,
    /// All nodes in the zone of any node.
    Zone,
    /// All nodes, at the same moment.
    All,
}

impl FaultKind {
    /// What it requires.
    pub fn need(self) -> Option<Need> {
        match self {
            Self::Kill
            | Self::Pause
            | Self::Backlogs
            | Self::Restart
            | Self::LostDisk
            | Self::Join
            | Self::Leave
            | Self::Replace
            | Self::LongDead
            | Self::Upgrade
            | Self::Exchange
            | Self::TransferStorm
            | Self::CertRotation => None,
            Self::DiskFull | Self::DiskStall | Self::DiskSlow | Self::DiskError => {
                Some(Need::Disks)
            }
            Self::PowerCut | Self::Rot | Self::StaleBackup => Some(Need::Disks),
            Self::SlowLinks => Some(Need::Detour),
            Self::ClockJump | Self::ClockDrift => Some(Need::Clocks),
            Self::Partition
            | Self::Isolate
            | Self::OneWayOut
            | Self::OneWayIn
            | Self::Bridge
            | Self::Star
            | Self::RouterCut
            | Self::Resets
            | Self::BlackHole
            | Self::Throttle
            | Self::DnsDown
            | Self::AddressChange
            | Self::Loss => Some(Need::Network),
        }
    }

    /// Whether its nodes cannot serve during the fault. At most a minority may be down at a time.
    pub fn takes_down(self) -> bool {
        !matches!(
            self,
            Self::Resets
                | Self::Loss
                | Self::SlowLinks
                | Self::ClockJump
                | Self::ClockDrift
                | Self::TransferStorm
                | Self::CertRotation
                | Self::DiskSlow
                | Self::Join
                | Self::Leave
        )
    }

    /// Whether it changes the members of the ranch or the placement of replicas.
    pub fn changes_members(self) -> bool {
        matches!(self, Self::Join | Self::Leave | Self::Replace | Self::LongDead)
    }

    /// Whether the nodes must have host names.
    pub fn needs_names(self) -> bool {
        matches!(self, Self::DnsDown | Self::AddressChange)
    }

    /// Whether the majority depends on a single node during the fault, so that no other node may be
    /// down.
    pub fn splits(self) -> bool {
        matches!(self, Self::Bridge | Self::Star)
    }

    /// Whether healing one of the two faults would also end the other. Two faults that take nodes
    /// down never affect the same node.
    pub fn clashes(self, other: Self) -> bool {
        let both = |need| self.need() == Some(need) && other.need() == Some(need);
        // Healing a slow disk thaws its file system, which would also end a stall.
        let thaws = self == Self::DiskSlow || other == Self::DiskSlow;
        (self == other && !self.takes_down())
            || both(Need::Clocks)
            // These end only when the cluster is healthy.
            || self.needs_names()
            || other.needs_names()
            || (thaws && both(Need::Disks))
            || (self.changes_members() && other.changes_members())
    }

    /// The promised maximum outage if this fault affects a minority (R6).
    pub fn outage_max(self) -> Option<Duration> {
        let ms = match self {
            Self::Kill | Self::Replace | Self::LongDead | Self::DnsDown => 1_000,
            Self::Pause => 1_200,
            Self::Partition
            | Self::Isolate
            | Self::OneWayOut
            | Self::OneWayIn
            | Self::AddressChange
            | Self::RouterCut => 1_500,
            Self::Bridge | Self::Star | Self::DiskStall => 3_000,
            Self::BlackHole | Self::Throttle => 10_000,
            _ => return None,
        };
        Some(Duration::from_millis(ms))
    }
}

/// A fault to inject.
#[derive(Clone, Copy, Debug)]
pub struct Injection<'a> {
    pub spec: &'a FaultSpec,
    /// The affected nodes.
    pub nodes: &'a [u32],
    /// Its number, unique within the run.
    pub number: usize,
}

/// A fault in progress, with the state that its family needs to heal it.
#[derive(Debug)]
pub enum ActiveFault {
    /// Stopped processes.
    Process(process::DownNodes),
    /// Membership changes.
    Members(members::MembershipChange),
    /// Dropped packets.
    Network(network::PacketFilter),
    /// Limited rates.
    Throttle(throttle::Throttle),
    /// Missing or changed host names.
    Names(names::NameFault),
    /// Delayed packets.
    Link(link::SlowLinks),
    /// Stalled connections.
    Backlog(backlog::Backlogs),
    /// Incorrect clocks.
    Clock(clock::SkewedClocks),
    /// Certificate rotations.
    Certs(certs::Rotation),
    /// Leadership transfers.
    Storm(storm::TransferStorm),
    /// Failing disks.
    Disk(disk::DiskFault),
    /// Damaged data.
    Rot(rot::DamagedData),
}

impl ActiveFault {
    /// Injects the fault.
    pub async fn begin(
        injection: Injection<'_>,
        ranch: &mut Ranch,
        rng: &mut Rng,
    ) -> Result<Self, HarnessError> {
        match injection.spec.kind.need() {
            Some(Need::Network) if injection.spec.kind == FaultKind::Throttle => {
                throttle::Throttle::begin(injection).map(Self::Throttle)
            }
            Some(Need::Network) if injection.spec.kind.needs_names() => {
                names::NameFault::begin(injection, ranch).map(Self::Names)
            }
            Some(Need::Network) => {
                network::PacketFilter::begin(injection, ranch.network()?, rng).map(Self::Network)
            }
            Some(Need::Detour) => link::SlowLinks::begin(injection, ranch).map(Self::Link),
            Some(Need::Clocks) => {
                clock::SkewedClocks::begin(injection, ranch, rng).map(Self::Clock)
            }
            None if injection.spec.kind == FaultKind::Backlogs => {
                backlog::Backlogs::begin(injection, ranch, rng).map(Self::Backlog)
            }
            None if injection.spec.kind == FaultKind::TransferStorm => {
                Ok(Self::Storm(storm::TransferStorm::begin(ranch, rng)))
            }
            None if injection.spec.kind == FaultKind::CertRotation => {
                Ok(Self::Certs(certs::Rotation::begin(ranch)))
            }
            None if injection.spec.kind.changes_members() => {
                members::MembershipChange::begin(injection, ranch).await.map(Self::Members)
            }
            Some(Need::Disks) => match injection.spec.kind {
                FaultKind::Rot | FaultKind::StaleBackup => {
                    rot::DamagedData::begin(injection, ranch, rng).map(Self::Rot)
                }
                _ => disk::DiskFault::begin(injection, ranch, rng).map(Self::Disk),
            },
            None => process::DownNodes::begin(injection, ranch).await.map(Self::Process),
        }
    }

    /// Heals the fault. Returns the number of its effects, such as dropped packets, or `None` for
    /// kinds that always take effect.
    pub async fn heal(self, ranch: &mut Ranch) -> Result<Option<u64>, HarnessError> {
        match self {
            Self::Process(down) => down.heal(ranch),
            Self::Members(change) => change.heal(ranch).await.map(Some),
            Self::Network(filter) => filter.heal().map(Some),
            Self::Throttle(throttle) => throttle.heal().map(Some),
            Self::Names(names) => names.heal(ranch).await.map(|()| None),
            Self::Link(links) => links.heal(ranch).map(Some),
            Self::Backlog(backlogs) => Ok(Some(backlogs.heal().await)),
            Self::Clock(clocks) => clocks.heal().map(Some),
            Self::Certs(rotation) => Ok(Some(rotation.heal(ranch))),
            Self::Storm(storm) => Ok(Some(storm.heal())),
            Self::Disk(disks) => disks.heal(ranch).map(Some),
            Self::Rot(data) => data.heal(ranch).map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FaultKind;

    #[test]
    fn no_fault_undoes_another() {
        assert!(FaultKind::ClockJump.clashes(FaultKind::ClockDrift));
        assert!(FaultKind::SlowLinks.clashes(FaultKind::SlowLinks));
        assert!(FaultKind::DiskStall.clashes(FaultKind::DiskSlow));
        assert!(!FaultKind::DiskStall.clashes(FaultKind::DiskFull), "of another node");
        assert!(!FaultKind::Loss.clashes(FaultKind::Resets));
        assert!(!FaultKind::Kill.clashes(FaultKind::Kill), "of another node");
    }
}
