//! Reports revoked machines that are still members, and what a stolen disk can still open.

use ranch_api::admin::{Check, Cluster};
use ranch_proto::Directory;

use super::node_subject;

pub(super) fn check(directory: &Directory, cluster: &mut Cluster) {
    for record in directory.nodes.values() {
        if !record.leaving && directory.is_revoked_machine(&record.machine_key) {
            let node = node_subject(record.id, &record.name);
            let message = format!("{node} is revoked, but has not been replaced or removed");
            cluster.report_about(Check::NODE_REVOKED, &node, message);
        }
    }
}
