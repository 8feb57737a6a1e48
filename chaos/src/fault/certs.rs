//! Replaces all certificates repeatedly while the processes use them.

use std::path::PathBuf;
use std::time::Duration;

use tokio::process::Command;
use tokio::task::JoinSet;

use crate::ranch::Ranch;

/// Time between rotations; longer than processes take to notice one.
const PAUSE: Duration = Duration::from_secs(3);

/// Certificate rotations that continue until this value is dropped.
#[derive(Debug)]
pub struct Rotation {
    /// Number of certificate reloads before the fault.
    before: usize,
    _task: JoinSet<()>,
}

impl Rotation {
    #[must_use]
    pub fn begin(ranch: &Ranch) -> Self {
        let (binary, config) = (ranch.binary().to_owned(), ranch.config().to_owned());
        let mut task = JoinSet::new();
        task.spawn(rotate(binary, config));
        Self { before: ranch.certificate_reloads(), _task: task }
    }

    /// Ends the rotations, and returns how often a process loaded new certificates.
    pub fn heal(self, ranch: &Ranch) -> u64 {
        ranch.certificate_reloads().saturating_sub(self.before) as u64
    }
}

async fn rotate(binary: PathBuf, config: PathBuf) {
    loop {
        let mut command = Command::new(&binary);
        command.args(["certs", "rotate", "--config"]).arg(&config).kill_on_drop(true);
        // A failed rotation lowers the number that `heal` returns.
        let _ = command.output().await;
        tokio::time::sleep(PAUSE).await;
    }
}
