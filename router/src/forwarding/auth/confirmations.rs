//! Confirms that this router's directory is current, before a key is refused.
//!
//! Callers need no valid key. So one task asks the meta group for all of them, at a limited rate,
//! and a caller that leaves does not interrupt it.

use std::time::Duration;

use ranch_proto::GroupId;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::forwarding::App;
use crate::forwarding::forward::{DIRECTORY_TIMEOUT, ForwardError};

/// Minimum time between the starts of two rounds.
const INTERVAL_MIN: Duration = Duration::from_millis(5);

#[derive(Default)]
pub struct Confirmations {
    wanted: Notify,
    rounds: watch::Sender<Rounds>,
}

/// Numbers of rounds, which count from 1.
#[derive(Default)]
struct Rounds {
    begun: u64,
    /// The last one that has succeeded.
    confirmed: u64,
}

/// Waits briefly until the directory has every change that was acknowledged before this call.
pub async fn confirm(app: &App) -> Result<(), ForwardError> {
    let mut rounds = app.confirmations.rounds.subscribe();
    let earlier = rounds.borrow().begun;
    app.confirmations.wanted.notify_one();
    let confirmed = rounds.wait_for(|rounds| rounds.confirmed > earlier);
    let is_confirmed = timeout(time_limit(app), confirmed).await.is_ok_and(|it| it.is_ok());
    if is_confirmed { Ok(()) } else { Err(ForwardError::Unavailable) }
}

/// Runs a round whenever somebody waits for one.
pub async fn run(app: App) {
    let Confirmations { wanted, rounds } = &app.confirmations;
    loop {
        wanted.notified().await;
        let began = Instant::now();
        rounds.send_modify(|rounds| rounds.begun += 1);
        if timeout(time_limit(&app), app.catch_up()).await == Ok(Ok(())) {
            rounds.send_modify(|rounds| rounds.confirmed = rounds.begun);
        }
        sleep_until(began + INTERVAL_MIN).await;
    }
}

fn time_limit(app: &App) -> Duration {
    app.forward.timeout(GroupId::META, DIRECTORY_TIMEOUT).min(app.options.request_deadline)
}
