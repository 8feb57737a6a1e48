//! The tools for recent changes and earlier versions.

use std::collections::VecDeque;
use std::time::Duration;

use ranch_proto::schema::ListChanges;
use ranch_proto::{Pattern, Shards};
use rmcp::model::CallToolResult;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Items, ToolError};
use crate::api::Call;
use crate::api::versions::{self, Version};
use crate::api::watch::{self, Watcher};
use crate::auth::Caller;
use crate::change_feeds::SharedChange;
use crate::error::ApiError;
use crate::http::date;

/// Number of changes if the agent specifies no start.
const LATEST: usize = 50;
/// Numbers of revisions that are searched for them in turn, until there are enough.
const SEARCHED: [u64; 3] = [LATEST as u64, 1_000, 20_000];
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
    after: Option<u64>,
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
}

impl<'a> From<&'a SharedChange> for ChangeItem<'a> {
    fn from(change: &'a SharedChange) -> Self {
        Self {
            phext: &change.phext,
            coordinate: change.coordinate.to_string(),
            revision: change.revision,
            op: if change.is_deletion { "delete" } else { "write" },
            bytes: change.length,
            modified: date::rfc3339(change.modified_ms),
        }
    }
}

pub async fn scroll_history<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    History { phext, coordinate, after }: History,
) -> Result<CallToolResult, ToolError> {
    let address = super::address(phext.as_deref(), &coordinate)?;
    let page = versions::list(call, caller, &address, after.unwrap_or(0), 0).await?;
    let mut items = Items::default();
    for version in &page.versions {
        if !items.add(version.revision, &Version::from(version)) {
            return Ok(items.finish(true));
        }
    }
    Ok(items.finish(page.more))
}

pub async fn recent_changes<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    Recent { phext, pattern, after, wait }: Recent,
) -> Result<CallToolResult, ToolError> {
    watch::check_version(call)?;
    let wait = wait.unwrap_or(0);
    if wait > WAIT_S_MAX {
        let detail = format!("`wait` must be at most {WAIT_S_MAX} seconds");
        return Err(ToolError::Arguments { detail });
    }
    let phext = phext.map(|name| super::phext(Some(&name))).transpose()?.unwrap_or_default();
    let pattern = pattern.as_deref().map(Pattern::parse).transpose();
    let pattern = pattern.map_err(ApiError::from)?.unwrap_or(Pattern::ALL);
    let list = ListChanges { phext, pattern: pattern.to_string(), ..ListChanges::default() };
    let outcome = match after {
        Some(after) => {
            let watcher = Watcher::new(call, caller, ListChanges { after, ..list }, pattern);
            following(watcher, Duration::from_secs(wait)).await
        }
        None => latest(call, caller, list).await,
    };
    let (items, more) = outcome.map_err(|error| match error {
        ApiError::ChangesGone { .. } => ToolError::ChangesGone,
        error => error.into(),
    })?;
    Ok(items.finish(more))
}

/// The changes from the position of a watcher on, in order, and whether there are more. Waits for
/// one if there is none.
async fn following<S: Shards>(
    mut watcher: Watcher<S>,
    wait: Duration,
) -> Result<(Items, bool), ApiError> {
    let deadline = Instant::now() + wait;
    let mut items = Items::default();
    loop {
        for change in watcher.next().await? {
            if !items.add(change.revision, &ChangeItem::from(&*change)) {
                return Ok((items, true));
            }
        }
        if watcher.is_current() {
            let is_over = !items.is_empty() || Instant::now() >= deadline;
            if is_over || tokio::time::timeout_at(deadline, watcher.wait()).await != Ok(true) {
                return Ok((items, false));
            }
        }
    }
}

/// The latest changes, in order.
async fn latest<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    list: ListChanges,
) -> Result<(Items, bool), ApiError> {
    let newest = watch::read_revision(call.app, caller).await?.revision;
    let mut found = VecDeque::new();
    for revisions in SEARCHED {
        let after = newest.saturating_sub(revisions);
        found.clear();
        // The first revision of a tenant is never a deletion.
        let mut list = ListChanges { after, deletions_after: after.max(1), ..list.clone() };
        loop {
            let page = watch::read_changes(call.app, caller, list.clone()).await?;
            if page.too_old && list.deletions_after < newest {
                // The shard does not have all of these deletions any more.
                list.deletions_after = newest;
                continue;
            }
            for change in page.changes {
                found.push_back(SharedChange::new(change)?);
            }
            found.drain(..found.len().saturating_sub(LATEST));
            if page.complete_to <= list.after || page.complete_to >= page.revision {
                break;
            }
            (list.after, list.generation) = (page.complete_to, page.generation);
        }
        if found.len() == LATEST || after == 0 {
            break;
        }
    }
    let mut items = Items::default();
    let has_room = found.iter().all(|change| items.add(change.revision, &ChangeItem::from(change)));
    Ok((items, !has_room))
}
