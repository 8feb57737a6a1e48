//! The tools that move, copy, delete and restore many scrolls.

use rmcp::model::{CallToolResult, ContentBlock};
use serde::Deserialize;

use super::{ToolError, phext};
use crate::forwarding::{Call, Caller};
use crate::notes::steps::{Operation, Transfer};

/// Maximum changes that a dry run shows to an agent.
const PREVIEW_MAX: usize = 20;

/// Arguments of `move_scrolls`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Move {
    phext: Option<String>,
    from: String,
    to: String,
    to_phext: Option<String>,
    copy: Option<bool>,
    overwrite: Option<bool>,
    update_links: Option<bool>,
    dry_run: Option<bool>,
}

/// Arguments of `delete_scrolls`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    phext: Option<String>,
    pattern: String,
    dry_run: Option<bool>,
}

/// Arguments of `restore_scrolls`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    phext: Option<String>,
    pattern: String,
    at: Moment,
    until: Option<Moment>,
    operation: Option<bool>,
    by: Option<String>,
    dry_run: Option<bool>,
}

/// Models send a revision as a number, although the schema has a string.
#[derive(Deserialize)]
#[serde(untagged)]
enum Moment {
    Text(String),
    Revision(u64),
}

pub async fn move_scrolls(
    call: &Call<'_>,
    caller: &Caller,
    given: Move,
) -> Result<CallToolResult, ToolError> {
    if given.from.is_empty() || given.to.is_empty() {
        return Err(ToolError::Arguments { detail: "`from` or `to` is empty".to_owned() });
    }
    let transfer = if given.copy == Some(true) { Transfer::Copy } else { Transfer::Move };
    let from = (phext(given.phext.as_deref())?, given.from.as_str());
    let to_phext = given.to_phext.map(|name| phext(Some(&name))).transpose()?;
    let (to, overwrite) = ((to_phext, Some(given.to.as_str())), given.overwrite == Some(true));
    let operation = Operation::transfer(transfer, from, to, overwrite)?;
    let operation = operation.update_links(given.update_links == Some(true))?;
    run(call, caller, operation.dry_run(given.dry_run == Some(true))).await
}

pub async fn delete_scrolls(
    call: &Call<'_>,
    caller: &Caller,
    given: Delete,
) -> Result<CallToolResult, ToolError> {
    let operation = Operation::delete(phext(given.phext.as_deref())?, &given.pattern, false)?;
    run(call, caller, operation.dry_run(given.dry_run == Some(true))).await
}

pub async fn restore_scrolls(
    call: &Call<'_>,
    caller: &Caller,
    given: Restore,
) -> Result<CallToolResult, ToolError> {
    let text = |moment| match moment {
        Moment::Text(text) => text,
        Moment::Revision(revision) => revision.to_string(),
    };
    let (at, until) = (text(given.at), given.until.map(text));
    let operation = Operation::restore(phext(given.phext.as_deref())?, &given.pattern, &at, false)?;
    let operation =
        operation.until(until.as_deref())?.only_operation(given.operation == Some(true))?;
    let operation = operation.by(given.by.as_deref())?;
    run(call, caller, operation.dry_run(given.dry_run == Some(true))).await
}

async fn run(
    call: &Call<'_>,
    caller: &Caller,
    operation: Operation,
) -> Result<CallToolResult, ToolError> {
    let mut report = operation.run(call, caller, false).await?;
    report.changes.truncate(PREVIEW_MAX);
    if let Some(kept) = &mut report.kept {
        kept.scrolls.truncate(PREVIEW_MAX);
    }
    if let Some(links) = &mut report.links {
        links.changes.truncate(PREVIEW_MAX);
    }
    // Serializing fails only for maps with non-string keys.
    let report = serde_json::to_string(&report).unwrap_or_default();
    Ok(CallToolResult::success(vec![ContentBlock::text(report)]))
}
