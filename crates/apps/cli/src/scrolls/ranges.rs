//! Commands that change many scrolls: `ranch mv`, `cp`, `delete -r`, `revert -r` and
//! `history --erase`.

mod earlier_run;
mod follow;

use clap::Args;
use http::Method;
use ranch_api::ranges::{
    ErasedVersions, ErasureReport, KeptReason, KeptScroll, KeptText, LinkChange, LinkReport,
    MissedScroll, RangeReport,
};
use ranch_connection::options::ClientArgs;
use ranch_http_client::api::{PhextClient, RangeRequest};
use ranch_platform::plural::counted;
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_proto::range::PREVIEW_SCROLLS_MAX;
use ranch_proto::{Coordinate, Pattern};
use ranch_terminal::notice;

use super::scroll::{check_phext, phext_clause, phext_client};
use super::undo::Undo;
use super::windows_paths;
use crate::error::{CliError, CommandError, USAGE};
use crate::output;

/// Exit status of an undo that has run to its end, but may have left changes.
const INCOMPLETE_UNDO: u8 = 3;

pub const COPY_EXAMPLES: &str = "Examples:
  ranch cp notes/todo notes/done       a scroll, and everything below it
  ranch cp notes/ archive/2026/        the contents of a folder
  ranch cp / / --phext a --to-phext b  a whole phext";

/// Arguments of `ranch mv`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch mv notes/todo notes/done       a scroll, and everything below it
  ranch mv notes/todo archive/         into a folder
  ranch mv notes/ archive/2026/        the contents of a folder
  ranch mv todo.md archive             into the folder `archive`, if it exists
  ranch mv a.md b.md --update-links    a note, and the links to and from it
  ranch mv 2.1 7.7                     the folder 2.1, or all coordinates that begin with 2.1
  ranch mv ./2.1 ./7.7                 only the folder
  ranch mv / / --phext a --to-phext b  a whole phext")]
pub struct MoveArgs {
    /// Also update Markdown links to and from the moved notes, in the same atomic change.
    #[arg(long, conflicts_with = "to_phext")]
    update_links: bool,
    #[command(flatten)]
    transfer: TransferArgs,
}

/// Arguments of `ranch cp`, and most of those of `ranch mv`.
#[derive(Debug, Args)]
pub struct TransferArgs {
    /// Scroll, folder or coordinate prefix; `/` for the whole phext.
    from: String,
    /// Destination path, or a folder with a trailing `/` [default with --to-phext: FROM].
    #[arg(required_unless_present = "to_phext", value_parser = windows_paths::parse_target)]
    to: Option<String>,
    /// Destination phext [default: the same phext].
    #[arg(long, value_name = "NAME")]
    to_phext: Option<String>,
    /// Replace existing scrolls.
    #[arg(long, short = 'f')]
    overwrite: bool,
    #[command(flatten)]
    report: ReportArgs,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
pub struct ReportArgs {
    /// Show what would change, without changing anything.
    #[arg(long, short = 'n')]
    dry_run: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum RangeError {
    #[error("{reason}; for a folder or a pattern, add -r")]
    NotRecursive { reason: String },
    #[error("invalid path {given:?}: {reason}")]
    NotOneScroll { given: String, reason: String },
    #[error("--dry-run needs -r")]
    ReportWithoutRecursive,
    #[error("no scroll matches {pattern}{place}; nothing was deleted")]
    NoMatch { pattern: String, place: String },
    #[error(
        "the undo is incomplete: for each kept or missed scroll, see who changed it with `ranch \
         history PATH --long`, and then edit it, run `ranch revert PATH --at REVISION`, or keep \
         it with `ranch touch PATH --ttl 0`. If the key has moved such a scroll, first repeat \
         this command"
    )]
    IncompleteUndo,
    #[error(
        "the undo may be incomplete, because the history has forgotten changes from that period; \
         compare the scrolls with a backup, or choose a later --at"
    )]
    ForgottenChanges,
}

impl CommandError for RangeError {
    fn exit_status(&self) -> u8 {
        match self {
            Self::NotRecursive { .. }
            | Self::NotOneScroll { .. }
            | Self::ReportWithoutRecursive => USAGE,
            Self::NoMatch { .. } => crate::error::FAILURE,
            Self::IncompleteUndo | Self::ForgottenChanges => INCOMPLETE_UNDO,
        }
    }
}

/// Checks an argument that is a coordinate, or with `-r` a pattern.
pub fn parse_selection(text: &str) -> Result<String, String> {
    match Coordinate::parse(text) {
        Err(error) if text.trim().is_empty() || Pattern::parse(text).is_err() => {
            Err(error.to_string())
        }
        _ => Ok(text.to_owned()),
    }
}

/// The coordinate of a command without `-r`.
pub fn one_scroll(selection: &str, report: &ReportArgs) -> Result<Coordinate, RangeError> {
    if report.dry_run {
        return Err(RangeError::ReportWithoutRecursive);
    }
    Coordinate::parse(selection).map_err(|error| {
        let is_folder = selection.ends_with('/');
        let reason = if is_folder { format!("{selection} is a folder") } else { error.to_string() };
        RangeError::NotRecursive { reason }
    })
}

/// Moves scrolls.
pub async fn move_scrolls(args: MoveArgs) -> Result<(), CliError> {
    transfer(args.transfer, ["move", "moving", "moved"], args.update_links).await
}

/// Copies scrolls.
pub async fn copy(args: TransferArgs) -> Result<(), CliError> {
    transfer(args, ["copy", "copying", "copied"], false).await
}

async fn transfer(
    args: TransferArgs,
    [endpoint, verb, past]: [&'static str; 3],
    update_links: bool,
) -> Result<(), CliError> {
    let TransferArgs { from, to, to_phext, overwrite, report, client } = args;
    let mut pairs = vec![("from", from.as_str())];
    pairs.extend(to.as_deref().map(|to| ("to", to)));
    pairs.extend(to_phext.as_deref().map(|phext| ("to_p", phext)));
    pairs.extend(overwrite.then_some(("overwrite", "true")));
    pairs.extend(update_links.then_some(("update_links", "true")));
    let request = RangeRequest { method: Method::POST, endpoint, argument: None, pairs, verb };
    let client = phext_client(client)?;
    let mut undo =
        Undo::of_transfer(endpoint == "move", client.phext.as_deref(), to_phext.as_deref());
    let done = run(&client, request, &report, (past, &mut undo)).await?;
    let replaced = (done.replaced > 0).then(|| format!(", replacing {}", done.replaced));
    let links = done.links.as_ref().map(|LinkReport { updated, notes, .. }| {
        format!(", and updated {} in {}", counted(*updated, "link"), counted(*notes, "note"))
    });
    let details: String = replaced.into_iter().chain(links).collect();
    print(&done, past, &details)?;
    if update_links {
        if done.skipped > 0 {
            let notes = counted(done.skipped, "note");
            notice(&format!("did not check {notes}: too large, or not UTF-8"));
        }
        if let Some(warning) = done.links.as_ref().and_then(|links| links.warning.as_ref()) {
            notice(warning);
        }
        undo.show(&done);
    }
    Ok(())
}

/// Deletes all scrolls that match a pattern, and with `erases` their history.
pub async fn delete(
    client: &PhextClient,
    pattern: String,
    erases: bool,
    report: &ReportArgs,
) -> Result<(), CliError> {
    let (argument, mut pairs) = (Some(pattern.clone()), vec![("recursive", "true")]);
    pairs.extend(erases.then_some(("erase", "true")));
    let (endpoint, verb) = ("delete", "deleting");
    let request = RangeRequest { method: Method::DELETE, endpoint, argument, pairs, verb };
    let mut undo = Undo::of_pattern(client.phext.as_deref(), &pattern);
    let done = if erases && !report.dry_run {
        // There is no undo to offer after Ctrl-C.
        client.run_range(request).await?
    } else {
        run(client, request, report, ("deleted", &mut undo)).await?
    };
    if let Some(erasure) = &done.erasure {
        print(&done, "deleted", ", and erased the history")?;
        show_erasure(erasure);
        return Ok(());
    }
    if done.scrolls == 0 {
        // Deleting what is already gone is not an error.
        let absent = RangeError::NoMatch { pattern, place: phext_clause("in", client) };
        notice(&check_phext(client).await.err().unwrap_or(absent.into()).to_string());
    }
    print(&done, "deleted", "")?;
    if !erases {
        undo.show(&done);
    }
    Ok(())
}

/// Puts all scrolls that match a pattern back as they were. The phext `*` stands for all.
pub async fn revert(
    client: &PhextClient,
    pattern: String,
    pairs: Vec<(&'static str, &str)>,
    report: &ReportArgs,
) -> Result<RangeReport, CliError> {
    let mut undo = Undo::of_pattern(client.phext.as_deref(), &pattern);
    let (argument, endpoint, verb) = (Some(pattern), "restore", "restoring");
    let request = RangeRequest { method: Method::POST, endpoint, argument, pairs, verb };
    let done = run(client, request, report, ("reverted", &mut undo)).await?;
    let RangeReport { created, replaced, deleted, .. } = done;
    let details = format!(": {created} brought back, {replaced} replaced, {deleted} deleted");
    print(&done, "reverted", &details)?;
    if done.skipped > 0 {
        let reason = "whose versions have expired, or whose texts are lost";
        notice(&format!("left out {} {reason}", counted(done.skipped, "scroll")));
    }
    undo.show(&done);
    Ok(done)
}

/// Erases the earlier versions of a scroll, or of all that match a pattern.
pub async fn erase_history(
    client: ClientArgs,
    at: String,
    recursive: Option<bool>,
) -> Result<(), CliError> {
    if recursive != Some(true) {
        one_scroll(&at, &ReportArgs { dry_run: false })?;
    }
    let (argument, endpoint, verb) = (Some(at.clone()), "history", "erasing the history of");
    let flag = recursive.map(|it| ("recursive", if it { "true" } else { "false" }));
    let pairs = flag.into_iter().collect();
    let request = RangeRequest { method: Method::DELETE, endpoint, argument, pairs, verb };
    let done = phext_client(client)?.run_range(request).await?;
    if output::is_json() {
        return output::json(&done);
    }
    output::line(&format!("erased {} of {at}", counted(done.scrolls, "earlier version")))?;
    if let Some(erasure) = &done.erasure {
        show_erasure(erasure);
    }
    notice(if recursive == Some(true) {
        "current scrolls and backups are not affected; run `ranch delete -r` first to erase a \
         whole folder"
    } else {
        "the current text and backups are not affected"
    });
    Ok(())
}

fn show_erasure(ErasureReport { erased, kept, complete }: &ErasureReport) {
    for ErasedVersions { p, coordinate, versions } in erased {
        notice(&format!("{}: {versions} erased", place(coordinate, p)));
    }
    for KeptText { p, coordinate, reason } in kept {
        let reason = match reason {
            KeptReason::Copy => "has a copy of an erased text",
            KeptReason::Current => "has the current text of the scroll",
            KeptReason::ReadOnly => "has versions of this scroll, which this key may not erase",
            KeptReason::OtherVersions => "has further versions, which may have the text",
        };
        notice(&format!("not erased: {} {reason}", place(coordinate, p)));
    }
    if !complete {
        notice(
            "further addresses are affected; erase those above that have the text, and run this \
             again. `ranch list --deleted` shows all deleted scrolls",
        );
    }
}

/// Names the phext of a scroll, unless it is the default one.
fn place(coordinate: &str, phext: &str) -> String {
    let is_default = phext == DEFAULT_PHEXT;
    if is_default { coordinate.to_owned() } else { format!("{coordinate} in the phext {phext}") }
}

/// Runs an operation to its end. If it ends early, prints what was done (`past`), and the undo.
async fn run(
    client: &PhextClient,
    mut request: RangeRequest<'_>,
    report: &ReportArgs,
    (past, undo): (&str, &mut Undo),
) -> Result<RangeReport, CliError> {
    if report.dry_run {
        request.pairs.push(("dry_run", "true"));
        return Ok(client.run_range(request).await?);
    }
    let (report, error) = match follow::follow(client, request, undo).await? {
        follow::End::Done(report) => return Ok(report),
        follow::End::Early(report, error) => (report, error),
    };
    print(&report, past, "")?;
    undo.show(&report);
    Err(error)
}

/// Prints a result. `past` says what was done, as in "moved".
fn print(done: &RangeReport, past: &str, details: &str) -> Result<(), CliError> {
    if output::is_json() {
        return output::json(done);
    }
    for change in &done.changes {
        let from = change.from.as_ref().map_or_default(|from| format!("\tfrom {from}"));
        output::line(&format!("{}\t{}\t{}{from}", change.change, change.p, change.c))?;
    }
    let more = done.scrolls.saturating_sub(done.changes.len() as u64);
    if done.dry_run && more > 0 {
        output::line(&format!("… and {more} more"))?;
    }
    if let Some(links) = done.links.as_ref().filter(|_| done.dry_run) {
        for LinkChange { c, old, new, .. } in &links.changes {
            output::line(&format!("link\t{c}\t{old:?}\tto {new:?}"))?;
        }
        let more = links.updated.saturating_sub(links.changes.len() as u64);
        if more > 0 {
            output::line(&format!("… and {}", counted(more, "more link")))?;
        }
    }
    if let Some(kept) = &done.kept {
        for KeptScroll { p, coordinate, reason } in &kept.scrolls {
            output::line(&format!("kept\t{p}\t{coordinate}\t{reason}"))?;
        }
        let more = kept.total.saturating_sub(kept.scrolls.len() as u64);
        if more > 0 {
            output::line(&format!("… and {more} more kept; `ranch diff` with --by lists all"))?;
        }
    }
    for MissedScroll { p, coordinate } in &done.missed {
        let reason = "its earlier version is gone, or the key may have given it a TTL with `touch`";
        output::line(&format!("missed\t{p}\t{coordinate}\t{reason}"))?;
    }
    if done.missed.len() == PREVIEW_SCROLLS_MAX {
        output::line("… and perhaps more missed; a narrower pattern lists them")?;
    }
    let (scrolls, bytes) = (counted(done.scrolls, "scroll"), output::human_bytes(done.bytes));
    let would = if done.dry_run { "would have " } else { "" };
    output::line(&format!("{would}{past} {scrolls} ({bytes}){details}"))
}
