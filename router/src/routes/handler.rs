//! The kinds of handlers, and the inputs that each kind may use.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;

use super::index::Arguments;
use super::table::Inline;
use crate::control_plane::ControlPlane;
use crate::forwarding::auth::{Caller, Identity};
use crate::forwarding::request::body::BodyLimit;
use crate::forwarding::{ApiError, App, Call};
use crate::front::{mcp, oauth};
use crate::http::body::Incoming;
use crate::http::response::Response;
use crate::notes::Notes;

pub type Outcome = Result<Response, ApiError>;
pub type RunAdmin = fn(Admin<'_>) -> BoxFuture<'_, Outcome>;

/// The code that serves an endpoint. The route's audience decides which kinds are possible.
///
/// Futures are boxed, so that a rare or large one does not enlarge the future of every request.
#[derive(Clone, Copy)]
pub enum Handler {
    Tenant(fn(Tenant<'_>) -> BoxFuture<'_, Outcome>),
    /// A tenant handler whose future is not boxed, which saves plain reads and writes an
    /// allocation.
    Inline(Inline),
    /// Runs when the cluster metadata is fresh enough, and the body has been read.
    Admin(Metadata, Body, RunAdmin),
    Oauth(fn(Oauth<'_>) -> BoxFuture<'_, Outcome>),
    Plain(fn(Plain<'_>) -> BoxFuture<'_, Outcome>),
}

/// How fresh an admin endpoint needs the cluster metadata.
#[derive(Clone, Copy)]
pub enum Metadata {
    /// With every acknowledged change, or the request fails with 503. A router's copy can lag for
    /// any time, and operators purge and restore tenants on the basis of these responses.
    Current,
    /// The router's copy as it is, so that the endpoint works without a majority.
    Stale,
}

/// What happens to the body of an admin request.
#[derive(Clone, Copy)]
pub enum Body {
    /// The handler gets an empty body.
    Ignored,
    UpTo(BodyLimit),
}

/// The inputs of a handler that acts for a tenant.
pub struct Tenant<'a> {
    pub call: &'a Call<'a>,
    pub caller: &'a Caller,
    pub notes: &'a Notes,
    pub arguments: Arguments<'a>,
    /// Not read yet, because its limit may depend on the tenant and on the parameters.
    pub body: Incoming,
    pub sessions: &'a Arc<mcp::Sessions>,
}

/// The inputs of a handler that acts for an administrator.
pub struct Admin<'a> {
    pub call: &'a Call<'a>,
    pub arguments: Arguments<'a>,
    pub body: Bytes,
    pub control: &'a dyn ControlPlane,
}

/// The inputs of an OAuth handler.
pub struct Oauth<'a> {
    pub call: &'a Call<'a>,
    pub server: &'a oauth::Server,
    /// Not decoded, so that its size can be checked first.
    pub query: &'a str,
    pub body: Bytes,
}

/// The inputs of a handler that acts for nobody, and reads no body.
pub struct Plain<'a> {
    pub app: &'a App,
    pub control: &'a dyn ControlPlane,
    pub headers: &'a HeaderMap,
    /// Not decoded, so that a malformed query does not fail a health check that ignores it.
    pub query: Option<&'a str>,
    /// Present if the audience is `OptionalKey`, and the request has a key.
    pub identity: Option<Result<Identity, ApiError>>,
}
