//! Puts into words what the meta group's leader does about absent nodes. The leader decides.

use std::time::Duration;

use ranch_api::admin::{Check, Cluster, Healing, NodeHealing};
use ranch_platform::plural::counted;
use ranch_proto::schema::{self, node_healing::Step};
use ranch_proto::{Directory, NodeId};

use super::{StatusReplies, roughly, tenant_moves};

/// Needs the meta group of `cluster`.
pub(super) fn summarize(
    directory: &Directory,
    replies: &StatusReplies,
    cluster: &Cluster,
) -> Option<Healing> {
    let leader = NodeId(cluster.meta.as_ref()?.leader?);
    let status = replies.get(&leader)?.as_ref()?.healing.as_ref()?;
    let nodes = status.nodes.iter().filter_map(|it| {
        let reply = replies.get(&NodeId(it.node)).and_then(Option::as_ref);
        let is_hung = reply.is_some_and(|reply| reply.disk_wait_s > 0);
        Some(NodeHealing {
            node: it.node,
            step: it.step().as_str_name().to_lowercase(),
            replace_in_s: it.in_s.filter(|_| it.step() != Step::Returning),
            replicas: it.replicas,
            message: message(&directory.nodes.get(&NodeId(it.node))?.name, it, is_hung),
        })
    });
    Some(Healing { delay_s: status.delay_s, paused_s: status.paused_s, nodes: nodes.collect() })
}

/// Warns if only the leader's file turns healing off, and a spare node could take replicas. The
/// example file of 0.8.0 has that setting, so it may not be a choice.
pub(super) fn check(directory: &Directory, cluster: &mut Cluster) {
    let is_off = cluster.healing.as_ref().is_some_and(|it| it.delay_s == 0);
    let is_chosen = directory.cluster.as_ref().is_some_and(|it| it.replace_dead_after_s.is_some());
    // With fewer than three replicas, a dead node leaves no majority that could replace it.
    let can_heal =
        (3..directory.nodes.len()).contains(&(tenant_moves::replicas(directory) as usize));
    if is_off && !is_chosen && can_heal {
        let message = "no dead node is replaced, because [placement] replace_dead_after_s is 0";
        cluster.report(Check::HEALING_OFF, message.to_owned());
    }
}

fn message(name: &str, healing: &schema::NodeHealing, is_hung: bool) -> String {
    let is_away = if is_hung { "has a hung disk" } else { "is away" };
    let time = healing.in_s.map(|seconds| roughly(Duration::from_secs(seconds)));
    let when = time.map_or_else(|| "later".to_owned(), |time| format!("in {time}"));
    match healing.step() {
        Step::Delay => format!("{name} {is_away}; its replacement starts {when}"),
        Step::ManyAway => format!(
            "{name} has vanished together with other nodes, as in a network failure; its \
             replacement starts {when}"
        ),
        Step::Paused => format!("{name} {is_away}; its replacement starts after the pause, {when}"),
        Step::Off => format!(
            "{name} {is_away}, but healing is off; `ranch cluster set --replace-dead-after 10m` \
             turns it on"
        ),
        Step::Moving if healing.replicas == 0 => format!("another node takes the vote of {name}"),
        Step::Moving => {
            format!("{name} is being replaced: {} left", counted(healing.replicas, "replica"))
        }
        Step::NoMachine => format!("no other node can replace {name}; add a machine"),
        Step::NoSpace => {
            format!(
                "the other nodes lack the disk space to replace {name}; free some, or add a machine"
            )
        }
        Step::NoMajority => {
            format!("{name} cannot be replaced while one of its shards has no majority")
        }
        Step::Replaced => format!(
            "{name} has been replaced, but holds the cluster version back until it returns, or \
             you run `ranch node remove {name}`"
        ),
        Step::Returning => format!("{name} is back; it gets replicas again {when}"),
    }
}
