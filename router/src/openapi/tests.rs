//! The description covers every endpoint and method of the router, and nothing else.

use std::collections::BTreeSet;

use http::Method;

use super::*;
use crate::core::scrolls::steps::Transfer;
use crate::front::admin::tenants::restore;
use crate::routes::Route;

/// Every endpoint. Add a new one here and in [`template`], which does not compile without it.
const ALL: &[Route<'static>] = &[
    Route::Health(health::Endpoint::Summary),
    Route::Health(health::Endpoint::Live),
    Route::Health(health::Endpoint::Ready),
    Route::Health(health::Endpoint::Serving),
    Route::Sq(sq::Endpoint::Version),
    Route::Sq(sq::Endpoint::Load),
    Route::Sq(sq::Endpoint::Select),
    Route::Sq(sq::Endpoint::Insert),
    Route::Sq(sq::Endpoint::Update),
    Route::Sq(sq::Endpoint::Delete),
    Route::Sq(sq::Endpoint::Where),
    Route::Whole(whole::Endpoint::Get),
    Route::Whole(whole::Endpoint::Toc),
    Route::Whole(whole::Endpoint::Checksum),
    Route::Whole(whole::Endpoint::Status),
    Route::Whole(whole::Endpoint::JsonExport),
    Route::Whole(whole::Endpoint::Delta),
    Route::Whole(whole::Endpoint::Query),
    Route::Whole(whole::Endpoint::Seed),
    Route::Whole(whole::Endpoint::Fetch),
    Route::Rest(rest::Endpoint::Read, "x"),
    Route::Rest(rest::Endpoint::Write, "x"),
    Route::Rest(rest::Endpoint::List, "x"),
    Route::Rest(rest::Endpoint::List, ""),
    Route::Rest(rest::Endpoint::Delete, "x"),
    Route::Rest(rest::Endpoint::History, "x"),
    Route::Rest(rest::Endpoint::Restore, "x"),
    Route::Rest(rest::Endpoint::Touch, "x"),
    Route::Rest(rest::Endpoint::Files, "x"),
    Route::Rest(rest::Endpoint::Uploads, "x"),
    Route::Rest(rest::Endpoint::Parts, "x"),
    Route::Rest(rest::Endpoint::Diff, "x"),
    Route::Rest(rest::Endpoint::Diff, ""),
    Route::Transfer(Transfer::Move),
    Route::Transfer(Transfer::Copy),
    Route::Batch,
    Route::Phexts,
    Route::Identity,
    Route::Usage,
    Route::Operations,
    Route::Operation("x"),
    Route::Search,
    Route::Watch,
    Route::Markdown,
    Route::Permissions,
    Route::Admin(admin::Endpoint::Cluster),
    Route::Admin(admin::Endpoint::Plan),
    Route::Admin(admin::Endpoint::MoveTenant("x")),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::Drain("x"))),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::Undrain("x"))),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::Remove("x"))),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::Transfer("x"))),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::FinishUpgrade)),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::Recover)),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::Token)),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::RevokeCertificate("x"))),
    Route::Admin(admin::Endpoint::Lifecycle(lifecycle::Endpoint::RevokeTokens)),
    Route::Admin(admin::Endpoint::AdminKeys),
    Route::Admin(admin::Endpoint::AdminKey("x")),
    Route::Admin(admin::Endpoint::Metrics),
    Route::Admin(admin::Endpoint::Tenants),
    Route::Admin(admin::Endpoint::Load),
    Route::Admin(admin::Endpoint::Overview),
    Route::Admin(admin::Endpoint::Usage),
    Route::Admin(admin::Endpoint::AddTenant),
    Route::Admin(admin::Endpoint::Tenant("x")),
    Route::Admin(admin::Endpoint::RestoreTenant("x")),
    Route::Admin(admin::Endpoint::TenantStats("x")),
    Route::Admin(admin::Endpoint::Loss("x")),
    Route::Admin(admin::Endpoint::Keys("x")),
    Route::Admin(admin::Endpoint::Key("x", "x")),
    Route::Admin(admin::Endpoint::Archive("x")),
    Route::Admin(admin::Endpoint::Verify),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::About)),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Records)),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Result)),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Open)),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Close("x"))),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Tenants("x"))),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Base("x"))),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Piece("x", "x"))),
    Route::Admin(admin::Endpoint::Backup(backup::Endpoint::Bytes("x", "x"))),
    Route::Admin(admin::Endpoint::Restore(restore::Endpoint::List)),
    Route::Admin(admin::Endpoint::Restore(restore::Endpoint::Begin)),
    Route::Admin(admin::Endpoint::Restore(restore::Endpoint::Scrolls("x"))),
    Route::Admin(admin::Endpoint::Restore(restore::Endpoint::Slices("x"))),
    Route::Admin(admin::Endpoint::Restore(restore::Endpoint::Finish("x"))),
    Route::Admin(admin::Endpoint::Restore(restore::Endpoint::InPlace("x"))),
    Route::Reload,
    Route::OpenApi,
];

/// The path of an endpoint as in its table; `None` if it is not described.
fn template(target: &Route<'_>) -> Option<&'static str> {
    Some(match target {
        Route::Health(endpoint) => match endpoint {
            health::Endpoint::Summary => "/health",
            health::Endpoint::Live => "/health/live",
            health::Endpoint::Ready => "/health/ready",
            health::Endpoint::Serving => "/health/serving",
        },
        Route::Sq(endpoint) => match endpoint {
            sq::Endpoint::Version => "version",
            sq::Endpoint::Load => "load",
            sq::Endpoint::Select => "select",
            sq::Endpoint::Insert => "insert",
            sq::Endpoint::Update => "update",
            sq::Endpoint::Delete => "delete",
            sq::Endpoint::Where => "where",
        },
        Route::Whole(endpoint) => match endpoint {
            whole::Endpoint::Get => "get",
            whole::Endpoint::Toc => "toc",
            whole::Endpoint::Checksum => "checksum",
            whole::Endpoint::Status => "status",
            whole::Endpoint::JsonExport => "json-export",
            whole::Endpoint::Delta => "delta",
            whole::Endpoint::Query => "query",
            whole::Endpoint::Seed => "seed",
            whole::Endpoint::Fetch => "fetch",
        },
        Route::Rest(endpoint, argument) => match endpoint {
            rest::Endpoint::Read => "read/{c}",
            rest::Endpoint::Write => "write/{c}",
            rest::Endpoint::List if argument.is_empty() => "list",
            rest::Endpoint::List => "list/{prefix}",
            rest::Endpoint::Delete => "delete/{c}",
            rest::Endpoint::History => "history/{c}",
            rest::Endpoint::Restore => "restore/{c}",
            rest::Endpoint::Touch => "touch/{c}",
            rest::Endpoint::Files => "files/{c}",
            rest::Endpoint::Uploads => "uploads/{c}",
            rest::Endpoint::Parts => "parts/{c}",
            rest::Endpoint::Diff if argument.is_empty() => "diff",
            rest::Endpoint::Diff => "diff/{prefix}",
        },
        Route::Transfer(Transfer::Move) => "move",
        Route::Transfer(Transfer::Copy) => "copy",
        Route::Batch => "batch",
        Route::Phexts => "phexts",
        Route::Identity => "identity",
        Route::Usage => "usage",
        Route::Operations => "operations",
        Route::Operation(_) => "operations/{id}",
        Route::Search => "search",
        Route::Watch => "watch",
        Route::Markdown => "markdown",
        Route::Permissions => "permissions",
        Route::Admin(endpoint) => admin_template(endpoint),
        Route::Reload => "reload",
        Route::OpenApi => "openapi.json",
        // MCP describes itself, by `tools/list`.
        Route::Mcp | Route::WellKnown | Route::Explorer(_) | Route::Nothing => return None,
    })
}

/// The path of an admin endpoint as in its table.
fn admin_template(endpoint: &admin::Endpoint<'_>) -> &'static str {
    match endpoint {
        admin::Endpoint::Cluster => "admin/cluster",
        admin::Endpoint::Plan => "admin/cluster/plan",
        admin::Endpoint::MoveTenant(_) => "admin/tenants/{id}/move",
        admin::Endpoint::Lifecycle(endpoint) => match endpoint {
            lifecycle::Endpoint::Drain(_) => "admin/cluster/nodes/{id}/drain",
            lifecycle::Endpoint::Undrain(_) => "admin/cluster/nodes/{id}/undrain",
            lifecycle::Endpoint::Remove(_) => "admin/cluster/nodes/{id}/remove",
            lifecycle::Endpoint::Transfer(_) => "admin/cluster/shards/{id}/transfer",
            lifecycle::Endpoint::FinishUpgrade => "admin/cluster/upgrade/finish",
            lifecycle::Endpoint::Recover => "admin/cluster/recover",
            lifecycle::Endpoint::Token => "admin/cluster/tokens",
            lifecycle::Endpoint::RevokeTokens => "admin/cluster/tokens/revoke",
            lifecycle::Endpoint::RevokeCertificate(_) => "admin/cluster/certificates/{id}/revoke",
        },
        admin::Endpoint::AdminKeys => "admin/keys",
        admin::Endpoint::AdminKey(_) => "admin/keys/{key_id}",
        admin::Endpoint::Metrics => "metrics",
        admin::Endpoint::Tenants => "admin/tenants",
        admin::Endpoint::Load => "admin/load",
        admin::Endpoint::Overview => "admin/overview",
        admin::Endpoint::Usage => "admin/usage",
        admin::Endpoint::AddTenant => "admin/tenants/add",
        admin::Endpoint::Tenant(_) => "admin/tenants/{id}",
        admin::Endpoint::RestoreTenant(_) => "admin/tenants/{id}/restore",
        admin::Endpoint::Loss(_) => "admin/tenants/{id}/loss",
        admin::Endpoint::TenantStats(_) => "admin/tenants/{id}/stats",
        admin::Endpoint::Keys(_) => "admin/tenants/{id}/keys",
        admin::Endpoint::Key(..) => "admin/tenants/{id}/keys/{key_id}",
        admin::Endpoint::Verify => "admin/cluster/verify",
        admin::Endpoint::Archive(_) => "admin/tenants/{id}/archive",
        admin::Endpoint::Backup(endpoint) => match endpoint {
            backup::Endpoint::About => "admin/backup",
            backup::Endpoint::Records => "admin/backup/records",
            backup::Endpoint::Result => "admin/backup/result",
            backup::Endpoint::Open => "admin/backup/copies",
            backup::Endpoint::Close(_) => "admin/backup/copies/{copy}",
            backup::Endpoint::Tenants(_) => "admin/backup/copies/{copy}/tenants",
            backup::Endpoint::Base(_) => "admin/backup/copies/{copy}/bases",
            backup::Endpoint::Piece(..) => "admin/backup/copies/{copy}/{piece}",
            backup::Endpoint::Bytes(..) => "admin/backup/copies/{copy}/{piece}/bytes",
        },
        admin::Endpoint::Restore(endpoint) => match endpoint {
            restore::Endpoint::List => "admin/restore",
            restore::Endpoint::Begin => "admin/restore/tenants",
            restore::Endpoint::Scrolls(_) => "admin/restore/tenants/{id}/scrolls",
            restore::Endpoint::Slices(_) => "admin/restore/tenants/{id}/slices",
            restore::Endpoint::Finish(_) => "admin/restore/tenants/{id}/finish",
            restore::Endpoint::InPlace(_) => "admin/restore/tenants/{id}/in-place",
        },
    }
}

/// A path that matches an operation.
fn sample(operation: &Operation) -> String {
    let whole = path(operation);
    let segments = whole.split('/').map(|part| if part.starts_with('{') { "x" } else { part });
    segments.collect::<Vec<_>>().join("/")
}

#[test]
fn the_description_covers_exactly_the_routes() {
    let mut described = BTreeSet::new();
    for operation in operations() {
        let path = sample(operation);
        let target = Route::find(&path);
        assert!(ALL.contains(&target), "{path} leads to {target:?}");
        assert_eq!(template(&target), Some(operation.path), "{path}");
        let method: Method = verb(operation).parse().unwrap();
        assert!(target.usage(&method).is_ok(), "{method} {path}");
        let new = described.insert((operation.path, method.to_string()));
        assert!(new, "{method} {path} twice");
    }
    let methods = [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
    for target in ALL {
        for method in methods.iter().filter(|method| target.usage(method).is_ok()) {
            let name = (template(target).unwrap(), method.to_string());
            assert!(described.contains(&name), "{name:?} is not described");
        }
    }
}

#[test]
fn path_arguments_are_described_and_schemas_are_valid() {
    for operation in operations() {
        let given: Vec<_> = operation
            .path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
            .collect();
        let told = operation.parameters.iter().filter(|p| p.place == ParameterLocation::Path);
        assert_eq!(told.map(|p| p.name).collect::<Vec<_>>(), given, "{}", operation.path);
        let bodies = operation.body.iter().map(|body| body.schema);
        let answers = operation.answers.iter().flat_map(|reply| reply.content).map(|(_, s)| *s);
        let parameters = operation.parameters.iter().map(|parameter| parameter.schema);
        for text in bodies.chain(answers).chain(parameters) {
            assert!(serde_json::from_str::<RefOr<Schema>>(text).is_ok(), "{text}");
        }
    }
}

/// Operations whose JSON has no type: its members depend on the request, or it is recursive.
const UNTYPED: [&str; 3] = ["toc", "markdown", "openapi.json"];

#[test]
fn schemas_of_json_are_derived_and_complete() {
    let mut schemas = COMPONENTS.map(|component| component.definition()).to_vec();
    for operation in operations() {
        let replies = operation.answers.iter();
        let written = replies.clone().flat_map(|reply| reply.content).map(|(name, _)| *name);
        let mut written = written.chain(operation.body.map(|body| body.content_type));
        let is_derived = written.all(|content_type| content_type != "application/json");
        assert!(is_derived || UNTYPED.contains(&operation.path), "{}", operation.path);
        let all = replies.filter_map(|reply| reply.json).chain(operation.json_body);
        schemas.extend(all.map(|json| json.usage()));
    }
    for schema in schemas {
        assert!(serde_json::from_value::<RefOr<Schema>>(schema.clone()).is_ok(), "{schema}");
        for reference in schema.to_string().split("#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap();
            assert!(COMPONENTS.iter().any(|component| component.name() == name), "{name}");
        }
    }
}

#[test]
fn the_document_is_openapi_3_1() {
    let document: serde_json::Value = serde_json::from_slice(&DOCUMENT).unwrap();
    assert_eq!(document["openapi"], "3.1.0");
    assert!(document["paths"]["/api/v2/select"]["get"]["responses"]["200"].is_object());
    assert_eq!(document["paths"]["/health"]["get"]["security"], serde_json::json!([{}]));
}

#[test]
fn transfers_describe_their_hash() {
    let document: serde_json::Value = serde_json::from_slice(&DOCUMENT).unwrap();
    for (method, path, has_hash) in [
        ("put", "write/{c}", true),
        ("post", "batch", true),
        ("get", "read/{c}", true),
        ("get", "files/{c}", true),
        ("put", "uploads/{c}", false),
        ("get", "watch", false),
    ] {
        let described = &document["paths"][format!("{BASE}{path}")][method];
        let parameters = described["parameters"].as_array().unwrap();
        assert_eq!(parameters.iter().any(|it| it["name"] == HASH.name), has_hash, "{path}");
        let header = &described["responses"]["200"]["headers"][HASH.name];
        assert_eq!(header["schema"]["type"] == "string", has_hash, "{path}");
    }
}
