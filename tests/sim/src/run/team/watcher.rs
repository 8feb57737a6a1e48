//! Keeps a copy of a team's scrolls by long polls. At the end of each poll, the copy must be a
//! state that the tenant has had.

use std::sync::Arc;
use std::time::Duration;

use ranch_chaos::Client;
use ranch_chaos::history::GONE;
use serde::Deserialize;
use tokio::time::sleep;

use super::check::{Record, Start};
use super::model::{self, Effect, FOLDERS, SLOTS, Scroll, Scrolls};
use super::{PHEXT, Shared};
use crate::run::failure::{Failure, ensure};

const PAUSE: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
struct Poll {
    changes: Vec<Change>,
    revision: u64,
}

#[derive(Deserialize)]
struct Change {
    revision: u64,
    coordinate: String,
    /// 0 for a deletion.
    bytes: u32,
}

/// Watches one folder, or the whole phext, until the team stops.
pub async fn watch(
    shared: Arc<Shared>,
    mut client: Client,
    folder: Option<usize>,
) -> Result<(), Failure> {
    let filter = folder.map_or_default(|folder| format!("&in={}/", FOLDERS[folder]));
    let slots = folder.map_or(0..SLOTS, model::slots);
    let (mut from, mut copy) = (0, Scrolls::default());
    while !shared.is_stopped() {
        sleep(PAUSE).await;
        let target = format!("/api/v2/watch?p={PHEXT}&from={from}&wait=1{filter}");
        let Ok(response) = client.get(&target).await else { continue };
        if response.status == GONE {
            (from, copy) = (0, Scrolls::default());
        }
        let Ok(Poll { changes, revision }) = serde_json::from_slice(&response.body) else {
            continue;
        };
        let revisions: Vec<_> = changes.iter().map(|change| change.revision).collect();
        let is_ordered = revisions.is_sorted_by(|one, next| one < next)
            && revisions.iter().all(|it| (from + 1..=revision).contains(it));
        ensure(is_ordered, || format!("R2: a poll from {from} to {revision} has {revisions:?}"))?;
        for change in &changes {
            let slot = model::slot(&change.coordinate).filter(|slot| slots.contains(slot));
            ensure(slot.is_some(), || format!("R18: {target} has sent {}", change.coordinate))?;
            copy[slot.unwrap_or_default()] = Scroll::of(change.bytes);
        }
        from = revision;
        shared.add(Record {
            start: Start::AtRevision(revision),
            returned_us: shared.now_us(),
            effect: Effect::Show(slots.clone(), copy),
            written: None,
        });
    }
    Ok(())
}
