//! Nothing stays outside: each route and each kind of command is generated, or listed here with a
//! reason.

use std::collections::BTreeSet;

use ranch_memory_shards::applied;
use ranch_model::Coverage;
use serde_json::Value;

/// Reasons, each with the routes to which it applies. A final `*` stands for any rest.
const ROUTES_NOT_GENERATED: &[(&str, &[&str])] = &[
    (
        "reads no scrolls",
        &[
            "GET /health*",
            "GET version",
            "GET openapi.json",
            "GET load",
            "POST where",
            "POST markdown",
            "GET permissions",
            "GET identity",
            "GET authors",
            "GET routers",
            "GET key-proof",
        ],
    ),
    (
        "another method of a generated route",
        &[
            "GET insert",
            "GET update",
            "GET delete",
            "POST delete",
            "POST write/{}",
            "GET delta",
            "POST query",
            "POST search",
            "GET fetch",
        ],
    ),
    (
        "reports on the cluster or on its records",
        &[
            "GET metrics",
            "GET admin/load",
            "GET admin/overview",
            "GET admin/usage",
            "GET admin/tenants",
            "GET admin/tenants/{}",
            "GET admin/tenants/{}/keys",
        ],
    ),
    (
        "operates the cluster: `sim` and `tests/lifecycle`",
        &[
            "GET admin/cluster*",
            "POST admin/cluster/*",
            "PATCH admin/cluster",
            "* admin/tenants/{}/move",
        ],
    ),
    (
        "ends or replaces a tenant, or copies its data: `sim` and `tests/backup`",
        &[
            "* admin/backup*",
            "* admin/restore*",
            "DELETE admin/tenants/{}",
            "DELETE admin/tenants/{}/loss",
            "POST admin/tenants/{}/restore",
            "* admin/tenants/{}/archive",
        ],
    ),
    ("changes no tenant but through the tenants file: `router/tests/http`", &["POST reload"]),
    ("concerns another client's request: `sim` and `router/tests/http`", &["* operations*"]),
    ("applies like `move`: `router/tests/http/moves.rs`", &["POST moves"]),
    ("needs all forms of links: `router/tests/http/links.rs`", &["GET backlinks"]),
    ("manages the keys of administrators: `tests/api`", &["* admin/keys*"]),
    ("changes no tenant: `router/tests/http`", &["* admin/secrets*", "* admin/notifications*"]),
];

const COMMANDS_NOT_GENERATED: &[(&str, &[&str])] = &[
    ("only a node proposes it: `sim`", &["shard Calls", "shard PrepareChanges"]),
    (
        "changes members, versions or placement: `sim` and `tests/lifecycle`",
        &[
            "meta Bootstrap",
            "meta Join",
            "meta ShardInitialized",
            "meta DrainNode",
            "meta PlanShards",
            "meta StartMove",
            "meta EndMove",
            "meta RemoveNode",
            "meta ForgetNode",
            "meta MarkNodeLost",
            "meta AddToken",
            "meta RevokeTokens",
            "meta ReadmitNode",
            "meta RevokeCertificate",
            "meta RaiseVersion",
            "meta MoveTenant",
            "meta CancelTenantMove",
            "meta AdvanceTenantMove",
            "meta ChangeCluster",
            "meta FinishGrowth",
            "meta SetLoads",
            "meta SetHomeZones",
            "shard MoveStep",
        ],
    ),
    (
        "ends or replaces a tenant: `sim`, `tests/backup` and `tests/failover`",
        &[
            "meta PurgeTenant",
            "meta TenantPurged",
            "meta RestoreTenant",
            "meta FinishRestore",
            "meta BackupResult",
            "meta ChangeRepository",
            "meta Recover",
            "meta Reconcile",
            "meta ClearLoss",
            "shard Purge",
            "shard SkipRevisions",
        ],
    ),
    (
        "belongs to the tenants file: `router/tests/http`",
        &["meta SetTenant", "meta PutFileEntries", "meta MarkFileKey"],
    ),
    ("has its own model: `router/tests/http/access_model.rs`", &["meta ReplaceKey"]),
    ("changes no tenant: `router/tests/http`", &["meta SetSecret"]),
    ("ends another client's request: `sim` and `router/tests/http`", &["shard Cancel"]),
    ("needs a service for embeddings: `tests/cli/meaning.rs`", &["shard Vectors"]),
    ("issues tokens of OAuth: `router/tests/http`", &["meta AddGrant", "meta RenewGrant"]),
];

pub fn check_routes(description: &Value, coverage: &Coverage) {
    let mut routes = Vec::new();
    for (path, operations) in description["paths"].as_object().unwrap() {
        let parts = path.strip_prefix("/api/v2/").unwrap_or(path).split('/');
        let parts: Vec<_> = parts.map(|it| if it.starts_with('{') { "{}" } else { it }).collect();
        let methods = operations.as_object().unwrap().keys();
        routes
            .extend(methods.map(|method| format!("{} {}", method.to_uppercase(), parts.join("/"))));
    }
    let generated = coverage.routes.iter().map(|(method, route)| format!("{method} {route}"));
    check(&routes, &generated.collect(), ROUTES_NOT_GENERATED);
}

/// Checks the commands that this process has applied.
pub fn check_commands() {
    let shard = include_str!("../../../../../proto/schema/shard.proto");
    let families = [
        ("shard", include_str!("../../../../../proto/src/command.rs"), "pub enum CommandKind"),
        ("shard", shard.split_once("message GeneratedKind {").unwrap().1, "oneof kind"),
        ("op", shard.split_once("message Op {").unwrap().1, "enum Kind"),
        ("range", include_str!("../../../../../proto/schema/range.proto"), "enum Kind"),
        (
            "meta",
            include_str!("../../../../../proto/schema/meta.proto")
                .split_once("message MetaCommand {")
                .unwrap()
                .1,
            "oneof action",
        ),
    ];
    let mut kinds = Vec::new();
    for (family, source, start) in families {
        let lines = source.split_once(start).unwrap().1.lines().skip(1).map(str::trim);
        let lines = lines
            .take_while(|line| *line != "}")
            .filter(|it| !it.is_empty() && !it.starts_with("//"));
        kinds.extend(lines.map(|line| format!("{family} {}", variant_name(line))));
    }
    kinds.retain(|kind| !kind.ends_with(" Unspecified") && kind != "shard Generated");
    check(&kinds, &applied::kinds(), COMMANDS_NOT_GENERATED);
}

/// The name that a line of an enum in Rust, or of an enum or oneof in protobuf, has in Rust.
fn variant_name(line: &str) -> String {
    let Some((declared, _)) = line.split_once(" = ") else {
        return line.chars().take_while(|it| it.is_alphabetic()).collect();
    };
    let words = declared.rsplit(' ').next().unwrap().split('_');
    words.flat_map(|word| [word[..1].to_uppercase(), word[1..].to_lowercase()]).collect()
}

fn check(all: &[String], generated: &BTreeSet<String>, reasons: &[(&str, &[&str])]) {
    let covers = |entry: &str, item: &str| {
        let (entry, item) = match entry.strip_prefix("* ") {
            Some(path) => (path, item.split_once(' ').unwrap().1),
            None => (entry, item),
        };
        entry.strip_suffix('*').map_or(entry == item, |start| item.starts_with(start))
    };
    let entries = || reasons.iter().flat_map(|(_, entries)| entries.iter());
    let others: Vec<_> = all.iter().filter(|item| !generated.contains(*item)).collect();
    let outside: Vec<_> =
        others.iter().filter(|item| !entries().any(|it| covers(it, item))).collect();
    assert!(outside.is_empty(), "generate {outside:?}, or list them in {}", file!());
    let stale: Vec<_> =
        entries().filter(|it| !others.iter().any(|item| covers(it, item))).collect();
    assert!(
        stale.is_empty(),
        "{stale:?} are generated or do not exist; remove them from {}",
        file!()
    );
}
