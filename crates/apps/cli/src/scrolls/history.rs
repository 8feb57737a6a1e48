//! `ranch history` and `ranch revert`.

use clap::{ArgGroup, Args};
use http::{Method, StatusCode};
use ranch_api::history::{History, Version, VersionOp};
use ranch_connection::options::ClientArgs;
use ranch_http_client::ClientError;
use ranch_http_client::api::{PhextClient, RangeRequest};
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_terminal::{notice, text};
use serde_json::json;

use super::ranges::{self, RangeError, ReportArgs};
use super::scroll::{phext_clause, phext_client, print_response};
use super::usage;
use crate::admin::tenant::cell;
use crate::error::CliError;
use crate::{output, time};

/// Arguments of `ranch history`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch history notes/todo          list revisions, changes, sizes and times
  ranch read notes/todo --at 17     print a revision's content
  ranch revert notes/todo --at 17   write it again
  ranch history notes/todo --erase  erase all earlier versions, for example of a secret
  ranch history users/7 --erase -r  the same for a folder, including its deleted scrolls")]
#[allow(clippy::struct_excessive_bools)] // They are flags.
pub struct HistoryArgs {
    /// Path or coordinate of the scroll, which may be deleted; with -r, a pattern as for `ranch
    /// list`.
    #[arg(value_name = "PATH", value_parser = ranges::parse_selection)]
    at: String,
    /// Maximum number of versions [default: all].
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Show the cause of each change, and the id and label of its key.
    #[arg(long)]
    long: bool,
    /// Erase all earlier versions permanently, even under a moved scroll's other names, and list
    /// its copies. The current content is kept.
    #[arg(long, conflicts_with = "limit")]
    erase: bool,
    /// Erase the earlier versions of all matching scrolls, including deleted ones.
    #[arg(long, short, requires = "erase")]
    recursive: bool,
    /// Erase only the scroll's versions, although a folder has the same name.
    #[arg(long, requires = "erase", conflicts_with = "recursive")]
    no_recursive: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `ranch revert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch revert notes/todo --at 17
  ranch revert notes/todo --at 2026-01-02T03:04:05Z
  ranch revert -r notes/ --at 10m --dry-run   a folder as it was ten minutes ago
  ranch revert -r --all --at 10m              the whole tenant
  ranch revert --by claude --all --at 1h      what one key has changed in the last hour

With --by, the exit status is 3 if the command lists a scroll that it could not undo, or if
the history does not reach back to --at.")]
#[command(group(ArgGroup::new("bulk").args(["recursive", "by"]).multiple(true)))]
pub struct RevertArgs {
    /// Path or coordinate of the scroll, which may be deleted; with -r, a pattern as for `ranch
    /// list`, such as '*' for the whole phext.
    #[arg(value_name = "PATH", value_parser = ranges::parse_selection)]
    #[arg(required_unless_present_any = ["all", "by"])]
    at: Option<String>,
    /// Revision, time or age to revert to.
    #[arg(long = "at", visible_alias = "as-of", value_name = "REVISION|TIME|AGE")]
    #[arg(value_parser = time::past_moment())]
    moment: String,
    /// Revert all matching scrolls, and delete those created since then.
    #[arg(long, short)]
    recursive: bool,
    /// Revert in all phexts.
    #[arg(long, requires = "bulk", conflicts_with = "phext")]
    all: bool,
    #[command(flatten)]
    extent: ExtentArgs,
    #[command(flatten)]
    report: ReportArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// What `ranch revert -r` leaves as it is.
#[derive(Debug, Args)]
struct ExtentArgs {
    /// Undo only the changes up to this moment; fail if one of their scrolls has changed again.
    #[arg(long, requires = "bulk", value_name = "REVISION|TIME|AGE")]
    #[arg(value_parser = time::past_moment())]
    until: Option<String>,
    /// Undo only the move, copy, deletion or revert that began after the --at revision.
    #[arg(long, requires = "bulk", conflicts_with = "until")]
    operation: bool,
    /// Undo only the changes made with the key that has this id or label, and with its descendants.
    /// Later edits by others stay. Implies -r.
    #[arg(long, value_name = "KEY_ID|LABEL", conflicts_with = "operation")]
    by: Option<String>,
    /// Skip scrolls whose earlier content was erased or too large to keep.
    #[arg(long, requires = "bulk")]
    skip_lost: bool,
}

/// Prints the versions of a scroll, newest first.
pub async fn history(args: HistoryArgs) -> Result<(), CliError> {
    if args.erase {
        let recursive = (args.recursive || args.no_recursive).then_some(args.recursive);
        return ranges::erase_history(args.client, args.at, recursive).await;
    }
    let at = super::address::parse_scroll(&args.at)
        .map_err(|reason| RangeError::NotOneScroll { given: args.at, reason })?;
    let mut client = phext_client(args.client)?;
    let mut left = args.limit.unwrap_or(u64::MAX);
    let (mut found, mut is_empty) = (History::default(), true);
    while left > 0 {
        let limit = args.limit.map(|_| left);
        let mut page = client.history(&at, limit, found.next.as_deref()).await?;
        left = left.saturating_sub(page.results.len() as u64);
        if output::is_json() {
            found.results.append(&mut page.results);
        } else if !page.results.is_empty() {
            output::line(&page.results.iter().map(|it| row(it, args.long)).collect::<String>())?;
            is_empty = false;
        }
        found.next = page.next;
        if found.next.is_none() {
            break;
        }
    }
    if output::is_json() {
        return output::json(&found);
    }
    if is_empty {
        notice(&format!("{at} has no versions{}", phext_clause("in", &client)));
    }
    // The list is right without this notice.
    client.http = client.http.without_retries();
    if let Some(usage) = client.usage().await.ok().filter(|it| it.history_complete_from > 0) {
        notice(&format!("the history is complete {}", usage::completeness(&usage)));
    }
    Ok(())
}

/// The line of a version, with its line feed.
fn row(version: &Version, is_long: bool) -> String {
    let Version { revision, bytes, modified, cause, key_id, key_label, .. } = version;
    let op = match version.op {
        VersionOp::Write => "write",
        VersionOp::Append => "append",
        VersionOp::Delete => "delete",
    };
    let mut columns = vec![format!("{revision}\t{op}\t{bytes}\t{modified}")];
    if is_long {
        columns.extend([json!(cause), json!(key_id), json!(key_label)].map(|it| cell(Some(&it))));
    }
    columns.extend(version.media_type.clone());
    columns.extend(version.c.as_ref().map(|c| format!("as {c}")));
    columns.extend(version.dropped.then(|| "no longer kept".to_owned()));
    columns.join("\t") + "\n"
}

/// Writes an earlier version of a scroll again, or of all that match a pattern.
pub async fn revert(args: RevertArgs) -> Result<(), CliError> {
    let selection = args.at.unwrap_or_else(|| "*".to_owned());
    let mut client = phext_client(args.client)?;
    if !args.recursive && args.extent.by.is_none() {
        let at = ranges::one_scroll(&selection, &args.report)?;
        return print_response(&at, &client.restore(&at, &args.moment).await?);
    }
    if args.all {
        client.phext = Some("*".to_owned());
    }
    let mut pairs = vec![("recursive", "true"), ("at", args.moment.as_str())];
    pairs.extend(args.extent.until.as_deref().map(|until| ("until", until)));
    pairs.extend(args.extent.operation.then_some(("operation", "true")));
    pairs.extend(args.extent.by.as_deref().map(|by| ("by", by)));
    pairs.extend(args.extent.skip_lost.then_some(("skip_lost", "true")));
    let result = ranges::revert(&client, selection.clone(), pairs.clone(), &args.report).await;
    let refusal = match &result {
        Err(CliError::Client(ClientError::Refused { status, .. })) => Some(*status),
        _ => None,
    };
    if refusal == Some(StatusCode::GONE) && !args.extent.skip_lost {
        // The flag does not help if the history has nothing from that time.
        pairs.extend([("skip_lost", "true"), ("dry_run", "true")]);
        let (method, endpoint, verb) = (Method::POST, "restore", "restoring");
        let trial = RangeRequest { method, endpoint, argument: Some(selection), pairs, verb };
        match client.run_range(trial).await {
            Ok(_) => notice("to restore what the history still has, add --skip-lost"),
            Err(error) if error.is_gone() => {
                notice("choose a later --at; `ranch usage` shows where the history begins");
            }
            Err(_) => {}
        }
    } else if refusal == Some(StatusCode::CONFLICT) && args.extent.operation {
        notice("without --operation, a revert also replaces later changes; try --dry-run");
    } else if result.is_ok() && args.extent.skip_lost {
        // The report cannot count the scrolls that the history has forgotten.
        client.http = client.http.without_retries();
        if client.revision_at(&args.moment).await.is_err_and(|it| it.is_gone()) {
            notice(
                "the history is incomplete at that point, so more scrolls may be missing; `ranch \
                 list --deleted` shows the deleted ones that it has",
            );
        }
    }
    let done = result?;
    let lists_scrolls = done.kept.is_some() || !done.missed.is_empty();
    if done.may_be_incomplete && (done.dry_run || lists_scrolls) {
        notice(&RangeError::ForgottenChanges.to_string());
    }
    match () {
        () if done.dry_run => Ok(()),
        () if lists_scrolls => Err(RangeError::IncompleteUndo.into()),
        () if done.may_be_incomplete => Err(RangeError::ForgottenChanges.into()),
        () => Ok(()),
    }
}

/// The shell command that restores a revision of the scroll at `at`.
pub fn revert_command(client: &PhextClient, at: &str, revision: u64) -> String {
    let phext = client.phext.as_deref().filter(|phext| *phext != DEFAULT_PHEXT);
    let phext = phext.map(|phext| format!(" --phext={}", text::quoted(phext)));
    let end = if at.starts_with('-') { " --" } else { "" };
    format!("ranch revert --at {revision}{}{end} {}", phext.unwrap_or_default(), text::quoted(at))
}
