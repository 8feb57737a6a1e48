//! Decides what a command changes in the directory. All functions are pure: they depend on the
//! directory, the command and its stamp only.

mod backups;
mod certificates;
mod child_keys;
mod cluster_version;
mod file_entries;
mod grants;
mod growth;
mod keys;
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
use ranch_proto::schema::{MetaStatus, Record, ShardRecord, meta_command, record::Entity};
use ranch_proto::versions::Feature;

/// The effect of a command.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// Records to put or remove, in order; none if the directory is already as requested.
    pub(super) records: Vec<Record>,
    /// The record that the command is about, as it is afterwards.
    pub(super) answer: Option<Record>,
}

impl Plan {
    /// Puts or removes one record, which is also the answer.
    fn single(record: Record) -> Self {
        Self { records: vec![record.clone()], answer: Some(record) }
    }

    /// Changes nothing, because the directory already has this record.
    fn unchanged(record: Entity) -> Self {
        Self { records: Vec::new(), answer: Some(put(record)) }
    }

    /// The ids of the keys and grants that end with the key that this plan revokes.
    pub(super) fn ended_descendants(&self, directory: &Directory) -> Vec<String> {
        let revoked_id = |record: &Record| match &record.entity {
            Some(Entity::Key(key) | Entity::Grant(key)) if key.revoked => Some(key.key_id.clone()),
            _ => None,
        };
        if self.answer.as_ref().and_then(revoked_id).is_none()
            || !directory.allows(Feature::KeySuccessors)
        {
            return Vec::new();
        }
        self.records.iter().skip(1).filter_map(revoked_id).collect()
    }
}

/// Why a command is refused. Replicas store this and compare their rows, so it has no words.
#[derive(Debug, PartialEq)]
pub(super) struct Refusal {
    pub(super) status: MetaStatus,
    pub(super) code: Code,
}

impl Refusal {
    pub(super) const fn invalid(code: Code) -> Self {
        Self { status: MetaStatus::MetaInvalid, code }
    }

    const fn exists(code: Code) -> Self {
        Self { status: MetaStatus::MetaExists, code }
    }

    const fn not_found(code: Code) -> Self {
        Self { status: MetaStatus::MetaNotFound, code }
    }
}

/// Plans a command with the stamp `stamp_ms`. `ring` has the shards of the directory.
pub(super) fn plan(
    directory: &Directory,
    ring: &ShardRing,
    command: Option<meta_command::Action>,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let mut plan = plan_command(directory, ring, command, stamp_ms)?;
    plan.records.extend(backups::after_access_change(directory, &plan.records, stamp_ms));
    Ok(plan)
}

fn plan_command(
    directory: &Directory,
    ring: &ShardRing,
    command: Option<meta_command::Action>,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    use meta_command::Action as Request;
    let command = command.ok_or_else(|| Refusal::invalid(Code::NoAction(())))?;
    if let Request::Bootstrap(bootstrap) = command {
        return nodes::bootstrap(directory, bootstrap, stamp_ms);
    }
    if directory.cluster.is_none() {
        let code = Code::NotBootstrapped(());
        return Err(Refusal { status: MetaStatus::MetaNotBootstrapped, code });
    }
    if let Request::AddTenant(_)
    | Request::RestoreTenant(_)
    | Request::MoveTenant(_)
    | Request::AdvanceTenantMove(_) = command
    {
        recovery::check_reconciled(directory)?;
    }
    match command {
        Request::Bootstrap(_) => Err(Refusal::exists(Code::Bootstrapped(()))),
        Request::Join(join) => nodes::join(directory, join, stamp_ms),
        Request::AddTenant(put) => tenants::add(directory, ring, put, stamp_ms),
        Request::SetTenant(put) => tenants::set(directory, put, stamp_ms),
        Request::AddKey(key) => keys::add_key(directory, key, stamp_ms),
        Request::RemoveKey(remove) => keys::remove_key(directory, &remove, stamp_ms),
        Request::ReplaceKey(request) => keys::replace_key(directory, &request, stamp_ms),
        Request::MarkFileKey(hash) => keys::mark_from_file(directory, &hash),
        Request::AddGrant(request) => grants::add(directory, &request, stamp_ms),
        Request::RenewGrant(request) => grants::renew(directory, &request, stamp_ms),
        Request::AddChildKey(request) => child_keys::add(directory, &request, stamp_ms),
        Request::RevokeDescendant(request) => child_keys::revoke(directory, &request, stamp_ms),
        Request::RevokeCertificate(id) => certificates::revoke(directory, id, stamp_ms),
        Request::PatchTenant(patch) => tenants::patch(directory, &patch),
        Request::RestoreTenant(request) => restore::begin(directory, ring, request, stamp_ms),
        Request::FinishRestore(request) => restore::finish(directory, &request),
        Request::BackupResult(result) => Ok(backups::record_result(directory, result, stamp_ms)),
        Request::ChangeRepository(request) => backups::change(directory, request, stamp_ms),
        Request::PurgeTenant(id) => tenants::purge(directory, &id, stamp_ms),
        Request::TenantPurged(purged) => tenants::purged(directory, &purged),
        Request::DrainNode(drain) => leaving::drain(directory, drain),
        Request::RemoveNode(id) => leaving::remove(directory, id),
        Request::ReadmitNode(id) => leaving::readmit(directory, id, stamp_ms),
        Request::ForgetNode(id) => leaving::forget(directory, id, stamp_ms),
        Request::MarkNodeLost(lose) => leaving::mark_lost(directory, lose),
        Request::AddToken(token) => leaving::add_token(directory, token, stamp_ms),
        Request::RevokeTokens(_) => Ok(leaving::revoke_tokens(directory)),
        Request::PutFileEntries(put) => file_entries::put_all(directory, put),
        Request::RaiseVersion(raise) => cluster_version::raise(directory, raise),
        Request::PlanShards(plan) => shard_moves::plan_shards(directory, &plan),
        Request::StartMove(start) => shard_moves::start_move(directory, &start, stamp_ms),
        Request::EndMove(end) => shard_moves::end_move(directory, &end),
        Request::MoveTenant(request) => tenant_moves::begin(directory, &request, stamp_ms),
        Request::CancelTenantMove(id) => tenant_moves::cancel(directory, &id),
        Request::AdvanceTenantMove(step) => tenant_moves::advance(directory, step, stamp_ms),
        Request::ChangeCluster(change) => growth::change_cluster(directory, &change, stamp_ms),
        Request::FinishGrowth(shards) => Ok(growth::finish(directory, shards)),
        Request::SetLoads(loads) => Ok(growth::set_loads(directory, loads)),
        Request::SetHomeZones(homes) => Ok(growth::set_home_zones(directory, homes)),
        Request::Recover(recover) => recovery::recover(directory, recover, stamp_ms),
        Request::Reconcile(request) => recovery::reconcile(directory, &request, stamp_ms),
        Request::ClearLoss(request) => losses::clear(directory, &request),
        Request::SetSecret(request) => secrets::set(directory, request),
        Request::ShardInitialized(shard) => shard_initialized(directory, GroupId(shard)),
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
