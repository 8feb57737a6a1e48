//! One client of a team. It repeats each change under one idempotency key until it knows the
//! outcome, and sometimes leaves a request for a while.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use http::Method;
use ranch_chaos::check::CONDITION_FAILED;
use ranch_chaos::history::GONE;
use ranch_chaos::{Client, Response};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::check::{Record, Start};
use super::model::{
    self, Effect, FOLDERS, FolderChange, FolderVerb, SLOTS, Scroll, Scrolls, Verb, path,
};
use super::{PHEXT, Shared};
use crate::run::admin::{self, RETRY_INTERVAL, SUCCESS_TIMEOUT, TRANSIENT};
use crate::run::failure::Failure;
use crate::run::plan::{chance, milliseconds, pick};

/// All clients begin a round at about the same time, so that few requests overlap often.
const ROUND_MS: u64 = 250;
const ROUND_REQUESTS: u32 = 3;
/// A time to live that outlasts the faults of a run.
const TTL_S: u32 = 86_400;
/// Time for which a client stays away from a request that it has left.
const ABSENCE: Duration = Duration::from_millis(500);
/// Maximum time until a router notices that a client has left.
const DEPARTURE: Duration = Duration::from_millis(1_200);

pub struct Member {
    number: usize,
    shared: Arc<Shared>,
    client: Client,
    rng: Rng,
    /// Number of changes so far, which is a part of each idempotency key.
    changes: u32,
    /// When the current request was first sent.
    sent_us: u64,
    /// An earlier state and its revision, to which a restore can return.
    snapshot: Option<(u64, Scrolls)>,
}

impl Member {
    pub fn new(number: usize, shared: &Arc<Shared>, mut rng: Rng) -> Self {
        let (client, shared) = (shared.connect(&mut rng), Arc::clone(shared));
        Self { number, shared, client, rng, changes: 0, sent_us: 0, snapshot: None }
    }

    pub async fn run(mut self) -> Result<(), Failure> {
        while !self.shared.is_stopped() {
            let rest_ms = ROUND_MS - self.shared.now_us() / 1_000 % ROUND_MS;
            sleep(Duration::from_millis(rest_ms)).await;
            for _ in 0..ROUND_REQUESTS {
                sleep(milliseconds(&mut self.rng, 1..=32)).await;
                self.perform_any().await?;
            }
        }
        self.sent_us = self.shared.now_us();
        self.take_snapshot().await;
        Ok(())
    }

    async fn perform_any(&mut self) -> Result<(), Failure> {
        self.sent_us = self.shared.now_us();
        match self.rng.u8(..100) {
            0..18 => self.run_batch(1).await?,
            18..32 => {
                let size = self.rng.usize(2..=12);
                self.run_batch(size).await?;
            }
            32..40 => self.touch().await?,
            40..58 => self.change_folder().await?,
            // A restore in several steps has no simple model, and only a series can be cancelled.
            58..64 if self.shared.has_series => self.cancel_all().await,
            58..64 => self.restore().await?,
            64..78 => self.read().await,
            78..88 => self.list_folder().await,
            88..94 => self.list_stale().await,
            _ => self.take_snapshot().await,
        }
        Ok(())
    }

    async fn run_batch(&mut self, size: usize) -> Result<(), Failure> {
        let slots = self.rng.choose_multiple(0..SLOTS, size);
        let mut accesses = Vec::new();
        for (index, slot) in slots.into_iter().enumerate() {
            // Most batches must succeed, and each has a change.
            let has_condition = chance(&mut self.rng, 30 / size as u32);
            accesses.push((slot, self.choose_verb(has_condition, index > 0)));
        }
        let ops: Vec<_> = accesses.iter().map(|&(slot, verb)| operation(slot, verb)).collect();
        let body = json!({ "ops": ops }).to_string();
        let response = self.change(Method::POST, "batch?", &body, &[200, CONDITION_FAILED]).await?;
        if response.status == CONDITION_FAILED {
            self.record(Effect::RefusedBatch(accesses));
            return Ok(());
        }
        let (returned_us, reply) = (self.shared.now_us(), admin::json(&response));
        let results = accesses.iter().zip(admin::items(&reply["results"]));
        let last = results.rev().find(|((_, verb), _)| *verb != Verb::RequireAbsent);
        // A deletion of nothing has no revision of its own.
        let last = last.filter(|((_, verb), _)| *verb != Verb::Delete);
        let written = last.and_then(|(_, result)| result["revision"].as_u64());
        let listed = match written.filter(|_| chance(&mut self.rng, 40)) {
            Some(revision) => self.list_at(&revision.to_string()).await.map(|(_, scrolls)| scrolls),
            None => None,
        };
        let (start, effect) = (Start::Sent(self.sent_us), Effect::Batch(accesses, listed));
        self.shared.add(Record { start, returned_us, effect, written });
        Ok(())
    }

    fn choose_verb(&mut self, has_condition: bool, may_read: bool) -> Verb {
        // A text over 4 KiB is stored in parts.
        let bytes = self.rng.u32(1..=200) + if chance(&mut self.rng, 6) { 4_000 } else { 0 };
        match self.rng.u8(..10) {
            0..5 if has_condition && may_read => Verb::RequireAbsent,
            _ if has_condition => Verb::Claim(bytes),
            0..6 => Verb::Write(bytes),
            6..9 => Verb::Append(bytes),
            _ => Verb::Delete,
        }
    }

    async fn touch(&mut self) -> Result<(), Failure> {
        let (slot, expires) = (self.rng.usize(..SLOTS), chance(&mut self.rng, 70));
        let target = format!("touch/{}?ttl_s={}&", path(slot), if expires { TTL_S } else { 0 });
        let response = self.change(Method::POST, &target, "", &[200, 404]).await?;
        self.record(Effect::Touch { slot, expires, has_found: response.status == 200 });
        Ok(())
    }

    async fn change_folder(&mut self) -> Result<(), Failure> {
        let mut folders = [0, 1, 2];
        self.rng.shuffle(&mut folders);
        let [from, to, _] = folders;
        let (moving, copying) = (FolderVerb::Move { to }, FolderVerb::Copy { to });
        let verb = pick(&mut self.rng, &[moving, moving, moving, copying, FolderVerb::Delete]);
        // Only an atomic operation checks all targets at one moment.
        let is_atomic = !self.shared.has_series;
        let overwrites = !(is_atomic && chance(&mut self.rng, 25));
        let is_dry_run = chance(&mut self.rng, 10);
        let change = FolderChange { from, verb, overwrites };
        let (method, target) = folder_request(change, is_dry_run);
        let response = self.change(method, &target, "", &[200, 404, 409]).await?;
        if is_dry_run {
            // A dry run reads no snapshot. Other requests show that it has changed nothing.
            return Ok(());
        }
        let reply = admin::json(&response);
        let is_cancelled = admin::text(&reply["type"]).ends_with("cancelled");
        let scrolls = reply["scrolls"].as_u64().or_else(|| changed_before_error(&reply));
        let scrolls = scrolls.unwrap_or(0) as u8;
        if response.status == 409 && !is_cancelled {
            self.record(Effect::TargetExists(change));
        } else if !is_atomic {
            let client = self.number;
            for changed in 0..scrolls {
                self.record(Effect::SeriesStep { client, change, changed });
            }
            self.record(Effect::SeriesEnd { client, change, changed: scrolls, is_cancelled });
        } else {
            self.record(Effect::Folder { change, scrolls: scrolls.into() });
        }
        Ok(())
    }

    /// Cancels the running operations of all clients. Their responses say what has been changed.
    async fn cancel_all(&mut self) {
        let Ok(response) = self.client.get("/api/v2/operations").await else { return };
        let reply = admin::json(&response);
        for operation in admin::items(&reply["operations"]) {
            let target = format!("/api/v2/operations/{}", admin::text(&operation["id"]));
            let _ = self.client.call(Method::DELETE, &target).await;
        }
    }

    async fn restore(&mut self) -> Result<(), Failure> {
        let Some((at, earlier)) = self.snapshot else { return Ok(()) };
        let folder = self.rng.usize(..FOLDERS.len() - 1);
        let target = format!("restore/{}/?recursive=true&at={at}&", FOLDERS[folder]);
        let response = self.change(Method::POST, &target, "", &[200, GONE]).await?;
        if response.status == 200 {
            self.record(Effect::Restore { folder, earlier });
        }
        Ok(())
    }

    async fn read(&mut self) {
        let (slot, mut scrolls) = (self.rng.usize(..SLOTS), Scrolls::default());
        let Ok(response) = self.client.read(PHEXT, &path(slot)).await else { return };
        if response.status == 200 {
            let expires = Some(!response.header("x-ranch-ttl").is_empty());
            scrolls[slot] = Scroll { bytes: response.body.len() as u32, expires };
        }
        if matches!(response.status, 200 | 404) {
            self.record(Effect::Show(slot..slot + 1, scrolls));
        }
    }

    /// A list of one page is a snapshot.
    async fn list_folder(&mut self) {
        let folder = self.rng.usize(..FOLDERS.len());
        if let Some((_, results)) = self.list(&format!("/{}/?", FOLDERS[folder])).await {
            self.record(Effect::Show(model::slots(folder), listed(&results, true)));
        }
    }

    async fn list_stale(&mut self) {
        let Some((_, results)) = self.list("?consistency=stale&").await else { return };
        let newest = results.iter().filter_map(|scroll| scroll["revision"].as_u64()).max();
        self.shared.add(Record {
            start: Start::AfterRevision(newest.unwrap_or(0)),
            returned_us: self.shared.now_us(),
            effect: Effect::Show(0..SLOTS, listed(&results, false)),
            written: None,
        });
    }

    async fn take_snapshot(&mut self) {
        // A future time is the present, whatever the clocks say.
        if let Some((revision, scrolls)) = self.list_at("2200-01-01T00:00:00Z").await {
            self.snapshot = Some((revision, scrolls));
            self.record(Effect::Show(0..SLOTS, scrolls));
        }
    }

    /// All scrolls at a moment, and its revision.
    async fn list_at(&mut self, moment: &str) -> Option<(u64, Scrolls)> {
        let (response, results) = self.list(&format!("?at={moment}&")).await?;
        Some((response.revision()?, listed(&results, false)))
    }

    async fn list(&mut self, query: &str) -> Option<(Response, Vec<Value>)> {
        let target = format!("/api/v2/list{query}p={PHEXT}");
        let json = [("accept", "application/json")];
        let response = self.client.send(Method::GET, &target, &json, "").await.ok()?;
        let results = admin::json(&response)["results"].as_array()?.clone();
        Some((response, results))
    }

    /// Sends a change until it has one of the expected statuses.
    async fn change(
        &mut self,
        method: Method,
        target: &str,
        body: &str,
        expected: &[u16],
    ) -> Result<Response, Failure> {
        self.changes += 1;
        let target = format!("/api/v2/{target}p={PHEXT}");
        let key = format!("{}-{}", self.number, self.changes);
        let headers = [("idempotency-key", &*key), ("accept", "application/json")];
        let deadline = Instant::now() + SUCCESS_TIMEOUT;
        let mut patience = chance(&mut self.rng, 12).then(|| milliseconds(&mut self.rng, 2..=64));
        // Until then, an attempt without a response may still succeed, also after a refusal.
        let mut open_until = None;
        loop {
            let sending = self.client.send(method.clone(), &target, &headers, body.to_owned());
            let sent = timeout(patience.take().unwrap_or(SUCCESS_TIMEOUT), sending).await;
            match sent {
                Ok(Ok(response)) if expected.contains(&response.status) => {
                    match open_until.take().filter(|_| response.status != 200) {
                        Some(end) => sleep_until(end).await,
                        None => return Ok(response),
                    }
                }
                Ok(Ok(response))
                    if Instant::now() >= deadline || !TRANSIENT.contains(&response.status) =>
                {
                    return Err(admin::unexpected(&method, &target, &response));
                }
                Ok(Ok(_)) => sleep(RETRY_INTERVAL).await,
                Ok(Err(error)) if Instant::now() >= deadline => {
                    return Err(Failure::Harness(error.into()));
                }
                Ok(Err(_)) | Err(_) => {
                    let open = DEPARTURE + self.shared.request_deadline;
                    open_until = Some(Instant::now() + open);
                    self.client = self.shared.connect(&mut self.rng);
                    sleep(ABSENCE).await;
                }
            }
        }
    }

    fn record(&self, effect: Effect) {
        let (start, returned_us) = (Start::Sent(self.sent_us), self.shared.now_us());
        self.shared.add(Record { start, returned_us, effect, written: None });
    }
}

fn operation(slot: usize, verb: Verb) -> Value {
    let (c, text) = (path(slot), |bytes: u32| "x".repeat(bytes as usize));
    match verb {
        Verb::Write(bytes) => json!({ "op": "write", "c": c, "text": text(bytes) }),
        Verb::Append(bytes) => json!({ "op": "append", "c": c, "text": text(bytes) }),
        Verb::Delete => json!({ "op": "delete", "c": c }),
        Verb::Claim(bytes) => json!({ "op": "write", "c": c, "text": text(bytes), "if_rev": 0 }),
        Verb::RequireAbsent => json!({ "op": "read", "c": c, "if_rev": 0 }),
    }
}

fn folder_request(change: FolderChange, is_dry_run: bool) -> (Method, String) {
    let (from, overwrite) = (FOLDERS[change.from], change.overwrites);
    let transfer = |verb: &str, to: usize| {
        (Method::POST, format!("{verb}?from={from}/&to={}/&overwrite={overwrite}", FOLDERS[to]))
    };
    let (method, target) = match change.verb {
        FolderVerb::Move { to } => transfer("move", to),
        FolderVerb::Copy { to } => transfer("copy", to),
        FolderVerb::Delete => (Method::DELETE, format!("delete/{from}/?recursive=true")),
    };
    (method, format!("{target}&dry_run={is_dry_run}&"))
}

/// The number in "stopped after changing 3 scrolls".
fn changed_before_error(problem: &Value) -> Option<u64> {
    let (_, rest) = admin::text(&problem["detail"]).split_once("after changing ")?;
    rest.split(' ').next()?.parse().ok()
}

/// The scrolls of a list. Only a list of the present state has their deadlines.
fn listed(results: &[Value], has_deadlines: bool) -> Scrolls {
    let mut scrolls = Scrolls::default();
    for result in results {
        if let Some(slot) = model::slot(admin::text(&result["coordinate"])) {
            let bytes = result["bytes"].as_u64().unwrap_or(0) as u32;
            let expires = has_deadlines.then(|| !result["ttl_s"].is_null());
            scrolls[slot] = Scroll { bytes, expires };
        }
    }
    scrolls
}
