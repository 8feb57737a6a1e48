//! Waits until a lock's scroll is gone, asleep in a long poll.
//!
//! A poll is only a hint: a read follows each one, and decides. So a failed poll loses nothing.

use std::time::Duration;

use ranch_http_client::api::PhextClient;
use ranch_proto::Coordinate;
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_terminal::notice;
use serde::Deserialize;
use tokio::time::{Instant, sleep, sleep_until};

use super::LockError;
use crate::error::CliError;

/// Maximum duration of a poll. Many proxies end a request after a minute of silence.
const POLL_MAX: Duration = Duration::from_secs(50);
/// Minimum time between polls that fail, or that end while the same holder has the lock. Changes
/// below the lock's path end them too.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between reads in the last second of a wait, which is too short for a poll.
const READ_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
struct Poll {
    revision: u64,
}

pub struct Waiter {
    client: PhextClient,
    name: Coordinate,
    deadline: Option<Instant>,
    /// A revision of the tenant from before the last read.
    cursor: Option<u64>,
    /// The token of the holder for which the last poll has waited, and when that poll began.
    last_poll: Option<(u64, Instant)>,
    has_waited: bool,
}

impl Waiter {
    pub fn new(client: PhextClient, name: Coordinate, wait: Option<Duration>) -> Self {
        let deadline = wait.map(|wait| Instant::now() + wait);
        Self { client, name, deadline, cursor: None, last_poll: None, has_waited: false }
    }

    pub async fn until_free(&mut self) -> Result<(), CliError> {
        while let Some(scroll) = self.client.read_current(&self.name).await? {
            let text = String::from_utf8_lossy(&scroll.contents.bytes);
            let (name, holder) = (self.name.to_string(), text.chars().take(100).collect());
            if self.left().is_zero() {
                return Err(LockError::Held { name, holder }.into());
            }
            if !std::mem::replace(&mut self.has_waited, true) {
                notice(&format!("waiting for {name}, which is locked by {holder:?}"));
            }
            self.until_change(scroll.revision).await;
        }
        Ok(())
    }

    fn left(&self) -> Duration {
        self.deadline.map_or(Duration::MAX, |it| it.saturating_duration_since(Instant::now()))
    }

    async fn until_change(&mut self, token: u64) {
        if self.left() < POLL_INTERVAL {
            return sleep(self.left().min(READ_INTERVAL)).await;
        }
        if let Some((_, began)) = self.last_poll.filter(|(awaited, _)| *awaited == token) {
            sleep_until(began + POLL_INTERVAL).await;
        }
        // Without a phext, a poll would cover all.
        let client = self.client.in_phext(self.client.phext.as_deref().or(Some(DEFAULT_PHEXT)));
        let client = PhextClient { http: client.http.without_retries(), ..client };
        let (pattern, began) = (self.name.to_string(), Instant::now());
        // The first poll only asks for the revision. One from an old token would scan many changes.
        let after = self.cursor.map(|cursor| cursor.max(token));
        let wait = after.map_or(Duration::ZERO, |_| self.left().min(POLL_MAX));
        self.last_poll = after.map(|_| (token, began));
        let polled = client.poll(&pattern, after, wait).await;
        self.cursor = polled.ok().map(|Poll { revision }| revision);
        if self.cursor.is_none() {
            sleep(self.left().min(POLL_INTERVAL)).await;
        }
    }
}
