//! Sends the directory and its changes to a router or another node, in rounds.
//!
//! A round begins with the leaders, and ends when the subscriber has all that this node knows. Only
//! its last event has suspensions.

use std::sync::Arc;
use std::time::Duration;

use ranch_platform::agreed_time;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::WatchEvent;
use ranch_store::{FeedPosition, MetaFeed};
use tokio::sync::mpsc;

use crate::cluster::Cluster;
use crate::replication::freshness::MetaFreshness;
use crate::replication::suspensions;
use crate::storage::Storage;

/// Maximum time between two events of a watch, so that its subscriber knows that the stream works.
const KEEPALIVE: Duration = Duration::from_secs(1);

/// Whether routers may rely on this node's directory.
pub(super) fn serves_routers(feed: &MetaFeed) -> bool {
    let directory = feed.directory().read();
    directory.freshness != Freshness::Behind && directory.outdated.is_none()
}

/// Sends rounds until the subscriber disconnects or this node is cut off from the meta group. The
/// subscriber then turns to another node, so that it learns of revoked keys.
pub(super) async fn send_events(
    cluster: Arc<Cluster>,
    storage: Arc<Storage>,
    freshness: Arc<MetaFreshness>,
    mut position: FeedPosition,
    is_router: bool,
    events: mpsc::Sender<WatchEvent>,
) {
    let feed = &cluster.feed;
    let mut epochs = feed.epochs();
    let mut leaders = cluster.leaders.changes();
    loop {
        epochs.mark_unchanged();
        leaders.mark_unchanged();
        let (epoch, all) = (position.epoch(), cluster.leaders.all());
        let time = Some(agreed_time::reading());
        let mut first = Some(WatchEvent { epoch, leaders: all, time, ..WatchEvent::default() });
        let has_caught_up = cluster.directory().freshness == Freshness::Current;
        let is_confirmed = has_caught_up && freshness.receives_changes();
        loop {
            if is_router && !serves_routers(feed) {
                return;
            }
            // The round must include the entry `applied`, and none after the entry `last`.
            let mut suspensions = feed.directory().read().suspensions.to_wire();
            let mut event = first.take().unwrap_or_else(|| feed.next_event(&mut position));
            let is_last = feed.is_complete(&position);
            suspensions.last = suspensions::last_entry(&storage);
            event.sender = cluster.node.0;
            event.unconfirmed = !(is_confirmed && is_last);
            event.suspensions = is_last.then_some(suspensions);
            if events.send(event).await.is_err() {
                return;
            }
            if is_last {
                break;
            }
        }
        let changed = async {
            tokio::select! {
                changed = epochs.changed() => changed.is_ok(),
                changed = leaders.changed() => changed.is_ok(),
            }
        };
        let changed = tokio::time::timeout(KEEPALIVE, changed).await;
        if !changed.unwrap_or_else(|_| freshness.receives_changes()) {
            return;
        }
    }
}
