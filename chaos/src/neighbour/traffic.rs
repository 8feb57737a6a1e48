//! Sends the requests of a load, and counts what the loud tenant achieves. Its clients ignore
//! `Retry-After`, as a careless program does.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::tenant::LoudTenant;
use super::{folders, patterns, tenant_move};
use crate::client::{Client, ClientError, Response};
use crate::wait::until;

/// Pause after a request that failed.
const AFTER_FAILURE: Duration = Duration::from_millis(50);
/// Maximum time by which a turn is extended until the first request succeeds.
const FIRST_SUCCESS_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of clients that open streams at the same time.
const OPENERS_MAX: u64 = 300;

/// What the loud tenant achieved with a load.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Achieved {
    /// A rate, or a number of open streams, see [`LoudLoad::unit`](super::LoudLoad::unit).
    pub amount: f64,
    /// Number of requests that failed or were rejected, which R14 allows.
    pub failures: u64,
    /// The status or error of the first of them.
    pub first_failure: Option<String>,
}

/// A request that a client repeats.
pub(super) struct Request {
    pub method: Method,
    pub target: String,
    pub body: Bytes,
    /// Returns how much a successful response adds to [`Achieved::amount`].
    pub amount: fn(&Response) -> u64,
}

impl Request {
    pub fn new(method: Method, target: String) -> Self {
        Self { method, target, body: Bytes::new(), amount: |_| 1 }
    }

    pub fn get(target: &str) -> Self {
        Self::new(Method::GET, target.to_owned())
    }

    pub fn put(target: String, body: Bytes) -> Self {
        Self { body, ..Self::new(Method::PUT, target) }
    }

    pub fn batch(ops: &[Value], atomic: bool) -> Self {
        Self {
            method: Method::POST,
            target: "/api/v2/batch".to_owned(),
            body: json!({"atomic": atomic, "ops": ops}).to_string().into(),
            // Operations of a batch that is not atomic can fail one by one.
            amount: |response| response.text().matches("\"status\":200").count() as u64,
        }
    }

    pub async fn send(&self, client: &mut Client) -> Result<Response, ClientError> {
        client.send(self.method.clone(), &self.target, &[], self.body.clone()).await
    }
}

/// The clients of a load.
pub(super) enum Traffic {
    /// Imports the file of notes into one new phext after the other.
    Import,
    /// A client for each request, which repeats it as soon as it has a response.
    Repeat(Vec<Request>),
    /// Opens up to `count` responses, and does not read their bodies.
    Hold { target: &'static str, count: u64 },
    /// One client sends these requests one after the other, all of them at least once.
    Cycle(Vec<Request>),
    /// A client for each folder copies it, and leaves early.
    AbandonCopies(Vec<String>),
    /// A watch for each pair of key and target, and a client that repeats `write`.
    Watch { watches: Vec<(String, String)>, write: Request },
    /// No client: the scrolls of the tenant expire.
    Expire,
    /// Moves the tenant, which has this size.
    Move { mib: u32 },
}

#[derive(Default)]
pub(super) struct Tally {
    amount: AtomicU64,
    failures: AtomicU64,
    first_failure: OnceLock<String>,
}

impl Tally {
    pub fn add(&self, amount: u64) {
        self.amount.fetch_add(amount, Relaxed);
    }

    /// Sends a request, and returns its amount. That is 0 for a failure, which is counted.
    pub async fn send(&self, client: &mut Client, request: &Request) -> u64 {
        match request.send(client).await {
            Ok(response) if response.status == 200 => return (request.amount)(&response),
            Ok(response) => self.fail(response.status.to_string()).await,
            Err(error) => self.fail(error.to_string()).await,
        }
        0
    }

    pub async fn fail(&self, reason: String) {
        self.failures.fetch_add(1, Relaxed);
        self.first_failure.get_or_init(|| reason);
        tokio::time::sleep(AFTER_FAILURE).await;
    }
}

impl Traffic {
    /// Runs the clients for `length`, or until one has succeeded or a long job is done if that
    /// takes longer.
    pub async fn run(self, tenant: &LoudTenant, length: Duration) -> Achieved {
        let tally = Arc::<Tally>::default();
        let is_rate = !matches!(self, Self::Hold { .. });
        let mut clients = JoinSet::new();
        let began = Instant::now();
        match self {
            Self::Import => {
                clients.spawn(count_scrolls(tenant.clone(), Arc::clone(&tally)));
                clients.spawn(import(tenant.clone(), Arc::clone(&tally)));
            }
            Self::Repeat(requests) => {
                for request in requests {
                    clients.spawn(repeat(tenant.client(), request, Arc::clone(&tally)));
                }
            }
            Self::Hold { target, count } => {
                let openers = count.min(OPENERS_MAX);
                for _ in 0..openers {
                    clients.spawn(hold(
                        tenant.client(),
                        target,
                        count / openers,
                        Arc::clone(&tally),
                    ));
                }
            }
            Self::Cycle(requests) => {
                let mut client = tenant.client();
                for (sent, request) in requests.iter().cycle().enumerate() {
                    if sent >= requests.len() && began.elapsed() >= length {
                        break;
                    }
                    tally.add(tally.send(&mut client, request).await);
                }
            }
            Self::AbandonCopies(folders) => {
                for folder in folders {
                    clients.spawn(folders::abandon(tenant.client(), folder, Arc::clone(&tally)));
                }
            }
            Self::Watch { watches, write } => {
                for (key, target) in watches {
                    let client = Client::new(tenant.router, Some(&key));
                    clients.spawn(patterns::watch(client, target, Arc::clone(&tally)));
                }
                clients.spawn(repeat(tenant.client(), write, Arc::clone(&tally)));
            }
            Self::Expire => {
                clients.spawn(count_scrolls(tenant.clone(), Arc::clone(&tally)));
            }
            Self::Move { mib } => tenant_move::run(tenant, mib, &tally).await,
        }
        tokio::time::sleep(length.saturating_sub(began.elapsed())).await;
        if tally.amount.load(Relaxed) == 0 {
            let success = async || (tally.amount.load(Relaxed) > 0).then_some(());
            // The verdict reports a load that has achieved nothing.
            let _ = until("a success of the loud tenant", FIRST_SUCCESS_TIMEOUT, success).await;
            // Concurrent requests take turns, so they finish at about the same time.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let divisor = if is_rate { began.elapsed().as_secs_f64() } else { 1.0 };
        Achieved {
            amount: tally.amount.load(Relaxed) as f64 / divisor,
            failures: tally.failures.load(Relaxed),
            first_failure: tally.first_failure.get().cloned(),
        }
    }
}

async fn import(tenant: LoudTenant, tally: Arc<Tally>) {
    for number in 1_u64..=u64::MAX {
        if let Err(error) = tenant.import(&format!("import-{number}")).await {
            tally.fail(error.to_string()).await;
        }
    }
}

/// Counts the scrolls that appear or disappear, for loads that have no response for each.
async fn count_scrolls(tenant: LoudTenant, tally: Arc<Tally>) {
    let mut admin = tenant.admin();
    let target = tenant.admin_target("stats");
    let mut first = None;
    loop {
        if let Ok(response) = admin.get(&target).await
            && let Ok(stats) = serde_json::from_slice::<Value>(&response.body)
            && let Some(scrolls) = stats["scrolls"].as_u64()
        {
            tally.amount.store(scrolls.abs_diff(*first.get_or_insert(scrolls)), Relaxed);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn repeat(mut client: Client, request: Request, tally: Arc<Tally>) {
    loop {
        tally.add(tally.send(&mut client, &request).await);
    }
}

async fn hold(client: Client, target: &str, count: u64, tally: Arc<Tally>) {
    let mut streams = Vec::new();
    while (streams.len() as u64) < count {
        let failure = match client.events(target, &[]).await {
            Ok(stream) if stream.status == 200 => {
                tally.add(1);
                streams.push(stream);
                continue;
            }
            Ok(stream) => stream.status.to_string(),
            Err(error) => error.to_string(),
        };
        tally.fail(failure).await;
        // Without this pause, hundreds of reconnecting clients would load the kernel more than the
        // ranch.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    std::future::pending::<()>().await;
}
