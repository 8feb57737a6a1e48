//! The endpoints for tenants in the vocabulary of `openapi.json`.

use crate::api::describe::{
    self, HttpMethod, Operation, Parameter, Reply, argument, json_body, operation, query, reply,
};
use crate::api::tenants::schemas::{
    ADDED, ADDED_KEY, CHANGES, KEYS, LOAD, NEW, NEW_KEY, REVOKED, STATE, STATS, TENANT, TENANTS,
};

const TAR: &str = r#"{"type":"string","format":"binary"}"#;
const ID: Parameter = argument("id", describe::STRING, "The tenant's id.");
const KEY_ID: Parameter = argument("key_id", describe::STRING, "The key's id.");
const PURGE: Parameter =
    query("purge", describe::FLAG, "Delete the tenant and all its data permanently.");
const SECONDS: Parameter = query(
    "seconds",
    r#"{"type":"integer","minimum":1,"maximum":30}"#,
    "Length of the measurement; 2 if absent.",
);
const JSON: &str = "application/json";
const SHOWN: &[Reply] = &[reply(200, &[(JSON, TENANT)], "The tenant.")];
const LISTED: &[Reply] = &[reply(200, &[(JSON, TENANTS)], "All tenants.")];
const TENANT_CREATED: &[Reply] = &[reply(201, &[(JSON, ADDED)], "The tenant and its key.")];
const ENABLED: &[Reply] = &[reply(200, &[(JSON, STATE)], "Enabled.")];
const STORED: &[Reply] = &[reply(200, &[(JSON, STATS)], "Storage and calls.")];
const RATES: &[Reply] = &[reply(200, &[(JSON, LOAD)], "The active tenants, loudest first.")];
const KEY_LIST: &[Reply] = &[reply(200, &[(JSON, KEYS)], "The keys, without their secrets.")];
const KEY_CREATED: &[Reply] =
    &[reply(201, &[(JSON, ADDED_KEY)], "The key, which is shown only once.")];
const KEY_REVOKED: &[Reply] = &[reply(200, &[(JSON, REVOKED)], "The key is revoked.")];
const REMOVED: &[Reply] = &[
    reply(200, &[(JSON, STATE)], "Disabled, or deleted with `purge`."),
    reply(202, &[(JSON, STATE)], "The deletion continues in the background."),
];
const ARCHIVE: &[Reply] = &[reply(200, &[("application/x-tar", TAR)], "All data, as a tar.")];

pub static OPERATIONS: &[Operation] = &[
    operation(HttpMethod::Get, "admin/tenants", "List all tenants", &[], LISTED),
    operation(HttpMethod::Get, "admin/load", "Measure the load of tenants", &[SECONDS], RATES),
    operation(
        HttpMethod::Post,
        "admin/tenants/add",
        "Create a tenant and a key",
        &[],
        TENANT_CREATED,
    )
    .with_body(json_body(NEW)),
    operation(HttpMethod::Get, "admin/tenants/{id}", "Show a tenant", &[ID], SHOWN),
    operation(HttpMethod::Patch, "admin/tenants/{id}", "Change the given fields", &[ID], SHOWN)
        .with_body(json_body(CHANGES)),
    operation(
        HttpMethod::Delete,
        "admin/tenants/{id}",
        "Disable a tenant, or delete it permanently",
        &[ID, PURGE],
        REMOVED,
    ),
    operation(HttpMethod::Post, "admin/tenants/{id}/restore", "Enable a tenant", &[ID], ENABLED),
    operation(
        HttpMethod::Get,
        "admin/tenants/{id}/stats",
        "Show the storage and calls of a tenant",
        &[ID],
        STORED,
    ),
    operation(
        HttpMethod::Get,
        "admin/tenants/{id}/keys",
        "List the keys of a tenant",
        &[ID],
        KEY_LIST,
    ),
    operation(
        HttpMethod::Post,
        "admin/tenants/{id}/keys",
        "Create another key",
        &[ID],
        KEY_CREATED,
    )
    .with_body(json_body(NEW_KEY)),
    operation(
        HttpMethod::Delete,
        "admin/tenants/{id}/keys/{key_id}",
        "Revoke a key",
        &[ID, KEY_ID],
        KEY_REVOKED,
    ),
    operation(
        HttpMethod::Get,
        "admin/tenants/{id}/archive",
        "Download all data of a tenant",
        &[ID],
        ARCHIVE,
    ),
];
