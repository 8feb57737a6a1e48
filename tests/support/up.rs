//! A process of `ranch up`.

use std::sync::Arc;

use ranch_chaos::layout::Deployment;
use ranch_chaos::process::{Process, Recipe};
use ranch_chaos::reaper::Reaper;
use ranch_chaos::wait::until;

use super::{BINARY, LIMIT};

/// Prepares `ranch up` with more arguments.
pub fn up(deployment: &Deployment, more: &[&str]) -> Process {
    let text = |path: &std::path::Path| path.to_string_lossy().into_owned();
    let mut args = vec!["up".to_owned(), "--config".to_owned(), text(&deployment.config)];
    args.extend(["--data-dir".to_owned(), text(&deployment.dir.path().join("data"))]);
    args.extend(more.iter().map(|&word| word.to_owned()));
    let recipe = Recipe {
        wrapper: Vec::new(),
        name: "up".to_owned(),
        program: BINARY.into(),
        args: args.into_iter().map(Into::into).collect(),
        env: Vec::new(),
        log: deployment.dir.path().join("up.log"),
    };
    Process::new(recipe, Arc::new(Reaper::start().unwrap()))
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
