//! Checks that the cluster has the replicas and voters with which it survives failures.

use ranch_api::admin::{Check, Cluster};
use ranch_proto::schema::ShardRecord;
use ranch_proto::{Directory, GroupId, NodeId};

use super::voters::Voters;
use super::{StatusReplies, listed, statuses_of, tenant_moves};

/// The smallest group that survives the loss of a member.
const REDUNDANT: usize = 3;
/// Maximum voters of the meta group.
const META_VOTERS_MAX: usize = 5;

pub(super) fn check(directory: &Directory, replies: &StatusReplies, cluster: &mut Cluster) {
    if directory.cluster.is_none() {
        return;
    }
    let configured = tenant_moves::replicas(directory) as usize;
    check_replicas(directory, configured, cluster);
    let meta = Voters::of(directory, replies, GroupId::META);
    check_zones(directory, &meta, cluster);
    if statuses_of(replies, GroupId::META).next().is_some() {
        let voters = meta.newest.map_or(0, |_| meta.count());
        check_meta_voters(directory, voters, configured, cluster);
    }
}

fn check_zones(directory: &Directory, meta: &Voters<'_>, cluster: &mut Cluster) {
    let shards = shards_with(directory, |it| dominant_zone(directory, &it.nodes()).is_some());
    let shards = shards.map(|shards| {
        format!(
            "{shards} half or more of the replicas in one zone, and would not survive its failure"
        )
    });
    let is_settled = meta.newest.is_some() && meta.count() == meta.nodes.len();
    let meta = dominant_zone(directory, &meta.nodes).filter(|_| is_settled).map(|zone| {
        format!(
            "the meta group has half or more of its voters in the zone {zone:?}, and would not \
             survive its failure"
        )
    });
    if let Some(message) = shards.into_iter().chain(meta).reduce(|a, b| format!("{a}; {b}")) {
        cluster.report(Check::SHARED_ZONE, message);
    }
}

/// A cluster that has never had enough nodes is as its operator wants it, so it gets a warning.
/// Replicas that are missing for any other reason are a problem.
fn check_replicas(directory: &Directory, configured: usize, cluster: &mut Cluster) {
    let nodes = directory.nodes.len();
    let lost = directory.removed_nodes.values().filter(|node| node.lost).count();
    let expected = configured.min(nodes + lost);
    if let Some(shards) = shards_with(directory, |shard| shard.replicas.len() < expected) {
        let message = format!("{shards} fewer than the {configured} configured replicas");
        cluster.report(Check::REPLICAS_MISSING, message);
    } else if nodes < configured {
        let message =
            format!("{configured} replicas need as many nodes, and the cluster has {nodes}");
        cluster.report(Check::TOO_FEW_NODES, message);
    }
    if let Some(shards) = shards_with(directory, |shard| shard.replicas.len() == 1) {
        let message = format!("{shards} a single replica, so the loss of one disk loses data");
        cluster.report(Check::SINGLE_COPY, message);
    }
    if nodes == 2 {
        let message = "with two nodes, both must be up: either one's failure stops the cluster";
        cluster.report(Check::TWO_NODES, message.to_owned());
    }
}

/// A zone that several of `voters` share, and without which the others are no majority. Five
/// replicas in three zones share zones, but survive the failure of any of them.
fn dominant_zone<'a>(directory: &'a Directory, voters: &[NodeId]) -> Option<&'a str> {
    let nodes = voters.iter().filter_map(|node| directory.nodes.get(node));
    let zones: Vec<_> = nodes.map(|it| it.zone.as_str()).filter(|it| !it.is_empty()).collect();
    zones.iter().copied().find(|zone| {
        let share = zones.iter().filter(|other| *other == zone).count();
        share > 1 && share * 2 >= voters.len()
    })
}

/// The meta group should survive as many failures as a shard, and one if there are three nodes.
fn check_meta_voters(
    directory: &Directory,
    voters: usize,
    configured: usize,
    cluster: &mut Cluster,
) {
    let staying = directory.nodes.values().filter(|node| !node.leaving).count();
    let wanted = configured.clamp(REDUNDANT, META_VOTERS_MAX).min(staying);
    if voters >= wanted {
        return;
    }
    cluster.report(
        Check::META_VOTERS_MISSING,
        format!("the meta group has {voters} of the {wanted} voters that it needs"),
    );
    // The meta group of a new cluster begins with one voter, but its shards with all replicas. A
    // cluster that grows from one node has tenants, and must stay ready meanwhile.
    let is_redundant = directory.shards.values().all(|shard| shard.replicas.len() >= REDUNDANT);
    cluster.is_forming = voters <= 1 && (is_redundant || directory.tenants.is_empty());
}

/// The subject and verb of a sentence about the shards that match, such as "shards 1, 2 have".
fn shards_with(directory: &Directory, matches: impl Fn(&ShardRecord) -> bool) -> Option<String> {
    let shards = directory.shards.values().filter(|shard| matches(shard));
    match shards.map(|shard| shard.id).collect::<Vec<_>>()[..] {
        [] => None,
        [id] => Some(format!("shard {id} has")),
        ref all if all.len() == directory.shards.len() => Some("all shards have".to_owned()),
        ref some => Some(format!("shards {} have", listed(some))),
    }
}
