//! The route table: every path that a router serves, except those that its control plane adds.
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
use ranch_proto::schema::CallMethod::{
    Batch, Checksum, Delete, Delta, Fetch, Get, History, Insert, JsonExport, List, Load, Mcp,
    Phexts, Query, Read, Restore, Search, Seed, Select, Status, Toc, Unspecified, Update, Version,
    Watch, Where, Write,
};

use super::Audience::{Agents, AnyKey, Browsers, Everyone, Oauth, Tenants};
use super::Compression::{Gzip, Never};
use super::Dialect::{Json, JsonWith, Sq, Strict, Text};
use super::Memory::{Always, ByHandler, With, Zero};
use super::OauthUser::{Clients, NewClients, People};
use super::Preconditions::{Handled, Rejected};
use super::Upgrade::{Serves, Waits};
use super::{Dialect, Route};
use crate::describe::UNLISTED;
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES as PAGE;
use crate::forwarding::request::params::path_argument;
use crate::front::explorer::{backlinks, markdown, permissions};
use crate::front::rest::{
    self, address, batch, diff, files, history, identity, list, operations, parts, phexts, ranges,
    search, touch, uploads, usage, watch,
};
use crate::front::sq::{self, coordinate_for_text, whole};
use crate::front::{logins, mcp};
use crate::metrics::RouteLabel::{self, Call, Files, Parts, Uploads};
use crate::notes::steps::Transfer;

const OTHER: RouteLabel = Call(Unspecified);
const STRICT_DELETE: Dialect = JsonWith(&["recursive"]);
const STRICT_LIST: Dialect = JsonWith(&["at", "deleted", "group"]);

crate::route_table! {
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

    // The Model Context Protocol.
    ["/"] { audience: Agents, compression: Gzip, upgrade: Waits }
    inputs Tenant { call, caller, notes, body, sessions, .. }
    path                [label,     dialect, preconditions, memory]
    "mcp"               [Call(Mcp), Json,    Rejected,      ByHandler]
        GET|POST Either UNLISTED => mcp::respond(call, caller, notes, sessions, body);

    // What clients ask when they log in.
    ["/api/v2/"] { dialect: Json, preconditions: Rejected, memory: Zero }
    inputs Plain { app, headers, query, .. }
    path                [audience, label, upgrade, compression]
    "routers"           [AnyKey,   OTHER, Serves,  Never]
        GET|HEAD Reads  logins::ROUTERS   => logins::routers(app, headers, query);
    "key-proof"         [Everyone, OTHER, Serves,  Never]
        GET|HEAD Reads  logins::PROVE_KEY => logins::prove_key(app, query);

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
