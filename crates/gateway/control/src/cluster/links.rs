//! Names the links that carry small messages, but large ones slowly or never. One end's report is
//! enough, because the other end's status may be too large to arrive.

use std::collections::BTreeMap;

use ranch_api::admin::{Check, Cluster};
use ranch_proto::{Directory, NodeId};

use super::StatusReplies;

pub(super) fn check(directory: &Directory, replies: &StatusReplies, cluster: &mut Cluster) {
    let mut links = BTreeMap::new();
    for reply in replies.values().flatten() {
        for link in &reply.bad_links {
            let ends = [reply.node.min(link.node), reply.node.max(link.node)];
            *links.entry(ends).or_insert(false) |= link.blocked;
        }
    }
    let name = |id| Some(format!("node {id} ({})", directory.nodes.get(&NodeId(id))?.name));
    for (ends, is_blocked) in links {
        let [Some(one), Some(other)] = ends.map(name) else { continue };
        let (check, fate) = if is_blocked {
            (Check::LINK_BLOCKED, "do not arrive")
        } else {
            (Check::LINK_SLOW, "take more than a second")
        };
        let link = format!("the link between {one} and {other}");
        let message = format!("{link} carries small messages, but large ones {fate}");
        cluster.report_about(check, &link, message);
    }
}
