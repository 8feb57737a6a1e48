//! Records what writers have appended, and checks the scroll against it (R1, R3): each acknowledged
//! token is there exactly once and in the order of its writer, and each token with an unknown
//! outcome at most once.

use std::time::{Duration, Instant};

use ranch_proto::RequestId;
use tokio::task::JoinSet;

use crate::client::{Client, Tenant};

/// The tokens of one writer in order, and whether each was acknowledged.
#[derive(Default)]
struct WriterHistory {
    tokens: Vec<(String, bool)>,
}

/// The tokens of all writers.
#[derive(Default)]
pub struct History {
    writers: Vec<WriterHistory>,
}

/// Running writers.
pub struct Writers {
    tasks: JoinSet<WriterHistory>,
    stop: tokio::sync::watch::Sender<bool>,
}

impl Writers {
    /// Starts one writer per client. Each appends tokens to the tenant's scroll, one after the
    /// other. The outcome of an append is unknown after `limit`.
    pub fn start(clients: Vec<Client>, tenant: &Tenant, limit: Duration) -> Self {
        let stop = tokio::sync::watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        for (writer, client) in clients.into_iter().enumerate() {
            let (tenant, stop) = (tenant.clone(), stop.subscribe());
            tasks.spawn(async move {
                let mut writer_history = WriterHistory::default();
                while !*stop.borrow() {
                    let token = format!("{writer}-{};", writer_history.tokens.len());
                    let sent = client.append(&tenant, RequestId::random(), &token, limit).await;
                    writer_history.tokens.push((token, sent.is_ok()));
                }
                writer_history
            });
        }
        Self { tasks, stop }
    }

    /// Stops the writers after their current appends.
    pub async fn stop(self) -> History {
        self.stop.send_replace(true);
        let writers = self.tasks.join_all().await;
        History { writers }
    }
}

impl History {
    /// Number of acknowledged tokens.
    pub fn acknowledged(&self) -> usize {
        self.writers
            .iter()
            .flat_map(|writer_history| &writer_history.tokens)
            .filter(|(_, acknowledged)| *acknowledged)
            .count()
    }

    /// Panics unless `text` has all acknowledged tokens, and no other tokens except those with an
    /// unknown outcome.
    pub fn check(&self, text: &str) {
        let found: Vec<&str> = text.split_inclusive(';').collect();
        let mut accounted = 0;
        for writer_history in &self.writers {
            let mut last = None;
            for (token, acknowledged) in &writer_history.tokens {
                let places: Vec<usize> =
                    (0..found.len()).filter(|place| found[*place] == token).collect();
                assert!(places.len() <= 1, "{token} is there {} times: {text}", places.len());
                assert!(
                    !acknowledged || places.len() == 1,
                    "{token} was acknowledged and lost: {text}"
                );
                if let Some(place) = places.first() {
                    assert!(last < Some(*place), "{token} is before an earlier one: {text}");
                    last = Some(*place);
                    accounted += 1;
                }
            }
        }
        assert_eq!(accounted, found.len(), "the text has tokens that nobody wrote: {text}");
    }
}

/// Waits for a condition, for `limit` at most.
///
/// # Panics
/// With `message` if the condition does not become true.
pub async fn wait_until<F>(
    limit: Duration,
    mut condition: impl FnMut() -> F,
    message: impl Fn() -> String,
) where
    F: Future<Output = bool>,
{
    let deadline = Instant::now() + limit;
    while !condition().await {
        assert!(Instant::now() < deadline, "{}", message());
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
}

mod tests {
    use super::*;

    fn history(writers: &[&[(&str, bool)]]) -> History {
        let writer = |tokens: &&[(&str, bool)]| WriterHistory {
            tokens: tokens
                .iter()
                .map(|(token, acknowledged)| ((*token).to_owned(), *acknowledged))
                .collect(),
        };
        History { writers: writers.iter().map(writer).collect() }
    }

    #[test]
    fn accepts_a_correct_text() {
        let history =
            history(&[&[("0-0;", true), ("0-1;", false), ("0-2;", true)], &[("1-0;", true)]]);
        history.check("0-0;1-0;0-2;");
        history.check("1-0;0-0;0-1;0-2;");
        assert_eq!(history.acknowledged(), 3);
    }

    #[test]
    fn rejects_every_kind_of_error() {
        let history = history(&[&[("0-0;", true), ("0-1;", false), ("0-2;", true)]]);
        for (text, why) in [
            ("0-0;0-1;", "lost"),
            ("0-0;0-2;0-2;", "duplicated"),
            ("0-0;0-1;0-1;0-2;", "an unknown one duplicated"),
            ("0-2;0-0;", "out of order"),
            ("0-0;0-2;9-9;", "invented"),
        ] {
            let checked = std::panic::catch_unwind(|| history.check(text));
            assert!(checked.is_err(), "{why}: {text}");
        }
    }
}
