//! The tools for recent changes and earlier versions.

use std::time::Duration;

use ranch_api::changes::ChangeCause;
use ranch_proto::Pattern;
use ranch_proto::schema::ListChanges;
use rmcp::model::CallToolResult;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::list::Details;
use super::{Items, ToolError};
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::date;
use crate::notes::Notes;
use crate::notes::change_feeds::{Cursor, SharedChange};
use crate::notes::error::ChangesGone;
use crate::notes::watcher::{self, Waited, Watcher};
use crate::notes::{authors, history};

/// Number of changes if the agent specifies no start.
const LATEST: usize = 50;
/// Versions that `scroll_history` reads: about as many as fit into a result.
const VERSIONS_READ: u32 = 400;
/// Maximum wait for a change, in seconds. Many clients end a call after a minute.
const WAIT_S_MAX: u64 = 50;

/// Arguments of `scroll_history`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct History {
    phext: Option<String>,
    coordinate: String,
    after: Option<u64>,
}

/// Arguments of `recent_changes`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recent {
    phext: Option<String>,
    pattern: Option<String>,
    after: Option<Cursor>,
    wait: Option<u64>,
}

#[derive(Serialize)]
struct ChangeItem<'a> {
    phext: &'a str,
    coordinate: String,
    revision: u64,
    op: &'static str,
    bytes: u64,
    modified: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<ChangeCause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_label: Option<String>,
    #[serde(flatten)]
    details: Details,
}

impl<'a> ChangeItem<'a> {
    fn new(call: &Call<'_>, caller: &Caller, change: &'a SharedChange) -> Self {
        let key_id = change.key_id.as_deref();
        Self {
            phext: &change.phext,
            coordinate: change.coordinate.to_string(),
            revision: change.revision,
            op: if change.is_deletion { "delete" } else { "write" },
            bytes: change.length,
            modified: date::rfc3339(change.modified_ms),
            cause: change.cause,
            media_type: change.media_type.as_deref(),
            key_id,
            key_label: key_id.and_then(|id| authors::label(call, caller, id)),
            details: Details::new(change.hash.clone(), change.attributes),
        }
    }
}

pub async fn scroll_history(
    call: &Call<'_>,
    caller: &Caller,
    History { phext, coordinate, after }: History,
) -> Result<CallToolResult, ToolError> {
    let address = super::address(phext.as_deref(), &coordinate)?;
    let page = history::list(call, caller, &address, after.unwrap_or(0), VERSIONS_READ).await?;
    let mut items = Items::default();
    for version in &page.versions {
        if !items.add(version.revision, &history::described(call, caller, version)) {
            return Ok(items.finish(true));
        }
    }
    Ok(items.finish(page.more))
}

pub async fn recent_changes(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    Recent { phext, pattern, after, wait }: Recent,
) -> Result<CallToolResult, ToolError> {
    let wait = wait.unwrap_or(0);
    if wait > WAIT_S_MAX {
        let detail = format!("`wait` must be at most {WAIT_S_MAX} seconds");
        return Err(ToolError::Arguments { detail });
    }
    let phext = phext.map(|name| super::phext(Some(&name))).transpose()?.unwrap_or_default();
    let pattern = Pattern::parse(&pattern.unwrap_or_default()).map_err(ApiError::from)?;
    let list = ListChanges { phext, pattern: pattern.to_wire(), ..ListChanges::default() };
    let outcome = match after {
        Some(after) => {
            let watcher = Watcher::new(call, caller, notes, after, list, pattern)?;
            call.app.context.trace.expect_wait(wait);
            following(call, caller, watcher, Duration::from_secs(wait)).await
        }
        None => latest(call, caller, list).await,
    };
    outcome.map_err(|error| match error {
        error if error.part::<ChangesGone>().is_some() => ToolError::ChangesGone,
        // The directory may still be catching up. A retry gets a confirmed answer.
        ApiError::TenantDisabled => ApiError::from(ForwardError::Unavailable).into(),
        error => error.into(),
    })
}

/// An answer of `recent_changes`.
struct ChangeList {
    items: Items,
    /// The highest revision that the agent knows.
    seen: u64,
}

impl ChangeList {
    /// Adds a change, unless the answer would become too long.
    fn add(&mut self, call: &Call<'_>, caller: &Caller, change: &SharedChange) -> bool {
        self.seen = change.revision;
        self.items.add(serde_json::json!(change.cursor), &ChangeItem::new(call, caller, change))
    }

    /// Ends a list that is complete up to `revision`. If that is later than the last listed change,
    /// the response names it, because the revision of the last change may be too old to continue
    /// from.
    fn finish_at(self, revision: u64) -> CallToolResult {
        if revision > self.seen { self.items.finish_at(revision) } else { self.items.finish(false) }
    }
}

/// The changes from the position of a watcher on, in order. Waits for one if there is none.
async fn following(
    call: &Call<'_>,
    caller: &Caller,
    mut watcher: Watcher,
    wait: Duration,
) -> Result<CallToolResult, ApiError> {
    let deadline = Instant::now() + wait;
    let mut list = ChangeList { items: Items::default(), seen: watcher.revision() };
    loop {
        if !watcher.next().await?.iter().all(|change| list.add(call, caller, change)) {
            return Ok(list.items.finish(true));
        }
        if watcher.is_consistent() {
            let is_over = !list.items.is_empty() || Instant::now() >= deadline;
            if is_over || watcher.wait_until(deadline).await != Waited::Changes {
                return Ok(list.finish_at(watcher.revision()));
            }
        }
    }
}

/// The latest changes, in order.
async fn latest(
    call: &Call<'_>,
    caller: &Caller,
    list: ListChanges,
) -> Result<CallToolResult, ApiError> {
    let now = watcher::read_revision(call.app, caller).await?;
    let mut found = Vec::new();
    let mut end = now.revision;
    // The first revision of a tenant is never a deletion.
    let mut deletions_after = now.resumable_from.max(1);
    while end > 0 && found.len() < LATEST {
        let limit = LATEST as u32;
        let range =
            ListChanges { after: 0, deletions_after, limit, latest_until: end, ..list.clone() };
        let page = watcher::read_changes(call.app, caller, range).await?;
        if page.too_old && deletions_after < page.revision {
            // The shard does not have all of these deletions any more.
            deletions_after = page.revision;
        } else if page.too_old {
            return Err(ChangesGone { revision: page.revision }.into());
        } else if page.complete_to >= end {
            found.extend(page.changes.into_iter().rev());
            end = page.omitted_until;
        } else {
            return Err(ForwardError::InvalidReply.into());
        }
    }
    found.truncate(LATEST);
    let mut list = ChangeList { items: Items::default(), seen: 0 };
    for change in found.into_iter().rev() {
        if !list.add(call, caller, &SharedChange::new(change, deletions_after)?) {
            return Ok(list.items.finish(true));
        }
    }
    Ok(list.finish_at(now.revision))
}
