//! Lists scrolls and phexts.

use bytes::Bytes;
use http::Method;
use ranch_api::list::EntryPage;
use ranch_proto::Pattern;

use super::{PhextClient, resource};
use crate::call::JSON;
use crate::{Call, ClientError};

/// Maximum coordinates on one page of a list.
pub const PAGE: u64 = 10_000;

/// One page of a list.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// Maximum number of lines.
    pub limit: u64,
    /// Last coordinate of the previous page.
    pub after: Option<String>,
    /// Whether to include size, revision and time.
    pub long: bool,
    pub json: bool,
    /// The revision as of which scrolls are listed. For deleted scrolls, the revision after which
    /// they were deleted.
    pub at: Option<String>,
    pub deleted: bool,
}

impl PhextClient {
    /// Lists one page of the coordinates that match `pattern`: one per line, or in JSON.
    pub async fn list(&self, pattern: &Pattern, page: &Page) -> Result<Bytes, ClientError> {
        let call = self
            .call(Method::GET, &resource("list", pattern), format!("listing {pattern}"))
            .with("limit", page.limit)
            .with_some("after", page.after.as_ref())
            .with_some("at", page.at.as_ref())
            .with_some("deleted", page.deleted.then_some(true))
            .with_some("long", page.long.then_some(true));
        self.http.ask_bytes(&if page.json { call.with_header("accept", JSON) } else { call }).await
    }

    /// Lists one page of all scrolls with their sizes, after the coordinate `after`. With `as_of`,
    /// lists the scrolls as of that revision.
    ///
    /// The response is JSON, so that a truncated page is an error.
    pub async fn entries(
        &self,
        after: Option<&str>,
        as_of: Option<&str>,
    ) -> Result<EntryPage, ClientError> {
        self.matching_entries(&Pattern::ALL, after, as_of).await
    }

    /// As [`PhextClient::entries`], for the scrolls that match a pattern.
    pub async fn matching_entries(
        &self,
        pattern: &Pattern,
        after: Option<&str>,
        as_of: Option<&str>,
    ) -> Result<EntryPage, ClientError> {
        let path = if *pattern == Pattern::ALL { "list".into() } else { resource("list", pattern) };
        let call = self.call(Method::GET, &path, format!("listing {}", self.name()));
        let call = call.with("limit", PAGE).with_some("after", after).with_some("at", as_of);
        self.http.ask_json(&call.with_some("long", as_of.map(|_| true))).await
    }

    /// Lists one page of the deleted scrolls that the history has, after the coordinate `after`.
    pub async fn deleted_entries(&self, after: Option<&str>) -> Result<EntryPage, ClientError> {
        let call = self.call(Method::GET, "list", format!("listing {}", self.name()));
        let call = call.with("limit", PAGE).with_some("after", after).with("deleted", true);
        self.http.ask_json(&call).await
    }

    /// Names of the tenant's phexts.
    pub async fn phexts(&self) -> Result<Vec<String>, ClientError> {
        let call = Call::get("/api/v2/phexts", "listing phexts");
        let names = self.http.ask_bytes(&call.with_some("tenant", self.tenant.as_ref())).await?;
        Ok(String::from_utf8_lossy(&names).lines().map(str::to_owned).collect())
    }

    /// Whether any scroll of the phext expires.
    pub async fn has_expiring_scrolls(&self) -> Result<bool, ClientError> {
        let mut after = None;
        loop {
            let page = self.entries(after.as_deref(), None).await?;
            let has_any = page.results.iter().any(|entry| entry.ttl_s.is_some());
            if has_any || page.next.is_none() {
                return Ok(has_any);
            }
            after = page.next;
        }
    }

    /// Asks for the checksum of the phext's text; `None` if the text is too large to be exported.
    pub async fn checksum(&self) -> Result<Option<String>, ClientError> {
        let what = format!("calculating the checksum of {}", self.name());
        match self.http.ask_bytes(&self.call(Method::GET, "checksum", what)).await {
            Err(error) if error.is_too_large() => Ok(None),
            text => Ok(Some(String::from_utf8_lossy(&text?).trim().to_owned())),
        }
    }
}
