//! Requests that change many scrolls, their operations, and `diff`.

use std::time::Duration;

use http::Method;
use parking_lot::Mutex;
use ranch_api::operations::{Operation, Operations};
use ranch_api::ranges::{Differences, Moves, RangeReport};

use super::{PhextClient, resource};
use crate::timing::Moment;
use crate::{Call, ClientError, Http, Timing, with_idempotency_key};

/// Time for which a router may plan the updates of links before it responds.
const PLANNING_TIME: Duration = Duration::from_secs(25);

/// Time for which a router waits for the end of an operation before it responds.
const WAIT_TIME: Duration = Duration::from_secs(1);

/// A request that changes many scrolls.
pub struct RangeRequest<'a> {
    pub method: Method,
    pub endpoint: &'static str,
    /// The pattern or coordinate in the path, if the endpoint has one.
    pub argument: Option<String>,
    pub pairs: Vec<(&'static str, &'a str)>,
    /// The action for messages, such as "moving".
    pub verb: &'static str,
}

/// A [`RangeRequest`] with its idempotency key, which is repeated until its operation is done.
pub struct RangeCall {
    http: Http,
    call: Call,
    /// When the last successful request began. The operation may have ended since.
    last_asked: Mutex<Option<Moment>>,
}

impl RangeCall {
    /// Waits for the end of the operation, or for about a second.
    pub async fn report(&self) -> Result<RangeReport, ClientError> {
        let (timing, now) = (Timing::applied_since(*self.last_asked.lock()), Moment::now());
        let report = self.http.ask_json(&Call { timing, ..self.call.clone() }).await?;
        *self.last_asked.lock() = self.call.changes.then_some(now);
        Ok(report)
    }

    async fn finish(&self) -> Result<RangeReport, ClientError> {
        loop {
            let report = self.report().await?;
            if report.done {
                return Ok(report);
            }
        }
    }
}

impl PhextClient {
    /// Runs an operation to its end.
    pub async fn run_range(&self, request: RangeRequest<'_>) -> Result<RangeReport, ClientError> {
        self.range_call(request).finish().await
    }

    /// Moves single scrolls, all or none.
    pub async fn move_each(&self, moves: &Moves) -> Result<RangeReport, ClientError> {
        let (method, endpoint, pairs) = (Method::POST, "moves", Vec::new());
        let request = RangeRequest { method, endpoint, argument: None, pairs, verb: "moving" };
        let range = self.range_call(request);
        RangeCall { call: range.call.with_json(moves), ..range }.finish().await
    }

    pub fn range_call(&self, request: RangeRequest<'_>) -> RangeCall {
        let endpoint = match &request.argument {
            Some(argument) => resource(request.endpoint, argument),
            None => request.endpoint.to_owned(),
        };
        let what = format!("{} {}", request.verb, request.argument.as_deref().unwrap_or("scrolls"));
        let call = self.call(request.method, &endpoint, what).with_all(&request.pairs);
        let mut call = with_idempotency_key(&call.with("progress", true));
        call.changes = !request.pairs.contains(&("dry_run", "true"));
        let plans_links = request.pairs.contains(&("update_links", "true"));
        let http = self.http.held_for(if plans_links { PLANNING_TIME } else { Duration::ZERO });
        RangeCall { http, call, last_asked: Mutex::default() }
    }

    /// The running operations of the tenant.
    pub async fn operations(&self) -> Result<Operations, ClientError> {
        let call = self.tenant_call(Method::GET, "operations", "listing the operations");
        self.http.ask_json(&call).await
    }

    /// An operation after its end, or after about a second.
    pub async fn wait_for_operation(&self, id: &str) -> Result<Operation, ClientError> {
        let endpoint = resource("operations", id);
        let call = self.tenant_call(Method::GET, &endpoint, "waiting for the operation");
        self.http.held_for(WAIT_TIME).ask_json(&call.with("wait", WAIT_TIME.as_secs())).await
    }

    /// Ends an operation after its current atomic step.
    pub async fn cancel_operation(&self, id: &str) -> Result<Operation, ClientError> {
        let endpoint = resource("operations", id);
        let call = self.tenant_call(Method::DELETE, &endpoint, "cancelling the operation");
        self.http.ask_json(&call).await
    }

    fn tenant_call(&self, method: Method, endpoint: &str, what: &str) -> Call {
        Self { phext: None, ..self.clone() }.call(method, endpoint, what)
    }

    /// One page of the scrolls that differ between two moments.
    pub async fn diff(
        &self,
        pattern: &str,
        pairs: &[(&str, &str)],
    ) -> Result<Differences, ClientError> {
        let call = self.call(Method::GET, &resource("diff", pattern), "reading the history");
        self.http.ask_json(&call.with_all(pairs)).await
    }

    /// The tenant's revision at a moment.
    pub async fn revision_at(&self, moment: &str) -> Result<u64, ClientError> {
        Ok(self.diff("*", &[("at", moment), ("limit", "0")]).await?.at)
    }
}
