//! The endpoints behind `ranch backup`: exports of shards, piece by piece, and the records of
//! tenants and keys. The client requests bytes only for chunks that it does not have.

mod export;
pub(crate) mod last;
pub(crate) mod records;
pub(crate) mod schedules;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use http::StatusCode;
use http::header::HeaderValue;
use prost::Message as _;
use ranch_api::admin::{
    BackupInfo, ExportPiece, ExportPieces, ExportedTenant, ExportedTenants, ShardExport,
    TenantGroup, UnfinishedRestore,
};
use ranch_platform::shares::Owner;
use ranch_proto::backup::{CHUNK_BYTES_MAX, REPLY_BYTES_MAX};
use ranch_proto::directory::TenantKind;
use ranch_proto::schema::export_reply::Content;
use ranch_proto::schema::{self, ExportBase, ExportReply, ExportRequest, TenantRecord};
use ranch_proto::{GroupId, NodeId, ShardError, hex};
use ranch_router::toolkit::describe::{
    BINARY, BINARY_BODY, Description, FLAG, NUMBER, Parameter, Reply, STRING, argument, json,
    query, reply,
};
use ranch_router::toolkit::params::path_argument;
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, ForwardError, PARTS_IN_FLIGHT_MAX, date};

use crate::error::AdminError;

/// Content type of chunks and records.
const BYTES: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Identifies an export in paths, as `SHARD-NODE-NUMBER`.
struct ExportName {
    shard: GroupId,
    node: NodeId,
    copy: u64,
}

impl ExportName {
    fn name(&self) -> String {
        format!("{}-{}-{:x}", self.shard, self.node, self.copy)
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('-');
        let shard = GroupId(parts.next()?.parse().ok()?);
        let node = NodeId(parts.next()?.parse().ok()?);
        let copy = u64::from_str_radix(parts.next()?, 16).ok()?;
        (parts.next().is_none() && copy > 0).then_some(Self { shard, node, copy })
    }

    async fn request(
        &self,
        call: &Call<'_>,
        request: ExportRequest,
    ) -> Result<ExportReply, ApiError> {
        let request = ExportRequest { export: self.copy, ..request };
        let reply = call.app.forward.export(self.shard, self.node, request).await;
        reply.map_err(|error| match error {
            ShardError::Invalid { .. } | ShardError::NoReplica => ApiError::NotNow {
                reason: format!(
                    "the export of shard {} has expired or has no such piece",
                    self.shard
                ),
            },
            error => {
                let (shard, node) = (self.shard, self.node);
                tracing::warn!(%shard, %node, %error, "cannot read an export");
                ForwardError::Unavailable.into()
            }
        })
    }
}

pub fn about(call: &Call<'_>) -> Result<Response, ApiError> {
    let directory = call.app.directory().read();
    let cluster = directory.cluster.as_ref().ok_or(ForwardError::Unavailable)?;
    let unfinished = |tenant: &TenantRecord| {
        let backup = hex::encode(tenant.unfinished_restore()?);
        Some(UnfinishedRestore { tenant_id: tenant.id.clone(), backup })
    };
    let info = BackupInfo {
        cluster_id: hex::encode(&cluster.cluster_id),
        cluster_name: cluster.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        now: date::rfc3339(date::now_ms()),
        shards: directory.shards.keys().map(|shard| shard.0).collect(),
        unfinished_restores: directory
            .tenants
            .of_kind(TenantKind::BeingRestored)
            .filter_map(unfinished)
            .collect(),
        accepts_slices: true,
        allows_compression: true,
    };
    Ok(response::json(StatusCode::OK, &info))
}

pub async fn open(call: &Call<'_>) -> Result<Response, ApiError> {
    const NOT_ONE: ApiError =
        ApiError::BadParameter { field: "shard", expected: "the number of a shard" };
    let shard: u32 = call.query.get("shard").and_then(|text| text.parse().ok()).ok_or(NOT_ONE)?;
    if !call.app.directory().read().shards.contains_key(&GroupId(shard)) {
        return Err(AdminError::NoShard { shard }.into());
    }
    let slices = call.query.flag("slices")?;
    let (node, opened) = export::open(call.app, GroupId(shard), slices).await?;
    let ExportReply { export: copy, applied, stored_bytes, slices, .. } = opened;
    let name = ExportName { shard: GroupId(shard), node, copy }.name();
    let export = ShardExport { name, shard, node: node.0, applied, stored_bytes, slices };
    Ok(response::json(StatusCode::CREATED, &export))
}

pub async fn close(call: &Call<'_>, copy: &str) -> Result<Response, ApiError> {
    let request = ExportRequest { close: true, ..ExportRequest::default() };
    export_name(copy)?.request(call, request).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Lists an export's tenants.
pub async fn tenants(call: &Call<'_>, copy: &str) -> Result<Response, ApiError> {
    let export = export_name(copy)?;
    let list_from = Some(call.query.number("offset")?.unwrap_or(0));
    let list_limit = call.query.number("limit")?.and_then(|it| it.try_into().ok()).unwrap_or(0);
    let list_groups = call.query.flag("groups")?;
    let request = ExportRequest { list_from, list_limit, list_groups, ..ExportRequest::default() };
    ask_about_tenants(call, &export, request).await
}

/// Limits an export to some of its tenants.
pub async fn select(call: &Call<'_>, copy: &str, selection: Bytes) -> Result<Response, ApiError> {
    let request = ExportRequest { selection: Some(selection), ..ExportRequest::default() };
    ask_about_tenants(call, &export_name(copy)?, request).await
}

async fn ask_about_tenants(
    call: &Call<'_>,
    export: &ExportName,
    request: ExportRequest,
) -> Result<Response, ApiError> {
    match export.request(call, request).await?.content {
        Some(Content::Tenants(schema::ExportedTenants { tenants, more })) => {
            let tenants = tenants.into_iter().map(describe_tenant).collect();
            Ok(response::json(
                StatusCode::OK,
                &ExportedTenants { tenants, more, groups: Vec::new() },
            ))
        }
        Some(Content::Groups(schema::TenantGroups { groups, more })) => {
            let groups = groups.into_iter().map(describe_group).collect();
            Ok(response::json(
                StatusCode::OK,
                &ExportedTenants { tenants: Vec::new(), more, groups },
            ))
        }
        Some(Content::Selected(_)) => Ok(response::empty(StatusCode::NO_CONTENT)),
        _ => Err(ApiError::InvalidReply),
    }
}

/// Offers an export the chunks that an earlier backup has of a tenant.
pub async fn offer(call: &Call<'_>, copy: &str, body: &Bytes) -> Result<Response, ApiError> {
    let reason = "the body is not the base of a tenant".to_owned();
    let base = ExportBase::decode(body.clone()).map_err(|_| ApiError::Refused { reason })?;
    let request = ExportRequest { base: Some(base), ..ExportRequest::default() };
    export_name(copy)?.request(call, request).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

pub async fn piece(call: &Call<'_>, copy: &str, piece: &str) -> Result<Response, ApiError> {
    let (piece, batch) = (number(piece)?, call.query.flag("batch")?);
    let request = ExportRequest { piece, batch, ..ExportRequest::default() };
    let reply = export_name(copy)?.request(call, request).await?;
    let pieces = match reply.content {
        Some(Content::Batch(batch)) => {
            let pieces = batch.pieces.into_iter().map(|piece| piece.content.and_then(describe));
            pieces.collect::<Option<Vec<_>>>().map(|batch| ExportPieces::Batch { batch })
        }
        content => content.and_then(describe).map(ExportPieces::One),
    };
    Ok(response::json(StatusCode::OK, &pieces.ok_or(ApiError::InvalidReply)?))
}

pub async fn download(call: &Call<'_>, copy: &str, piece: &str) -> Result<Response, ApiError> {
    let (export, piece) = (export_name(copy)?, number(piece)?);
    match requested_part(call)? {
        Some((offset, length)) => part_of_bytes(call, &export, piece, offset, length).await,
        None => bytes(call, &export, piece).await,
    }
}

/// All bytes of a chunk. The node sends them in parts.
async fn bytes(call: &Call<'_>, export: &ExportName, piece: u64) -> Result<Response, ApiError> {
    let request = ExportRequest { piece, ..ExportRequest::default() };
    let Some(Content::Chunk(chunk)) = export.request(call, request).await?.content else {
        return Err(ApiError::NotNow { reason: "this piece has no bytes".to_owned() });
    };
    if chunk.length > CHUNK_BYTES_MAX {
        return Err(ApiError::InvalidReply);
    }
    let share = call.app.budget.text(Owner::Admin, chunk.length).await?;
    let mut whole = BytesMut::with_capacity(chunk.length as usize);
    let read = move |offset| {
        let offset = Some(offset);
        export.request(call, ExportRequest { piece, offset, ..ExportRequest::default() })
    };
    let reads = stream::iter((0..chunk.length).step_by(REPLY_BYTES_MAX)).map(read);
    let mut replies = call.app.forward.window(export.shard, 2, PARTS_IN_FLIGHT_MAX).run(reads);
    while let Some(reply) = replies.next().await {
        let Some(Content::Bytes(part)) = reply?.content else { return Err(ApiError::InvalidReply) };
        whole.extend_from_slice(&part);
    }
    if whole.len() as u64 != chunk.length {
        return Err(ApiError::InvalidReply);
    }
    Ok(response::of(BYTES, share.attach(whole.freeze())))
}

/// The requested part of a chunk: offset and maximum length in bytes; `None` for the whole chunk.
fn requested_part(call: &Call<'_>) -> Result<Option<(u64, u64)>, ApiError> {
    match (call.query.number("offset")?, call.query.number("length")?) {
        (None, None) => Ok(None),
        (_, Some(0)) => Err(ApiError::BadParameter { field: "length", expected: "at least 1" }),
        (offset, length) => {
            let length =
                length.map_or(REPLY_BYTES_MAX as u64, |length| length.min(REPLY_BYTES_MAX as u64));
            Ok(Some((offset.unwrap_or(0), length)))
        }
    }
}

/// Bytes of a chunk, at most as many as the node sends at once.
async fn part_of_bytes(
    call: &Call<'_>,
    export: &ExportName,
    piece: u64,
    offset: u64,
    length: u64,
) -> Result<Response, ApiError> {
    let share = call.app.budget.text(Owner::Admin, length).await?;
    let request = ExportRequest { piece, offset: Some(offset), length, ..ExportRequest::default() };
    let Some(Content::Bytes(part)) = export.request(call, request).await?.content else {
        return Err(ApiError::InvalidReply);
    };
    Ok(response::of(BYTES, share.attach(part)))
}

fn export_name(name: &str) -> Result<ExportName, ApiError> {
    const NOT_ONE: ApiError =
        ApiError::BadParameter { field: "copy", expected: "one that was opened" };
    ExportName::parse(&path_argument(name)?).ok_or(NOT_ONE)
}

fn number(text: &str) -> Result<u64, ApiError> {
    const NOT_ONE: ApiError =
        ApiError::BadParameter { field: "piece", expected: "the number of a piece, from 0" };
    text.parse().map_err(|_| NOT_ONE)
}

/// The description of a piece; `None` if the node sent something else.
fn describe(content: Content) -> Option<ExportPiece> {
    match content {
        Content::Chunk(chunk) => Some(ExportPiece::Chunk {
            digest: hex::encode(&chunk.digest),
            bytes: chunk.length,
            is_slice: chunk.is_slice,
            outline: chunk.outline.map(|outline| hex::encode(&outline.encode_to_vec())),
            base64: (!chunk.bytes.is_empty()).then(|| BASE64_STANDARD.encode(&chunk.bytes)),
        }),
        Content::Unchanged(schema::UnchangedChunks { start, end }) => {
            Some(ExportPiece::Unchanged { start, end })
        }
        Content::Tenant(tenant) => Some(ExportPiece::Tenant(describe_tenant(tenant))),
        Content::End(_) => Some(ExportPiece::End(true)),
        Content::Batch(_)
        | Content::Bytes(_)
        | Content::Tenants(_)
        | Content::Groups(_)
        | Content::Selected(_) => None,
    }
}

fn describe_group(group: schema::TenantGroup) -> TenantGroup {
    let schema::TenantGroup { tenants, last, digest, expiry_clocks_ms } = group;
    TenantGroup { tenants, last, digest: hex::encode(&digest), expiry_clocks_ms }
}

fn describe_tenant(exported: schema::ExportedTenant) -> ExportedTenant {
    let totals = exported.totals.unwrap_or_default();
    ExportedTenant {
        tenant_id: exported.tenant,
        generation: exported.generation,
        scrolls: totals.scrolls,
        storage_bytes: totals.storage_bytes,
        phexts: totals.phexts,
        revision: totals.revision,
        last_write_ms: totals.last_write_ms,
        expiry_clock_ms: totals.expiry_clock_ms,
        expiry_changes: totals.expiry_changes,
    }
}

const COPY: Parameter = argument("copy", STRING, "The export, from the response that opened it.");
const PIECE_NUMBER: Parameter =
    argument("piece", NUMBER, "Number of the piece, from 0: the last one requested, or the next.");
const OFFSET: Parameter = query("offset", NUMBER, "Number of bytes to skip (default: 0).");
const LENGTH: Parameter =
    query("length", NUMBER, "Maximum bytes; with this or `offset`, at most 1 MiB.");
const SKIPPED: Parameter = query("offset", NUMBER, "Number of tenants to skip (default: 0).");
const LISTED: Parameter = query("limit", NUMBER, "Maximum tenants (default: a full page).");
const GROUPS: Parameter = query("groups", FLAG, "Summarize the tenants of a large export.");
const BATCH: Parameter = query("batch", FLAG, "Allow further pieces in the response.");
const SHARD: Parameter = query("shard", NUMBER, "The shard's id.");
const SLICES: Parameter = query("slices", FLAG, "Give slices to all large scrolls.");
const BINARY_DATA: &[Reply] =
    &[reply(200, &[("application/octet-stream", BINARY)], "The binary data.")];

pub const ABOUT: Description = Description::new(
    "Show cluster id, version and shards, for a backup",
    &[],
    &[json::<BackupInfo>(200, "The requested data.")],
);

pub const RECORDS: Description = Description::new(
    "Download tenants and the hashes of their keys, for a backup",
    records::PARAMETERS,
    BINARY_DATA,
);

pub const OPEN: Description = Description::new(
    "Open a consistent export of a shard",
    &[SHARD, SLICES],
    &[json::<ShardExport>(201, "The open export.")],
);

pub const CLOSE: Description =
    Description::new("Close an export", &[COPY], &[reply(204, &[], "Closed.")]);

pub const TENANTS: Description = Description::new(
    "List the tenants of an export with their totals",
    &[COPY, SKIPPED, LISTED, GROUPS],
    &[json::<ExportedTenants>(200, "The requested data.")],
);

pub const SELECT: Description = Description::new(
    "Limit an export to some tenants: a bit for each listed one, least significant bit first",
    &[COPY],
    &[reply(204, &[], "Stored.")],
)
.with_body(BINARY_BODY);

pub const OFFER: Description = Description::new(
    "Offer the chunks that an earlier backup has of a tenant, as an `ExportBase`",
    &[COPY],
    &[reply(204, &[], "Stored.")],
)
.with_body(BINARY_BODY);

pub const PIECE: Description = Description::new(
    "Describe a piece: a chunk, unchanged chunks, the tenant of these chunks, or the end",
    &[COPY, PIECE_NUMBER, BATCH],
    &[json::<ExportPieces>(200, "The requested data.")],
);

pub const DOWNLOAD: Description = Description::new(
    "Download a chunk, or a part of it",
    &[COPY, PIECE_NUMBER, OFFSET, LENGTH],
    BINARY_DATA,
);

#[cfg(test)]
mod tests;
