//! `ranch usage` shows the storage of a tenant, and how far back its history is complete.

use clap::Args;
use ranch_api::usage::TenantUsage;
use ranch_connection::options::ClientArgs;
use ranch_platform::plural::counted;
use ranch_terminal::text;

use super::scroll::phext_client;
use crate::error::CliError;
use crate::output::{self, human_bytes};

/// Arguments of `ranch usage`.
#[derive(Debug, Args)]
#[command(mut_arg("phext", |phext| phext.hide(true)))]
pub struct UsageArgs {
    #[command(flatten)]
    client: ClientArgs,
}

pub async fn run(args: UsageArgs) -> Result<(), CliError> {
    let usage = phext_client(args.client)?.usage().await?;
    output::report(&usage, &text::table(&rows(&usage)))
}

fn rows(usage: &TenantUsage) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    if let Some(storage) = usage.storage {
        let (used, scrolls) = (human_bytes(storage.used_bytes), counted(storage.scrolls, "scroll"));
        let uploads = match (human_bytes(storage.upload_bytes), storage.uploads) {
            (size, 0) => size,
            (size, count) => {
                format!("{size} in {}; idle ones yield to other writes", counted(count, "upload"))
            }
        };
        rows.extend([
            ("stored", format!("{used} in {scrolls}")),
            ("unfinished uploads", uploads),
            ("quota", storage.quota_bytes.map_or_else(|| "none".to_owned(), human_bytes)),
            ("earlier versions", human_bytes(storage.history_bytes)),
        ]);
    }
    rows.push(("history complete", completeness(usage)));
    rows.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect()
}

/// Since when the history has all versions, as in "from revision 7".
pub fn completeness(usage: &TenantUsage) -> String {
    match (usage.history_complete_from, &usage.history_complete_since) {
        (0, _) => "from the beginning".to_owned(),
        (revision, Some(time)) => format!("from revision {revision}, {time}"),
        (revision, None) => format!("from revision {revision}"),
    }
}
