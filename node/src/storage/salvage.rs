//! Reads the scrolls of a tenant from data that no node uses: `ranch debug export`.
//!
//! The rows on disk can lack the last entries of the log. So these entries are applied to a
//! temporary copy of the shard, from which the scrolls are read.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use prost::Message as _;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{CommandResult, LogId, ShardEntry};
use ranch_proto::versions::FORMATS;
use ranch_proto::{Coordinate, GroupId};
use ranch_raft::Entry;
use ranch_store::{ApplyResult, ShardExport, ShardReader, StateError, StateMachine, StoredScroll};
use serde::Serialize;

use crate::calls::now_ms;
use crate::error::NodeError;
use crate::storage::stopped::{StoppedNode, scratch_dir};

#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Output(#[from] io::Error),
    #[error("the directory in this data has no tenant {tenant}: check the id, or add --shard")]
    NoTenant { tenant: String },
    #[error(
        "this data has nothing of tenant {tenant} in shard {shard}: try the data of another node"
    )]
    NoRows { tenant: String, shard: GroupId },
    #[error("a scroll in the phext {phext:?} has a damaged address or text")]
    DamagedScroll { phext: String },
}

/// The members of a line that `ranch import` reads, without the bytes of a file.
#[derive(Serialize)]
struct ImportLine<'a> {
    p: &'a str,
    c: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    mtime_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    executable: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<&'a str>,
}

/// Passes a scroll to `write` piece by piece, as a line of JSON that `ranch import` reads.
///
/// # Errors
/// When the scroll cannot be read, or `write` fails.
pub fn write_import_line<E: From<SalvageError>>(
    scroll: &StoredScroll<'_>,
    mut write: impl FnMut(&str) -> Result<(), E>,
) -> Result<(), E> {
    let about = &scroll.about;
    let damaged = || SalvageError::DamagedScroll { phext: about.phext.clone() };
    let text =
        (!about.is_file()).then(|| scroll.whole()).transpose().map_err(SalvageError::from)?;
    let line = ImportLine {
        p: &about.phext,
        c: Coordinate::from_key(&about.coordinate).map_err(|_| damaged())?.to_string(),
        mtime_ms: about.attributes.and_then(|it| it.mtime_ms),
        executable: about.attributes.and_then(|it| it.executable),
        text: text.as_deref().map(str::from_utf8).transpose().map_err(|_| damaged())?,
        media_type: about.scroll_type().media_type(),
    };
    let json = serde_json::to_string(&line).map_err(|_| damaged())?;
    write(json.strip_suffix('}').unwrap_or(&json))?;
    if about.is_file() {
        write(r#","base64":""#)?;
        for piece in scroll.pieces() {
            write(&BASE64_STANDARD.encode(piece.map_err(SalvageError::from)?))?;
        }
        write("\"")?;
    }
    write("}\n")
}

/// Calls `emit` with each scroll that the data in `dir` has of a tenant, until it returns false.
/// `shard` replaces the shard that the directory names, and errors call the node `name`. Blocks on
/// the disk.
#[inline(never)]
pub fn salvage<'a>(
    dir: &'a Path,
    name: &'a str,
    tenant: &'a str,
    shard: Option<GroupId>,
    emit: &'a mut dyn FnMut(&StoredScroll<'_>) -> bool,
) -> LocalBoxFuture<'a, Result<(), SalvageError>> {
    Box::pin(emit_scrolls(dir, name, tenant, shard, emit))
}

async fn emit_scrolls(
    dir: &Path,
    name: &str,
    tenant: &str,
    shard: Option<GroupId>,
    mut emit: impl FnMut(&StoredScroll<'_>) -> bool,
) -> Result<(), SalvageError> {
    let node = StoppedNode::open_dir(dir, name)?;
    let shard = match shard {
        Some(shard) => Some(shard),
        None => node.directory()?.tenants.get(tenant).map(|record| GroupId(record.shard)),
    };
    let shard = shard.ok_or_else(|| SalvageError::NoTenant { tenant: tenant.to_owned() })?;
    let no_rows = || SalvageError::NoRows { tenant: tenant.to_owned(), shard };
    if shard == GroupId::META {
        return Err(no_rows());
    }
    let scratch = scratch_dir()?;
    let copy = node.store.copy_group(shard, scratch.path())?;
    let (mut machine, reader) = StateMachine::shard(&copy, shard)?;
    let mut applied = Ok(());
    node.visit_unapplied(shard, |entry| {
        applied = machine.replay([entry]).map(drop);
        applied.is_ok()
    })?;
    applied?;
    finish_jobs(&mut machine, &reader)?;

    let mut export = ShardExport::open(&copy, shard).await?;
    let exported = export.tenants().iter().find(|it| it.tenant == tenant).ok_or_else(no_rows)?;
    let expected = exported.totals.as_ref().map_or(0, |totals| totals.scrolls);
    // The export ends without reading a tenant.
    export.select(Bytes::new());
    export.next().await?;
    let (mut scrolls, mut continues) = (0, true);
    copy.visit_scrolls(shard, tenant, |scroll| {
        scrolls += 1;
        continues = emit(scroll);
        continues
    })?;
    if continues && scrolls != expected {
        return Err(StateError::TotalsMismatch { tenant: tenant.to_owned() }.into());
    }
    Ok(())
}

/// Finishes the large commands in the middle of which the log ends, as the next leader would.
fn finish_jobs(machine: &mut StateMachine, reader: &ShardReader) -> Result<(), StateError> {
    let mut jobs = Vec::new();
    for tenant in reader.jobs().tenants() {
        jobs.extend(reader.jobs().of(&tenant).into_iter().map(|job| (tenant.clone(), job)));
    }
    // The other jobs of a tenant wait for the one that has begun its changes.
    jobs.sort_by_key(|(_, job)| !job.is_changing());
    for (tenant, job) in jobs {
        reader.job_planner(&tenant, job.id()).finish(|step| {
            let entry = ShardEntry {
                version: FORMATS.max,
                stamp_ms: now_ms(),
                commands: vec![step.clone()],
                clock: Some(reader.expiry().entry_clock()),
            };
            let last = machine.applied().last.unwrap_or_default();
            let log_id = LogId { index: last.index + 1, ..last };
            let payload = Payload::Normal(entry.encode_to_vec().into());
            Ok(match machine.replay([Entry { log_id, payload }])?.pop() {
                Some(ApplyResult::Commands(mut results)) => results.pop().unwrap_or_default(),
                _ => CommandResult::default(),
            })
        })?;
    }
    Ok(())
}
