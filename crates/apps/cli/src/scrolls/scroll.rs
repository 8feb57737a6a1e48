//! `ranch read`, `write`, `append`, `delete` and `list`.

mod input;
pub mod read;

use std::io::{self, IsTerminal as _};

use clap::Args;
use ranch_api::history::VersionOp;
use ranch_connection::options::ClientArgs;
use ranch_http_client::api::{
    Contents, PAGE, Page, PhextClient, Precondition, Reply, SMALL_BYTES, Transfers, Upload,
};
use ranch_proto::{Coordinate, Pattern, media_type};
use ranch_terminal::{duration, notice};
use serde_json::json;

use super::history::revert_command;
use super::ranges::{self, ReportArgs};
use super::{listing, windows_paths};
use crate::error::CliError;
use crate::transfer::{payload, text_folder};
use crate::{output, time};

/// Maximum time to live that a ranch accepts, in seconds.
pub const TTL_S_MAX: u64 = 315_360_000;

/// Arguments of `ranch write`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch write notes/todo 'feed the horses'
  ranch write notes/todo < todo.txt
  ranch write pictures/horse.png < horse.png
  ranch write notes/todo.md '- feed the horses'")]
pub struct WriteArgs {
    /// Path or coordinate of the scroll.
    #[arg(value_name = "PATH", value_parser = windows_paths::parse_new_scroll)]
    at: Coordinate,
    /// New content, or `-` for standard input [default: -]. An empty argument deletes the scroll,
    /// but empty standard input does not. Text that looks like an option must follow `--`.
    text: Option<String>,
    /// Store a file of this type, such as `image/png`, which may be empty or hold any bytes
    /// [default: text, or a file if the input is binary and the path has an extension].
    #[arg(long, value_name = "TYPE", value_parser = parse_media_type)]
    media_type: Option<String>,
    /// Keep the existing scroll's expiry.
    #[arg(long, conflicts_with = "ttl")]
    keep_ttl: bool,
    /// Write only if the scroll does not exist.
    #[arg(long, conflicts_with = "if_revision")]
    if_absent: bool,
    /// Write only if the scroll has this revision.
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
    /// Delete the scroll after this many seconds, or a period such as `10m` [default: never].
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds(0..=TTL_S_MAX))]
    ttl: Option<u64>,
    /// Store standard input even if it contains a key or token.
    #[arg(long)]
    allow_secrets: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `ranch append`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  date | ranch append log/2026
  ranch append todo.md --new-line '- Buy hay'")]
pub struct AppendArgs {
    /// Path or coordinate of the scroll.
    #[arg(value_name = "PATH", value_parser = windows_paths::parse_new_scroll)]
    at: Coordinate,
    /// Text to append, or `-` for standard input [default: -]. Text that looks like an option must
    /// follow `--`.
    text: Option<String>,
    /// Add a line break first, unless the scroll is empty or ends with one.
    #[arg(long)]
    new_line: bool,
    /// Delete the scroll after this many seconds, or a period such as `10m`; 0 for never [default:
    /// keep its expiry].
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds(0..=TTL_S_MAX))]
    ttl: Option<u64>,
    /// Store standard input even if it contains a key or token.
    #[arg(long)]
    allow_secrets: bool,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch touch sessions/7 --ttl 10m   delete it in ten minutes
  ranch touch sessions/7 --ttl 0     keep it")]
pub struct TouchArgs {
    /// Path or coordinate of the scroll.
    #[arg(value_name = "PATH", value_parser = super::address::parse_scroll)]
    at: Coordinate,
    /// Delete the scroll after this many seconds, or a period such as `10m`; 0 for never.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds(0..=TTL_S_MAX))]
    ttl: u64,
    /// Change the expiry only if the scroll has this revision.
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `ranch delete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch delete notes/todo
  ranch delete -r notes/ --dry-run
  ranch delete -r '*' --phext journal   a whole phext")]
pub struct DeleteArgs {
    /// Path or coordinate of the scroll; with -r, a pattern as for `ranch list`.
    #[arg(value_name = "PATH", value_parser = ranges::parse_selection)]
    at: String,
    /// Delete all scrolls that match.
    #[arg(long, short)]
    recursive: bool,
    /// Also erase their history, which frees their disk space and cannot be undone.
    #[arg(long, requires = "recursive")]
    erase: bool,
    #[command(flatten)]
    report: ReportArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `ranch list`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch list
  ranch list notes/ --limit 20
  ranch list '1.5.*/3.7.3' --long
  ranch list --deleted --at 10m --long")]
pub struct ListArgs {
    /// Folder or coordinate prefix to list; `*` matches any component.
    #[arg(default_value = "*", value_parser = Pattern::parse)]
    pattern: Pattern,
    /// Show size, revision and modification time.
    #[arg(long, short)]
    long: bool,
    /// Maximum number of scrolls [default: all].
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// List the scrolls as they were at this revision, time or age, such as `10m`.
    #[arg(long, visible_alias = "as-of", value_name = "REVISION|TIME|AGE")]
    #[arg(value_parser = time::past_moment())]
    at: Option<String>,
    /// List deleted scrolls, with their last revisions and deletion times. With --at, only those
    /// deleted since then.
    #[arg(long)]
    deleted: bool,
    /// List only what follows this path or coordinate.
    #[arg(long, value_name = "PATH", value_parser = Coordinate::parse)]
    after: Option<Coordinate>,
    #[command(flatten)]
    client: ClientArgs,
}

fn no_scroll(client: &PhextClient, at: Coordinate) -> CliError {
    CliError::NoScroll { at, place: phext_clause("in", client) }
}

/// Words such as " in phext journal" for a message. They are empty unless the user has named a
/// phext, because most users need only one, and have not met the word.
pub fn phext_clause(preposition: &str, client: &PhextClient) -> String {
    client.phext.as_ref().map_or_default(|phext| format!(" {preposition} phext {phext}"))
}

/// Replaces one scroll.
pub async fn write(args: WriteArgs) -> Result<(), CliError> {
    let asks_to_delete = args.text.as_deref() == Some("") && args.media_type.is_none();
    let source = input::read(args.text, &args.at, &args.client, args.allow_secrets).await?;
    let absent = args.if_absent.then_some(Precondition::Absent);
    let only_if = absent.or(args.if_revision.map(Precondition::Revision));
    let (client, at) = (phext_client(args.client)?, args.at);
    let ttl_s = args.ttl.map(|seconds| seconds.to_string());
    let ttl = ttl_s.as_deref().map(|seconds| ("ttl_s", seconds));
    let expiry = ttl.or(args.keep_ttl.then_some(("keep_ttl", "true")));
    let is_named_like_file = at.path().is_some_and(|path| text_folder::is_named_like_file(&path));
    let may_be_file = args.media_type.is_some() || (is_named_like_file && !asks_to_delete);
    if source.size() > SMALL_BYTES {
        if !may_be_file && !payload::is_text(&source).map_err(input::error)? {
            return Err(CliError::NotText);
        }
        let (address, media_type) = (at.to_string(), args.media_type.as_deref());
        let pairs = expiry.as_slice();
        let upload = Upload { media_type, only_if, pairs, ..Upload::new(&address, &source) };
        return print_response(&at, &Box::pin(write_large(&client, upload)).await?);
    }
    let text = source.read(0..source.size()).map_err(input::error)?;
    if text.is_empty() && !asks_to_delete && args.media_type.is_none() {
        // Empty input may mean that the command that should provide it has failed, so it must not
        // delete the scroll.
        return match client.write(&at, text, Some(Precondition::Absent), &[]).await {
            Err(error) if error.is_precondition() => Err(CliError::EmptyInput { at }),
            response => print_response(&at, &response?),
        };
    }
    let deletes = asks_to_delete && exists(&client, &at).await?;
    let response = if may_be_file {
        let contents = Contents { bytes: text, media_type: args.media_type };
        client.write_contents(&at, &contents, only_if, expiry.as_slice()).await?
    } else {
        if !asks_to_delete && at.path().is_some() && !media_type::is_text(&text) {
            notice("the input is not a text; --media-type stores it as a file");
        }
        client.write(&at, text, only_if, expiry.as_slice()).await?
    };
    print_response(&at, &response)?;
    if deletes {
        report_deletion(&client, &at, &response).await;
    }
    Ok(())
}

/// Whether there is a scroll. A large one is not downloaded.
async fn exists(client: &PhextClient, at: &Coordinate) -> Result<bool, CliError> {
    match client.open(&at.to_string(), None).await {
        Err(error) if error.is_not_found() => Ok(false),
        opened => Ok(opened.map(|_| true)?),
    }
}

async fn write_large(client: &PhextClient, upload: Upload<'_>) -> Result<Reply, CliError> {
    let transfers = Transfers::new(client).await?;
    let bar = output::progress_bytes(upload.source.size(), "writing");
    let reply = transfers.upload(upload, |bytes| bar.set_position(bytes)).await;
    bar.finish_and_clear();
    reply.map_err(payload::transfer_error(input::error))
}

fn parse_media_type(given: &str) -> Result<String, &'static str> {
    media_type::parse(given).ok_or("expected a media type like image/png")
}

/// Appends to one scroll.
pub async fn append(args: AppendArgs) -> Result<(), CliError> {
    let source = input::read(args.text, &args.at, &args.client, args.allow_secrets).await?;
    let text = source.read(0..source.size()).map_err(input::error)?;
    let client = phext_client(args.client)?;
    print_response(&args.at, &client.append(&args.at, text, args.new_line, args.ttl).await?)
}

/// Sets the expiry of one scroll.
pub async fn touch(args: TouchArgs) -> Result<(), CliError> {
    print_response(
        &args.at,
        &phext_client(args.client)?.touch(&args.at, args.ttl, args.if_revision).await?,
    )
}

/// Deletes one scroll, or all that match a pattern.
pub async fn delete(args: DeleteArgs) -> Result<(), CliError> {
    if args.recursive {
        return ranges::delete(&phext_client(args.client)?, args.at, args.erase, &args.report)
            .await;
    }
    let (at, client) = (ranges::one_scroll(&args.at, &args.report)?, phext_client(args.client)?);
    let response = client.delete(&at).await?;
    if response.has_removed_scroll() {
        print_response(&at, &response)?;
        report_deletion(&client, &at, &response).await;
        return Ok(());
    }
    if let Some(path) = at.path()
        && (path.contains('*') || is_folder(&client, &path).await?)
    {
        return Err(CliError::NotOneScroll { path: path.into_owned() });
    }
    // Deleting what is already gone is not an error.
    let absent = no_scroll(&client, at.clone());
    let reason = check_phext(&client).await.err().unwrap_or(absent);
    notice(&format!("nothing was deleted: {reason}"));
    print_response(&at, &response)
}

/// Whether there are scrolls below a path without `*`.
async fn is_folder(client: &PhextClient, path: &str) -> Result<bool, CliError> {
    let Ok(below) = Pattern::parse(&format!("/{path}/")) else { return Ok(false) };
    Ok(!client.list(&below, &Page { limit: 1, ..Page::default() }).await?.is_empty())
}

/// Says that a scroll was deleted, and how to undo it.
async fn report_deletion(client: &PhextClient, at: &Coordinate, reply: &Reply) {
    if reply.is_final {
        notice(&format!("deleted {at}; this cannot be undone: the history has not kept it"));
        return;
    }
    let undo = match undo_of_deletion(client, &at.to_string()).await {
        Some(command) => format!("to undo this, run: {command}"),
        None => "`ranch history` lists the versions that can be restored".to_owned(),
    };
    notice(&format!("deleted {at}; {undo}"));
}

/// The command that brings back a scroll that was just deleted, if the history has kept it.
pub async fn undo_of_deletion(client: &PhextClient, at: &str) -> Option<String> {
    // The deletion has succeeded, whether or not the history can be read.
    match &client.history(&at, 2, None).await.ok()?.results[..] {
        [last, before] if last.op == VersionOp::Delete && !before.dropped => {
            Some(revert_command(client, at, before.revision))
        }
        _ => None,
    }
}

/// Prints coordinates, page by page.
pub async fn list(args: ListArgs) -> Result<(), CliError> {
    let client = phext_client(args.client)?;
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut after = args.after.map(|at| at.to_string());
    let (mut at, deleted) = (args.at, args.deleted);
    if !deleted && let Some(moment) = &at {
        at = Some(client.revision_at(moment).await?.to_string());
    }
    let first = Page { long: args.long, json: output::is_json(), at, deleted, ..Page::default() };
    if output::is_json() {
        return list_json(&client, &args.pattern, &first, args.limit, after).await;
    }
    let mut is_empty = true;
    while left > 0 {
        let page = Page { limit: left.min(PAGE), after: after.take(), ..first.clone() };
        let text = client.list(&args.pattern, &page).await?;
        let text = String::from_utf8_lossy(&text);
        output::raw(text.as_bytes())?;
        let count = text.lines().count() as u64;
        is_empty &= count == 0;
        left = left.saturating_sub(count);
        if count < page.limit {
            break;
        }
        after = text.lines().last().and_then(coordinate_of).map(str::to_owned);
    }
    if is_empty && !deleted && first.at.is_none() { check_phext(&client).await } else { Ok(()) }
}

async fn list_json(
    client: &PhextClient,
    pattern: &Pattern,
    first: &Page,
    limit: Option<u64>,
    after: Option<String>,
) -> Result<(), CliError> {
    let fetch = async |limit: u64, after: Option<String>| {
        let page = client.list(pattern, &Page { limit, after, ..first.clone() }).await?;
        serde_json::from_slice(&page).map_err(|error| client.http.unexpected("listing", &error))
    };
    listing::print_json(fetch, limit, after).await
}

/// Checks that a phext without scrolls exists, because its name may be misspelt.
///
/// # Errors
/// [`CliError::NoPhext`] with the tenant's phexts, those with similar names first.
pub async fn check_phext(client: &PhextClient) -> Result<(), CliError> {
    let Some(phext) = &client.phext else { return Ok(()) };
    let mut known = client.phexts().await?;
    if known.contains(phext) {
        return Ok(());
    }
    known.sort_by_cached_key(|name| strsim::osa_distance(name, phext));
    Err(CliError::NoPhext { phext: phext.clone(), known })
}

/// Extracts the coordinate from a line of a list. In a long list, a tab and more columns follow it.
pub fn coordinate_of(line: &str) -> Option<&str> {
    line.split('\t').next()
}

/// A client for the scrolls of a phext.
pub fn phext_client(client: ClientArgs) -> Result<PhextClient, CliError> {
    Ok(PhextClient { http: client.http()?, phext: client.phext, tenant: None })
}

/// Prints the response to the change of a scroll.
pub fn print_response(at: &Coordinate, reply: &Reply) -> Result<(), CliError> {
    let text = String::from_utf8_lossy(reply.text.trim_ascii_end());
    let bytes =
        text.strip_suffix(" bytes").and_then(|it| it.rsplit(' ').next()?.parse::<u64>().ok());
    // Scripts get the sentence of the API, which says "1 bytes".
    let is_singular = bytes == Some(1) && io::stdout().is_terminal();
    let text = if is_singular { text.trim_end_matches('s') } else { &text };
    let mut report =
        json!({"coordinate": at.to_string(), "revision": reply.revision, "bytes": bytes});
    if reply.is_final {
        report["undoable"] = false.into();
    }
    output::report(&report, text)
}
