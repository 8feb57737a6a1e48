//! `history`, `restore` and `watch`: earlier versions of scrolls, and changes.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use ranch_api::history::History;
use ranch_api::usage::TenantUsage;
use ranch_proto::Coordinate;
use serde::de::DeserializeOwned;

use super::{PhextClient, Reply, resource};
use crate::{Body, ClientError};

impl PhextClient {
    /// Reads the scroll at `at` as it was at `moment`, a revision or a time.
    pub async fn read_version(&self, at: &Coordinate, moment: &str) -> Result<Bytes, ClientError> {
        Ok(self.download(at, Some(moment)).await?.1.bytes)
    }

    /// Restores the text that the scroll at `at` had at `moment`, as a new revision.
    pub async fn restore(&self, at: &Coordinate, moment: &str) -> Result<Reply, ClientError> {
        let call = self.call(Method::POST, &resource("restore", at), format!("restoring {at}"));
        self.change(&call.with("at", moment)).await
    }

    /// Lists one page of the versions of the scroll at `at`. Without a limit, the page is as large
    /// as the router allows.
    pub async fn history(
        &self,
        at: &impl Display,
        limit: impl Into<Option<u64>>,
        after: Option<&str>,
    ) -> Result<History, ClientError> {
        let what = format!("listing the versions of {at}");
        let call = self.call(Method::GET, &resource("history", at), what);
        self.http.ask_json(&call.with_some("limit", limit.into()).with_some("after", after)).await
    }

    /// The storage of the tenant, and how far back its history is complete.
    pub async fn usage(&self) -> Result<TenantUsage, ClientError> {
        self.http.ask_json(&self.call(Method::GET, "usage", "reading the usage")).await
    }

    /// Opens a stream of changes, in one phext or in all if the client has none.
    pub async fn watch(&self, pairs: &[(&str, &str)], what: &str) -> Result<Body, ClientError> {
        let call = self.call(Method::GET, "watch", what).with_all(pairs);
        // A compressing proxy could hold events back.
        let call = call.with_header("accept-encoding", "identity");
        Ok(self.http.ask_once(&call).await?.into_body())
    }

    /// The changes after a revision, or now, of the scrolls that match `pattern`. Without any, the
    /// router waits for up to `wait`. `T` has the JSON of a `PollResponse`.
    pub async fn poll<T: DeserializeOwned>(
        &self,
        pattern: &str,
        after: impl Into<Option<u64>>,
        wait: Duration,
    ) -> Result<T, ClientError> {
        let call = self.call(Method::GET, "watch", "asking for changes").with("in", pattern);
        let call = call.with_some("from", after.into()).with("wait", wait.as_secs());
        self.http.held_for(wait).ask_json(&call).await
    }
}
