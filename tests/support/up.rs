//! A process of `ranch up`.

use ranch_chaos::layout::Deployment;
use ranch_chaos::process::Process;
use ranch_chaos::wait::until;

use super::{LIMIT, path, server_process};

/// Prepares `ranch up` with more arguments.
pub fn up(deployment: &Deployment, more: &[&str]) -> Process {
    let (dir, config) = (deployment.dir.path(), path(&deployment.config));
    let data = dir.join("data");
    let args = ["up", "--config", config, "--data-dir", path(&data)];
    server_process(&[&args[..], more].concat(), dir.join("up.log"))
}

/// Waits until `up` has reported for the `nth` time that the ranch is ready.
pub async fn ready(up: &mut Process, nth: usize) {
    let is_ready = async || {
        let starts = up.log().matches("Ctrl-C stops it.").count();
        (starts >= nth || !up.is_running()).then_some(starts)
    };
    let starts = until("`ranch up` to be ready", LIMIT, is_ready).await;
    assert!(starts.is_ok_and(|starts| starts >= nth), "{}", up.log());
}
