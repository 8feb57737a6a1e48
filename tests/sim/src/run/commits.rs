//! Checks that a shard keeps committing while a majority of its replicas is well connected (R6).
//!
//! Small writes go through every router, from a machine without faults. It suffices that one of
//! them succeeds, because a fault may take any router away from the majority.

use std::time::Duration;

use ranch_chaos::Client;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::failure::Failure;
use crate::cluster::Host;

/// The longest pause that R6 allows for any failure of a minority.
pub const FAILOVER_MAX: Duration = Duration::from_secs(3);
/// The longest pause while a replica catches up, which needs no election.
pub const CATCH_UP_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time between two writes through one router.
const INTERVAL: Duration = Duration::from_millis(400);

/// The writes end when this is dropped.
pub struct Commits {
    acknowledged: watch::Sender<()>,
    _writers: JoinSet<()>,
}

impl Commits {
    pub fn start(routers: &[Host], key: &str) -> Self {
        let (acknowledged, mut writers) = (watch::Sender::new(()), JoinSet::new());
        for router in routers {
            let (mut client, path) =
                (Client::new(router.http_addr(), Some(key)), router.to_string());
            let acknowledged = acknowledged.clone();
            writers.spawn(async move {
                loop {
                    if client.write("commits", &path, "x").await.is_ok_and(|it| it.status == 200) {
                        acknowledged.send_replace(());
                    }
                    sleep(INTERVAL).await;
                }
            });
        }
        Self { acknowledged, _writers: writers }
    }

    /// Runs `fault`, and fails as soon as no write has succeeded for `pause_max`.
    pub async fn expect_during<T>(
        &self,
        pause_max: Duration,
        fault: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let mut acknowledged = self.acknowledged.subscribe();
        let pause = async { while timeout(pause_max, acknowledged.changed()).await.is_ok() {} };
        tokio::select! {
            biased;
            result = fault => Ok(result),
            () = pause => Err(Failure::NoCommit { pause: pause_max }),
        }
    }
}
