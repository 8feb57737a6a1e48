//! Decides what a command changes in the directory. All functions are pure: they depend on the
//! directory, the command and its stamp only.

mod backups;
mod certificates;
pub(crate) mod child_keys;
mod cluster_version;
mod file_entries;
pub(crate) mod grants;
mod growth;
pub(crate) mod keys;
mod leaving;
mod losses;
mod nodes;
mod recovery;
mod restore;
mod secrets;
mod shard_moves;
mod tenant_moves;
mod tenants;

use ranch_placement::ShardRing;
use ranch_proto::directory::Directory;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{
    MetaRefusal, MetaResult, MetaStatus, Record, ShardRecord, meta_command::Action, record::Entity,
};

use crate::compat;

/// The effect of a command.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// Records to put or remove, in order; none if the directory is already as requested.
    pub records: Vec<Record>,
    /// The record that the command is about, as it is afterwards.
    pub answer: Option<Record>,
}

impl Plan {
    /// Puts or removes one record, which is also the answer.
    pub(crate) fn single(record: Record) -> Self {
        Self { records: vec![record.clone()], answer: Some(record) }
    }

    /// Changes nothing, because the directory already has this record.
    fn unchanged(record: Entity) -> Self {
        Self { records: Vec::new(), answer: Some(put(record)) }
    }

    /// The ids of the keys and grants that end with the key that this plan revokes.
    pub fn ended_descendants(&self) -> Vec<String> {
        let revoked_id = |record: &Record| match &record.entity {
            Some(Entity::Key(key) | Entity::Grant(key)) if key.revoked => Some(key.key_id.clone()),
            _ => None,
        };
        if self.answer.as_ref().and_then(revoked_id).is_none() {
            return Vec::new();
        }
        self.records.iter().skip(1).filter_map(revoked_id).collect()
    }
}

/// Why a command is refused. Replicas store this and compare their rows, so it has no words.
#[derive(Debug, PartialEq)]
pub struct Refusal {
    status: MetaStatus,
    pub(crate) code: Code,
}

impl Refusal {
    pub const fn invalid(code: Code) -> Self {
        Self { status: MetaStatus::MetaInvalid, code }
    }

    const fn exists(code: Code) -> Self {
        Self { status: MetaStatus::MetaExists, code }
    }

    const fn not_found(code: Code) -> Self {
        Self { status: MetaStatus::MetaNotFound, code }
    }
}

impl From<Refusal> for MetaResult {
    /// The result has no words. The node adds them when it answers.
    fn from(Refusal { status, code }: Refusal) -> Self {
        let refusal = Some(MetaRefusal { code: Some(code) });
        Self { status: status.into(), refusal, ..Self::default() }
    }
}

/// Plans a command with the stamp `stamp_ms`. `ring` has the shards of the directory.
pub(crate) fn plan(
    directory: &Directory,
    ring: &ShardRing,
    command: Option<Action>,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let command = command.ok_or_else(|| Refusal::invalid(Code::NoAction(())))?;
    if directory.cluster.is_none() && !matches!(command, Action::Bootstrap(_)) {
        let code = Code::NotBootstrapped(());
        return Err(Refusal { status: MetaStatus::MetaNotBootstrapped, code });
    }
    let today = |command| plan_command(directory, ring, command, stamp_ms);
    let mut plan = compat::plan(directory, command, stamp_ms, today)?;
    plan.records.extend(tenants::after_enabling(directory, &plan.records));
    plan.records.extend(backups::after_access_change(directory, &plan.records, stamp_ms));
    Ok(plan)
}

fn plan_command(
    directory: &Directory,
    ring: &ShardRing,
    command: Action,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    if let Action::RestoreTenant(request) = &command
        && !request.ended_keys.is_empty()
    {
        return restore::record_ends(directory, request, stamp_ms);
    }
    if let Action::RestoreTenant(request) = &command
        && !request.detailed_keys.is_empty()
    {
        return restore::add_details(directory, &request.detailed_keys);
    }
    if let Action::AddTenant(_)
    | Action::RestoreTenant(_)
    | Action::MoveTenant(_)
    | Action::AdvanceTenantMove(_) = command
    {
        recovery::check_reconciled(directory)?;
    }
    match command {
        Action::Bootstrap(bootstrap) => nodes::bootstrap(directory, bootstrap, stamp_ms),
        Action::Join(join) => nodes::join(directory, join, stamp_ms),
        Action::AddTenant(put) => tenants::add(directory, ring, put, stamp_ms),
        Action::SetTenant(put) => tenants::set(directory, put, stamp_ms),
        Action::AddKey(key) => keys::add_key(directory, key, stamp_ms),
        Action::RemoveKey(remove) => keys::remove_key(directory, &remove, stamp_ms),
        Action::ReplaceKey(request) => keys::replace_key(directory, &request, stamp_ms),
        Action::MarkFileKey(hash) => keys::mark_from_file(directory, &hash),
        Action::AddGrant(request) => grants::add(directory, &request, stamp_ms),
        Action::RenewGrant(request) => grants::renew(directory, &request, stamp_ms),
        Action::AddChildKey(request) => child_keys::add(directory, &request, stamp_ms),
        Action::RevokeDescendant(request) => child_keys::revoke(directory, &request, stamp_ms),
        Action::RevokeCertificate(id) => certificates::revoke(directory, id, stamp_ms),
        Action::PatchTenant(patch) => tenants::patch(directory, &patch),
        Action::RestoreTenant(request) => restore::begin(directory, ring, request, stamp_ms),
        Action::FinishRestore(request) => restore::finish(directory, &request),
        Action::BackupResult(result) => Ok(backups::record_result(directory, result, stamp_ms)),
        Action::ChangeRepository(request) => backups::change(directory, request, stamp_ms),
        Action::PurgeTenant(id) => tenants::purge(directory, &id, stamp_ms),
        Action::TenantPurged(purged) => tenants::purged(directory, &purged),
        Action::DrainNode(drain) => leaving::drain(directory, drain),
        Action::RemoveNode(id) => leaving::remove(directory, id),
        Action::ReadmitNode(id) => leaving::readmit(directory, id, stamp_ms),
        Action::ForgetNode(id) => leaving::forget(directory, id, stamp_ms),
        Action::MarkNodeLost(lose) => leaving::mark_lost(directory, lose),
        Action::AddToken(token) => leaving::add_token(directory, token, stamp_ms),
        Action::RevokeTokens(_) => Ok(leaving::revoke_tokens(directory)),
        Action::PutFileEntries(put) => file_entries::put_all(directory, put),
        Action::RaiseVersion(raise) => cluster_version::raise(directory, raise),
        Action::PlanShards(plan) => shard_moves::plan_shards(directory, &plan),
        Action::StartMove(start) => shard_moves::start_move(directory, &start, stamp_ms),
        Action::EndMove(end) => shard_moves::end_move(directory, &end),
        Action::MoveTenant(request) => tenant_moves::begin(directory, &request, stamp_ms),
        Action::CancelTenantMove(id) => tenant_moves::cancel(directory, &id),
        Action::AdvanceTenantMove(step) => tenant_moves::advance(directory, step, stamp_ms),
        Action::ChangeCluster(change) => growth::change_cluster(directory, &change, stamp_ms),
        Action::FinishGrowth(shards) => Ok(growth::finish(directory, shards)),
        Action::SetLoads(loads) => Ok(growth::set_loads(directory, loads)),
        Action::SetHomeZones(homes) => Ok(growth::set_home_zones(directory, homes)),
        Action::Recover(recover) => recovery::recover(directory, recover, stamp_ms),
        Action::Reconcile(request) => recovery::reconcile(directory, &request, stamp_ms),
        Action::ClearLoss(request) => losses::clear(directory, &request),
        Action::SetSecret(request) => secrets::set(directory, request),
        Action::ShardInitialized(shard) => shard_initialized(directory, GroupId(shard)),
    }
}

fn shard_initialized(directory: &Directory, shard: GroupId) -> Result<Plan, Refusal> {
    let known = directory.shards.get(&shard);
    let known = known.ok_or_else(|| Refusal::not_found(Code::NoShard(shard.0)))?;
    if known.initialized {
        return Ok(Plan::unchanged(Entity::Shard(known.clone())));
    }
    let shard = ShardRecord { initialized: true, restart: None, ..known.clone() };
    Ok(Plan::single(put(Entity::Shard(shard))))
}

fn put(entity: Entity) -> Record {
    Record { entity: Some(entity), removed: false }
}
