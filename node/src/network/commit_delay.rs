//! Tells followers about commits less often than openraft would.
//!
//! openraft sends an append without entries whenever the commit index advances, which doubles the
//! number of messages and makes followers apply entries one at a time. Only stale reads depend on
//! how soon a follower applies. openraft allows a network to merge appends: it matches responses by
//! log id, and credits each to the earliest append that ends there.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use ranch_raft::types::TypeConfig;
use tokio::time::{Instant, timeout_at};

/// Maximum delay of an append without entries.
const DELAY_MAX: Duration = Duration::from_millis(20);
/// Minimum time between two increases of the commit index in appends that carry entries.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

type Append = AppendEntriesRequest<TypeConfig>;

/// Repeats an earlier commit index in appends with entries, so that the follower applies many
/// entries at once. Heartbeats and other appends without entries keep the current one.
pub(super) fn throttle() -> impl FnMut(Append) -> Append {
    let mut last = None;
    move |mut append| {
        let now = Instant::now();
        match last {
            _ if append.entries.is_empty() => {}
            Some((commit, until)) if now < until => append.leader_commit = commit,
            _ => last = Some((append.leader_commit, now + COMMIT_INTERVAL)),
        }
        append
    }
}

/// The appends that must be sent, in their order. The last one of a stream, such as a heartbeat, is
/// not delayed.
pub(super) fn coalesce(appends: impl Stream<Item = Append> + Unpin) -> impl Stream<Item = Append> {
    stream::unfold(appends.fuse(), |mut appends| async move {
        let mut append = appends.next().await?;
        let deadline = Instant::now() + DELAY_MAX;
        while append.entries.is_empty()
            && let Ok(Some(later)) = timeout_at(deadline, appends.next()).await
        {
            append = later;
        }
        Some((append, appends))
    })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use openraft::EntryPayload;
    use openraft::testing::log_id;
    use ranch_raft::types::{Entry, Vote};

    use super::*;

    fn append(commit: u64, entries: usize) -> Append {
        let log_id = log_id::<TypeConfig>(1, 1, commit);
        Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: vec![Entry { log_id, payload: EntryPayload::Blank }; entries],
            leader_commit: Some(log_id),
        }
    }

    #[tokio::test]
    async fn all_entries_and_the_last_commit_index_are_sent() {
        let given = [append(1, 1), append(2, 0), append(3, 2), append(4, 0), append(5, 0)];
        let sent = coalesce(stream::iter(given).chain(stream::pending()));
        let commits = sent.map(|append| append.leader_commit.unwrap().index);
        assert_eq!(commits.take(3).collect::<Vec<_>>().await, [1, 3, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_commit_index_advances_in_steps() {
        let mut throttle = throttle();
        let mut sent = |append| throttle(append).leader_commit.unwrap().index;
        assert_eq!([append(1, 1), append(2, 1), append(3, 0)].map(&mut sent), [1, 1, 3]);
        tokio::time::advance(COMMIT_INTERVAL).await;
        assert_eq!(sent(append(4, 1)), 4);
    }

    #[tokio::test]
    async fn a_heartbeat_is_not_delayed() {
        assert_eq!(coalesce(stream::iter([append(1, 0)])).count().now_or_never(), Some(1));
    }
}
