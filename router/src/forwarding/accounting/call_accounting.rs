//! Counts every call of a tenant exactly once, at the leader of the tenant's shard.
//!
//! Usually one of the call's own messages carries its [token](super::call_token) to the leader.
//! Some calls end without that, such as `version`, a malformed coordinate or a stale read. For a
//! tenant with limits, such a call is sent to the leader at once. For other tenants, it joins the
//! [pending calls](crate::forwarding::accounting::pending_calls), which are sent once a second.

use std::time::Duration;

use ranch_proto::schema::{CallMethod, RecordCall};

use crate::forwarding::accounting::call_token::State;
use crate::forwarding::{ApiError, App, Caller, ForwardError};
use crate::http::response::Response;

/// Interval at which pending calls are sent.
const SEND_INTERVAL: Duration = Duration::from_secs(1);

/// Serves a tenant's call, counts it, and charges the tenant for its work.
pub async fn counted(
    app: &App,
    caller: &Caller,
    method: CallMethod,
    served: impl Future<Output = Result<Response, ApiError>>,
) -> Result<Response, ApiError> {
    let state = if caller.counted { State::Pending } else { State::Recorded };
    app.context.token.begin_call(method, caller.limited, state);
    app.context.open_account(&app.metrics.tenants, &caller.tenant);
    let outcome = served.await;
    match app.context.token.end_call().unwrap_or(state) {
        State::Recorded => {}
        State::Pending if caller.limited => Box::pin(record_now(app, caller, method)).await?,
        State::Pending | State::Deferred => {
            app.pending_calls.add(caller.shard.shard, &caller.tenant, method);
        }
    }
    outcome
}

/// Counts the current call of a limited tenant at once, so that no work is done for a call that the
/// leader would reject.
pub async fn check_limits(app: &App, caller: &Caller) -> Result<(), ForwardError> {
    app.forward.check_limits(caller.shard.shard, &caller.tenant).await
}

/// Counts a call of a limited tenant that reached no leader. If the tenant is over its limits, the
/// error replaces the response. If the leader cannot be reached, the response is sent anyway.
async fn record_now(app: &App, caller: &Caller, method: CallMethod) -> Result<(), ForwardError> {
    let call = RecordCall { method: method.into(), ..RecordCall::default() };
    match app.forward.record_call(caller.shard.shard, &caller.tenant, call).await {
        Err(error) if error.is_over_limit() => return Err(error),
        Err(_) => app.pending_calls.add(caller.shard.shard, &caller.tenant, method),
        Ok(()) => {}
    }
    Ok(())
}

/// Sends pending calls periodically, until it is dropped.
pub async fn run(app: App) {
    let mut tick = tokio::time::interval(SEND_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        send_pending(&app).await;
    }
}

/// Sends pending calls, one message per shard. Those that a shard certainly did not receive are
/// kept for the next time.
pub async fn send_pending(app: &App) {
    let sending = app.pending_calls.take().into_iter().map(|(shard, tenants)| async move {
        match app.forward.record_calls(shard, tenants.clone()).await {
            Ok(()) | Err(ForwardError::OutcomeUnknown) => {}
            Err(_) => app.pending_calls.put_back(shard, &tenants),
        }
    });
    futures_util::future::join_all(sending).await;
}
