//! Which nodes are catching up in any group. Only a group's leader knows that, so leaders tell all
//! nodes. A lagging node's link or disk is busy, which would slow down every group that it led.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use ranch_proto::NodeId;

/// The ids of the lagging nodes, by the node that reports them.
#[derive(Default)]
pub(crate) struct LaggingNodes(Mutex<BTreeMap<NodeId, Vec<u32>>>);

impl LaggingNodes {
    /// Replaces the report of a node, which may be this one.
    pub(crate) fn set(&self, reporter: NodeId, lagging: Vec<u32>) {
        self.0.lock().insert(reporter, lagging);
    }

    pub(crate) fn reported_by(&self, reporter: NodeId) -> Vec<u32> {
        self.0.lock().get(&reporter).cloned().unwrap_or_default()
    }

    /// Counts only reachable reporters, because the others cannot withdraw their reports.
    pub(crate) fn contains(&self, node: NodeId, is_reachable: impl Fn(NodeId) -> bool) -> bool {
        let reports = self.0.lock();
        reports.iter().any(|(by, lagging)| lagging.contains(&node.0) && is_reachable(*by))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_until_it_is_replaced_or_its_node_is_lost() {
        let nodes = LaggingNodes::default();
        nodes.set(NodeId(1), vec![3]);
        nodes.set(NodeId(2), Vec::new());
        assert!(nodes.contains(NodeId(3), |_| true) && !nodes.contains(NodeId(2), |_| true));
        assert!(!nodes.contains(NodeId(3), |reporter| reporter != NodeId(1)));
        nodes.set(NodeId(1), Vec::new());
        assert!(!nodes.contains(NodeId(3), |_| true));
    }
}
