//! Ends a request and its response when its key is revoked or expires, or its tenant is disabled.
//!
//! All endpoints run inside [`Access::enforce`], so none checks a key again by itself. A short
//! request costs one timer. Longer requests and streamed responses check their key whenever the
//! directory changes, and when it is due to expire.

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use futures_util::stream;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use ranch_proto::Shards;

use crate::forwarding::auth::{self, Caller, Identity, confirmations};
use crate::forwarding::forward::{ForwardError, RequestKey};
use crate::forwarding::{ApiError, App};
use crate::http::date;
use crate::http::response::{self, BodyError, EVENTS, Response, TEXT};

/// Time after which a running request first checks its key again.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(100);
/// Time for which a request that has lost its access may wait for the outcome of a write that it
/// has already sent.
const OUTCOME_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which a request outlasts an outdated directory. A revocation may take a second.
const OUTDATED_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum time between two checks of a key that expires, because the clock may be set meanwhile.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The access with which a request began.
pub struct Access<'a> {
    pub app: &'a App,
    pub headers: &'a HeaderMap,
    /// The kind of the request's key. A request can carry two keys, and must not continue with only
    /// the weaker one.
    pub kind: Discriminant<Identity>,
    pub caller: Option<&'a Caller>,
}

impl Access<'_> {
    /// Serves a request for as long as this access lasts.
    pub async fn enforce(
        &self,
        served: impl Future<Output = Result<Response, ApiError>>,
    ) -> Result<Response, ApiError> {
        let lost = async {
            tokio::time::sleep(FIRST_CHECK_DELAY).await;
            let error = Box::pin(self.lost()).await;
            if !self.app.context.has_written() {
                return Err(error);
            }
            tokio::time::sleep(OUTCOME_TIMEOUT).await;
            Ok(no_response(&error))
        };
        let outcome = tokio::select! {
            biased;
            outcome = served => outcome.map(|response| self.limit_body(response)),
            outcome = lost => outcome,
        };
        if !matches!(outcome, Err(ApiError::TenantDisabled)) {
            return outcome;
        }
        // A directory that catches up also passes through changes that have since been undone.
        Box::pin(confirmations::confirm(self.app)).await?;
        self.check()?;
        Err(ForwardError::Unavailable.into())
    }

    fn limit_body(&self, mut response: Response) -> Response {
        if response.body().is_sent_at_once() {
            return response;
        }
        // An event stream may end at any point. Any other body must fail, so that it does not look
        // complete.
        let may_end = response.headers().get(CONTENT_TYPE).is_some_and(|found| *found == EVENTS);
        let (app, headers) = (self.app.clone(), auth::credentials(self.headers));
        let (kind, caller) = (self.kind, self.caller.cloned());
        response.body_mut().cutoff = Some(Box::pin(async move {
            let access = Access { app: &app, headers: &headers, kind, caller: caller.as_ref() };
            let reason = access.lost().await.to_string();
            (!may_end).then_some(BodyError { reason })
        }));
        response
    }

    /// Completes when the access has ended. Returns the error that a new request would get.
    async fn lost(&self) -> ApiError {
        let mut epochs = self.app.shards.epochs();
        loop {
            let changed = async {
                if epochs.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            if self.app.directory().read().outdated.is_some() {
                self.app.wait_for_directory(OUTDATED_TIMEOUT, |it| it.outdated.is_none()).await;
            }
            match self.check() {
                Err(error) => return error,
                Ok(None) => changed.await,
                Ok(Some(expires_ms)) => {
                    let left = Duration::from_millis(expires_ms.saturating_sub(date::now_ms()));
                    let _ = tokio::time::timeout(left.min(EXPIRY_CHECK_INTERVAL), changed).await;
                }
            }
        }
    }

    /// Checks the access, and returns the expiry time of the key.
    fn check(&self) -> Result<Option<u64>, ApiError> {
        let directory = self.app.directory().read();
        if self.caller.and_then(|caller| caller.shard.key).is_some_and(RequestKey::is_grant) {
            // The tenant and the permissions of a grant never change.
            let token = self.app.issuer.as_ref().zip(auth::bearer(self.headers));
            let (issuer, token) = token.ok_or(ApiError::Unauthorized)?;
            return issuer.identify(&directory, token).map(|(_, expires_ms)| Some(expires_ms));
        }
        let identity = match self.caller {
            Some(open) if !auth::has_key(self.headers) => {
                auth::without_key(&directory, &open.tenant)?
            }
            _ => auth::identify(&directory, self.headers)?,
        };
        if discriminant(&identity) != self.kind {
            return Err(ApiError::Unauthorized);
        }
        if let Some(before) = self.caller {
            let now = match identity {
                Identity::Tenant(now) if now.shard.scoped_key() != before.shard.scoped_key() => {
                    return Err(ApiError::Unauthorized);
                }
                Identity::Tenant(now) => now,
                _ => auth::on_behalf_of(&directory, &before.tenant)?,
            };
            // A new tenant with the same id has another generation. The shard may change.
            let is_same =
                now.tenant == before.tenant && now.shard.generation == before.shard.generation;
            if !is_same || now.may_write != before.may_write {
                return Err(ApiError::Unauthorized);
            }
        }
        Ok(auth::find_key(&directory, self.headers).and_then(|key| key.expires_ms))
    }
}

/// Breaks the connection or stream of a request whose write may still be applied. No response would
/// be true: an error says that the write has failed, and "outcome unknown" promises that a read
/// shows the outcome.
fn no_response(error: &ApiError) -> Response {
    let broken = stream::iter([Err(BodyError { reason: error.to_string() })]);
    let mut response = response::pieces(TEXT, Box::pin(broken));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}
