//! The records of tenants and keys for a backup: all of them, or the pieces that the client lacks.

use std::collections::HashSet;

use bytes::Bytes;
use prost::Message as _;
use ranch_platform::shares::Owner;
use ranch_proto::backup::{DIGEST_PREFIX_BYTES, cut_pieces, digest, encode_records};
use ranch_proto::schema::{
    BackupRecord, Record, RecordPiece, RecordPieces, RepositoryRecord, TenantRecord, record::Entity,
};
use ranch_proto::{Directory, hex};
use ranch_router::toolkit::describe::{NUMBER, Parameter, STRING, query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use super::BYTES;
use crate::admin::tenants::audit;
use crate::cluster::backup::missing_schedules;

pub(super) const PARAMETERS: &[Parameter] = &[
    query("bytes", NUMBER, "Respond with `RecordPieces`, and include about this many bytes."),
    query("known", STRING, "Omit these pieces: the first 8 hex digits of each digest, joined."),
];

/// The current records. They include every change acknowledged before the request.
pub async fn respond(call: &Call<'_>) -> Result<Response, ApiError> {
    const NOT_HEX: ApiError = ApiError::BadParameter { field: "known", expected: "hex digits" };
    let bytes_max = call.query.number("bytes")?;
    let known = hex::decode(call.query.get("known").unwrap_or_default()).ok_or(NOT_HEX)?;
    audit(call, "back up", "");
    let shared = call.app.directory().clone();
    let encode = move || {
        // Encoding takes much longer than cloning, and a waiting change would block all requests.
        let directory = shared.read().clone();
        let records = directory.records().filter(|it| is_backed_up(&directory, it));
        let whole = encode_records(records.chain(schedules(&directory)));
        match bytes_max {
            Some(bytes_max) => select_pieces(whole, &known, bytes_max),
            None => whole,
        }
    };
    Ok(response::of(BYTES, call.app.budget.on_thread(Owner::Admin, encode).await?))
}

/// A backup contains no admin keys, and no tenant that is being purged or restored. Revoked keys
/// stay, so that no older backup brings them back. Of the nodes, it has only those that were lost,
/// by which the next backup recognizes a recovery.
fn is_backed_up(directory: &Directory, record: &Record) -> bool {
    let is_there = |tenant: &TenantRecord| !tenant.purging && !tenant.is_restoring();
    match &record.entity {
        Some(Entity::Cluster(_) | Entity::WithdrawnKey(_)) => true,
        Some(Entity::RemovedNode(node)) => node.lost,
        Some(Entity::Tenant(tenant)) => is_there(tenant),
        Some(Entity::Grant(key)) if key.grant.is_some() => false,
        Some(Entity::Key(key) | Entity::Grant(key)) if key.revoked => !key.tenant.is_empty(),
        Some(Entity::Key(key) | Entity::Grant(key)) => {
            directory.tenants.get(&key.tenant).is_some_and(is_there)
        }
        _ => false,
    }
}

/// The schedules' names and intervals, so that a restore can say what it leaves out. Those that an
/// earlier restore has left out count too.
fn schedules(directory: &Directory) -> Option<Record> {
    let known = directory.backup.iter().flat_map(|it| &it.repositories);
    let scheduled = known.filter(|it| it.interval_s > 0).map(|it| (it.name.clone(), it.interval_s));
    let all = scheduled.chain(missing_schedules(directory).map(|it| (it.repository, it.every_s)));
    let outline = |(name, interval_s)| RepositoryRecord { name, interval_s, ..<_>::default() };
    let backup = BackupRecord { repositories: all.map(outline).collect(), ..<_>::default() };
    let has_any = !backup.repositories.is_empty();
    has_any.then_some(Record { entity: Some(Entity::Backup(backup)), removed: false })
}

/// Lists all pieces, and includes the first unknown ones.
fn select_pieces(whole: Bytes, known: &[u8], bytes_max: u64) -> Bytes {
    let known: HashSet<_> = known.chunks(DIGEST_PREFIX_BYTES).collect();
    let mut included_bytes = 0;
    let pieces = cut_pieces(whole).map(|mut bytes| {
        let digest = digest(&bytes);
        if included_bytes >= bytes_max || known.contains(&digest[..DIGEST_PREFIX_BYTES]) {
            bytes.clear();
        }
        included_bytes += bytes.len() as u64;
        RecordPiece { digest: Bytes::copy_from_slice(&digest), bytes }
    });
    RecordPieces { pieces: pieces.collect() }.encode_to_vec().into()
}
