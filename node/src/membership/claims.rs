//! The names and addresses that nodes claim to use, as received by gossip.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use ranch_proto::NodeId;
use ranch_proto::schema::Gossip;

/// The name and address that a node reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) name: String,
    pub(crate) addr: String,
}

/// The claims of the other nodes, and the conflicts with them that this node waits for.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    others: Mutex<BTreeMap<NodeId, Claim>>,
    waiting_for: Mutex<Vec<String>>,
}

impl Claims {
    /// Merges the claim that another node reports.
    pub(crate) fn merge(&self, node: NodeId, gossip: &Gossip) {
        let mut others = self.others.lock();
        let known = others.entry(node).or_default();
        if known.name != gossip.name || known.addr != gossip.addr {
            *known = Claim { name: gossip.name.clone(), addr: gossip.addr.clone() };
        }
    }

    /// The claim of a node, if it has made one.
    pub(crate) fn of(&self, node: NodeId) -> Option<Claim> {
        self.others.lock().get(&node).cloned()
    }

    /// The conflicts that this node waits for, as messages for the operator.
    pub(crate) fn waiting_for(&self) -> Vec<String> {
        self.waiting_for.lock().clone()
    }

    /// Replaces the list of conflicts, and logs changes.
    pub(crate) fn set_waiting_for(&self, reasons: Vec<String>) {
        let mut known = self.waiting_for.lock();
        if *known == reasons {
            return;
        }
        for reason in &reasons {
            tracing::warn!("this node serves, but waits for {reason}");
        }
        if reasons.is_empty() {
            tracing::info!("the directory has this node's name and address");
        }
        *known = reasons;
    }
}
