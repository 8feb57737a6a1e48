//! The checks of a cluster. `ranch status`, `/health`, the console, the metrics and the alert rules
//! all take their codes, severities and remedies from this list.
//!
//! Programs rely on the codes, so a released code keeps its meaning. Each check needs a row in
//! `docs/reference/checks.md`, which a test compares with this list.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something has failed. `ranch status` exits with 1, and the cluster is `degraded`.
    Problem,
    /// Everything works, but a failure would do more harm than it should.
    Warning,
}

impl Severity {
    /// Its name in JSON and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::Warning => "warning",
        }
    }
}

/// A condition that routers check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    pub code: &'static str,
    pub severity: Severity,
    /// Whether it is unsafe to restart a node while the check fails.
    pub blocks_upgrade: bool,
    pub remedy: &'static str,
}

/// One failure of a check.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize, ToSchema)]
pub struct Finding {
    /// The code of the check, such as `node_down`.
    pub code: String,
    pub severity: Severity,
    /// What is wrong, and where.
    pub message: String,
    /// What to do. It is the same for all findings of a check.
    pub remedy: String,
    /// Whether `ranch upgrade` waits for it to end.
    pub blocks_upgrade: bool,
    /// The node, router or repository concerned, if each deserves its own notification.
    #[serde(skip)]
    pub subject: String,
}

/// Defines a constant for each check, and the list of all.
macro_rules! checks {
    ($($name:ident = $check:expr;)*) => {
        impl Check {
            $(pub const $name: Self = $check;)*

            /// All checks.
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

checks! {
    NODE_DOWN = blocking(
        "node_down",
        "start the node or repair its network; `ranch doctor` on its machine finds the cause. If \
         all addresses have changed, run `ranch node reconnect HOST`. If the machine is lost, add \
         another and run `ranch node remove NAME`",
    );
    NODE_REVOKED = problem(
        "node_revoked",
        "add a machine, and run `ranch node remove NAME`. If it was stolen, first run `ranch certs \
         revoke NAME --stolen`",
    );
    THEFT_UNFINISHED = problem(
        "theft_unfinished",
        "run the commands in the message; see 'A stolen machine' in docs/how-to/recovery.md",
    );
    ROUTER_DOWN = problem(
        "router_down",
        "run `systemctl restart ranch-router` on that machine; `journalctl -u ranch-router` shows \
         the cause",
    );
    NODE_CONFLICT = blocking(
        "node_conflict",
        "give each node its own name and address in ranch.toml, and restart those that you change",
    );
    LINK_BLOCKED = blocking(
        "link_blocked",
        "run `ranch doctor` on both machines, and check the MTU of any VPN or tunnel between them",
    );
    LINK_SLOW = warning("link_slow", "check the link's bandwidth, packet loss and other traffic");
    DISK_FULL = blocking(
        "disk_full",
        "free space on that disk, add a node, or run `ranch tenant erase ID FOLDER --yes`",
    );
    DISK_HUNG = blocking(
        "disk_hung",
        "look for errors with `dmesg` on that machine, and repair its disk or storage network",
    );
    DISK_SHARE_USED = problem(
        "disk_share_used",
        "add disk space or a node, or run `ranch tenant erase ID FOLDER --yes`",
    );
    DISK_LOW = warning("disk_low", "free space on that disk, or add a node");
    CERTIFICATE = blocking(
        "certificate",
        "renew or correct the files, and check them with `ranch certs show`; no restart is needed",
    );
    CLOCK_WRONG = problem(
        "clock_wrong",
        "run `timedatectl set-ntp true` on that machine, or install chrony; no restart is needed",
    );
    EMBEDDINGS = warning(
        "embeddings",
        "start the model, or correct [embeddings]; searches use words meanwhile",
    );
    SEARCH_INDEX_FULL = warning(
        "search_index_full",
        "raise [storage] search_index_mb in ranch.toml, and restart the nodes one after the other",
    );
    NO_LEADER = blocking(
        "no_leader",
        "bring back the group's nodes with their data, or repair the network. If their disks are \
         lost, see the finding `majority_lost`",
    );
    MAJORITY_LOST = blocking(
        "majority_lost",
        "bring the nodes back with their data if you can, which loses nothing. Only if it is gone \
         for good, run `ranch recover`; see docs/how-to/recovery.md",
    );
    REPLICA_BEHIND = blocking(
        "replica_behind",
        "wait for the replica to catch up; if it does not, run `ranch doctor` on its machine",
    );
    REPLICA_STUCK = blocking(
        "replica_stuck",
        "free disk space on the node if it lacks any; otherwise check its disk and network with \
         `ranch doctor`",
    );
    REPLICA_LATE = blocking(
        "replica_late",
        "check the node's disk and processors with `ranch doctor`, and the load with `ranch tenant \
         top`",
    );
    REPLICAS_DIFFER = blocking(
        "replicas_differ",
        "check the disk and memory of the node; see 'Replicas that differ' in \
         docs/how-to/troubleshooting.md",
    );
    VERIFY_OVERDUE = warning(
        "verify_overdue",
        "run `ranch verify-state`, which compares the replicas now and says what prevents that",
    );
    REPLICAS_MISSING = problem(
        "replicas_missing",
        "add nodes if there are fewer than replicas, and wait for the cluster to copy the shards",
    );
    TOO_FEW_NODES = warning("too_few_nodes", "add nodes; the cluster then copies the shards");
    TWO_NODES = warning(
        "two_nodes",
        "add a third node, or go back to one with `ranch node remove NAME`",
    );
    SINGLE_COPY = warning(
        "single_copy",
        "run at least three nodes with three replicas (`ranch cluster set --replicas 3`), and take \
         backups until then",
    );
    SHARED_ZONE = warning(
        "shared_zone",
        "spread the nodes over at least three zones; the cluster then moves the replicas",
    );
    TOLERANCE_LOST = warning(
        "tolerance_lost",
        "stop no other node. Bring the failed nodes back, or add a machine so that the cluster can \
         heal",
    );
    HEALING_OFF = warning(
        "healing_off",
        "delete the setting on all machines, and restart the nodes one after the other. To keep \
         healing off without this warning, run `ranch cluster set --replace-dead-after off`",
    );
    TIMEOUT_SHORT = warning(
        "timeout_short",
        "raise the timeout in ranch.toml on all machines, and restart the nodes and routers one \
         after the other",
    );
    SETTINGS_DIFFER = warning(
        "settings_differ",
        "give all machines the same value in ranch.toml, and restart their nodes and routers one \
         after the other",
    );
    META_VOTERS_MISSING = blocking(
        "meta_voters_missing",
        "start all nodes, or remove those that are lost; nodes vote once all have caught up",
    );
    SHARD_NOT_STARTED = blocking("shard_not_started", "start the nodes of the shard");
    TENANT_MOVE_FAILING = blocking(
        "tenant_move_failing",
        "remove the cause, or end the move with `ranch tenant move ID --cancel`",
    );
    HOME_ZONE = warning(
        "home_zone",
        "wait if the tenant or its leader is moving; otherwise remove the cause, or choose another \
         zone with `ranch tenant set ID --home-zone ZONE`",
    );
    UPGRADE_PENDING = problem(
        "upgrade_pending",
        "start all nodes with this version; the cluster then raises its version. If a node is lost \
         for good, run `ranch recover --lost NAME`; see docs/how-to/upgrades.md",
    );
    UPGRADE_UNFINISHED = warning(
        "upgrade_unfinished",
        "if no upgrade is running, repeat `ranch upgrade --binary FILE` with the version that \
         you want",
    );
    FIXES_WAITING = warning(
        "fixes_waiting",
        "once all nodes and routers are upgraded, run `ranch upgrade --finish`. You then cannot \
         return to the previous release",
    );
    NODE_DRAINED = warning(
        "node_drained",
        "when its maintenance is over, run `ranch node undrain NAME`",
    );
    TENANTS_FILE = problem("tenants_file", "correct the file; the router then reads it again");
    NOTIFICATION_FAILED = problem(
        "notification_failed",
        "repair the webhook, or set another with `ranch notify WEBHOOK`; routers keep trying",
    );
    NOBODY_NOTIFIED = warning(
        "nobody_notified",
        "run `ranch notify WEBHOOK`. If you monitor the cluster in another way, run `ranch notify \
         --off`",
    );
    SCOPE_CHANGED = warning(
        "scope_changed",
        "check the scope with `ranch tenant key list ID`, add a new key, and revoke the old one",
    );
    BACKUP_FAILED = problem(
        "backup_failed",
        "remove the cause, and run `ranch backup DIR` again. If you no longer use the repository, \
         run `ranch backup --forget NAME`",
    );
    BACKUP_STALLED = problem(
        "backup_stalled",
        "check `journalctl -u 'ranch-backup*'` and `systemctl list-timers` on the machines. If you \
         no longer use the repository, run `ranch backup --forget NAME`",
    );
    BACKUP_DAMAGED = problem(
        "backup_damaged",
        "check the storage of the backups; `ranch verify DIR` names the tenants concerned",
    );
    BACKUP_MISSING = problem(
        "backup_missing",
        "take a backup now: `ranch backup DIR`, or `ranch backup s3://BUCKET/PREFIX`",
    );
    BACKUP_OVERDUE = warning(
        "backup_overdue",
        "schedule backups to a disk that no node uses, or to object storage: `ranch backup DIR \
         --every 1h`",
    );
    SCHEDULE_MISSING = warning(
        "schedule_missing",
        "set it again with `ranch deploy FILE` or `ranch backup DIR --every PERIOD`, or decline it \
         with `ranch backup --forget NAME`",
    );
    BACKUP_UNENCRYPTED = warning(
        "backup_unencrypted",
        "create a key with `ranch backup --new-key FILE`, and keep a copy elsewhere. Move your \
         schedule or job to a new prefix, with `--encryption-key-file FILE`. After its first \
         backup, run `ranch backup --forget NAME`, and delete the old backups",
    );
    RESTORE_UNFINISHED = warning(
        "restore_unfinished",
        "if the restore was interrupted, run it again, or give it up with `ranch restore DIR \
         --tenant ID --abandon`",
    );
    RECOVERY_PENDING = blocking(
        "recovery_pending",
        "start all surviving nodes, so that the recovery can end. If it has not begun, `ranch \
         recover --cancel --name NAME` on its machine withdraws it",
    );
    CLUSTER_SPLIT = blocking(
        "cluster_split",
        "stop the nodes of one side at once; see 'If a lost node returns' in \
         docs/how-to/recovery.md",
    );
    TENANT_LOSS = problem(
        "tenant_loss",
        "restore each tenant with `ranch restore DIR --tenant ID --in-place`, or accept its loss \
         with `ranch tenant accept-loss ID`",
    );
    TENANT_UNCLAIMED = problem(
        "tenant_unclaimed",
        "run `ranch tenant key add ID` and `ranch tenant restore ID` to keep the tenant, or `ranch \
         tenant purge ID --yes` to delete it",
    );
    SCROLLS_SET_ASIDE = warning(
        "scrolls_set_aside",
        "if you need the scrolls, run `ranch import FILE` with the key of a tenant; then delete \
         the file",
    );
}

const fn warning(code: &'static str, remedy: &'static str) -> Check {
    Check { code, severity: Severity::Warning, blocks_upgrade: false, remedy }
}

const fn problem(code: &'static str, remedy: &'static str) -> Check {
    Check { severity: Severity::Problem, ..warning(code, remedy) }
}

const fn blocking(code: &'static str, remedy: &'static str) -> Check {
    Check { blocks_upgrade: true, ..problem(code, remedy) }
}

impl Check {
    /// A failure of this check.
    pub fn finding(self, message: String) -> Finding {
        let Self { code, severity, blocks_upgrade, remedy } = self;
        let (code, remedy) = (code.to_owned(), remedy.to_owned());
        Finding { code, severity, message, remedy, blocks_upgrade, subject: String::new() }
    }
}
