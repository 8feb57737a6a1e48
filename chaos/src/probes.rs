//! Clients that look for stale reads (R2): each acknowledged write is immediately followed by a
//! read through every router.
//!
//! The clients of a [workload](crate::workload) rarely ask a deposed leader. Each waits for its
//! response, so a fault blocks it in a request that began before the next leader's first write.
//! Here, writers give up early, and each router has spare readers that begin only after a write.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::client::{Client, Response};
use crate::verdict::Verdict;

/// The tenant that the probes use.
pub const TENANT: &str = "probes";
const PHEXT: &str = "probes";
const SCROLL: &str = "register";
/// Mean time between two writes through one router.
const WRITE_INTERVAL: Duration = Duration::from_millis(60);
/// Time after which a writer abandons a request, so that it soon reaches the next leader.
const WRITE_TIMEOUT: Duration = Duration::from_millis(150);
/// Maximum concurrent reads per router.
const READERS: usize = 16;
/// Maximum number of stale reads that a verdict lists.
const SHOWN_MAX: usize = 5;

/// Running probes. They stop when this is dropped.
#[derive(Debug)]
pub struct Probes {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    /// Wakes one idle reader of each router.
    wake_readers: Vec<Notify>,
    findings: Mutex<Findings>,
}

#[derive(Debug, Default)]
struct Findings {
    /// The highest revision in any response so far.
    revision: u64,
    reads: u64,
    stale: Vec<String>,
}

impl Probes {
    /// Starts a writer and several readers for each router.
    #[must_use]
    pub fn start(routers: &[SocketAddr], key: &str, seed: u64) -> Self {
        let wake_readers = routers.iter().map(|_| Notify::new()).collect();
        let shared = Arc::new(Shared { wake_readers, findings: Mutex::default() });
        let (mut tasks, mut rng) = (JoinSet::new(), Rng::with_seed(seed));
        for (index, &router) in routers.iter().enumerate() {
            let writer = Client::new(router, Some(key)).with_limit(WRITE_TIMEOUT);
            tasks.spawn(Arc::clone(&shared).write(writer, rng.fork()));
            for _ in 0..READERS {
                tasks.spawn(Arc::clone(&shared).read(index, router, key.to_owned()));
            }
        }
        Self { shared, _tasks: tasks }
    }

    /// Stops the probes, and returns what they found.
    pub fn finish(self) -> Verdict {
        self.shared.findings.lock().verdict()
    }
}

impl Shared {
    async fn write(self: Arc<Self>, mut client: Client, mut rng: Rng) {
        loop {
            sleep(WRITE_INTERVAL.mul_f64(2.0 * rng.f64())).await;
            let response = client.write(PHEXT, SCROLL, "probe").await.ok();
            let acknowledged = response.filter(Response::is_success);
            if let Some(revision) = acknowledged.and_then(|it| it.revision()) {
                self.findings.lock().learn(revision);
                self.wake_readers.iter().for_each(Notify::notify_one);
            }
        }
    }

    async fn read(self: Arc<Self>, index: usize, router: SocketAddr, key: String) {
        let mut client = Client::new(router, Some(&key));
        loop {
            self.wake_readers[index].notified().await;
            let known = self.findings.lock().revision;
            let revision = match client.read(PHEXT, SCROLL).await {
                Ok(response) if response.status == 200 => response.etag().unwrap_or(0),
                Ok(response) if response.status == 404 => 0,
                _ => continue,
            };
            self.findings.lock().record_read(router, known, revision);
        }
    }
}

impl Findings {
    fn learn(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    /// Records a read that began when the revision `known` was the highest one.
    fn record_read(&mut self, router: SocketAddr, known: u64, revision: u64) {
        self.reads += 1;
        self.learn(revision);
        if revision < known {
            self.stale.push(format!(
                "a stale read through {router} returned revision {revision}, although it began \
                 after a response with revision {known}"
            ));
        }
    }

    fn verdict(&self) -> Verdict {
        match self.reads {
            0 => Verdict::NotShown("no probe has read anything".to_owned()),
            reads if self.stale.is_empty() => {
                Verdict::Kept(format!("{reads} reads right after a write"))
            }
            _ => Verdict::Broken(self.stale.iter().take(SHOWN_MAX).cloned().collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_must_show_the_revision_that_was_known_when_it_began() {
        let (mut findings, router) = (Findings::default(), ([127, 0, 0, 1], 1).into());
        assert!(matches!(findings.verdict(), Verdict::NotShown(_)));
        findings.record_read(router, 5, 7);
        findings.record_read(router, 5, 5);
        assert!(matches!(findings.verdict(), Verdict::Kept(_)), "the reads were concurrent");
        findings.record_read(router, findings.revision, 6);
        assert!(matches!(findings.verdict(), Verdict::Broken(_)));
    }
}
