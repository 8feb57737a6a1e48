//! The words for the meta group's refusals.
//!
//! The state machine decides on a [`Code`], and the node that answers adds its words
//! ([`MetaResult::explained`]). So replicas agree on their rows, however their binaries word a
//! refusal.
//!
//! Below cluster version 10, replicas store the words instead. To reword a refusal that 0.8.0 has,
//! first copy its sentence to `crates/data/meta/src/compat.rs`.

use std::fmt;

use crate::child_key::{DEPTH_MAX, KEYS_MAX, RECORDS_MAX, SCOPE_BYTES_MAX};
use crate::grant::GRANTS_MAX;
use crate::ids::ReplicaId;
use crate::key_limit::KeyLimit;
use crate::schema::MetaResult;
use crate::schema::meta_refusal::{
    Code, HourlyLimit, NoTarget, Node, NodeNeeded, ShardOnNode, ShardReplica, Taken, TenantKey,
    TenantTarget, TooFewNodes, VersionGap,
};
use crate::scope::RULES_MAX;
use crate::versions::VersionRange;

impl MetaResult {
    /// The result with the words for its refusal in `reason`, where routers of all releases expect
    /// them.
    #[must_use]
    pub fn explained(mut self) -> Self {
        if let Some(code) = self.refusal.as_ref().and_then(|refusal| refusal.code.as_ref()) {
            self.reason = code.to_string();
        }
        self
    }
}

impl VersionGap {
    const fn formats(&self) -> VersionRange {
        VersionRange { min: self.format_min, max: self.format_max }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_words(self, f)
    }
}

#[expect(clippy::too_many_lines, reason = "a table with a row for each code")]
fn write_words(code: &Code, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match code {
        // Any command.
        Code::NoRequestId(()) => write!(f, "a command without a request id of 16 bytes"),
        Code::NoAction(()) => write!(f, "a command that asks for nothing"),
        Code::NotBootstrapped(()) => write!(f, "this ranch has not been bootstrapped yet"),

        // The bootstrap.
        Code::Bootstrapped(()) => write!(f, "this ranch is bootstrapped already"),
        Code::NoCluster(()) => write!(f, "a bootstrap without a cluster"),
        Code::BadCluster(()) => write!(f, "a cluster id must have 16 bytes and a key salt 32"),
        Code::NoNodes(()) => write!(f, "a ranch needs at least one node"),
        Code::DuplicateNodeId(id) => write!(f, "two nodes have the id {id}"),
        Code::NoShards(()) => write!(f, "a ranch needs at least one shard"),
        Code::BadShardId(id) => write!(f, "shard ids are unique and above 0, not {id}"),
        Code::BadShardReplicas(id) => {
            write!(f, "shard {id} needs replicas on different nodes of this ranch")
        }
        Code::BadAdminKeys(()) => {
            write!(f, "the keys of a bootstrap are admin keys with hashes of 32 bytes")
        }

        // Nodes that join.
        Code::JoinWithoutNode(()) => write!(f, "a join without a node"),
        Code::BadNonce(()) => write!(f, "a node's nonce must have 16 bytes"),
        Code::IncompleteNode(()) => write!(f, "a node needs an id above 0, a name and an address"),
        Code::NameTaken(Taken { node, value, holder }) => write!(
            f,
            "node {node} cannot have the name {value}: node {holder} has it; give it another one, \
             or remove node {holder} first if this machine is to take its place"
        ),
        Code::AddressTaken(Taken { node, value, holder }) => write!(
            f,
            "node {node} cannot have the address {value}: node {holder} has it; give it another \
             one, or remove node {holder} first if this machine is to take its place"
        ),
        Code::NodeHasLeft(Node { id, name, .. }) => write!(
            f,
            "node {id} ({name}) has left this ranch, and ids are not given twice: give the machine \
             a new id and an empty data directory"
        ),
        Code::NodeIdTaken(Node { id, name, addr }) => write!(
            f,
            "the id {id} is taken by node {name} at {addr}: give the new machine an id of its own"
        ),
        Code::TokenForTakenId(Node { id, name, addr }) => write!(
            f,
            "the id {id} is taken by node {name} at {addr}: a token lets in new machines, with a \
             certificate for an id no machine has had; a machine that has lost its data comes back \
             by `ranch node` with a ranch.toml that lists it"
        ),
        Code::MachineKeyOfNode(id) => write!(
            f,
            "this machine has the key of node {id}: to join as a new node, first move its \
             ranch.toml and its whole data directory away"
        ),
        Code::NoNodeIdLeft(()) => {
            write!(f, "the highest id there is has been given: list the machine in ranch.toml")
        }
        Code::BinaryLacksVersion(gap @ VersionGap { version, release, .. }) => write!(
            f,
            "this ranch is at cluster version {version}, and version {release} can do {}: run the \
             version the other machines run",
            gap.formats()
        ),
        Code::UnknownToken(()) => {
            write!(f, "the token is not one of this ranch: make a new one with `ranch node token`")
        }
        Code::ExpiredToken(()) => {
            write!(f, "the token has expired: make a new one with `ranch node token`")
        }
        Code::UsedUpToken(()) => write!(
            f,
            "the token has let in as many machines as it may: make a new one with `ranch node \
             token`"
        ),
        Code::BadToken(()) => write!(f, "a token has a hash of 32 bytes and ends in the future"),
        Code::TokensMax(limit) => {
            write!(f, "{limit} tokens are in force: use one, or wait until some end")
        }

        // Nodes that leave.
        Code::NoNode(id) => write!(f, "there is no node {id}"),
        Code::NodeNeeded(NodeNeeded { id, name, remaining, needed }) => write!(
            f,
            "without node {id} ({name}) there would be {remaining} nodes for {needed} copies of \
             each shard: add a machine first, then remove this one. A replacement at the same \
             address must use another port, or join with --replace"
        ),
        Code::NodeNotLeaving(id) => write!(f, "node {id} is not leaving"),
        Code::NodeHasShard(ShardOnNode { shard, node }) => {
            write!(f, "shard {shard} is still on node {node}")
        }
        Code::BadCertificateId(()) => write!(f, "the id of a certificate must have 16 bytes"),

        // The cluster's settings.
        Code::NodeLacksVersion(gap @ VersionGap { node, name, release, version, .. }) => write!(
            f,
            "node {node} ({name}) runs version {release}, which can do cluster version {} and not \
             {version}: upgrade it, or remove it from the ranch",
            gap.formats()
        ),
        Code::FewerShardsThan(shards) => write!(
            f,
            "the cluster has {shards} shards, and shards cannot be removed: their Raft groups \
             answer retries and fence the tenants that have left them; idle shards cost little"
        ),
        Code::TooFewNodes(TooFewNodes { replicas, nodes }) => write!(
            f,
            "{replicas} replicas need as many nodes, and the cluster has {nodes}; add nodes first"
        ),
        Code::LayoutChanged(()) => {
            write!(f, "the nodes or shards have changed meanwhile; try again")
        }
        Code::SecretsNeedVersion(()) => write!(f, "secret settings need cluster version 8"),
        Code::BadSecret(()) => write!(
            f,
            "a secret setting needs a name of up to 64 characters from a-z, 0-9, '.', '-' and '_', \
             and a value of up to 128 KiB"
        ),
        Code::SecretChanged(name) => write!(f, "the setting {name} has changed; read it again"),
        Code::SecretsMax(limit) => {
            write!(f, "a cluster has at most {limit} secret settings; remove one")
        }

        // Moves of shards.
        Code::NoShard(id) => write!(f, "there is no shard {id}"),
        Code::BadShardGoal(id) => write!(f, "shard {id} needs different nodes to be on"),
        Code::GoalOnAbsentNode(id) => {
            write!(f, "node {id} is not there or leaving, so it takes no shard")
        }
        Code::ShardBusy(id) => write!(f, "shard {id} has yet to end what it is doing"),
        Code::NoReplica(ShardReplica { shard, replica }) => {
            write!(f, "shard {shard} has no replica {}", ReplicaId(*replica))
        }
        Code::LastReplicaOfShard(id) => write!(f, "shard {id} would be left without a replica"),
        Code::MoveToAbsentNode(id) => write!(f, "node {id} takes no shard"),
        Code::AlreadyOnNode(ShardOnNode { shard, node }) => {
            write!(f, "shard {shard} is on node {node} already")
        }

        // Tenants.
        Code::CommandWithoutTenant(()) => write!(f, "a command without a tenant"),
        Code::BadTenantId(()) => write!(
            f,
            "a tenant id has 1 to 63 characters of a-z, 0-9, _ and -, the first a letter or digit"
        ),
        Code::BadRate(()) => write!(f, "a rate must be a number of at least 0"),
        Code::UnknownField(()) => write!(f, "a change of a field this version does not know"),
        Code::NoTenant(id) => write!(f, "there is no tenant {id}"),
        Code::TenantExists(id) => write!(f, "there is a tenant {id} already"),
        Code::TenantPurging(id) => write!(f, "tenant {id} is being deleted for good"),
        Code::TenantNotPurging(id) => write!(f, "tenant {id} is not being deleted"),
        Code::PurgedTenantMoving(id) => write!(f, "the move of tenant {id} has not ended"),
        Code::FileEntriesMax(limit) => write!(f, "more than {limit} entries of a tenants file"),
        Code::BadFileEntry(id) => write!(f, "the file entry {id:?} is not valid"),

        // Moves of tenants.
        Code::NoTargetShard(NoTarget { shard, shards }) => {
            write!(f, "there is no shard {shard}; choose 1 to {shards}")
        }
        Code::MoveDuringRestore(id) => write!(
            f,
            "tenant {id} is being restored from a backup; move it when the restore is complete"
        ),
        Code::TenantMoving(TenantTarget { id, shard }) => write!(
            f,
            "the move of tenant {id} to shard {shard} has not ended; wait for it, or cancel it \
             with `ranch tenant move {id} --cancel`"
        ),
        Code::TenantNotMoving(id) => write!(f, "tenant {id} is not moving"),
        Code::TenantHasMoved(TenantTarget { id, shard }) => {
            write!(f, "tenant {id} has already moved to shard {shard}")
        }
        Code::MoveNotWaiting(()) => write!(f, "the move is not waiting"),

        // Keys.
        Code::BadKeyHash(()) => write!(f, "a key's hash must have 32 bytes"),
        Code::KeyOfOtherTenant(()) => write!(f, "a key must name the tenant it is made with"),
        Code::KeyWithoutName(()) => write!(f, "a key needs a name"),
        Code::BadKeyRole(()) => {
            write!(f, "tenants have keys to read or write, administrators admin keys")
        }
        Code::BadKeyScope(id) => write!(f, "the scope of key {id} does not fit its role"),
        Code::KeyHashTaken(()) => write!(f, "this key is in use already"),
        Code::KeyNameTaken(id) => write!(f, "there is a key named {id} already"),
        Code::NoKey(id) => write!(f, "there is no key {id}"),
        Code::NoKeyWithHash(()) => write!(f, "there is no key with this hash"),
        Code::LastAdminKey(id) => {
            write!(f, "{id} is the last valid admin key: add another one before you revoke it")
        }
        Code::BadSuccessor(()) => write!(
            f,
            "the successor must be another valid key that an operator has added to this tenant, \
             with the same role, scope and right to manage keys, or without any restriction"
        ),
        Code::ChildOutlivesSuccessor(id) => write!(
            f,
            "the successor expires before the child {id}; revoke that, or choose another key"
        ),

        // Backups and restores.
        Code::SchedulesMax(limit) => {
            write!(f, "a cluster has at most {limit} schedules; remove one")
        }
        Code::NoInterval(()) => write!(f, "a schedule needs an interval"),
        Code::NoBackupDue(()) => write!(f, "no backup is due"),
        Code::RestoreWithoutBackup(()) => {
            write!(f, "a restored tenant must say which backup it is from")
        }
        Code::TenantRestoring(id) => write!(
            f,
            "tenant {id} is being restored from a backup: run `ranch restore` again to finish \
             that, or purge the tenant"
        ),
        Code::TenantNotRestoring(id) => write!(f, "tenant {id} is not being restored"),
        Code::BadSalt(()) => write!(f, "a salt of a backup's keys must have 32 bytes"),
        Code::SaltsMax(limit) => write!(
            f,
            "with this backup the ranch would know keys of more than {limit} other ranches: \
             restore it into another ranch"
        ),
        Code::RestoredKeyTaken(TenantKey { tenant, key_id }) => {
            write!(f, "the key {key_id} of {tenant} is in use already")
        }

        // Recoveries.
        Code::RecoveryOutdated(()) => {
            write!(f, "the directory has changed since the recovery was planned")
        }
        Code::ShardWithoutSurvivors(id) => {
            write!(f, "shard {id} needs replicas on surviving nodes")
        }
        Code::Reconciling(()) => write!(f, "the cluster is completing a recovery; try again"),
        Code::ReconciliationOutdated(()) => {
            write!(f, "the reconciliation has ended or has begun again")
        }
        Code::AnotherLoss(id) => {
            write!(f, "tenant {id} has had another loss meanwhile: see `ranch tenant show {id}`")
        }

        // Child keys.
        Code::ChildNeedsVersion(()) => {
            write!(f, "creating keys needs cluster version 8; the operator must upgrade all nodes")
        }
        Code::ChildTurnedOff(()) => write!(
            f,
            "the operator has turned off keys that tenants create; ask the operator for a key"
        ),
        Code::ChildInvalidKey(()) => {
            write!(f, "this needs a valid key of a tenant; administrators use `ranch tenant key`")
        }
        Code::ChildNotManager(()) => write!(
            f,
            "this key may not create keys; use the key that the tenant was created with, or one \
             that was created with --manage-keys on"
        ),
        Code::ChildTooDeep(()) => write!(
            f,
            "keys can be nested {DEPTH_MAX} levels deep, so the new key cannot manage keys"
        ),
        Code::ChildReadOnly(()) => write!(
            f,
            "this key may only read the requested scrolls; create the new key with --role ro"
        ),
        Code::ChildOutOfScope(number) => write!(
            f,
            "rule {number} of the scope is not within this key's scope; choose one of this key's \
             rules, or a folder inside one, such as ./notes/todo/"
        ),
        Code::ChildScopeTooLarge(()) => write!(
            f,
            "the scope exceeds {RULES_MAX} rules or {SCOPE_BYTES_MAX} bytes; give fewer rules"
        ),
        Code::ChildLabelTaken(()) => {
            write!(f, "a key with another parent has this label; choose another label")
        }
        Code::ChildIdTaken(()) => write!(f, "the new key's id is in use; try again"),
        Code::ChildTooMany(()) => {
            write!(f, "this tenant has reached its limit of {KEYS_MAX} keys; revoke one first")
        }
        Code::ChildTooManyRevoked(()) => write!(
            f,
            "this tenant has reached its limit of {RECORDS_MAX} keys, including revoked ones; ask \
             the operator to revoke the key that created them, with `ranch tenant key revoke`"
        ),
        Code::ChildTooOften(wait_s) => {
            write!(f, "this tenant has created or revoked too many keys; try again in {wait_s} s")
        }
        Code::ChildNoDescendant(()) => {
            write!(f, "this key has no descendant with this id; `ranch key list` shows them")
        }

        // Grants.
        Code::GrantNeedsVersion(()) => {
            write!(f, "OAuth needs cluster version 5; the operator must upgrade all nodes")
        }
        Code::GrantInvalidKey(()) => {
            write!(f, "this is not a valid key of a tenant; it may have expired or been revoked")
        }
        Code::GrantTenantDisabled(()) => write!(f, "the tenant of this key is disabled"),
        Code::GrantReadOnly(()) => {
            write!(f, "this key may only read here; choose read-only access, or enter another key")
        }
        Code::GrantTurnedOff(()) => write!(
            f,
            "the operator has turned off keys that tenants create; choose read-only access"
        ),
        Code::GrantInvalidPhext(()) => {
            write!(f, "this is not the name of a phext; enter a name like index, or leave it empty")
        }
        Code::GrantInvalidFolder(()) => {
            write!(f, "this is not a folder; enter a path without wildcards, like notes/work")
        }
        Code::GrantOutOfScope(()) => write!(f, "this key has no access to this phext or folder"),
        Code::GrantIndivisible(()) => write!(
            f,
            "the scope of this key has a pattern that cannot be limited to this folder; leave the \
             folder empty, or enter another key"
        ),
        Code::GrantTooMany(()) => write!(
            f,
            "this key has reached its limit of {GRANTS_MAX} connections; ask the operator to \
             revoke some, or enter another key"
        ),
        Code::GrantIdTaken(()) => write!(f, "the id of the grant is in use; try again"),
        Code::GrantEnded(()) => write!(f, "the grant has expired or was revoked"),
        Code::GrantTooOften(wait_s) => {
            write!(f, "the tokens were refreshed too often; try again in {wait_s} s")
        }

        // Added with cluster version 10.
        Code::ChildCannotErase(()) => {
            write!(f, "this key may not erase history, so it cannot give that right to a new key")
        }
        Code::ReadmittedNodeLeaving(name) => write!(f, "{name} is leaving, so nothing was changed"),
        Code::NoMachineKey(name) => write!(f, "{name} has no machine key, so nothing was changed"),

        // Added with cluster version 11.
        Code::ChildKeysMax(limit) => write!(
            f,
            "this tenant has reached its limit of {limit} keys; revoke one first{}",
            KeyLimit::Valid.advice(*limit)
        ),
        Code::ChildKeysPerHour(HourlyLimit { limit, wait_s }) => write!(
            f,
            "this tenant has created or revoked too many keys, and may create {limit} an hour; try \
             again in {wait_s} s{}",
            KeyLimit::PerHour.advice(*limit)
        ),
    }
}
