//! Handles a request as its route prescribes: identifies the caller, checks what the caller may do,
//! calls the handler, and adds the headers that all responses have, errors included.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use http::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, HeaderValue,
    ORIGIN,
};
use http::request::Parts;
use http::{HeaderMap, Method, Request, StatusCode, Uri, Version};
use ranch_platform::shares::Owner;
use ranch_proto::schema::CallMethod;
use ranch_proto::shards::AnyShards;
use ranch_proto::{Directory, hex};

use crate::control_plane::{ControlPlane, StartControlPlane};
use crate::forwarding::accounting::admission::{self, RequestCharge};
use crate::forwarding::accounting::{call_accounting, key_commands};
use crate::forwarding::auth::access::Access;
use crate::forwarding::auth::{self, Caller, Identity};
use crate::forwarding::auth::{audit, confirmations, open_tenant, tokens};
use crate::forwarding::forward::{DIRECTORY_TIMEOUT, ForwardError, RequestKey};
use crate::forwarding::request::context::RequestContext;
use crate::forwarding::request::params::Query;
use crate::forwarding::request::{body, body_hash, retries, trace};
use crate::forwarding::response::{compression, known_length};
use crate::forwarding::{ApiError, App, Call};
use crate::front::{explorer, mcp, oauth};
use crate::http::body::{Incoming, has_transfer_coding};
use crate::http::connection::{self, Peer};
use crate::http::connection_limit::Slot;
use crate::http::request_log::{self, REQUEST_ID, RequestLine};
use crate::http::response::{Response, ResponseBody};
use crate::http::{cors, negotiate};
use crate::metrics::RouteLabel;
use crate::notes::{Notes, preconditions, scrolls};
use crate::options::Options;
use crate::paths;
use crate::routes::handler::{self, Handler, Metadata, Outcome};
use crate::routes::index::{Arguments, Index, Target};
use crate::routes::table::ROUTES;
use crate::routes::{
    Audience, Compression, Dialect, Effect, Endpoint, OauthUser, Preconditions, Route, Upgrade,
};

/// Maximum characters of an unknown parameter's name, and maximum names, in an error.
const NAME_MAX: usize = 40;
const NAMES_MAX: usize = 5;
/// An id that no tenant has. Compressing the explorer's files is charged to it.
const EXPLORER: &str = "/explorer";

/// The state of a router: for forwarding, for the operations on notes, and for its front ends.
pub struct Router {
    /// For the router's own work. Each request gets its own [`App`].
    pub background: App,
    notes: Notes,
    routes: Index,
    pub control: Box<dyn ControlPlane>,
    sessions: Arc<mcp::Sessions>,
    oauth: Option<oauth::Server>,
}

/// What each step in handling a request needs.
struct Exchange<'a> {
    router: &'a Router,
    /// Has the request's context.
    app: &'a App,
    peer: Peer,
    parts: &'a Parts,
}

impl Router {
    /// Creates a router and starts its control plane.
    pub fn new(
        shards: Arc<AnyShards>,
        options: Options,
        start_control: StartControlPlane,
    ) -> Result<Self, cors::OriginError> {
        let app = App::new(Arc::clone(&shards), options)?;
        let control = start_control(shards, &app.options);
        let oauth = oauth::Server::from_config(&app.options.oauth);
        let all_routes = ROUTES.iter().chain(control.routes());
        let routes = Index::new(all_routes.filter(|route| match route.audience {
            Audience::Oauth(OauthUser::NewClients) => {
                oauth.as_ref().is_some_and(oauth::Server::has_registration)
            }
            Audience::Oauth(_) => oauth.is_some(),
            _ => true,
        }));
        let (notes, sessions) = (Notes::default(), Arc::default());
        Ok(Self { background: app, notes, routes, control, sessions, oauth })
    }
}

impl connection::Handler for Router {
    fn respond(
        &self,
        peer: Peer,
        slot: &Slot,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response> + Send {
        respond(self, peer, slot, request)
    }
}

/// Handles one request. An error becomes a response, too.
async fn respond(router: &Router, peer: Peer, slot: &Slot, request: Request<Incoming>) -> Response {
    let started = Instant::now();
    let id = request_log::id_of(request.headers());
    let (parts, body) = request.into_parts();
    let sender = (body.sender(), Call::attempt_number(&parts.headers).unwrap_or(0));
    let app = &router.background.with_context(Arc::new(RequestContext::new(Some(sender))));
    let exchange = &Exchange { router, app, peer, parts: &parts };
    let target = router.routes.find_for(&parts.method, parts.uri.path());
    let route = target.route;
    let mut caller = None;
    let mut admission = RequestCharge::new(slot);
    let (outcome, (key_id, is_long_poll)) = {
        let served = pin!(async {
            if parts.method == Method::OPTIONS {
                Ok(cors::preflight())
            } else if has_transfer_coding(&parts.headers) {
                Err(ApiError::TransferCoding)
            } else if !route.audience.needs_key() {
                app.context.trace.end_admission();
                Box::pin(serve_without_key(exchange, body, route, &mut admission)).await
            } else if route.audience == Audience::Browsers
                && let Some(file) = Box::pin(explorer_file(app, peer, &parts)).await
            {
                Ok(file)
            } else {
                let (caller, admission) = (&mut caller, &mut admission);
                pin!(authorize(exchange, body, &target, caller, admission)).await
            }
        });
        trace::follow(&app.context, id.clone(), started, served).await
    };
    let mut response = outcome.unwrap_or_else(|error| {
        app.metrics.error(error.kind());
        if let (ApiError::Forward(ForwardError::Overloaded), Some(caller)) = (&error, &caller) {
            app.metrics.tenants.reject(&caller.tenant);
        }
        let json = route.dialect.has_json_errors(parts.uri.query())
            || negotiate::asks_for_json(&parts.headers);
        let mut response = error.respond(json);
        if error == ApiError::TooManyConnections && parts.version <= Version::HTTP_11 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    });
    if parts.method == Method::HEAD {
        without_body(&mut response);
    }
    admission.finish(app, parts.version, &mut response);
    let must_sign_in =
        response.status() == StatusCode::UNAUTHORIZED && route.audience == Audience::Agents;
    let headers = response.headers_mut();
    if route.audience != Audience::Oauth(OauthUser::People) {
        app.cors.mark(parts.headers.get(ORIGIN), headers);
    }
    if let Some(server) = router.oauth.as_ref().filter(|_| must_sign_in) {
        server.add_challenge(&parts.headers, headers);
    }
    if compression::is_offered(peer, &parts) && !matches!(route.audience, Audience::Oauth(_)) {
        headers.insert(ACCEPT_ENCODING, negotiate::GZIP);
    }
    headers.extend(HeaderValue::from_maybe_shared(id.clone()).ok().map(|id| (REQUEST_ID, id)));
    let label = if is_long_poll { RouteLabel::Call(CallMethod::Watch) } else { target.label };
    app.metrics.request(label, response.status(), started.elapsed());
    if app.options.log_requests {
        let (method, uri, status) = (parts.method, parts.uri, response.status().as_u16());
        let tenant = caller.map(|caller| caller.tenant);
        let line = RequestLine { id, method, uri, status, bytes: 0, tenant, key_id, peer, started };
        response.body_mut().log(line);
    }
    response
}

async fn explorer_file(app: &App, peer: Peer, parts: &Parts) -> Option<Response> {
    let mut response = explorer::respond(parts)?;
    if compression::negotiate(peer, parts, &mut response) {
        let owner = Owner::tenant(EXPLORER);
        response = compression::apply(app, owner, peer.address, parts, response).await;
    }
    Some(response)
}

/// Serves a health check or an OAuth request.
async fn serve_without_key(
    exchange: &Exchange<'_>,
    body: Incoming,
    route: &Route,
    admission: &mut RequestCharge<'_>,
) -> Outcome {
    let &Exchange { router, app, peer, parts } = exchange;
    let (control, oauth) = (&*router.control, &router.oauth);
    let Peer { connection, address, .. } = peer;
    let (method, headers) = (&parts.method, &parts.headers);
    if let Audience::Oauth(_) = route.audience {
        admission.admit_for_oauth(app, parts, &body)?;
    }
    let endpoint = route.endpoint(method)?;
    preconditions::reject(headers, method.is_safe())?;
    match (endpoint.handler, oauth) {
        (Handler::Oauth(run), Some(server)) => {
            let (query, retry_key) = (&Query::parse(None)?, None);
            let call = &Call { app, connection, address, method, headers, query, retry_key };
            let body = oauth::read_body(call, body).await?;
            let query = parts.uri.query().unwrap_or_default();
            run(handler::Oauth { call, server, query, body }).await
        }
        (Handler::Plain(run), _) => {
            if route.audience != Audience::Supervisors || parts.version == Version::HTTP_2 {
                admission.admit(app, None, parts, &body)?;
            }
            let has_key = route.audience == Audience::OptionalKey && auth::has_key(headers);
            let identity = has_key.then(|| identify_caller(app, route, parts, &body));
            let identity = OptionFuture::from(identity).await;
            run(handler::Plain { app, control, headers, query: parts.uri.query(), identity }).await
        }
        _ => Err(ApiError::NotFound),
    }
}

/// Identifies the caller, which is stored in `seen`, checks that it belongs to the route's
/// audience, and serves the request.
async fn authorize(
    exchange: &Exchange<'_>,
    body: Incoming,
    target: &Target<'_>,
    seen: &mut Option<Caller>,
    admission: &mut RequestCharge<'_>,
) -> Outcome {
    let (&Exchange { app, peer, parts, .. }, route) = (exchange, target.route);
    let mut identity = match identify_caller(app, route, parts, &body).await {
        Err(ApiError::Unauthorized) => open_tenant::identify(app, peer, parts)?,
        identified => identified?,
    };
    note_sender(app, &identity, &parts.headers);
    exempt(app, route, &parts.method, &mut identity);
    admission.admit(app, Some(&identity), parts, &body)?;
    let query = Query::parse(parts.uri.query());
    let kind = std::mem::discriminant(&identity);
    *seen = match (route.audience, &identity) {
        (Audience::Monitors, Identity::Metrics) => None,
        (_, Identity::Metrics) => return Err(ApiError::MetricsKey),
        (Audience::Tenants | Audience::KeyHolders | Audience::Agents, _) => {
            Some(tenant(app, identity, &parts.headers, query.as_ref().ok()).await?)
        }
        (Audience::Local, _) => {
            return Box::pin(serve_locally(exchange, route, &identity, query)).await;
        }
        (Audience::AnyKey | Audience::Browsers, _) | (_, Identity::Admin) => None,
        (_, Identity::Tenant(_)) => return Err(ApiError::AdminKeyNeeded),
    };
    // Pinned here, so that the enclosing futures each hold a reference instead of a copy.
    let served = pin!(serve(exchange, body, target, seen.as_ref(), query));
    let access = Access { app, headers: &parts.headers, kind, caller: seen.as_ref() };
    let served = pin!(access.enforce(served));
    match &*seen {
        Some(caller) => {
            let method = route.call_method(&parts.method);
            call_accounting::counted(app, caller, method, served).await
        }
        None => served.await,
    }
}

/// Exempts a request that lists or revokes keys from the limits that other keys can exhaust. Each
/// key has its own allowance of such requests. Each level of a tenant's keys has memory for one at
/// a time, so no key can block its ancestors, and a tenant gains only a few requests.
fn exempt(app: &App, route: &Route, method: &Method, identity: &mut Identity) {
    let Identity::Tenant(caller) = identity else { return };
    let is_eligible = route.audience == Audience::KeyHolders && method != Method::POST;
    let Some(hash) = caller.shard.key.filter(|_| is_eligible).map(RequestKey::hash) else { return };
    let burst = app.directory().read().tenants.get(&caller.tenant).map(key_commands::burst);
    let burst = burst.unwrap_or(key_commands::BURST);
    if app.key_commands.admit(&hex::encode(&hash.0), burst).is_err() {
        return;
    }
    caller.limited = false;
    let directory = app.directory().read();
    let Some(key) = directory.key_by_hash(&hash) else { return };
    let (level, is_manager) = (directory.ancestors(key).count(), key.is_manager());
    let owner = Owner::tenant(&format!("{}/keys/{level}/{is_manager}", key.tenant));
    caller.spare_owner = (app.budget.requests.held_by(owner) == 0).then_some(owner);
}

/// Records the tenant and the key, for the request's log lines and its messages to nodes.
fn note_sender(app: &App, identity: &Identity, headers: &HeaderMap) {
    let directory = app.directory().read();
    let (tenant, key) = match identity {
        Identity::Tenant(caller) => {
            (&*caller.tenant, caller.shard.key.and_then(|key| directory.key_by_hash(&key.hash())))
        }
        Identity::Admin | Identity::Metrics => ("", auth::find_key(&directory, headers)),
    };
    app.context.trace.identify(tenant, key, directory.epoch);
}

/// Serves a route for `Audience::Local`. As in SQ, a key may use it even if it is read-only.
async fn serve_locally(
    exchange: &Exchange<'_>,
    route: &Route,
    identity: &Identity,
    query: Result<Query<'_>, ApiError>,
) -> Outcome {
    let &Exchange { router, app, peer, parts } = exchange;
    // Only `Forward` enforces scopes, and these handlers do not use it for their caller.
    if matches!(identity, Identity::Tenant(caller) if caller.shard.scoped_key().is_some()) {
        return Err(ForwardError::OutOfScope.into());
    }
    let endpoint = route.endpoint(&parts.method)?;
    check_parameters(route, endpoint, &query?)?;
    preconditions::reject(&parts.headers, parts.method.is_safe())?;
    if *identity != Identity::Admin && !peer.is_local {
        return Err(ApiError::AdminKeyNeeded);
    }
    let Handler::Plain(run) = endpoint.handler else { return Err(ApiError::NotFound) };
    let (control, headers) = (&*router.control, &parts.headers);
    run(handler::Plain { app, control, headers, query: parts.uri.query(), identity: None }).await
}

/// Identifies the owner of the key. An outdated directory refuses no key that a newer one may
/// accept.
async fn identify_caller(
    app: &App,
    route: &Route,
    parts: &Parts,
    body: &Incoming,
) -> Result<Identity, ApiError> {
    let headers = &parts.headers;
    let is_unknown = {
        let directory = app.directory().read();
        if route.audience != Audience::Agents
            && !directory.awaits_upgrade()
            && let Ok(identity) = auth::identify(&directory, headers)
        {
            return Ok(identity);
        }
        auth::has_unknown_key(&directory, headers)
    };
    // A revocation or an expiry is final, but a key may have been added, and a tenant enabled.
    match Box::pin(identify_when_ready(app, route, headers)).await {
        Err(ApiError::Unauthorized) if is_unknown && tokens::presented(headers).is_none() => {}
        Err(ApiError::TenantDisabled) => {}
        identified => return identified,
    }
    let _memory = admission::while_doubted(app, parts, body)?;
    Box::pin(confirmations::confirm(app)).await?;
    Box::pin(identify_when_ready(app, route, headers)).await
}

/// A router that has just started waits for the directory, and in an old cluster for its version to
/// rise.
async fn identify_when_ready(
    app: &App,
    route: &Route,
    headers: &HeaderMap,
) -> Result<Identity, ApiError> {
    let takes_tokens = route.audience == Audience::Agents;
    let by_token = if takes_tokens { tokens::identify(app, headers).await? } else { None };
    let must_wait =
        |directory: &Directory| directory.awaits_upgrade() && route.upgrade == Upgrade::Waits;
    let is_ready = |directory: &Directory| {
        (by_token.is_some() || auth::can_identify(directory, headers)) && !must_wait(directory)
    };
    let longest = DIRECTORY_TIMEOUT.min(app.options.request_deadline);
    app.wait_for_directory(longest, is_ready).await;
    let directory = app.directory().read();
    if must_wait(&directory) {
        return Err(ApiError::UpgradePending { at: directory.version() });
    }
    by_token.map_or_else(|| auth::identify(&directory, headers), Ok)
}

/// Serves a request whose key has been checked.
async fn serve(
    exchange: &Exchange<'_>,
    mut body: Incoming,
    target: &Target<'_>,
    caller: Option<&Caller>,
    query: Result<Query<'_>, ApiError>,
) -> Outcome {
    let &Exchange { router, app, peer, parts } = exchange;
    app.context.trace.end_admission();
    let (Router { notes, sessions, .. }, route) = (router, target.route);
    let control = &*router.control;
    let endpoint = route.endpoint(&parts.method)?;
    let writes = endpoint.effect == Effect::Writes;
    if writes && caller.is_some_and(|caller| !caller.may_write) {
        return Err(ApiError::ReadOnlyKey);
    }
    let query = query?;
    if writes || route.dialect.is_strict() {
        check_parameters(route, endpoint, &query)?;
    }
    if writes && route.audience == Audience::Tenants && route.dialect != Dialect::Sq {
        let is_restore = matches!(route.label, RouteLabel::Call(CallMethod::Restore));
        let takes_all = is_restore && query.flag("recursive")?;
        scrolls::check_changed_phexts(["p", "to_p"].map(|it| (it, query.get(it))), takes_all)?;
    }
    let has_content = writes || parts.method == Method::POST;
    if has_content && check_content(&parts.headers)? {
        let size = parts.headers.get(compression::SIZE);
        body.set_gzip(size.and_then(|size| size.to_str().ok()?.parse().ok()));
    }
    let (headers, method) = (&parts.headers, &parts.method);
    if route.preconditions == Preconditions::Rejected {
        preconditions::reject(headers, !writes && method.is_safe())?;
    }
    let Peer { connection, address, .. } = peer;
    let call = Call { app, connection, address, method, headers, query: &query, retry_key: None };
    // An uncounted caller is an administrator who acts for a tenant.
    if let Some(caller) = caller.filter(|caller| !caller.counted) {
        audit::act_for_tenant(&call, &caller.tenant, paths::verb(parts.uri.path()));
    }
    // Rare or large futures are boxed, so that the future of a plain read or write stays small.
    // That one is pinned at each level, because a bare `.await` would copy its kilobytes again.
    let owner = || caller.map_or(Owner::Admin, Caller::owner);
    let pages = match route.memory.bytes(&query) {
        0 => None,
        bytes => Some(Box::pin(app.budget.pages(owner(), bytes)).await?),
    };
    let (call, arguments) = (&call, target.arguments);
    let mut response = match (endpoint.handler, caller) {
        (Handler::Inline(inline), Some(caller)) => {
            pin!(inline.run(handler::Tenant { call, caller, notes, arguments, body, sessions }))
                .await
        }
        (Handler::Tenant(run), Some(caller)) => {
            run(handler::Tenant { call, caller, notes, arguments, body, sessions }).await
        }
        (Handler::Admin(metadata, limit, run), None) => {
            let admin = (metadata, limit, run);
            Box::pin(serve_admin(admin, call, &parts.uri, arguments, body, control)).await
        }
        (Handler::Plain(run), None) => {
            run(handler::Plain { app, control, headers, query: parts.uri.query(), identity: None })
                .await
        }
        _ => Err(ApiError::NotFound),
    }?;
    if headers.contains_key(body_hash::HEADER) {
        Box::pin(body_hash::add(call, owner(), &mut response)).await;
    }
    if route.compression == Compression::Gzip && compression::negotiate(peer, parts, &mut response)
    {
        response = Box::pin(compression::apply(app, owner(), address, parts, response)).await;
    }
    if parts.version < Version::HTTP_11 && parts.method != Method::HEAD {
        response = Box::pin(known_length::add(response, &app.budget, owner())).await?;
    }
    if let Some(pages) = pages {
        response.body_mut().hold(pages);
    }
    Ok(response)
}

/// Prepares an admin handler's inputs, and runs it.
async fn serve_admin(
    (metadata, limit, run): (Metadata, handler::Body, handler::RunAdmin),
    call: &Call<'_>,
    uri: &Uri,
    arguments: Arguments<'_>,
    body: Incoming,
    control: &dyn ControlPlane,
) -> Outcome {
    if matches!(metadata, Metadata::Current) {
        call.app.catch_up().await?;
    }
    let body = match limit {
        handler::Body::UpTo(limit) => body::read(call, None, body, limit).await?.into_bytes(),
        handler::Body::Ignored => Bytes::new(),
    };
    let retry_key = retries::retry_key(call, uri, &body)?;
    let call = &Call { retry_key: retry_key.as_ref(), ..*call };
    run(handler::Admin { call, arguments, body, control }).await
}

/// Rejects unknown parameters: if one is a typo, a request could change or return something other
/// than intended.
fn check_parameters(route: &Route, endpoint: &Endpoint, query: &Query<'_>) -> Result<(), ApiError> {
    // Clients send the same parameters to all of SQ's endpoints, and `consistency` with all
    // requests.
    let of_sq = if route.dialect == Dialect::Sq { &["p", "c", "s"][..] } else { &[] };
    let of_tenants = if route.audience.has_tenant() { &["consistency", "tenant"][..] } else { &[] };
    let known = || endpoint.description.in_query().chain(of_sq.iter().chain(of_tenants).copied());
    let mut unknown = query.names().filter(|name| !known().any(|known| known == *name)).peekable();
    if unknown.peek().is_none() {
        return Ok(());
    }
    let (known, unknown): (BTreeSet<&str>, BTreeSet<&str>) = (known().collect(), unknown.collect());
    if let Some((name, error)) = endpoint.description.mistake
        && unknown.contains(name)
    {
        return Err(error());
    }
    let shown = |name: &str| format!("{:?}", name.chars().take(NAME_MAX).collect::<String>());
    let names: Vec<String> = unknown.into_iter().take(NAMES_MAX).map(shown).collect();
    let known = match known.into_iter().collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "none".to_owned(),
        known => known,
    };
    let effect = if endpoint.effect == Effect::Reads { "" } else { "; nothing was changed" };
    Err(ApiError::UnknownParameters { names: names.join(", "), effect, known })
}

/// Refuses a partial body or an unknown coding (RFC 9110, sections 14.4 and 8.4). Returns whether
/// the body is gzip.
fn check_content(headers: &HeaderMap) -> Result<bool, ApiError> {
    if headers.contains_key(CONTENT_RANGE) {
        return Err(ApiError::PartOfBody);
    }
    let is = |coding: &[u8], name: &str| coding.trim_ascii().eq_ignore_ascii_case(name.as_bytes());
    let codings = headers.get_all(CONTENT_ENCODING).iter();
    let codings = codings.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let mut codings = codings.filter(|coding| !is(coding, "") && !is(coding, "identity"));
    match (codings.next(), codings.next()) {
        (None, _) => Ok(false),
        (Some(only), None) if negotiate::GZIP_NAMES.iter().any(|name| is(only, name)) => Ok(true),
        _ => Err(ApiError::EncodedBody),
    }
}

/// The tenant of a request. With a tenant's key, `tenant` is optional but must match. With an admin
/// key, it is required.
async fn tenant(
    app: &App,
    identity: Identity,
    headers: &HeaderMap,
    query: Option<&Query<'_>>,
) -> Result<Caller, ApiError> {
    let named = query.and_then(|query| query.get("tenant"));
    match (identity, named) {
        (Identity::Metrics, _) => Err(ApiError::MetricsKey),
        (Identity::Admin, None) => Err(ApiError::TenantNeeded),
        (Identity::Admin, Some(id)) => {
            let mut caller = Box::pin(app.look_up(|it| auth::on_behalf_of(it, id))).await?;
            // The key may have been revoked while the directory caught up.
            let directory = app.directory().read();
            let key = auth::find_key(&directory, headers).ok_or(ApiError::Unauthorized)?;
            caller.shard.key = RequestKey::of(key);
            app.context.trace.identify(id, Some(key), directory.epoch);
            Ok(caller)
        }
        (Identity::Tenant(caller), Some(id)) if id != caller.tenant => Err(ApiError::OtherTenant),
        (Identity::Tenant(mut caller), _) => {
            caller.shard.is_agent = headers.contains_key("x-ranch-agent");
            Ok(caller)
        }
    }
}

/// Removes the body for HEAD, and keeps the headers of GET, including the length.
fn without_body(response: &mut Response) {
    let length = response.body().known_length();
    *response.body_mut() = ResponseBody::from(Bytes::new());
    if let Some(length) = length {
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
}
