//! `ranch diff` lists the scrolls that differ between two moments, and optionally the changed
//! lines.

mod patch;

use clap::Args;
use http::StatusCode;
use ranch_api::ranges::{Differences, ScrollDifference};
use ranch_http_client::api::PhextClient;
use ranch_proto::{Coordinate, Pattern};

use super::scroll::phext_client;
use crate::connection::options::ClientArgs;
use crate::error::CliError;
use crate::{output, time};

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
                output::notice(
                    "`ranch revert` may still bring back deleted scrolls; try it with --dry-run",
                );
            }
        })?;
        (all.at, all.until) = (page.at, page.until);
        for scroll in page.results {
            if output::is_json() {
                all.results.push(scroll);
            } else if args.patch {
                print_patch(&client, &scroll).await?;
            } else {
                let kept = scroll.kept.map_or_default(|reason| format!("\t{reason}"));
                output::line(&format!("{}\t{}\t{}{kept}", scroll.change, scroll.p, scroll.c))?;
            }
        }
        (at, until, after) = (page.at.to_string(), Some(page.until.to_string()), page.next);
        if after.is_none() {
            return if output::is_json() { output::json(&all) } else { Ok(()) };
        }
    }
}

async fn print_patch(client: &PhextClient, scroll: &ScrollDifference) -> Result<(), CliError> {
    let Ok(at) = Coordinate::parse(&scroll.c) else { return Ok(()) };
    let client = client.in_phext(Some(&scroll.p));
    let mut versions = [&scroll.before, &scroll.after].into_iter().flatten();
    if versions.any(|version| version.media_type.is_some() && version.size > 0) {
        return output::line(&format!("Binary file {}/{at} was {}", scroll.p, scroll.change));
    }
    let mut sides = [(); 2].map(|()| ("/dev/null".to_owned(), String::new()));
    for (side, version) in sides.iter_mut().zip([&scroll.before, &scroll.after]) {
        let Some(version) = version else { continue };
        let text = client.read_version(&at, &version.revision.to_string()).await?;
        let name = format!("{}/{at}\trevision {}", scroll.p, version.revision);
        *side = (name, String::from_utf8_lossy(&text).into_owned());
    }
    let [(old_name, old), (new_name, new)] = &sides;
    let hunks = patch::hunks(old, new);
    if hunks.is_empty() {
        return Ok(());
    }
    output::raw(format!("--- {old_name}\n+++ {new_name}\n{hunks}").as_bytes())
}
