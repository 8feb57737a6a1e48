//! The endpoints behind `ranch restore`: start to restore a tenant from a backup, upload its
//! scrolls, finish. The tenant is disabled until the end, so nobody sees an incomplete one. Every
//! request can be repeated.

pub(crate) mod in_place;
pub(crate) mod slices;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use prost::Message;
use ranch_api::admin::{
    BeginRestoreResponse, ExistingTenant, ExistingTenants, ExpectedTotals, FinishRestoreResponse,
    RestoredChunk,
};
use ranch_proto::Command;
use ranch_proto::backup;
use ranch_proto::hex;
use ranch_proto::schema::{
    BackupScroll, FinishRestore, KeyRecord, MetaStatus, Op, OpStatus, RestoreTenant, Restored,
    RestoredTotals, Role, TenantRecord, Usage, meta_command::Action, op,
};
use ranch_proto::stage::COMMAND_BYTES_MAX;
use ranch_proto::versions::Feature;
use ranch_router::toolkit::describe::{
    BINARY_BODY, Description, FLAG, Parameter, json, query, reply,
};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, TenantLocation, date};

use super::list::{PAGING, Page};
use super::{TENANT_ID, input, keys, propose, propose_for_tenant, status};
use crate::admin::change::{Change, change_directory};
use crate::error::AdminError;

/// Minimum revision of a restored tenant, whatever the clock says: the year 2001 in microseconds.
const UNUSED_REVISION_MIN: u64 = 1_000_000_000_000_000;
/// Minimum number of revisions that a restore skips.
const REVISION_GAP_MIN: u64 = 1_000_000;

/// Maximum commands in flight.
const IN_FLIGHT: usize = 4;
/// Maximum bytes of texts in one command, so that it fits into one log entry with its addresses.
const COMMAND_TEXTS: usize = COMMAND_BYTES_MAX / 2;
/// Maximum scrolls in one command, so that a shard applies it in a few milliseconds.
const COMMAND_SCROLLS: usize = 256;
/// Approximate bytes that a scroll takes in a command besides its text.
const SCROLL_BYTES: usize = 128;
/// Maximum whole child keys in one command. The largest has less than 3 KiB.
const DETAILED_KEYS: usize = 160;
/// The tenant that is created when a cluster starts for the first time.
const DEMO: &str = "demo";

pub async fn list(call: &Call<'_>) -> Result<Response, ApiError> {
    let page = Page::parse(call)?;
    let untouched_demo = match call.app.tenant(DEMO).ok().filter(|demo| demo.restored.is_none()) {
        Some(demo) => call.app.forward.usage((&demo).into(), &demo.id).await?.revision == 0,
        None => false,
    };
    let (tenants, next) = page.read(&call.app.directory().read(), |tenant| ExistingTenant {
        tenant_id: tenant.id.clone(),
        status: status(tenant).to_string(),
        backup: tenant.restored.as_ref().map(|from| hex::encode(&from.backup)),
        whole: !tenant.is_restoring(),
    });
    let existing = ExistingTenants { tenants, next, untouched_demo };
    Ok(response::json(StatusCode::OK, &existing))
}

pub async fn begin(call: &Call<'_>, body: Bytes) -> Result<Response, ApiError> {
    let malformed = |reason: &str| ApiError::Refused { reason: reason.to_owned() };
    let mut request = RestoreTenant::decode(body)
        .map_err(|_| malformed("the body is not a tenant from a backup"))?;
    if !request.ended_keys.is_empty() {
        return record_ends(call, request).await;
    }
    let tenant = request.tenant.as_ref().ok_or_else(|| malformed("the body has no tenant id"))?;
    let id = tenant.id.clone();
    let details = take_details(call, &mut request);
    // A home zone need not exist: its nodes may join later, and the status reports it until then.
    let action = Action::RestoreTenant(request);
    let tenant = propose_for_tenant(call, action, "begin to restore tenant", &id).await?;
    for some in details.chunks(DETAILED_KEYS).filter(|_| tenant.is_restoring()) {
        let request = RestoreTenant { detailed_keys: some.to_vec(), ..<_>::default() };
        // The first command has used the idempotency key, and these can be repeated.
        let call = &Call { retry_key: None, ..*call };
        propose_without_answer(call, request, "restore child keys", &id).await?;
    }
    let response = BeginRestoreResponse {
        status: status(&tenant).to_string(),
        shard: tenant.shard,
        keys: call.app.directory().read().keys_of(&id).count() as u64,
        whole: !tenant.is_restoring(),
        tenant_id: id,
    };
    Ok(response::json(StatusCode::CREATED, &response))
}

/// Removes the labels and scopes of child keys from a request that is too large for one command.
/// Returns the whole keys.
fn take_details(call: &Call<'_>, request: &mut RestoreTenant) -> Vec<KeyRecord> {
    let has_limits = call.app.directory().read().allows(Feature::KeyLimits);
    if request.encoded_len() <= COMMAND_BYTES_MAX || !has_limits {
        return Vec::new();
    }
    let whole = request.child_keys.clone();
    for key in &mut request.child_keys {
        (key.label, key.scope) = Default::default();
    }
    request.details_follow = true;
    whole
}

/// Records the keys that backups show as ended.
async fn record_ends(call: &Call<'_>, request: RestoreTenant) -> Result<Response, ApiError> {
    if !call.app.directory().read().allows(Feature::EndedKeys) {
        let reason = format!("this needs cluster version {}", Feature::EndedKeys.since());
        return Err(ApiError::NotNow { reason });
    }
    propose_without_answer(call, request, "record ended keys", "").await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

async fn propose_without_answer(
    call: &Call<'_>,
    request: RestoreTenant,
    audit_name: &'static str,
    id: &str,
) -> Result<(), ApiError> {
    let change = Action::RestoreTenant(request).into();
    let result = change_directory(call, change, audit_name, id).await?;
    match result.status() {
        MetaStatus::MetaOk => Ok(()),
        _ => Err(ApiError::NotNow { reason: result.reason }),
    }
}

/// A tenant that is being restored.
async fn restoring(call: &Call<'_>, id: &str) -> Result<TenantRecord, ApiError> {
    let found = call.app.look_up(|directory| match directory.tenants.get(id) {
        None => Err(ApiError::NoTenant { tenant: id.to_owned() }),
        Some(it) if it.purging || !it.is_restoring() => {
            Err(ApiError::NotNow { reason: format!("tenant {id} is not being restored") })
        }
        Some(tenant) => Ok(tenant.clone()),
    });
    found.await
}

pub async fn scrolls(call: &Call<'_>, id: &str, chunk: Bytes) -> Result<Response, ApiError> {
    let tenant = restoring(call, id).await?;
    let mut scrolls = backup::decode(chunk).map_err(|error| ApiError::Refused {
        reason: format!("the body is not a chunk: {error}"),
    })?;
    let count = scrolls.len();
    // Backups of earlier versions record this flag once, not for each scroll.
    let shared_paths = call.query.flag("shared_paths")?;
    let location = TenantLocation::from(&tenant);
    for scroll in &mut scrolls {
        scroll.shared_path |= shared_paths;
    }
    let (whole, sliced): (Vec<_>, _) = scrolls.into_iter().partition(|it| it.slices.is_empty());
    let mut commands = commands(id, whole);
    for scroll in sliced {
        let ops = vec![slices::adoption(call, &tenant, scroll).await?];
        commands.push(Command::independent(id, ops));
    }
    let sending = stream::iter(commands).map(|command| async move {
        let result = call.app.forward.command(location, command).await?;
        match result.results.iter().find(|result| result.status() != OpStatus::OpOk) {
            None => Ok(()),
            Some(refused) => Err(ApiError::NotNow {
                reason: format!("a scroll of tenant {id} was refused ({:?})", refused.status()),
            }),
        }
    });
    sending.buffer_unordered(IN_FLIGHT).try_collect::<Vec<()>>().await?;
    Ok(response::json(StatusCode::OK, &RestoredChunk { tenant_id: id.to_owned(), scrolls: count }))
}

/// Groups scrolls into commands that fit into log entries.
fn commands(tenant: &str, scrolls: Vec<BackupScroll>) -> Vec<Command> {
    let mut lists: Vec<Vec<Op>> = Vec::new();
    let mut bytes = usize::MAX;
    for scroll in scrolls {
        let size = scroll.phext.len() + scroll.coordinate.len() + scroll.text.len() + SCROLL_BYTES;
        let size = size + scroll.media_type.len();
        let is_full = lists.last().is_some_and(|last| last.len() == COMMAND_SCROLLS);
        if is_full || bytes.saturating_add(size) > COMMAND_TEXTS {
            bytes = 0;
            lists.push(Vec::new());
        }
        bytes += size;
        // The first scroll always starts a command.
        if let Some(ops) = lists.last_mut() {
            ops.push(op_of(scroll));
        }
    }
    lists.into_iter().map(|ops| Command::independent(tenant, ops)).collect()
}

fn op_of(scroll: BackupScroll) -> Op {
    let BackupScroll { revision, created_ms, modified_ms, .. } = scroll;
    Op {
        kind: op::Kind::Write.into(),
        phext: scroll.phext,
        coordinate: scroll.coordinate,
        text: scroll.text,
        restored: Some(Restored { revision, created_ms, modified_ms }),
        expires_ms: scroll.expires_ms,
        media_type: scroll.media_type,
        attributes: scroll.attributes,
        shared_path: scroll.shared_path,
        literal_name: scroll.literal_name,
        ..Op::default()
    }
}

pub async fn finish(call: &Call<'_>, id: &str, body: &Bytes) -> Result<Response, ApiError> {
    let expected: ExpectedTotals = input::json(body)?;
    let tenant = call.app.tenant(id)?;
    if tenant.restored.as_ref().is_some_and(|from| from.complete) && !tenant.purging {
        // The request is repeated because the first response was lost.
        let api_key = if expected.new_key { add_key(call, id, false).await? } else { None };
        return Ok(response::json(StatusCode::OK, &finish_response(&tenant, api_key)));
    }
    let tenant = restoring(call, id).await?;
    compare(id, &call.app.forward.usage((&tenant).into(), &tenant.id).await?, &expected)?;
    let revision = unused_revision(expected.revision, date::now_ms());
    let totals = RestoredTotals { revision, last_write_ms: expected.last_write_ms };
    let command = Command::restore_totals(id, totals, expected.expiry_clock_ms.unwrap_or(0));
    call.app.forward.command(TenantLocation::from(&tenant), command).await?;
    let has_keys = call.app.directory().read().keys_of(id).next().is_some();
    let api_key = if expected.new_key { add_key(call, id, !has_keys).await? } else { None };
    let action =
        Action::FinishRestore(FinishRestore { id: id.to_owned(), generation: tenant.generation });
    // The idempotency key belongs to the new key. This action can be repeated without one.
    let call = &Call { retry_key: None, ..*call };
    let tenant = propose_for_tenant(call, action, "finish to restore tenant", id).await?;
    Ok(response::json(StatusCode::OK, &finish_response(&tenant, api_key)))
}

/// The key that an earlier attempt of this request has added, or else a new one if that is needed.
async fn add_key(call: &Call<'_>, id: &str, is_needed: bool) -> Result<Option<String>, ApiError> {
    let mut secret = keys::secret(None)?;
    let key = keys::new_key(call, id, &secret, Role::ReadWrite)?;
    let action = is_needed.then_some(Action::AddKey(key)).ok_or_else(|| AdminError::NoKey.into());
    match propose(call, Change::with_secret(action, &mut secret), "add key", id).await {
        Err(error) if matches!(error.part(), Some(AdminError::NoKey)) => Ok(None),
        added => added.map(|_| Some(secret.expose().to_owned())),
    }
}

/// The revision after which a restored tenant continues: the time in microseconds.
///
/// Clients may have seen an unknown number of revisions after the backup. If these revisions were
/// used again, a watcher would miss changes and a condition would match another text. No tenant
/// averages a change per microsecond, and JavaScript's numbers are exact until 2255. Shards
/// also derive the time of the restore from this revision.
fn unused_revision(in_backup: u64, now_ms: u64) -> u64 {
    (now_ms * 1_000).max(UNUSED_REVISION_MIN).max(in_backup.saturating_add(REVISION_GAP_MIN))
}

fn finish_response(tenant: &TenantRecord, api_key: Option<String>) -> FinishRestoreResponse {
    let (tenant_id, status) = (tenant.id.clone(), status(tenant).to_string());
    FinishRestoreResponse { tenant_id, status, api_key }
}

fn compare(id: &str, found: &Usage, expected: &ExpectedTotals) -> Result<(), ApiError> {
    // An earlier attempt may have passed this comparison and then raised the revision. A lower one
    // is correct too, because the last revision may belong to a deleted scroll.
    let is_raised = found.revision >= unused_revision(expected.revision, 0);
    let revision =
        if is_raised { expected.revision } else { found.revision.max(expected.revision) };
    let bytes = found.storage_bytes.saturating_sub(found.name_bytes);
    let found = (found.scrolls, bytes, found.phexts, revision);
    let wanted = (expected.scrolls, expected.storage_bytes, expected.phexts, expected.revision);
    if found == wanted {
        return Ok(());
    }
    Err(ApiError::NotNow {
        reason: format!(
            "tenant {id} has {} scrolls of {} bytes in {} phexts at revision {}, but its backup \
             has {} of {} in {} at {}: run `ranch restore` again, or purge it and start over",
            found.0, found.1, found.2, found.3, wanted.0, wanted.1, wanted.2, wanted.3
        ),
    })
}

const SHARED: Parameter =
    query("shared_paths", FLAG, "Whether the backup is older than exact paths.");

pub const LIST: Description = Description::new(
    "List tenants, the backups they come from, and whether they are complete",
    PAGING,
    &[json::<ExistingTenants>(200, "The current state.")],
);

pub const BEGIN: Description = Description::new(
    "Start to restore a tenant with its keys",
    &[],
    &[
        json::<BeginRestoreResponse>(201, "Started."),
        reply(204, &[], "The body had ended keys, which are recorded."),
    ],
)
.with_body(BINARY_BODY);

pub const SCROLLS: Description = Description::new(
    "Upload a chunk of a backup",
    &[TENANT_ID, SHARED],
    &[json::<RestoredChunk>(200, "The current state.")],
)
.with_body(BINARY_BODY);

pub const FINISH: Description = Description::new(
    "Enable a restored tenant if it is complete",
    &[TENANT_ID],
    &[json::<FinishRestoreResponse>(200, "The current state.")],
)
.with_json::<ExpectedTotals>();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_still_match_after_the_revision_was_raised() {
        let totals = r#"{"scrolls":0,"storage_bytes":0,"phexts":0,"revision":7,"last_write_ms":0}"#;
        let expected = serde_json::from_str(totals).unwrap();
        let matches =
            |revision| compare("a", &Usage { revision, ..Usage::default() }, &expected).is_ok();
        assert!(matches(6) && matches(7) && !matches(8));
        assert!(matches(unused_revision(7, date::now_ms())));
    }

    #[test]
    fn commands_contain_every_scroll_once_and_fit_into_log_entries() {
        let scroll = |revision: u64, bytes: usize| BackupScroll {
            phext: "p".into(),
            revision,
            text: vec![b'x'; bytes].into(),
            ..BackupScroll::default()
        };
        let sizes = (1..400).map(|n| scroll(n, n as usize * 10)).chain([scroll(400, 2 << 20)]);
        let tiny = commands("will", (1..=600).map(|n| scroll(n, 1)).collect());
        assert!(tiny.iter().map(|command| command.ops().len()).eq([256, 256, 88]));
        let commands = commands("will", sizes.collect());
        let revisions = commands.iter().flat_map(Command::ops);
        let revisions = revisions.map(|op| op.restored.unwrap().revision);
        assert!(revisions.eq(1..=400));
        let (large, small) = commands.split_last().unwrap();
        assert_eq!(large.ops().len(), 1);
        assert!(small.len() > 2);
        assert!(small.iter().all(|command| command.encoded_len() < COMMAND_BYTES_MAX));
    }
}
