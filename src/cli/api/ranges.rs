//! Requests that change many scrolls, and `diff`.

use http::Method;
use ranch_api::ranges::{Differences, RangeReport};
use ranch_proto::RequestId;

use super::super::http::{Call, ClientError};
use super::{PhextClient, resource};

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

impl PhextClient {
    /// Repeats a request until its operation is done. Calls `on_progress` in between.
    pub async fn run_range(
        &self,
        mut request: RangeRequest<'_>,
        mut on_progress: impl FnMut(&RangeReport),
    ) -> Result<RangeReport, ClientError> {
        let endpoint = match &request.argument {
            Some(argument) => resource(request.endpoint, argument),
            None => request.endpoint.to_owned(),
        };
        request.pairs.push(("progress", "true"));
        let path = self.endpoint_path(&endpoint, &request.pairs);
        let what = format!("{} {}", request.verb, request.argument.as_deref().unwrap_or("scrolls"));
        let mut call = Call::new(request.method, path, what);
        let key = u128::from_be_bytes(RequestId::random().0);
        call.headers.push(("idempotency-key", format!("{key:032x}")));
        let mut http = self.http.clone();
        loop {
            let report: RangeReport = http.ask_json(&call).await?;
            if report.done {
                return Ok(report);
            }
            on_progress(&report);
            // Once an operation has begun, retry through a restart of the router.
            http = http.with_retries();
        }
    }

    /// One page of the scrolls that differ between two moments.
    pub async fn diff(
        &self,
        pattern: &str,
        pairs: &[(&str, &str)],
    ) -> Result<Differences, ClientError> {
        let path = self.endpoint_path(&resource("diff", &pattern), pairs);
        self.http.ask_json(&Call::get(path, "reading the history")).await
    }

    /// The tenant's revision at a moment, or now. Fails if the router is so old that it would
    /// ignore `at`.
    pub async fn revision_at(&self, moment: Option<&str>) -> Result<u64, ClientError> {
        let now = u64::MAX.to_string();
        Ok(self.diff("*", &[("at", moment.unwrap_or(&now)), ("limit", "0")]).await?.at)
    }
}
