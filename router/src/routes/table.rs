//! The route table: every path that a router serves.
//!
//! ```text
//! ["/prefix/"] { field: value, … }     a section, and the fields that its routes share
//! inputs Kind { name, … }              what its handlers may use; see `handler.rs`
//! path [field, …]                      the remaining fields of `Route`, as columns
//! "a/{pattern}" [value, …]             a route
//!     METHOD|… Effect DESCRIPTION => handler;     each of its endpoints
//! ```
//!
//! An admin endpoint also has `[Metadata, Body]`. A handler is an expression that returns a future,
//! and its description is defined next to its function. `inline Name` saves the allocation of that
//! future, but enlarges the future of every request.

use std::future::ready;

use futures_util::FutureExt;
use futures_util::future::ok;
use ranch_proto::backup::{BASE_BYTES_MAX, CHUNK_BYTES_MAX, SLICE_BYTES_MAX};
use ranch_proto::schema::CallMethod::{
    Batch, Checksum, Delete, Delta, Fetch, Get, History, Insert, JsonExport, List, Load, Mcp,
    Phexts, Query, Read, Restore, Search, Seed, Select, Status, Toc, Unspecified, Update, Version,
    Watch, Where, Write,
};

use super::Audience::{
    Administrators, Agents, AnyKey, Browsers, Everyone, KeyHolders, Local, Monitors, Oauth,
    OptionalKey, Supervisors, Tenants,
};
use super::Compression::{Gzip, Never};
use super::Dialect::{Json, JsonWith, Sq, Strict, Text};
use super::Memory::{Always, ByHandler, With, Zero};
use super::OauthUser::{Clients, NewClients, People};
use super::Preconditions::{Handled, Rejected};
use super::Upgrade::{Serves, Waits};
use super::handler::Body::{self, Ignored, UpTo};
use super::handler::Metadata::{Current, Stale};
use super::{Dialect, Effect, Endpoint, Route, handler, syntax};
use crate::describe::UNLISTED;
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES as PAGE;
use crate::forwarding::request::body::BodyLimit;
use crate::forwarding::request::params::path_argument;
use crate::front::admin::backup::{self, last, schedules};
use crate::front::admin::growth::{plan, settings, tenant_move};
use crate::front::admin::lifecycle::{self, certificate, recover, token, upgrade};
use crate::front::admin::tenants::restore::{self, in_place, slices};
use crate::front::admin::tenants::{
    self, add, archive, change, child_keys, keys, load, loss, show,
};
use crate::front::admin::{
    self, admin_keys, health, metrics, notifications, overview, reload, secrets, verify,
};
use crate::front::explorer::{backlinks, markdown, permissions};
use crate::front::rest::{
    self, address, batch, diff, files, history, identity, list, operations, parts, phexts, ranges,
    search, touch, uploads, usage, watch,
};
use crate::front::sq::{self, coordinate_for_text, whole};
use crate::front::{logins, mcp};
use crate::metrics::RouteLabel::{self, Admin, Call, Files, Health, Metrics, Parts, Uploads};
use crate::notes::steps::Transfer;
use crate::openapi;

const OTHER: RouteLabel = Call(Unspecified);
const STRICT_DELETE: Dialect = JsonWith(&["recursive"]);
const STRICT_LIST: Dialect = JsonWith(&["at", "deleted", "group"]);

/// The usual limit for an admin request's body.
const SMALL: Body = UpTo(BodyLimit::plain(64 << 10));
/// Enough for a tenant with thousands of keys.
const RECORDS: Body = UpTo(BodyLimit { bytes: 4 << 20, memory: |length| 4 * length });
/// A backup chunk. Its decoded scrolls refer to its bytes.
const CHUNK: Body = UpTo(BodyLimit {
    bytes: CHUNK_BYTES_MAX,
    memory: |length| length + (4 * length).min(16 << 20),
});
const SLICE: Body = UpTo(BodyLimit::plain(SLICE_BYTES_MAX as u64));
const BASE: Body = UpTo(BodyLimit::plain(BASE_BYTES_MAX as u64));

syntax::routes! {
    // Single scrolls, with the address in the query, as in SQ.
    ["/api/v2/"] { audience: Tenants, compression: Gzip, upgrade: Waits }
    inputs Tenant { call, caller, body, .. }
    path                [label,         dialect, preconditions, memory]
    "select"            [Call(Select),  Sq,      Rejected,      With("at", PAGE)]
        GET|HEAD Reads  sq::SELECT  => sq::select(call, caller), inline Select;
    "insert"            [Call(Insert),  Sq,      Handled,       Zero]
        GET|POST Writes sq::INSERT  => sq::insert(call, caller, body), inline Insert;
    "update"            [Call(Update),  Sq,      Handled,       Zero]
        GET|POST Writes sq::UPDATE  => sq::update(call, caller, body), inline Update;
    "delete"            [Call(Delete),  Sq,      Handled,       Zero]
        GET|POST|DELETE Writes sq::DELETE => sq::delete(call, caller), inline SqDelete;
    "version"           [Call(Version), Sq,      Rejected,      Zero]
        GET|HEAD Reads  sq::VERSION => ok(sq::version(call));
    "load"              [Call(Load),    Sq,      Rejected,      Zero]
        GET|HEAD Reads  sq::LOAD    => ready(sq::load(call));
    "where"             [Call(Where),   Sq,      Rejected,      Zero]
        POST     Reads  sq::WHERE   => coordinate_for_text::respond(call, caller, body);

    // Single scrolls, with the address in the path.
    ["/api/v2/"] { audience: Tenants, compression: Gzip, upgrade: Waits }
    inputs Tenant { call, caller, notes, body, arguments: [c, _], .. }
    path                [label,         dialect,             preconditions, memory]
    "read/{*c}"         [Call(Read),    JsonWith(&["at"]),   Handled,       With("at", PAGE)]
        GET|HEAD Reads  rest::READ       => rest::read(call, caller, c), inline Read;
    "write/{*c}"        [Call(Write),   Text,                Handled,       Zero]
        POST|PUT Writes rest::WRITE      => rest::write(call, caller, c, body), inline Write;
    "delete/{*c}"       [Call(Delete),  STRICT_DELETE,       Handled,       Zero]
        DELETE   Writes rest::DELETE     => rest::delete(call, caller, c), inline Delete;
    "restore/{*c}"      [Call(Restore), Strict,              Handled,       Always(PAGE)]
        POST     Writes rest::RESTORE    => rest::restore(call, caller, notes, c);
    "history/{*c}"      [Call(History), Strict,              Rejected,      Always(PAGE / 8)]
        GET|HEAD Reads  history::LIST    => history::history(call, caller, address(call, c)?);
        DELETE   Writes ranges::ERASE    => ranges::erase_history(call, caller, c);
    "touch/{*c}"        [Call(Write),   Strict,              Handled,       Zero]
        POST     Writes touch::TOUCH     => touch::respond(call, caller, address(call, c)?);
    "files/{*c}"        [Files,         Strict,              Handled,       ByHandler]
        GET|HEAD Reads  files::DOWNLOAD  => files::download(call, caller, &address(call, c)?);
        PUT      Writes files::STORE
            => files::store(call, caller, notes, address(call, c)?, body);
    "uploads/{*c}"      [Uploads,       Strict,              Rejected,      With("from", PAGE)]
        GET|HEAD Reads  uploads::SHOW    => uploads::show(call, caller, notes, &address(call, c)?);
        PUT      Writes uploads::ADD
            => uploads::put(call, caller, notes, &address(call, c)?, body);
        DELETE   Writes uploads::ABANDON => uploads::abandon(call, caller, &address(call, c)?);
    "parts/{*c}"        [Parts,         Strict,              Rejected,      Always(PAGE)]
        GET|HEAD Reads  parts::LIST      => parts::respond(call, caller, address(call, c)?);

    // Many scrolls.
    ["/api/v2/"] { audience: Tenants, compression: Gzip, upgrade: Waits }
    inputs Tenant { call, caller, notes, body, arguments: [prefix, _], .. }
    path                [label,        dialect,     preconditions, memory]
    "batch"             [Call(Batch),  Strict,      Rejected,      ByHandler]
        POST     Either batch::EXECUTE   => batch::respond(call, caller, body);
    "list"              [Call(List),   STRICT_LIST, Rejected,      Always(PAGE)]
        GET|HEAD Reads  list::ALL        => list::respond(call, caller, "");
    "list/{*prefix}"    [Call(List),   STRICT_LIST, Rejected,      Always(PAGE)]
        GET|HEAD Reads  list::MATCHING   => list::respond(call, caller, &path_argument(prefix)?);
    "diff"              [OTHER,        Strict,      Rejected,      Always(PAGE)]
        GET|HEAD Reads  diff::ALL        => diff::respond(call, caller, "");
    "diff/{*prefix}"    [OTHER,        Strict,      Rejected,      Always(PAGE)]
        GET|HEAD Reads  diff::MATCHING   => diff::respond(call, caller, &path_argument(prefix)?);
    "search"            [Call(Search), Strict,      Rejected,      Always(PAGE / 8)]
        GET|HEAD Reads  search::BY_QUERY => search::respond(call, caller, body);
        POST     Reads  search::BY_BODY  => search::respond(call, caller, body);
    "watch"             [Call(Watch),  Strict,      Rejected,      ByHandler]
        GET|HEAD Reads  watch::FOLLOW    => watch::respond(call, caller, notes);
    "move"              [OTHER,        Strict,      Rejected,      Zero]
        POST     Writes ranges::MOVE     => ranges::transfer(call, caller, Transfer::Move);
    "moves"             [OTHER,        Strict,      Rejected,      ByHandler]
        POST     Writes ranges::MOVES    => ranges::moves(call, caller, body);
    "copy"              [OTHER,        Strict,      Rejected,      Zero]
        POST     Writes ranges::COPY     => ranges::transfer(call, caller, Transfer::Copy);

    // Whole phexts, as in SQ.
    ["/api/v2/"] { audience: Tenants, compression: Gzip, upgrade: Waits }
    inputs Tenant { call, caller, notes, body, .. }
    path                [label,            dialect, preconditions, memory]
    "get"               [Call(Get),        Text,    Rejected,      Always(PAGE)]
        GET|HEAD Reads whole::GET         => whole::get(call, caller);
    "toc"               [Call(Toc),        Text,    Rejected,      Always(PAGE)]
        GET|HEAD Reads whole::TOC         => whole::toc(call, caller);
    "checksum"          [Call(Checksum),   Text,    Rejected,      Always(PAGE)]
        GET|HEAD Reads whole::CHECKSUM    => whole::checksum(call, caller, notes);
    "status"            [Call(Status),     Text,    Rejected,      Always(PAGE)]
        GET|HEAD Reads whole::STATUS      => whole::status(call, caller);
    "json-export"       [Call(JsonExport), Json,    Rejected,      Always(PAGE)]
        GET|HEAD Reads whole::JSON_EXPORT => whole::json_export(call, caller);
    "seed"              [Call(Seed),       Json,    Rejected,      Always(PAGE)]
        GET|HEAD Reads whole::SEED        => whole::seed(call, caller);
    "fetch"             [Call(Fetch),      Json,    Rejected,      Always(2 * PAGE)]
        GET|HEAD Reads whole::FETCH_ONE   => whole::fetch(call, caller, body);
        POST     Reads whole::FETCH_MANY  => whole::fetch(call, caller, body);
    "delta"             [Call(Delta),      Text,    Rejected,      Always(2 * PAGE)]
        GET|HEAD|POST Reads whole::DELTA  => whole::delta(call, caller, body);
    "query"             [Call(Query),      Text,    Rejected,      Always(2 * PAGE)]
        GET|HEAD|POST Reads whole::QUERY  => whole::query(call, caller, body);

    // The tenant itself, and what the explorer needs.
    ["/api/v2/"] { audience: Tenants, compression: Gzip, upgrade: Waits }
    inputs Tenant { call, caller, body, arguments: [id, _], .. }
    path                [label,        dialect, preconditions, memory]
    "phexts"            [Call(Phexts), Strict,  Rejected,      Always(PAGE)]
        GET|HEAD Reads  phexts::LIST       => phexts::respond(call, caller);
    "operations"        [OTHER,        Strict,  Rejected,      Zero]
        GET|HEAD Reads  operations::LIST   => operations::list(call, caller);
    "operations/{*id}"  [OTHER,        Strict,  Rejected,      Zero]
        GET|HEAD Reads  operations::SHOW   => operations::show(call, caller, id);
        DELETE   Writes operations::CANCEL => operations::cancel(call, caller, id);
    "identity"          [OTHER,        Json,    Rejected,      Zero]
        GET|HEAD Reads  identity::SHOW     => ready(identity::respond(call, caller));
    "authors"           [OTHER,        Strict,  Rejected,      Always(PAGE)]
        GET|HEAD Reads  identity::AUTHORS  => ok(identity::list_authors(call, caller));
    "usage"             [OTHER,        Json,    Rejected,      Zero]
        GET|HEAD Reads  usage::SHOW        => usage::respond(call, caller);
    "permissions"       [OTHER,        Strict,  Rejected,      Zero]
        GET|HEAD Reads  permissions::SHOW  => ready(permissions::respond(call, caller));
    "backlinks"         [OTHER,        Strict,  Rejected,      Always(PAGE)]
        GET|HEAD Reads  backlinks::LIST    => backlinks::respond(call, caller);
    "markdown"          [OTHER,        Json,    Rejected,      ByHandler]
        POST     Reads  markdown::PARSE    => markdown::respond(call, caller, body);

    // A tenant's own keys. No OAuth token reaches them, and no secret is compressed.
    ["/api/v2/"] { audience: KeyHolders, compression: Never, upgrade: Waits }
    inputs Tenant { call, caller, body, arguments: [key_id, _], .. }
    path                [label, dialect, preconditions, memory]
    "keys"              [OTHER, Strict,  Rejected,      Always(PAGE)]
        GET|HEAD Reads  child_keys::LIST   => child_keys::list(call, caller);
        POST     Either child_keys::ADD    => child_keys::add(call, caller, body);
    "keys/{key_id}"     [OTHER, Strict,  Rejected,      Zero]
        DELETE   Either child_keys::REVOKE => child_keys::revoke(call, caller, key_id);

    // The Model Context Protocol.
    ["/"] { audience: Agents, compression: Gzip, upgrade: Waits }
    inputs Tenant { call, caller, notes, body, sessions, .. }
    path                [label,     dialect, preconditions, memory]
    "mcp"               [Call(Mcp), Json,    Rejected,      ByHandler]
        GET|POST Either UNLISTED => mcp::respond(call, caller, notes, sessions, body);

    // Reports. The first three describe outages, so they must work without a majority.
    ["/api/v2/"] { dialect: Json, preconditions: Rejected, compression: Never }
    inputs Admin { call, monitor, .. }
    path                [audience,       label,   upgrade, memory]
    "metrics"           [Monitors,       Metrics, Serves,  Zero]
        GET|HEAD Reads [Stale,   Ignored] metrics::SHOW => metrics::respond(call, monitor).map(Ok);
    "admin/overview"    [Administrators, Admin,   Serves,  Zero]
        GET|HEAD Reads [Stale,   Ignored] overview::SHOW
            => overview::respond(call, monitor).map(Ok);
    "admin/load"        [Administrators, Admin,   Waits,   Zero]
        GET|HEAD Reads [Stale,   Ignored] load::MEASURE        => load::respond(call);
    "admin/usage"       [Administrators, Admin,   Waits,   Zero]
        GET|HEAD Reads [Current, Ignored] tenants::usage::FIND => tenants::usage::respond(call);

    // The cluster. The meta group decides about a revocation, so any router can end an access.
    ["/api/v2/"] { audience: Administrators, label: Admin, dialect: Json, preconditions: Rejected }
    inputs Admin { call, body, monitor, arguments: [id, _] }
    path                                     [upgrade, memory, compression]
    "admin/cluster"                          [Serves,  Zero,   Never]
        GET|HEAD Reads  [Stale,   Ignored] admin::STATUS       => admin::status(call, monitor);
        PATCH    Writes [Current, SMALL]   settings::CHANGE    => settings::change(call, &body);
    "admin/cluster/plan"                     [Waits,   Zero,   Never]
        GET|HEAD Reads  [Current, Ignored] plan::SHOW          => plan::respond(call).map(Ok);
    "admin/cluster/verify"                   [Waits,   Zero,   Never]
        POST     Writes [Current, Ignored] verify::COMPARE     => verify::respond(call);
    "admin/cluster/nodes/{id}/drain"         [Serves,  Zero,   Never]
        POST     Writes [Current, SMALL]   lifecycle::DRAIN    => lifecycle::drain(call, id, true);
    "admin/cluster/nodes/{id}/readmit"       [Waits,   Zero,   Never]
        POST     Writes [Current, SMALL]   lifecycle::READMIT  => lifecycle::readmit(call, id);
    "admin/cluster/nodes/{id}/undrain"       [Serves,  Zero,   Never]
        POST     Writes [Current, SMALL]   lifecycle::UNDRAIN  => lifecycle::drain(call, id, false);
    "admin/cluster/nodes/{id}/remove"        [Serves,  Zero,   Never]
        POST     Writes [Current, SMALL]   lifecycle::REMOVE   => lifecycle::remove(call, id);
    "admin/cluster/shards/{id}/transfer"     [Serves,  Zero,   Never]
        POST     Writes [Current, SMALL]   lifecycle::TRANSFER
            => lifecycle::transfer(call, id, &body);
    "admin/cluster/upgrade/finish"           [Serves,  Zero,   Never]
        POST     Writes [Current, SMALL]   upgrade::FINISH     => upgrade::finish(call);
    "admin/cluster/recover"                  [Serves,  Zero,   Never]
        POST     Writes [Current, SMALL]   recover::RECOVER    => recover::respond(call, &body);
    "admin/cluster/tokens"                   [Waits,   Zero,   Never]
        POST     Writes [Current, SMALL]   token::MAKE         => token::make(call, &body);
    "admin/cluster/tokens/revoke"            [Waits,   Zero,   Never]
        POST     Writes [Stale,   SMALL]   token::REVOKE_ALL   => token::revoke_all(call);
    "admin/cluster/certificates/{id}/revoke" [Waits,   Zero,   Never]
        POST     Writes [Stale,   SMALL]   certificate::REVOKE => certificate::revoke(call, id);
    "admin/keys"                             [Waits,   Zero,   Never]
        GET|HEAD Reads  [Current, Ignored] admin_keys::LIST    => ok(admin_keys::list(call));
        POST     Writes [Current, SMALL]   admin_keys::ADD     => admin_keys::add(call, &body);
    "admin/keys/{key_id}"                    [Waits,   Zero,   Never]
        DELETE   Writes [Stale,   Ignored] admin_keys::REVOKE  => admin_keys::revoke(call, id);
    "admin/secrets/{name}"                   [Waits,   Zero,   Never]
        GET|HEAD Reads  [Stale,   Ignored] secrets::SHOW       => secrets::show(call, id);
        PUT      Writes [Current, SMALL]   secrets::CHANGE     => secrets::change(call, id, &body);
    "admin/notifications"                    [Waits,   Zero,   Never]
        GET|HEAD Reads  [Stale,   Ignored] notifications::SHOW => ok(notifications::show(call));
        PUT      Writes [Current, SMALL]   notifications::SET  => notifications::set(call, &body);
        DELETE   Writes [Current, Ignored] notifications::REMOVE => notifications::remove(call);
    "admin/notifications/test"               [Waits,   Zero,   Never]
        POST     Writes [Stale,   Ignored] notifications::TEST => notifications::test(call);

    // Tenants and their keys. The meta group decides about a deletion, as about a revocation.
    ["/api/v2/"] { audience: Administrators, label: Admin, dialect: Json, preconditions: Rejected }
    inputs Admin { call, body, arguments: [id, key_id], .. }
    path                                [upgrade, memory,           compression]
    "admin/tenants"                     [Waits,   Zero,             Never]
        GET|HEAD Reads  [Current, Ignored] show::LIST          => ready(show::list(call));
    "admin/tenants/add"                 [Waits,   Zero,             Never]
        POST     Writes [Current, SMALL]   add::ADD            => add::add(call, &body);
    "admin/tenants/{id}"                [Waits,   Zero,             Never]
        GET|HEAD Reads  [Current, Ignored] show::ONE           => ready(show::one(call, id));
        PATCH    Writes [Current, SMALL]   change::PATCH       => change::patch(call, id, &body);
        DELETE   Writes [Stale,   Ignored] change::DELETE      => change::delete(call, id);
    "admin/tenants/{id?}/restore"       [Waits,   Zero,             Never]
        POST     Writes [Current, Ignored] change::ENABLE => change::set_enabled(call, id, true);
    "admin/tenants/{id?}/stats"         [Waits,   Zero,             Never]
        GET|HEAD Reads  [Current, Ignored] show::STATS         => show::stats(call, id);
    "admin/tenants/{id?}/keys"          [Waits,   Zero,             Never]
        GET|HEAD Reads  [Current, Ignored] keys::LIST          => ready(keys::list(call, id));
        POST     Writes [Current, SMALL]   keys::ADD           => keys::add(call, id, &body);
    "admin/tenants/{id?}/keys/{key_id}" [Waits,   Zero,             Never]
        DELETE   Writes [Stale,   Ignored] keys::REVOKE        => keys::revoke(call, id, key_id);
    "admin/tenants/{id?}/move"          [Waits,   Zero,             Never]
        GET|HEAD Reads  [Current, Ignored] tenant_move::SHOW   => tenant_move::show(call, id);
        POST     Writes [Current, Ignored] tenant_move::BEGIN  => tenant_move::begin(call, id);
        DELETE   Writes [Current, Ignored] tenant_move::CANCEL => tenant_move::cancel(call, id);
    "admin/tenants/{id?}/loss"          [Waits,   Zero,             Never]
        DELETE   Writes [Current, Ignored] loss::CLEAR         => loss::clear(call, id);
    "admin/tenants/{id?}/archive"       [Waits,   Always(2 * PAGE), Never]
        GET|HEAD Reads  [Current, Ignored] archive::DOWNLOAD   => archive::archive(call, id);
        POST     Writes [Current, Ignored] archive::CONFIRM    => archive::confirm(call, id);

    // Backups. An open export does not use the cluster metadata.
    ["/api/v2/"] { audience: Administrators, label: Admin, dialect: Json, preconditions: Rejected }
    inputs Admin { call, body, arguments: [copy, piece], .. }
    path                                       [upgrade, memory,    compression]
    "admin/backup"                             [Waits,   Zero,      Never]
        GET|HEAD Reads  [Current, SMALL]   backup::ABOUT    => ready(backup::about(call));
    "admin/backup/records"                     [Waits,   Zero,      Never]
        GET|HEAD Reads  [Current, SMALL]   backup::RECORDS  => backup::records::respond(call);
    "admin/backup/copies"                      [Waits,   Zero,      Never]
        POST     Writes [Current, SMALL]   backup::OPEN     => backup::open(call);
    "admin/backup/copies/{copy}"               [Waits,   Zero,      Never]
        DELETE   Writes [Stale,   SMALL]   backup::CLOSE    => backup::close(call, copy);
    "admin/backup/copies/{copy}/tenants"       [Waits,   Zero,      Never]
        GET|HEAD Reads  [Stale,   SMALL]   backup::TENANTS  => backup::tenants(call, copy);
        POST     Writes [Stale,   SMALL]   backup::SELECT   => backup::select(call, copy, body);
    "admin/backup/copies/{copy}/bases"         [Waits,   Zero,      Never]
        POST     Writes [Stale,   BASE]    backup::OFFER    => backup::offer(call, copy, &body);
    "admin/backup/copies/{copy}/{piece}"       [Waits,   Zero,      Never]
        GET|HEAD Reads  [Stale,   SMALL]   backup::PIECE    => backup::piece(call, copy, piece);
    "admin/backup/copies/{copy}/{piece}/bytes" [Waits,   ByHandler, Gzip]
        GET|HEAD Reads  [Stale,   SMALL]   backup::DOWNLOAD => backup::download(call, copy, piece);
    "admin/backup/result"                      [Waits,   Zero,      Never]
        GET|HEAD Reads  [Current, SMALL]   last::SHOW       => ok(last::show(call));
        POST     Writes [Current, SMALL]   last::REPORT     => last::report(call, &body);
    "admin/backup/schedule"                    [Waits,   Zero,      Never]
        PUT      Writes [Current, SMALL]   schedules::SET   => schedules::set(call);
        DELETE   Writes [Current, SMALL]   schedules::FORGET => schedules::forget(call);
    "admin/backup/claims"                      [Waits,   Zero,      Never]
        POST     Writes [Current, SMALL]   schedules::CLAIM => schedules::claim(call);

    // Restores. A shard refuses scrolls and slices unless their tenant is being restored.
    ["/api/v2/"] { audience: Administrators, label: Admin, dialect: Json, preconditions: Rejected }
    inputs Admin { call, body, arguments: [id, _], .. }
    path                                  [upgrade, memory, compression]
    "admin/restore"                       [Waits,   Zero,   Never]
        GET|HEAD Reads  [Current, Ignored] restore::LIST    => restore::list(call);
    "admin/restore/tenants"               [Waits,   Zero,   Never]
        POST     Writes [Current, RECORDS] restore::BEGIN   => restore::begin(call, body);
    "admin/restore/tenants/{id}/scrolls"  [Waits,   Zero,   Never]
        POST     Writes [Stale,   CHUNK]   restore::SCROLLS => restore::scrolls(call, id, body);
    "admin/restore/tenants/{id}/slices"   [Waits,   Zero,   Never]
        POST     Writes [Stale,   SLICE]   slices::ADD      => slices::add(call, id, body);
    "admin/restore/tenants/{id}/finish"   [Waits,   Zero,   Never]
        POST     Writes [Current, RECORDS] restore::FINISH  => restore::finish(call, id, &body);
    "admin/restore/tenants/{id}/in-place" [Waits,   Zero,   Never]
        POST     Writes [Current, Ignored] in_place::BEGIN  => in_place::record(call, id);
        DELETE   Writes [Current, Ignored] in_place::END    => in_place::record(call, id);

    // The router itself.
    ["/"] { dialect: Json, preconditions: Rejected, memory: Zero }
    inputs Plain { app, monitor, headers, query, identity }
    path                  [audience,    label,  upgrade, compression]
    "health"              [Everyone,    Health, Serves,  Never]
        GET|HEAD Reads  health::SUMMARY => health::summary(app, monitor, query);
    "health/live"         [Supervisors, Health, Serves,  Never]
        GET|HEAD Reads  health::LIVE    => ready(health::live(query));
    "health/ready"        [Everyone,    Health, Serves,  Never]
        GET|HEAD Reads  health::READY   => health::ready(app, monitor, query);
    "health/serving"      [OptionalKey, Health, Serves,  Never]
        GET|HEAD Reads  health::SERVING => health::serving(app, monitor, identity, query).map(Ok);
    "api/v2/openapi.json" [AnyKey,      OTHER,  Serves,  Gzip]
        GET|HEAD Reads  openapi::SHOW   => ok(openapi::respond(ROUTES));
    "api/v2/routers"      [AnyKey,      OTHER,  Serves,  Never]
        GET|HEAD Reads  logins::ROUTERS => logins::routers(app, headers, query);
    "api/v2/key-proof"    [Everyone,    OTHER,  Serves,  Never]
        GET|HEAD Reads  logins::PROVE_KEY => logins::prove_key(app, query);
    "api/v2/reload"       [Local,       OTHER,  Waits,   Never]
        POST     Writes reload::RELOAD  => reload::respond(monitor);

    // OAuth. Clients without a key look for login methods below `/.well-known/`, and expect 404.
    ["/"] {
        label: OTHER, preconditions: Rejected, memory: Zero, compression: Never, upgrade: Serves
    }
    inputs Oauth { call, server, query, body }
    path                                       [audience,          dialect]
    "oauth/authorize"                          [Oauth(People),     Text]
        GET|HEAD|POST Either UNLISTED => server.authorize(call, query, &body).map(Ok);
    "oauth/register"                           [Oauth(NewClients), Text]
        POST     Writes UNLISTED => server.register(call, &body).map(Ok);
    "oauth/token"                              [Oauth(Clients),    Text]
        POST     Writes UNLISTED => server.issue_token(call, &body).map(Ok);
    "oauth/revoke"                             [Oauth(Clients),    Text]
        POST     Writes UNLISTED => server.revoke_token(call, &body).map(Ok);
    ".well-known/oauth-authorization-server"   [Oauth(Clients),    Json]
        GET|HEAD Reads  UNLISTED => ok(server.server_metadata());
    ".well-known/oauth-protected-resource"     [Oauth(Clients),    Json]
        GET|HEAD Reads  UNLISTED => ok(server.resource_metadata());
    ".well-known/oauth-protected-resource/mcp" [Oauth(Clients),    Json]
        GET|HEAD Reads  UNLISTED => ok(server.resource_metadata());
    ".well-known/{*name}"                      [Everyone,          Json]
}

/// The route of every path that is not in the table.
pub static UNKNOWN: Route = Route {
    path: "",
    audience: Browsers,
    label: OTHER,
    dialect: Text,
    preconditions: Rejected,
    memory: Zero,
    compression: Never,
    upgrade: Serves,
    endpoints: &[],
};
