//! Admits a request after authentication: charges its connection and its memory to the sender, or
//! rejects it at once.

use bytes::Bytes;
use http::Version;
use http::request::Parts;
use http_body::Body as _;
use ranch_platform::shares::{Owner, Share};

use crate::forwarding::auth::Identity;
use crate::forwarding::forward::{ForwardError, RequestKey};
use crate::forwarding::{ApiError, App};
use crate::http::body::Incoming;
use crate::http::connection::{BUFFER_MAX, STREAM_WINDOW};
use crate::http::connection_limit::Slot;
use crate::http::response::Response;

/// Memory of a request's future and of a small response, in bytes.
const REQUEST_BYTES: u64 = 14 << 10;
/// Number of copies of a request head in memory: as received, decoded, and in a command.
const HEAD_COPIES: u64 = 3;
/// An id that no tenant has. Responses to rejected requests are charged to it.
const NO_TENANT: &str = "";
/// An id that no tenant has. All requests for OAuth are charged to it.
const OAUTH: &str = "/oauth";
/// An id that no tenant has. Requests are charged to it while their key is in doubt.
const DOUBTED: &str = "/doubted";

/// The resources that a request holds until its response has been sent.
pub struct RequestCharge<'a> {
    slot: &'a Slot,
    share: Option<Share>,
    /// Memory of the request after its body has been read, in bytes.
    lasting_bytes: u64,
}

impl<'a> RequestCharge<'a> {
    pub fn new(slot: &'a Slot) -> Self {
        Self { slot, share: None, lasting_bytes: 0 }
    }

    /// Admits a request. `identity` is `None` for a health check.
    pub fn admit(
        &mut self,
        app: &App,
        identity: Option<&Identity>,
        head: &Parts,
        body: &Incoming,
    ) -> Result<(), ApiError> {
        let admitted = self.take_shares(app, identity, head, body);
        if let (Err(_), Some(Identity::Tenant(caller))) = (&admitted, identity) {
            app.metrics.tenants.reject(&caller.tenant);
        }
        admitted
    }

    /// Admits a request for OAuth. Its sender has no key, so all such requests together get the
    /// memory of one tenant, and none of the reserve for health checks and administrators.
    pub fn admit_for_oauth(
        &mut self,
        app: &App,
        head: &Parts,
        body: &Incoming,
    ) -> Result<(), ApiError> {
        self.take_memory(app, Owner::tenant(OAUTH), 0, head, body)
    }

    fn take_shares(
        &mut self,
        app: &App,
        identity: Option<&Identity>,
        head: &Parts,
        body: &Incoming,
    ) -> Result<(), ApiError> {
        let owner = match identity {
            Some(Identity::Tenant(caller)) => caller.owner(),
            Some(Identity::Admin | Identity::Metrics) => Owner::Admin,
            None => Owner::Anonymous,
        };
        let is_multiplexed = head.version == Version::HTTP_2;
        let is_spare = matches!(identity, Some(Identity::Tenant(it)) if it.spare_owner.is_some());
        if identity.is_some() && !is_spare && !self.slot.assign(owner, is_multiplexed) {
            app.metrics.turned_away();
            return Err(ApiError::TooManyConnections);
        }
        let scope_bytes = match identity {
            Some(Identity::Tenant(caller)) => caller.shard.key.map_or(0, RequestKey::scope_bytes),
            _ => 0,
        };
        self.take_memory(app, owner, scope_bytes, head, body)
    }

    fn take_memory(
        &mut self,
        app: &App,
        owner: Owner,
        scope_bytes: u64,
        head: &Parts,
        body: &Incoming,
    ) -> Result<(), ApiError> {
        self.lasting_bytes = REQUEST_BYTES + HEAD_COPIES * head_bytes(head);
        let read_ahead = read_ahead_bytes(body, head.version == Version::HTTP_2);
        let bytes = self.lasting_bytes + scope_bytes + read_ahead;
        let share = app.budget.requests.try_take(owner, bytes);
        self.share = Some(share.ok_or(ForwardError::Overloaded)?);
        Ok(())
    }

    /// Attaches the request's memory share to the response, which holds it until it has been sent.
    pub fn finish(self, app: &App, version: Version, response: &mut Response) {
        let mut share = self.share;
        if let Some(share) = &mut share {
            share.shrink_to(self.lasting_bytes);
        } else if version == Version::HTTP_2 {
            // A client that never reads could use rejected requests to keep many streams open on
            // each connection. A response without a body ends its stream at once.
            share = app.budget.requests.try_take(Owner::tenant(NO_TENANT), REQUEST_BYTES);
            if share.is_none() {
                *response = ApiError::from(ForwardError::Overloaded).respond(false);
                *response.body_mut() = Bytes::new().into();
            }
        }
        response.body_mut().admission = share;
    }
}

/// The memory of a request while it waits for the verdict on its key.
pub fn while_doubted(app: &App, head: &Parts, body: &Incoming) -> Result<Share, ForwardError> {
    let read_ahead = read_ahead_bytes(body, head.version == Version::HTTP_2);
    let bytes = REQUEST_BYTES + head_bytes(head) + read_ahead;
    app.budget.requests.try_take(Owner::tenant(DOUBTED), bytes).ok_or(ForwardError::Overloaded)
}

fn head_bytes(head: &Parts) -> u64 {
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    let headers = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    (target + headers.sum::<usize>()) as u64
}

/// Bytes of a body that a connection receives even if the request does not read them yet.
fn read_ahead_bytes(body: &Incoming, is_multiplexed: bool) -> u64 {
    let limit = if is_multiplexed { u64::from(STREAM_WINDOW) } else { BUFFER_MAX as u64 };
    body.size_hint().exact().unwrap_or(limit).min(limit)
}
