//! The routes of the HTTP API. Each is defined once, in [`table`] or in the control plane's table.
//! This file explains the columns. The control plane tests both tables together.
//!
//! Dispatch, limits, metric labels, the `Allow` header and `openapi.json` derive from the tables.
//! No column has a default, so a route that omits one does not compile.

pub mod handler;
pub mod index;
mod syntax;
pub mod table;

use http::Method;
use ranch_proto::schema::CallMethod;

use crate::describe::Description;
use crate::forwarding::ApiError;
use crate::forwarding::request::params::{self, Query};
use crate::metrics::RouteLabel;

use handler::Handler;

/// A path, and the rules for all requests to it.
pub struct Route {
    /// A path pattern, in which these segments are arguments:
    ///
    /// - `{name}` matches one segment, unless it is empty.
    /// - `{name?}` also matches an empty segment, for routes that were released like that.
    /// - `{*name}` matches the rest of the path, even if it is empty.
    pub path: &'static str,
    pub audience: Audience,
    pub label: RouteLabel,
    pub dialect: Dialect,
    pub preconditions: Preconditions,
    pub memory: Memory,
    pub compression: Compression,
    pub upgrade: Upgrade,
    /// In the order of the `Allow` header. A route without endpoints responds with 404.
    pub endpoints: &'static [Endpoint],
}

/// What some methods of a route do.
pub struct Endpoint {
    pub methods: &'static [Method],
    pub effect: Effect,
    pub description: &'static Description,
    pub handler: Handler,
}

/// Who may use a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Tenant keys, and admin keys together with a tenant's id.
    Tenants,
    /// As `Tenants`, but no limit that other keys have exhausted refuses a request, except a POST.
    KeyHolders,
    /// As `Tenants`, and also OAuth access tokens. A 401 tells the client where to sign in.
    Agents,
    /// Admin keys.
    Administrators,
    /// Admin keys, and the metrics key. That key is valid for no other audience.
    Monitors,
    /// Admin keys, and keys without a scope from this machine.
    Local,
    /// Tenant keys and admin keys.
    AnyKey,
    /// Everyone may get the explorer's files. Any other request is treated as for `AnyKey`.
    Browsers,
    /// Everyone; keys are ignored.
    Everyone,
    /// Everyone. If the request has a key, the handler learns its owner.
    OptionalKey,
    /// Everyone, even during an overload: over HTTP/1, the request needs no admission. So the
    /// handler must use no resource besides the connection.
    Supervisors,
    /// Everyone, within one shared memory limit. The route exists only if OAuth is on.
    Oauth(OauthUser),
}

/// Who uses an OAuth route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OauthUser {
    Clients,
    /// Clients that register themselves. The route exists only if the configuration allows that.
    NewClients,
    /// People who give their consent. No page of another origin may read the response (RFC 9700,
    /// section 2.6).
    People,
}

/// The format of a route's errors, and whether its reads reject unknown parameters. Writes always
/// reject them, and a client can always ask for JSON errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// JSON errors, and reads reject unknown parameters. Choose this for a new route.
    Strict,
    /// As `Strict`, but errors are text unless the query has one of these parameters.
    JsonWith(&'static [&'static str]),
    /// JSON errors, and reads ignore unknown parameters.
    Json,
    /// Text errors, and reads ignore unknown parameters.
    Text,
    /// As `Text`, but `p`, `c` and `s` are always known, because SQ's clients always send them.
    Sq,
}

/// What happens to `If-Match` and the other conditional headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preconditions {
    /// The handler evaluates them, or rejects them itself.
    Handled,
    /// The dispatcher rejects them, so that no condition is silently ignored.
    Rejected,
}

/// The memory to reserve for shard replies and for the response built from them, in bytes. The
/// reservation precedes the handler, and lasts until the response has been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Memory {
    /// None, because the response is small.
    Zero,
    /// The handler reserves memory when it knows how much it reads.
    ByHandler,
    Always(u64),
    /// This much if the query has the parameter, and otherwise as `ByHandler`.
    With(&'static str, u64),
}

/// Whether responses may be compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// If the client accepts it. The size must not reveal a credential or another tenant's data.
    Gzip,
    Never,
}

/// What a route does while an old cluster has not yet reached a version that this router serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upgrade {
    Waits,
    /// For routes that show what the upgrade waits for, or let an operator end the wait.
    Serves,
}

/// What an endpoint does to stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Reads,
    /// The dispatcher rejects read-only keys and unknown parameters.
    Writes,
    /// The body decides, so the handler must reject a read-only key's writes.
    Either,
}

impl Route {
    /// The endpoint for a method, or the error for a 404 or 405.
    pub fn endpoint(&self, method: &Method) -> Result<&'static Endpoint, ApiError> {
        match self.endpoints.iter().find(|endpoint| endpoint.methods.contains(method)) {
            Some(endpoint) => Ok(endpoint),
            None if self.endpoints.is_empty() => Err(ApiError::NotFound),
            None => {
                let methods = self.endpoints.iter().flat_map(|endpoint| endpoint.methods);
                let names: Vec<&str> = methods.map(Method::as_str).collect();
                Err(ApiError::MethodNotAllowed { allowed: names.join(", ") })
            }
        }
    }

    /// How a request counts in its tenant's call statistics.
    pub fn call_method(&self, method: &Method) -> CallMethod {
        match self.label {
            RouteLabel::Call(counted) => counted,
            RouteLabel::Files | RouteLabel::Uploads if !method.is_safe() => CallMethod::Write,
            RouteLabel::Files | RouteLabel::Uploads | RouteLabel::Parts => CallMethod::Read,
            RouteLabel::Admin | RouteLabel::Health | RouteLabel::Metrics => CallMethod::Unspecified,
        }
    }
}

impl Audience {
    /// Whether a request without a valid key gets 401, unless it is for an explorer file.
    pub fn needs_key(self) -> bool {
        !matches!(self, Self::Everyone | Self::OptionalKey | Self::Supervisors | Self::Oauth(_))
    }

    /// Whether each request acts for one tenant.
    pub fn has_tenant(self) -> bool {
        matches!(self, Self::Tenants | Self::KeyHolders | Self::Agents)
    }
}

impl Dialect {
    /// Whether a read rejects unknown parameters.
    pub fn is_strict(self) -> bool {
        matches!(self, Self::Strict | Self::JsonWith(_))
    }

    /// Whether a request with this raw query gets JSON errors without asking for them.
    pub fn has_json_errors(self, query: Option<&str>) -> bool {
        match self {
            Self::Strict | Self::Json => true,
            Self::JsonWith(names) => names.iter().any(|name| params::is_given(query, name)),
            Self::Text | Self::Sq => false,
        }
    }
}

impl Memory {
    /// The bytes that the dispatcher reserves.
    pub fn bytes(self, query: &Query<'_>) -> u64 {
        match self {
            Self::Always(bytes) => bytes,
            Self::With(name, bytes) if query.get(name).is_some() => bytes,
            Self::With(..) | Self::ByHandler | Self::Zero => 0,
        }
    }
}
