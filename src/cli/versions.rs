//! `ranch history` and `ranch revert`.

use clap::Args;
use ranch_proto::Coordinate;
use ranch_proto::phext::DEFAULT_PHEXT;

use super::api::{PhextClient, VersionPage};
use super::error::CliError;
use super::options::ClientArgs;
use super::output;
use super::scroll::{phext_client, print_response};
use super::tenant::cell;

/// Maximum versions of one request.
const PAGE: u64 = 1_000;
/// The further columns of `--long`.
const DETAILS: [&str; 3] = ["cause", "key_id", "key_label"];

/// Arguments of `ranch history`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch history notes/todo          list revisions, changes, sizes and times
  ranch read notes/todo --at 17     print the text of a revision
  ranch revert notes/todo --at 17   write it again")]
pub struct HistoryArgs {
    /// Coordinate or path of the scroll, which may be deleted.
    #[arg(value_name = "COORDINATE", value_parser = Coordinate::parse)]
    at: Coordinate,
    /// Maximum number of versions [default: all].
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Show the cause of each change, and the id and label of its key.
    #[arg(long)]
    long: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `ranch revert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch revert notes/todo --at 17
  ranch revert notes/todo --at 2026-01-02T03:04:05Z")]
pub struct RevertArgs {
    /// Coordinate or path of the scroll, which may be deleted.
    #[arg(value_name = "COORDINATE", value_parser = Coordinate::parse)]
    at: Coordinate,
    /// Revision or time whose text is written again.
    #[arg(long = "at", value_name = "REVISION|TIME")]
    moment: String,
    #[command(flatten)]
    client: ClientArgs,
}

/// Prints the versions of a scroll, newest first.
pub async fn history(args: HistoryArgs) -> Result<(), CliError> {
    let client = phext_client(args.client)?;
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut found = VersionPage::default();
    while left > 0 {
        let mut page = client.history(&args.at, left.min(PAGE), found.next.as_deref()).await?;
        left = left.saturating_sub(page.results.len() as u64);
        found.results.append(&mut page.results);
        found.next = page.next;
        if found.next.is_none() {
            break;
        }
    }
    if args.json {
        return output::json(&found);
    }
    for version in &found.results {
        let (revision, op, bytes) = (version.revision, &version.op, version.bytes);
        let mut columns = vec![format!("{revision}\t{op}\t{bytes}\t{}", version.modified)];
        if args.long {
            columns.extend(DETAILS.map(|name| cell(version.details.get(name))));
        }
        output::line(&columns.join("\t"))?;
    }
    if found.results.is_empty() {
        output::notice(&format!("{} has no versions in {}", args.at, client.name()));
    }
    Ok(())
}

/// Writes an earlier version of a scroll again.
pub async fn revert(args: RevertArgs) -> Result<(), CliError> {
    print_response(&phext_client(args.client)?.restore(&args.at, &args.moment).await?)
}

/// The shell command that restores a revision of the scroll at `at`.
pub fn revert_command(client: &PhextClient, at: &str, revision: u64) -> String {
    let phext = client.phext.as_deref().filter(|phext| *phext != DEFAULT_PHEXT);
    let phext = phext.map(|phext| format!(" --phext={}", output::quoted(phext)));
    let end = if at.starts_with('-') { " --" } else { "" };
    format!("ranch revert --at {revision}{}{end} {}", phext.unwrap_or_default(), output::quoted(at))
}
