//! Describes the endpoints below `admin/restore` for `openapi.json`.

use ranch_api::admin::{
    BeginRestoreResponse, ExistingTenants, ExpectedTotals, FinishRestoreResponse, RestoredChunk,
};

use crate::core::describe::{
    self, BINARY, Body, HttpMethod, Operation, Parameter, Reply, argument, json, operation, query,
    reply,
};

const ID: Parameter = argument("id", describe::STRING, "The tenant's id.");
const SHARED: Parameter =
    query("shared_paths", describe::FLAG, "Whether the backup is older than exact paths.");
const BACKUP: Parameter = query("backup", describe::STRING, "The digest of the backup, in hex.");
const UPLOAD: Parameter =
    query("upload", describe::STRING, "BLAKE3 of the scroll's phext, a zero and its coordinate.");
const SIZE: Parameter = query("size", describe::NUMBER, "Bytes of the whole scroll.");
const OFFSET: Parameter = query("offset", describe::NUMBER, "Position of the slice in the scroll.");
const STORED: &[Reply] = &[reply(204, &[], "Stored.")];
const RECORDED: &[Reply] = &[reply(204, &[], "Recorded.")];
const BINARY_BODY: Body =
    Body { content_type: "application/octet-stream", schema: BINARY, required: true };
const STARTED: &[Reply] = &[json::<BeginRestoreResponse>(201, "Started.")];

pub static OPERATIONS: &[Operation] = &[
    operation(
        HttpMethod::Get,
        "admin/restore",
        "List tenants, the backups they come from, and whether they are complete",
        &[],
        &[json::<ExistingTenants>(200, "The current state.")],
    ),
    operation(
        HttpMethod::Post,
        "admin/restore/tenants",
        "Start to restore a tenant with its keys",
        &[],
        STARTED,
    )
    .with_body(BINARY_BODY),
    operation(
        HttpMethod::Post,
        "admin/restore/tenants/{id}/scrolls",
        "Upload a chunk of a backup",
        &[ID, SHARED],
        &[json::<RestoredChunk>(200, "The current state.")],
    )
    .with_body(BINARY_BODY),
    operation(
        HttpMethod::Post,
        "admin/restore/tenants/{id}/slices",
        "Upload the contents of a slice, before the chunk with its scroll",
        &[ID, UPLOAD, SIZE, OFFSET],
        STORED,
    )
    .with_body(BINARY_BODY),
    operation(
        HttpMethod::Post,
        "admin/restore/tenants/{id}/finish",
        "Enable a restored tenant if it is complete",
        &[ID],
        &[json::<FinishRestoreResponse>(200, "The current state.")],
    )
    .with_json::<ExpectedTotals>(),
    operation(
        HttpMethod::Post,
        "admin/restore/tenants/{id}/in-place",
        "Record that a restore in place begins",
        &[ID, BACKUP],
        RECORDED,
    ),
    operation(
        HttpMethod::Delete,
        "admin/restore/tenants/{id}/in-place",
        "Record that a restore in place has ended",
        &[ID],
        RECORDED,
    ),
];
