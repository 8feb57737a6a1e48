//! Reports a recovery that has not ended, and what past recoveries have left to the operator.

use ranch_api::admin::{Check, Cluster};
use ranch_proto::Directory;
use ranch_proto::schema::TenantRecord;

pub(super) fn check(directory: &Directory, cluster: &mut Cluster) {
    if directory.reconciliation().is_some() {
        let message = "a recovery is comparing the tenants of all shards, and needs their leaders";
        cluster.report(Check::RECOVERY_PENDING, message.to_owned());
    }
    for TenantRecord { id, .. } in
        directory.tenants.values().filter(|it| it.unclaimed && !it.purging)
    {
        let message = format!(
            "a recovery has found the scrolls of tenant {id} without its keys and settings: add a \
             key and run `ranch tenant restore {id}`, or run `ranch tenant purge {id} --yes`"
        );
        cluster.report(Check::TENANT_UNCLAIMED, message);
    }
}
