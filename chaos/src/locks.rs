//! Clients that compete for locks, as `ranch lock` does, in a tenant of their own (R17).
//!
//! A holder renews its lock, and appends its fencing token to a log on the condition that the lock
//! still has this revision (the token). Some holders stall for longer than the time to live and
//! then continue, and some never release. [`check`] judges what the clients have recorded.

pub mod check;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fastrand::Rng;
use http::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::check::CONDITION_FAILED;
use crate::client::{Client, Response};
use crate::error::HarnessError;
use crate::wait::until;
use check::{LockHistory, Sighting, Tenure};

const PHEXT: &str = "locks";
const LOCKS: usize = 2;
pub const TTL: Duration = Duration::from_secs(2);
/// The usual pause between two requests of a client.
pub const PAUSE: Duration = Duration::from_millis(50);
/// Maximum time to read the logs at the end, including retries.
const FINAL_READ_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub struct Lockers {
    client: Client,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<LockHistory>,
}

impl Lockers {
    /// Starts `count` clients. Their times count from `began`.
    #[must_use]
    pub fn start(
        router: SocketAddr,
        key: &str,
        count: u32,
        seed: u64,
        began: Instant,
        pause: Duration,
    ) -> Self {
        let (stop, mut tasks) = (Arc::<AtomicBool>::default(), JoinSet::new());
        for number in 0..count {
            let locker = Locker {
                client: Client::new(router, Some(key)),
                rng: Rng::with_seed(seed ^ (u64::from(number) << 32)),
                lock: number as usize % LOCKS,
                began,
                pause,
                history: LockHistory::default(),
            };
            tasks.spawn(locker.run(Arc::clone(&stop)));
        }
        Self { client: Client::new(router, Some(key)), stop, tasks }
    }

    /// Stops the clients, and reads the logs that the locks protect.
    pub async fn finish(mut self) -> Result<LockHistory, HarnessError> {
        self.stop.store(true, Relaxed);
        let mut all = LockHistory::default();
        for history in self.tasks.join_all().await {
            all.tenures.extend(history.tenures);
            all.sightings.extend(history.sightings);
        }
        for lock in 0..LOCKS {
            let log = until("a last read of a lock's log", FINAL_READ_TIMEOUT, async || {
                let response = self.client.select(PHEXT, &format!("log/{lock}")).await.ok()?;
                (response.status == 200).then(|| response.text())
            });
            all.logs.push(log.await?.lines().map(|line| line.parse().unwrap_or(0)).collect());
        }
        Ok(all)
    }
}

struct Locker {
    client: Client,
    rng: Rng,
    lock: usize,
    began: Instant,
    pause: Duration,
    history: LockHistory,
}

impl Locker {
    async fn run(mut self, stop: Arc<AtomicBool>) -> LockHistory {
        while !stop.load(Relaxed) {
            if let Some(mut tenure) = self.try_to_acquire().await {
                self.hold(&mut tenure).await;
                self.history.tenures.push(tenure);
            }
            sleep(self.pause.mul_f64(0.5 + self.rng.f64())).await;
        }
        self.history
    }

    async fn try_to_acquire(&mut self) -> Option<Tenure> {
        let (lock, sent) = (self.lock, self.began.elapsed());
        let seen = self.client.read(PHEXT, &format!("lock/{lock}")).await.ok()?;
        if seen.status != 404 {
            let token = seen.etag().filter(|_| seen.status == 200)?;
            self.history.sightings.push(Sighting { token, sent });
            return None;
        }
        let requested = self.began.elapsed();
        let claimed = self.send(Method::PUT, "write", ("if-none-match", "*"), "held").await?;
        let acquired = self.began.elapsed();
        Some(Tenure {
            lock,
            token: claimed.revision().filter(|_| claimed.status == 200)?,
            requested,
            acquired,
            safe_until: requested + TTL,
            due_by: acquired + TTL,
            ..Tenure::default()
        })
    }

    async fn hold(&mut self, tenure: &mut Tenure) {
        let condition = format!("\"{}\"", tenure.token);
        let condition = ("if-match", condition.as_str());
        for _ in 0..self.rng.u32(1..6) {
            // Stalls like a long garbage collection pause. Some stalls end just before the lock
            // expires.
            let is_stalled = self.rng.u32(..12) == 0;
            sleep(if is_stalled { TTL.mul_f64(0.7 + self.rng.f64()) } else { self.pause }).await;
            self.write_fenced(tenure).await;
            let sent = self.began.elapsed();
            let renewed = self.send(Method::POST, "touch", condition, "").await;
            match renewed.map(|response| response.status) {
                Some(CONDITION_FAILED) => {
                    tenure.lost.get_or_insert(self.began.elapsed());
                    return;
                }
                Some(200) => tenure.safe_until = sent + TTL,
                _ => {}
            }
            tenure.due_by = self.began.elapsed() + TTL;
        }
        // The others crash.
        if self.rng.u32(..6) > 0 {
            tenure.released = Some(self.began.elapsed());
            self.send(Method::DELETE, "delete", condition, "").await;
        }
    }

    async fn write_fenced(&mut self, tenure: &mut Tenure) {
        let Tenure { lock, token, .. } = *tenure;
        let ops = json!({"ops": [
            {"op": "read", "c": format!("lock/{lock}"), "if_rev": token},
            {"op": "append", "c": format!("log/{lock}"), "text": format!("{token}\n")},
        ]});
        let target = format!("/api/v2/batch?p={PHEXT}");
        let response = self.client.send(Method::POST, &target, &[], ops.to_string()).await;
        match response.map(|response| response.status) {
            Ok(200) => tenure.written += 1,
            Ok(CONDITION_FAILED) => {
                tenure.fenced_off += 1;
                tenure.lost.get_or_insert(self.began.elapsed());
            }
            _ => tenure.maybe_written += 1,
        }
    }

    /// Sends a request about the scroll of the lock.
    async fn send(
        &mut self,
        method: Method,
        verb: &str,
        condition: (&str, &str),
        text: &'static str,
    ) -> Option<Response> {
        let ttl =
            if verb == "delete" { String::new() } else { format!("&ttl_s={}", TTL.as_secs()) };
        let target = format!("/api/v2/{verb}/lock/{}?p={PHEXT}{ttl}", self.lock);
        self.client.send(method, &target, &[condition], text).await.ok()
    }
}
