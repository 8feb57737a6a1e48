//! The control plane's route table. The router's own table, `router/src/routes/table.rs`, explains
//! the syntax.

use std::any::Any;
use std::future::ready;

use futures_util::FutureExt;
use futures_util::future::ok;
use ranch_proto::backup::{BASE_BYTES_MAX, CHUNK_BYTES_MAX, SLICE_BYTES_MAX};
use ranch_proto::schema::CallMethod::Unspecified;
use ranch_router::ControlPlane;
use ranch_router::routes::Audience::{
    Administrators, AnyKey, Everyone, KeyHolders, Local, Monitors, OptionalKey, Supervisors,
};
use ranch_router::routes::Compression::{Gzip, Never};
use ranch_router::routes::Dialect::{Json, Strict};
use ranch_router::routes::Memory::{Always, ByHandler, Zero};
use ranch_router::routes::Preconditions::Rejected;
use ranch_router::routes::Route;
use ranch_router::routes::Upgrade::{Serves, Waits};
use ranch_router::routes::handler::Body::{self, Ignored, UpTo};
use ranch_router::routes::handler::Metadata::{Current, Stale};
use ranch_router::toolkit::RouteLabel::{self, Admin, Call, Health, Metrics};
use ranch_router::toolkit::body::BodyLimit;
use ranch_router::toolkit::{ApiError, PAGE_MEMORY_BYTES as PAGE};

use crate::admin::backup::{self, last, schedules};
use crate::admin::growth::{plan, settings, tenant_move};
use crate::admin::lifecycle::{self, certificate, recover, token, upgrade};
use crate::admin::tenants::restore::{self, in_place, slices};
use crate::admin::tenants::{self, add, archive, change, child_keys, keys, load, loss, show};
use crate::admin::{
    self, admin_keys, health, metrics, notifications, overview, reload, secrets, verify,
};
use crate::cluster::monitor::Monitor;
use crate::openapi;

const OTHER: RouteLabel = Call(Unspecified);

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

ranch_router::route_table! {
    // A tenant's own keys. No OAuth token reaches them, and no secret is compressed.
    ["/api/v2/"] { audience: KeyHolders, compression: Never, upgrade: Waits }
    inputs Tenant { call, caller, body, arguments: [key_id, _], .. }
    path                [label, dialect, preconditions, memory]
    "keys"              [OTHER, Strict,  Rejected,      Always(PAGE)]
        GET|HEAD Reads  child_keys::LIST   => child_keys::list(call, caller);
        POST     Either child_keys::ADD    => child_keys::add(call, caller, body);
    "keys/{key_id}"     [OTHER, Strict,  Rejected,      Zero]
        DELETE   Either child_keys::REVOKE => child_keys::revoke(call, caller, key_id);

    // Reports. The first three describe outages, so they must work without a majority.
    ["/api/v2/"] { dialect: Json, preconditions: Rejected, compression: Never }
    inputs Admin { call, control, .. }
    path                [audience,       label,   upgrade, memory]
    "metrics"           [Monitors,       Metrics, Serves,  Zero]
        GET|HEAD Reads [Stale,   Ignored] metrics::SHOW
            => metrics::respond(call, monitor(control)?).map(Ok);
    "admin/overview"    [Administrators, Admin,   Serves,  Zero]
        GET|HEAD Reads [Stale,   Ignored] overview::SHOW
            => overview::respond(call, monitor(control)?).map(Ok);
    "admin/load"        [Administrators, Admin,   Waits,   Zero]
        GET|HEAD Reads [Stale,   Ignored] load::MEASURE        => load::respond(call);
    "admin/usage"       [Administrators, Admin,   Waits,   Zero]
        GET|HEAD Reads [Current, Ignored] tenants::usage::FIND => tenants::usage::respond(call);

    // The cluster. The meta group decides about a revocation, so any router can end an access.
    ["/api/v2/"] { audience: Administrators, label: Admin, dialect: Json, preconditions: Rejected }
    inputs Admin { call, body, control, arguments: [id, _] }
    path                                     [upgrade, memory, compression]
    "admin/cluster"                          [Serves,  Zero,   Never]
        GET|HEAD Reads  [Stale,   Ignored] admin::STATUS
            => admin::status(call, monitor(control)?);
        PATCH    Writes [Current, SMALL]   settings::CHANGE    => settings::change(call, &body);
    "admin/cluster/plan"                     [Waits,   Zero,   Never]
        GET|HEAD Reads  [Current, Ignored] plan::SHOW          => plan::respond(call).map(Ok);
    "admin/cluster/verify"                   [Waits,   Zero,   Never]
        POST     Writes [Current, Ignored] verify::COMPARE
            => verify::respond(call, monitor(control)?);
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
    inputs Plain { app, control, query, identity, .. }
    path                  [audience,    label,  upgrade, compression]
    "health"              [Everyone,    Health, Serves,  Never]
        GET|HEAD Reads  health::SUMMARY => health::summary(app, monitor(control)?, query);
    "health/live"         [Supervisors, Health, Serves,  Never]
        GET|HEAD Reads  health::LIVE    => ready(health::live(query));
    "health/ready"        [Everyone,    Health, Serves,  Never]
        GET|HEAD Reads  health::READY   => health::ready(app, monitor(control)?, query);
    "health/serving"      [OptionalKey, Health, Serves,  Never]
        GET|HEAD Reads  health::SERVING
            => health::serving(app, monitor(control)?, identity, query).map(Ok);
    "api/v2/openapi.json" [AnyKey,      OTHER,  Serves,  Gzip]
        GET|HEAD Reads  openapi::SHOW   => ok(openapi::respond(all()));
    "api/v2/reload"       [Local,       OTHER,  Waits,   Never]
        POST     Writes reload::RELOAD  => reload::respond(monitor(control)?);
}

/// Every route of the API: the router's own, and those above.
pub fn all() -> impl DoubleEndedIterator<Item = &'static Route> {
    ranch_router::routes::table::ROUTES.iter().chain(ROUTES)
}

/// The state behind a handler's input. A router passes the control plane that gave it these routes,
/// so the downcast succeeds.
fn monitor(control: &dyn ControlPlane) -> Result<&Monitor, ApiError> {
    let control: &dyn Any = control;
    control.downcast_ref().ok_or(ApiError::NotFound)
}

#[cfg(test)]
mod tests;
