//! Marks a synced folder as a vault if its settings are not synced. Otherwise, a move could not
//! tell its notes from those of the rest of the phext, and would edit links in both.

use std::path::PathBuf;

use ranch_http_client::api::{Page, PhextClient, Precondition};
use ranch_http_client::{ClientError, Http};
use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::{Coordinate, Pattern};
use ranch_sync::Location;

const SETTINGS: &str = ".obsidian";
/// As in `crates/text/markdown/src/links/vaults.rs`. A sync never downloads it.
const MARKER: &str = ".ranch-vault";
const TEXT: &str = "Links in this folder lead only to its own notes.\n";

/// Call this after a sync. An error needs no message: a key that cannot write the marker cannot
/// move the vault either, and the next sync tries again.
pub async fn mark(http: Http, folder: PathBuf, Location { phext, prefix }: Location) {
    if !prefix.is_empty() && folder.join(SETTINGS).is_dir() {
        let client = PhextClient { http: http.without_retries(), phext: Some(phext), tenant: None };
        let _ = mark_if_needed(&client, &prefix).await;
    }
}

/// A vault that has the phext to itself needs no marker.
async fn mark_if_needed(client: &PhextClient, prefix: &str) -> Result<(), ClientError> {
    let settings = Pattern::parse(&format!("{PATH_MARK}{prefix}{SETTINGS}/"));
    let (Ok(settings), Ok(marker)) = (settings, Coordinate::of_path(&format!("{prefix}{MARKER}")))
    else {
        return Ok(());
    };
    if first(client, &settings, None).await?.is_some() || client.read(&marker).await?.is_some() {
        return Ok(());
    }
    let earliest = first(client, &Pattern::ALL, None).await?;
    let past_vault = Some(format!("{PATH_MARK}{prefix}{}", char::MAX));
    if earliest.is_some_and(|path| !path.starts_with(prefix))
        || first(client, &Pattern::ALL, past_vault).await?.is_some()
    {
        client.write(&marker, TEXT.into(), Some(Precondition::Absent), &[]).await?;
    }
    Ok(())
}

/// The line of the first scroll of a pattern.
async fn first(
    client: &PhextClient,
    pattern: &Pattern,
    after: Option<String>,
) -> Result<Option<String>, ClientError> {
    let lines = client.list(pattern, &Page { limit: 1, after, ..Page::default() }).await?;
    Ok(String::from_utf8_lossy(&lines).lines().next().map(str::to_owned))
}
