//! Watchers: each follows the changes of one tenant and records what it receives.
//!
//! After an interruption a watcher continues with the last revision that it has reached. Now and
//! then it interrupts itself. If the ranch has dropped changes after that revision, a new watcher
//! with a new number starts from revision 0.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use fastrand::Rng;
use ranch_api::changes::{Bookmark, Change, ChangeOp, PollResponse};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::outcome;
use super::{FINAL_READ_LIMIT, PHEXT, Shared, Workload};
use crate::client::{Client, ClientError, Response};
use crate::history::{Action, GONE, Operation, Outcome};
use crate::token;
use crate::wait::until;

/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(20);
/// Pause after a refusal.
const AFTER_REFUSAL: Duration = Duration::from_millis(200);
/// Maximum time of a long poll, in seconds.
const POLL_S: u32 = 5;

#[derive(Debug)]
pub(super) struct Watcher {
    number: u32,
    tenant: String,
    client: Client,
    workload: Arc<Workload>,
    shared: Arc<Shared>,
    rng: Rng,
    began: Instant,
    /// The watcher has everything up to this revision.
    revision: u64,
    pub operations: Vec<Operation>,
}

impl Watcher {
    /// The watcher of the tenant with this index. Watchers have higher numbers than clients.
    pub fn new(workload: &Arc<Workload>, index: u32, shared: &Arc<Shared>, began: Instant) -> Self {
        let number = workload.clients + index;
        let router = workload.router(index);
        let (tenant, key) = &workload.tenants[index as usize];
        let seed = workload.seed ^ u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self {
            number,
            tenant: tenant.clone(),
            client: Client::at(router, Some(key)),
            workload: Arc::clone(workload),
            shared: Arc::clone(shared),
            rng: Rng::with_seed(seed),
            began,
            revision: 0,
            operations: Vec::new(),
        }
    }

    /// Follows the changes until the load stops.
    pub async fn run(mut self, mut stopped: watch::Receiver<bool>) -> Self {
        loop {
            tokio::select! {
                // An error means that nobody waits for the history any more.
                _ = stopped.wait_for(|stopped| *stopped) => return self,
                () = self.follow() => {}
            }
        }
    }

    /// Sends one request and records its events until the response ends.
    async fn follow(&mut self) {
        if self.rng.u32(0..100) < self.workload.relist_percent {
            self.begin_again();
        }
        let received =
            if self.rng.u8(0..4) == 0 { self.poll(POLL_S).await } else { self.stream().await };
        let pause = match received {
            Ok(()) => PAUSE,
            Err(failed) => {
                let has_failed = failed.has_failed();
                self.shared.failed.fetch_add(u64::from(has_failed), Relaxed);
                self.refused(failed);
                AFTER_REFUSAL
            }
        };
        tokio::time::sleep(pause).await;
    }

    /// Reads the changes until the present. Returns false if there is no service.
    pub async fn catch_up(&mut self) -> bool {
        let limit = FINAL_READ_LIMIT;
        let caught_up = until("the last changes", limit, async || match self.poll(0).await {
            Ok(()) => Some(()),
            Err(failed) => {
                self.refused(failed);
                None
            }
        });
        caught_up.await.is_ok()
    }

    fn refused(&mut self, failed: Operation) {
        let is_gone = failed.outcome == Outcome::Refused { status: GONE };
        self.operations.push(failed);
        if is_gone {
            self.begin_again();
        }
    }

    fn begin_again(&mut self) {
        self.number += self.workload.watched_tenants();
        self.revision = 0;
    }

    /// Receives events until the stream ends.
    #[expect(clippy::result_large_err, reason = "the error is rare, and is recorded as it is")]
    async fn stream(&mut self) -> Result<(), Operation> {
        let mut target = format!("/api/v2/watch?p={PHEXT}{}", self.options());
        let last = self.revision.to_string();
        let mut headers = Vec::new();
        if self.revision > 0 && self.rng.bool() {
            // Keep the original query, as browsers do when they reconnect.
            target.push_str("&from=0");
            headers.push(("last-event-id", last.as_str()));
        } else {
            target.push_str("&from=");
            target.push_str(&last);
        }
        let mut left = self.rng.u32(1..=self.workload.watch_events_max);
        let invoked_us = self.elapsed_us();
        let opened = self.client.events(&target, &headers).await;
        let mut stream = opened.map_err(|error| self.unanswered(invoked_us, &error))?;
        if stream.status != 200 {
            let outcome = Outcome::Refused { status: stream.status };
            return Err(self.request(invoked_us, Some(self.elapsed_us()), outcome));
        }
        while left > 0 {
            let waiting_since_us = self.elapsed_us();
            let event = stream.next().await;
            let event = event.map_err(|error| self.unanswered(waiting_since_us, &error))?;
            let Some(event) = event else { break };
            if event.name == "change" {
                let change = parse::<Change<'_>>(event.data.as_bytes());
                let change = change.ok_or_else(|| self.unreadable(invoked_us))?;
                self.record(change, invoked_us);
            } else {
                let mark = parse::<Bookmark>(event.data.as_bytes());
                let mark = mark.ok_or_else(|| self.unreadable(invoked_us))?;
                self.complete(mark.revision, invoked_us);
            }
            left -= 1;
        }
        Ok(())
    }

    /// Receives the available changes, or waits for one.
    #[expect(clippy::result_large_err, reason = "the error is rare, and is recorded as it is")]
    async fn poll(&mut self, wait_s: u32) -> Result<(), Operation> {
        let (from, options) = (self.revision, self.options());
        let target = format!("/api/v2/watch?p={PHEXT}&from={from}&wait={wait_s}{options}");
        let invoked_us = self.elapsed_us();
        let answer = self.client.get(&target).await;
        let Response { status, body, .. } =
            answer.map_err(|error| self.unanswered(invoked_us, &error))?;
        if status != 200 {
            let outcome = Outcome::Refused { status };
            return Err(self.request(invoked_us, Some(self.elapsed_us()), outcome));
        }
        let PollResponse { changes, revision } =
            parse(&body).ok_or_else(|| self.unreadable(invoked_us))?;
        for change in changes {
            self.record(change, invoked_us);
        }
        self.complete(revision, invoked_us);
        Ok(())
    }

    fn options(&mut self) -> String {
        let mut options = String::new();
        for option in ["&texts=true", "&every=true"] {
            if self.rng.bool() {
                options.push_str(option);
            }
        }
        options
    }

    fn record(&mut self, change: Change<'_>, invoked_us: u64) {
        let Change { revision, op, coordinate, text, .. } = change;
        let outcome = match text {
            Some(text) => {
                let tokens = token::tokens(&text);
                Outcome::Seen { revision: Some(revision), tokens, applied: None }
            }
            None => Outcome::Changed { revision, deleted: op == ChangeOp::Delete },
        };
        let request = self.request(invoked_us, Some(self.elapsed_us()), outcome);
        self.operations.push(Operation { scroll: coordinate, action: Action::Event, ..request });
        self.revision = self.revision.max(revision);
    }

    fn complete(&mut self, revision: u64, invoked_us: u64) {
        let outcome = Outcome::Complete { revision };
        let request = self.request(invoked_us, Some(self.elapsed_us()), outcome);
        self.operations.push(request);
        self.revision = self.revision.max(revision);
    }

    fn unreadable(&self, invoked_us: u64) -> Operation {
        let unknown = Outcome::Unknown { status: Some(200) };
        self.request(invoked_us, Some(self.elapsed_us()), unknown)
    }

    fn unanswered(&self, invoked_us: u64, error: &ClientError) -> Operation {
        self.request(invoked_us, None, outcome::without_answer(error))
    }

    fn request(&self, invoked_us: u64, returned_us: Option<u64>, outcome: Outcome) -> Operation {
        Operation {
            client: self.number,
            tenant: self.tenant.clone(),
            scroll: String::new(),
            action: Action::Watch,
            invoked_us,
            returned_us,
            outcome,
            batch: None,
        }
    }

    fn elapsed_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Option<T> {
    serde_json::from_slice(json).ok()
}
