//! Clients that move, copy, delete and restore folders, in a tenant of their own.
//!
//! Each client is the only writer of its phext, and repeats a request under one Idempotency-Key
//! until it knows the outcome. Another task reads the whole phext meanwhile. The first client has
//! too many scrolls for one step. [`check`] judges what they have recorded.

pub mod check;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use fastrand::Rng;
use http::Method;
use ranch_proto::range::ATOMIC_SCROLLS_MAX;
use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::client::{Client, Response};
use check::{Digest, FolderHistory, Request, Snapshot, Step, hash};

const FOLDERS: [&str; 3] = ["a", "b", "c"];
/// Scrolls in each of the two batches with which the first client begins.
const LARGE_BATCH: u32 = ATOMIC_SCROLLS_MAX / 2 + 250;
/// Number of recent steps that a client may undo.
const UNDO_STEPS: usize = 4;
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum time to learn the outcome of a request, or to read the final state.
const OUTCOME_TIMEOUT: Duration = Duration::from_mins(3);

/// How much the clients write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// Every operation takes one step.
    Small,
    /// The first client has many scrolls, and the others have some long texts.
    Large,
}

#[derive(Debug)]
pub struct FolderClients {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<FolderHistory>,
}

impl FolderClients {
    #[must_use]
    pub fn start(router: SocketAddr, key: &str, count: u32, seed: u64, size: Size) -> Self {
        let (stop, mut tasks) = (Arc::<AtomicBool>::default(), JoinSet::new());
        for number in 0..count {
            let phext = format!("folders-{number}");
            let writer = Writer {
                client: Client::new(router, Some(key)),
                rng: Rng::with_seed(seed ^ (u64::from(number) << 40)),
                phext: phext.clone(),
                size,
                is_large: number == 0 && size == Size::Large,
                steps: Vec::new(),
            };
            let (reader, stop) = (Client::new(router, Some(key)), Arc::clone(&stop));
            tasks.spawn(async move { run(writer, reader, phext, &stop).await });
        }
        Self { stop, tasks }
    }

    /// Lets each client finish its request, and read its phext once more.
    pub async fn finish(self) -> Vec<FolderHistory> {
        self.stop.store(true, Relaxed);
        self.tasks.join_all().await
    }
}

async fn run(
    writer: Writer,
    mut reader: Client,
    phext: String,
    stop: &AtomicBool,
) -> FolderHistory {
    let pause = if writer.is_large { 5 * PAUSE } else { PAUSE };
    let mut snapshots = Vec::new();
    let reading = async {
        while !stop.load(Relaxed) {
            snapshots.extend(snapshot(&mut reader, &phext).await);
            sleep(pause).await;
        }
    };
    let (steps, ()) = tokio::join!(writer.run(stop), reading);
    let (deadline, mut last) = (Instant::now() + OUTCOME_TIMEOUT, None);
    while last.is_none() && Instant::now() < deadline {
        sleep(PAUSE).await;
        last = snapshot(&mut reader, &phext).await;
    }
    snapshots.extend(last);
    FolderHistory { phext, steps, snapshots }
}

/// Reads a phext at the tenant's current revision.
async fn snapshot(client: &mut Client, phext: &str) -> Option<Snapshot> {
    #[derive(Deserialize)]
    struct Exported {
        coord: String,
        scroll: String,
    }
    // A future time is the present, whatever the clocks say.
    let now = format!("/api/v2/list?p={phext}&limit=1&at=2200-01-01T00:00:00Z");
    let revision = client.get(&now).await.ok()?.revision()?;
    let export = client.get(&format!("/api/v2/json-export?p={phext}&at={revision}")).await.ok()?;
    let scrolls: Vec<Exported> = serde_json::from_slice(&export.body).ok()?;
    let digest = Digest::of(scrolls.iter().map(|one| (&one.coord, hash(&one.scroll))));
    Some(Snapshot { revision, digest })
}

struct Writer {
    client: Client,
    rng: Rng,
    phext: String,
    size: Size,
    is_large: bool,
    steps: Vec<Step>,
}

impl Writer {
    async fn run(mut self, stop: &AtomicBool) -> Vec<Step> {
        while !stop.load(Relaxed) {
            let (request, body) = self.choose();
            let Some(response) = self.send(&request, body).await else { break };
            self.steps.push(step(request, &response));
            sleep(PAUSE.mul_f64(self.rng.f64())).await;
        }
        self.steps
    }

    /// The next request, with its body.
    fn choose(&mut self) -> (Request, String) {
        let mut folders = FOLDERS;
        self.rng.shuffle(&mut folders);
        let [from, to, _] = folders;
        if self.is_large {
            return match self.steps.len() {
                0 => self.write("a", 0..LARGE_BATCH),
                1 => self.write("a", LARGE_BATCH..2 * LARGE_BATCH),
                // These four steps restore the initial state.
                step => (large_request(step - 2), String::new()),
            };
        }
        let overwrite = self.rng.bool();
        let request = match self.rng.u8(..10) {
            0..2 => Request::Transfer { from, to, overwrite, is_move: true },
            2..4 => Request::Transfer { from, to, overwrite, is_move: false },
            4 => Request::Delete(from),
            5..7 if !self.steps.is_empty() => {
                Request::Restore { back: self.rng.usize(..UNDO_STEPS.min(self.steps.len())) }
            }
            _ => {
                let first = self.rng.u32(..8);
                return self.write(from, first..first + 3);
            }
        };
        (request, String::new())
    }

    /// A batch of writes. Some texts are long enough to be stored in separate rows, and a few take
    /// several steps to copy.
    fn write(&mut self, folder: &str, numbers: std::ops::Range<u32>) -> (Request, String) {
        let (mut scrolls, mut ops) = (Vec::new(), Vec::new());
        for number in numbers {
            let lines = match self.rng.u8(..100) {
                _ if self.is_large => 1,
                0 if self.size == Size::Large => 150_000,
                0..20 => 1_000,
                _ => 1,
            };
            let (path, text) =
                (format!("{folder}/n{number}"), format!("{:08x}\n", self.rng.u32(..)));
            let text = text.repeat(lines);
            scrolls.push((path.clone(), hash(&text)));
            ops.push(json!({ "op": "write", "c": path, "text": text }));
        }
        (Request::Write(scrolls), json!({ "ops": ops }).to_string())
    }

    /// The final response to a request; `None` if there is none in time.
    async fn send(&mut self, request: &Request, body: String) -> Option<Response> {
        let (method, target) = match request {
            Request::Write(_) => (Method::POST, "batch?".to_owned()),
            Request::Transfer { from, to, overwrite, is_move } => {
                let verb = if *is_move { "move" } else { "copy" };
                (Method::POST, format!("{verb}?from={from}/&to={to}/&overwrite={overwrite}&"))
            }
            Request::Delete(folder) => {
                (Method::DELETE, format!("delete/{folder}/?recursive=true&"))
            }
            Request::Restore { back } => {
                let earlier = self.steps.iter().rev().skip(*back);
                let at = earlier.map(|step| step.revision).max().unwrap_or(0);
                (Method::POST, format!("restore/*?recursive=true&at={at}&"))
            }
        };
        let progress = if matches!(request, Request::Write(_)) { "" } else { "&progress=true" };
        let target = format!("/api/v2/{target}p={}{progress}", self.phext);
        let key = format!("{}-{}", self.phext, self.steps.len());
        let (headers, deadline) = ([("idempotency-key", &*key)], Instant::now() + OUTCOME_TIMEOUT);
        while Instant::now() < deadline {
            match self.client.send(method.clone(), &target, &headers, body.clone()).await {
                Ok(response) if response.status == 202 => {}
                Ok(response) if response.status < 500 => return Some(response),
                _ => sleep(PAUSE).await,
            }
        }
        None
    }
}

fn large_request(step: usize) -> Request {
    match step % 4 {
        0 => Request::Transfer { from: "a", to: "b", overwrite: false, is_move: true },
        1 => Request::Transfer { from: "b", to: "c", overwrite: false, is_move: false },
        2 => Request::Delete("b"),
        _ => Request::Restore { back: 3 },
    }
}

fn step(request: Request, response: &Response) -> Step {
    let answer: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let number = |value: &serde_json::Value| value.as_u64().unwrap_or(0);
    let status = response.status;
    let Some(results) = answer["results"].as_array() else {
        let [scrolls, undo_at, revision] =
            ["scrolls", "undo_at", "revision"].map(|name| number(&answer[name]));
        return Step { request, status, scrolls, undo_at, revision };
    };
    let scrolls = results.len() as u64;
    let revision = results.last().map_or(0, |last| number(&last["revision"]));
    Step { request, status, scrolls, undo_at: revision.saturating_sub(scrolls), revision }
}
