//! `ranch diff` lists the scrolls that differ between two moments, and optionally the changed
//! lines.

mod patch;
mod texts;

use clap::Args;
use http::StatusCode;
use ranch_api::batch::batches;
use ranch_api::ranges::{Differences, ScrollDifference};
use ranch_connection::options::ClientArgs;
use ranch_http_client::api::PhextClient;
use ranch_proto::Pattern;
use ranch_terminal::notice;

use super::scroll::phext_client;
use crate::error::CliError;
use crate::{output, time};
use texts::Texts;

/// Maximum scrolls whose texts are read together.
const BATCH: usize = 1_000;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch diff --at 10m                     what has changed in the last ten minutes
  ranch diff notes/ --at 17 --until 42    between two revisions
  ranch diff --by claude --at 1h          what one key has changed
  ranch diff notes/todo --at 1d --patch   the changed lines")]
pub struct DiffArgs {
    /// Scroll, folder or pattern.
    #[arg(default_value = "*", value_parser = Pattern::parse)]
    pattern: Pattern,
    /// The earlier revision, time or age.
    #[arg(long, visible_alias = "as-of", value_name = "REVISION|TIME|AGE")]
    #[arg(value_parser = time::past_moment())]
    at: String,
    /// The later revision, time or age [default: now].
    #[arg(long, value_name = "REVISION|TIME|AGE")]
    #[arg(value_parser = time::past_moment())]
    until: Option<String>,
    /// Only the changes made with the key that has this id or label, and with its descendants.
    #[arg(long, value_name = "KEY_ID|LABEL")]
    by: Option<String>,
    /// Compare all phexts.
    #[arg(long, conflicts_with = "phext")]
    all: bool,
    /// Print the changed lines as a unified diff.
    #[arg(long, short, conflicts_with = "json")]
    patch: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub async fn run(args: DiffArgs) -> Result<(), CliError> {
    let mut client = phext_client(args.client)?;
    if args.all {
        client.phext = Some("*".to_owned());
    }
    let (pattern, mut all) = (args.pattern.to_string(), Differences::default());
    let (mut at, mut until, mut after) = (args.at, args.until, None::<String>);
    loop {
        let mut pairs = vec![("at", at.as_str())];
        pairs.extend(until.as_deref().map(|until| ("until", until)));
        pairs.extend(after.as_deref().map(|after| ("after", after)));
        pairs.extend(args.by.as_deref().map(|by| ("by", by)));
        let page = client.diff(&pattern, &pairs).await.inspect_err(|error| {
            // Protected deletions outlive the complete history that a comparison needs.
            if error.status() == Some(StatusCode::GONE) {
                notice(
                    "`ranch revert` may still bring back deleted scrolls; try it with --dry-run",
                );
            }
        })?;
        (all.at, all.until) = (page.at, page.until);
        if output::is_json() {
            all.results.extend(page.results);
        } else if args.patch {
            for scrolls in batches(&page.results, BATCH, |it| texts::size(it)) {
                print_patches(&client, &scrolls, page.at, page.until).await?;
            }
        } else if !page.results.is_empty() {
            let line = |scroll: &ScrollDifference| {
                let kept = scroll.kept.as_ref().map_or_default(|reason| format!("\t{reason}"));
                format!("{}\t{}\t{}{kept}\n", scroll.change, scroll.p, scroll.c)
            };
            output::line(&page.results.iter().map(line).collect::<String>())?;
        }
        (at, until, after) = (page.at.to_string(), Some(page.until.to_string()), page.next);
        if after.is_none() {
            return if output::is_json() { output::json(&all) } else { Ok(()) };
        }
    }
}

/// Prints the patches of scrolls that differ between the revisions `at` and `until`.
async fn print_patches(
    client: &PhextClient,
    scrolls: &[&ScrollDifference],
    at: u64,
    until: u64,
) -> Result<(), CliError> {
    let (mut before, mut after) = tokio::try_join!(
        Texts::read(client, scrolls, at, |scroll| scroll.before.as_ref()),
        Texts::read(client, scrolls, until, |scroll| scroll.after.as_ref()),
    )?;
    for scroll in scrolls {
        let ScrollDifference { p, c, change, .. } = scroll;
        if texts::is_binary(scroll) {
            output::line(&format!("Binary file {p}/{c} was {change}"))?;
            continue;
        }
        let (old, new) = (before.take(scroll).await?, after.take(scroll).await?);
        let hunks = patch::hunks(&String::from_utf8_lossy(&old), &String::from_utf8_lossy(&new));
        let [old_name, new_name] = [&scroll.before, &scroll.after].map(|version| match version {
            Some(version) => format!("{p}/{c}\trevision {}", version.revision),
            None => "/dev/null".to_owned(),
        });
        if !hunks.is_empty() {
            output::raw(format!("--- {old_name}\n+++ {new_name}\n{hunks}").as_bytes())?;
        }
    }
    Ok(())
}
