//! A client: sends one request at a time and records the answers.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::mix::Kind;
use super::{Shared, Workload};
use crate::client::Client;
use crate::history::{Action, Operation, Outcome};
use crate::token;

/// Pause after a request that was refused or not answered.
const AFTER_FAILURE: Duration = Duration::from_millis(20);
/// Maximum number of attempts for a write with a key while its outcome is unknown.
const ATTEMPTS: u32 = 20;
/// Maximum number of acknowledged requests that a client keeps, to repeat one.
const REMEMBERED_MAX: usize = 8;
/// Maximum number of revisions that a client keeps, for historical reads.
const REVISIONS_MAX: usize = 64;
/// The canary deletes a scroll once in this many operations.
const CANARY: usize = 10;
/// Maximum length of an appended line in bytes.
const LINE_MAX: u64 = 600;

/// One simulated user of the cluster.
pub(super) struct Worker {
    pub number: u32,
    pub tenant: String,
    pub client: Client,
    /// A client with the admin key.
    pub admin: Option<Client>,
    pub workload: Arc<Workload>,
    pub rng: Rng,
    pub began: Instant,
    /// The last known revision of each scroll.
    pub known: HashMap<String, u64>,
    /// The last acknowledged token.
    pub written: Option<String>,
    last_number: u64,
    acked: VecDeque<AckedRequest>,
    /// A sample of the tenant's revisions, for historical reads.
    revisions: Vec<u64>,
}

/// An acknowledged request and its key.
struct AckedRequest {
    scroll: String,
    action: Action,
    key: String,
}

impl Worker {
    pub fn new(workload: &Arc<Workload>, number: u32, began: Instant) -> Self {
        let router = workload.router(number);
        let (tenant, key) = &workload.tenants[number as usize % workload.tenants.len()];
        let seed = workload.seed ^ u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self {
            number,
            tenant: tenant.clone(),
            client: Client::at(router, Some(key)),
            admin: workload.admin.as_ref().map(|key| Client::at(router, Some(key))),
            workload: Arc::clone(workload),
            rng: Rng::with_seed(seed),
            began,
            known: HashMap::new(),
            written: None,
            last_number: 0,
            acked: VecDeque::new(),
            revisions: Vec::new(),
        }
    }

    /// Sends requests until the load stops.
    pub async fn run(mut self, shared: Arc<Shared>) -> Vec<Operation> {
        let mut operations = Vec::new();
        let mut due = tokio::time::Instant::now();
        let began = tokio::time::Instant::from_std(self.began);
        while !shared.stop.load(Relaxed) {
            if let Some(rate) = self.workload.rate_per_s {
                // Requests arrive independently of each other and of the speed of the answers.
                let Workload { open_loop, clients, .. } = *self.workload;
                let mean_s = f64::from(if open_loop { 1 } else { clients }) / rate;
                let wait_s = -mean_s * (1.0 - self.rng.f64()).ln();
                let wait = Duration::from_secs_f64(wait_s.min(60.0));
                if open_loop {
                    let previous_us = shared.due_us.fetch_add(wait.as_micros() as u64, Relaxed);
                    due = began + Duration::from_micros(previous_us);
                }
                due += wait;
                tokio::time::sleep_until(due).await;
            }
            if self.workload.canary && self.number == 0 && operations.len() % CANARY == CANARY - 1 {
                self.delete_unrecorded().await;
            }
            let kind = self.workload.mix.choose(&mut self.rng);
            let done = self.step(kind).await;
            shared.count_acked(&self.tenant, &done);
            if done.iter().any(Operation::has_failed) {
                shared.failed.fetch_add(1, Relaxed);
                tokio::time::sleep(AFTER_FAILURE).await;
            }
            operations.extend(done);
        }
        operations
    }

    /// Deletes a scroll without recording it.
    async fn delete_unrecorded(&mut self) {
        let scroll = self.any_scroll();
        // The answer does not matter: a later attempt will succeed.
        let _ = self.ask(&scroll, &Action::Delete, None).await;
    }

    async fn step(&mut self, kind: Kind) -> Vec<Operation> {
        let scroll = self.any_scroll();
        let action = match kind {
            Kind::Read => Action::Read,
            Kind::Stale => Action::StaleRead,
            Kind::Glance if self.rng.bool() => return self.read_whole_phext().await,
            Kind::Glance => Action::TextRead,
            Kind::Append => Action::Append(self.short_token()),
            Kind::Write => Action::Write(self.short_token()),
            Kind::Swap => self.swap(&scroll),
            Kind::Delete => Action::Delete,
            Kind::Batch => return self.write_many().await,
            Kind::BatchRead => return self.read_many().await,
            Kind::Import => return self.import().await,
            Kind::Again => return self.repeat_request().await.into_iter().collect(),
            Kind::Malformed => return vec![self.malformed(&scroll).await],
            Kind::Measure => return self.measure().await.into_iter().collect(),
            Kind::Past => self.past_read(),
            Kind::Search => return vec![self.search().await],
        };
        let operation = self.perform(&scroll, action).await;
        let mut done = vec![operation];
        if done[0].outcome == (Outcome::Refused { status: 507 }) && self.rng.u8(0..4) == 0 {
            // Sometimes deletes a scroll if the quota is full, so that writes continue close to the
            // limit.
            let scroll = self.any_scroll();
            done.push(self.perform(&scroll, Action::Delete).await);
        }
        done
    }

    /// Performs one operation on one scroll. A write with a key is retried until its outcome is
    /// known; all attempts count as one operation.
    pub async fn perform(&mut self, scroll: &str, action: Action) -> Operation {
        let keyed = action.is_write() && self.rng.u32(0..100) < self.workload.keyed_percent;
        let number = self.next_number();
        let key = keyed.then(|| format!("key-{}-{number}", self.number));
        let invoked_us = self.elapsed_us();
        let mut outcome_unknown = false;
        let mut attempts = 0;
        let (outcome, returned_us) = loop {
            let answer = self.ask(scroll, &action, key.as_deref()).await;
            let returned_us = answer.is_ok().then(|| self.elapsed_us());
            let outcome = super::outcome::of(&action, answer);
            attempts += 1;
            outcome_unknown |= matches!(outcome, Outcome::Unknown { .. });
            match outcome {
                // An earlier attempt may still take effect, or may have been overwritten since.
                Outcome::Refused { status } if outcome_unknown => {
                    if status != 503 && status != 0 || attempts >= ATTEMPTS {
                        break (Outcome::Unknown { status: Some(status) }, returned_us);
                    }
                }
                Outcome::Unknown { .. } if key.is_some() && attempts < ATTEMPTS => {}
                outcome => break (outcome, returned_us),
            }
            tokio::time::sleep(AFTER_FAILURE * attempts).await;
        };
        let operation = self.operation(scroll, action, invoked_us, returned_us, outcome);
        self.remember(&operation, key);
        operation
    }

    /// Repeats one of the last acknowledged requests under its key.
    async fn repeat_request(&mut self) -> Option<Operation> {
        let at = self.rng.usize(..self.acked.len().max(1));
        let AckedRequest { scroll, action, key } = self.acked.remove(at)?;
        let token = action.token()?.to_owned();
        let invoked_us = self.elapsed_us();
        let answer = self.ask(&scroll, &action, Some(&key)).await;
        let returned_us = answer.is_ok().then(|| self.elapsed_us());
        let outcome = super::outcome::of(&action, answer);
        Some(self.operation(&scroll, Action::Again(token), invoked_us, returned_us, outcome))
    }

    fn remember(&mut self, operation: &Operation, key: Option<String>) {
        let Operation { scroll, action, outcome, .. } = operation;
        let revision = match outcome {
            Outcome::Acked { revision } => *revision,
            Outcome::Seen { revision, .. } if *action == Action::Read => revision.unwrap_or(0),
            _ => return,
        };
        self.remember_revision(revision);
        let revision = if *action == Action::Delete { 0 } else { revision };
        self.known.insert(scroll.clone(), revision);
        if let (Some(token), Outcome::Acked { .. }) = (action.token(), outcome) {
            self.written = Some(token.to_owned());
        }
        if let (Some(key), Some(_)) = (key, action.token()) {
            self.acked.truncate(REMEMBERED_MAX - 1);
            let (scroll, action) = (scroll.clone(), action.clone());
            self.acked.push_front(AckedRequest { scroll, action, key });
        }
    }

    /// Keeps a revision. If there are too many, it drops a random one, so that some old ones
    /// remain.
    fn remember_revision(&mut self, revision: u64) {
        if revision == 0 {
            return;
        }
        if self.revisions.len() < REVISIONS_MAX {
            self.revisions.push(revision);
        } else {
            let replaced = self.rng.usize(..REVISIONS_MAX);
            self.revisions[replaced] = revision;
        }
    }

    /// A read at one of the known revisions.
    fn past_read(&mut self) -> Action {
        let nth = self.rng.usize(..self.revisions.len().max(1));
        self.revisions.get(nth).map_or(Action::Read, |&at| Action::PastRead { at })
    }

    /// A conditional write that expects the last known revision, or sometimes that the scroll is
    /// absent.
    pub fn swap(&mut self, scroll: &str) -> Action {
        let known = self.known.get(scroll).copied().unwrap_or(0);
        let expected = if self.rng.u8(0..10) == 0 { 0 } else { known };
        Action::Swap { token: self.short_token(), expected }
    }

    /// One of the scrolls that this client shares with its circle.
    pub fn any_scroll(&mut self) -> String {
        let number = self.rng.u32(1..=self.workload.scrolls);
        self.scroll(number)
    }

    /// The scroll with this number.
    pub fn scroll(&self, number: u32) -> String {
        format!("1.1.1/1.1.{}/1.1.{number}", self.workload.circle(self.number) + 1)
    }

    /// A token of a short line; one in eight lines is longer.
    pub fn short_token(&mut self) -> String {
        let bytes = (self.rng.u8(0..8) == 0).then(|| self.rng.u64(20..LINE_MAX));
        token::token(self.number, self.next_number(), bytes)
    }

    /// The highest number that this client has used.
    pub fn last_number(&self) -> u64 {
        self.last_number
    }

    /// A number that this client has not used yet.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub fn operation(
        &self,
        scroll: &str,
        action: Action,
        invoked_us: u64,
        returned_us: Option<u64>,
        outcome: Outcome,
    ) -> Operation {
        Operation {
            client: self.number,
            tenant: self.tenant.clone(),
            scroll: scroll.to_owned(),
            action,
            invoked_us,
            returned_us,
            outcome,
            batch: None,
        }
    }

    pub fn elapsed_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}
