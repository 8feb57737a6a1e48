//! The latest vote of a replica, which linearizable reads of leaders rely on (R2).

use std::time::{Duration, Instant};

use openraft::storage::RaftLogStorage;
use ranch_raft::types::Vote;

use super::support::*;

/// Failpoint of the log writer before it stores a vote.
const BEFORE_VOTE: &str = "log_before_vote";

#[tokio::test]
async fn a_vote_takes_effect_before_it_is_stored() {
    let dir = scratch();
    let store = open(dir.path());
    let mut log = group(&store, 1);
    let latest_vote = log.latest_vote();
    assert!(latest_vote.latest().is_none());
    assert!(latest_vote.still_follows(&vote(1)), "a replica that has never voted");
    log.save_vote(&vote(4)).await.unwrap();
    assert!(latest_vote.still_follows(&Vote::new_committed(4, 1)), "the leader it voted for");
    assert!(!latest_vote.still_follows(&Vote::new_committed(3, 1)), "an earlier leader");

    fail::cfg(BEFORE_VOTE, "pause").unwrap();
    let saving = tokio::spawn(async move { log.save_vote(&vote(5)).await });
    let started = Instant::now();
    while latest_vote.latest() != Some(vote(5)) {
        assert!(started.elapsed() < Duration::from_mins(1), "the vote has no effect");
        tokio::task::yield_now().await;
    }
    assert!(!latest_vote.still_follows(&Vote::new_committed(4, 1)));
    assert!(!saving.is_finished(), "the vote cannot be stored yet");
    fail::remove(BEFORE_VOTE);
    saving.await.unwrap().unwrap();
    drop((latest_vote, store));
    let latest_vote = group(&open(dir.path()), 1).latest_vote();
    assert_eq!(latest_vote.latest(), Some(vote(5)), "after a restart");
}
