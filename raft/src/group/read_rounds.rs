//! Decides when the rounds of a [read barrier](super::barrier) begin.
//!
//! A read belongs to a round that begins after its arrival. An earlier round may have got its
//! answers before a write that the reader already knows of.
//!
//! Between near replicas, one round runs at a time, so that many reads share it. Between distant
//! ones, a read would then wait for the rest of a round trip. So there, rounds overlap, and begin
//! at short intervals.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ranch_platform::host;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Maximum number of reads in one round.
const ROUND_READS_MAX: usize = 4096;
/// Minimum time between the beginnings of rounds that overlap.
const INTERVAL_MIN: Duration = Duration::from_millis(2);
/// Maximum number of rounds that begin within one round trip.
const ROUNDS_PER_ROUND_TRIP_MAX: u32 = 32;
/// Maximum number of rounds in progress. There is room for rounds that take two round trips.
pub const READ_ROUNDS_MAX: usize = 2 * ROUNDS_PER_ROUND_TRIP_MAX as usize;

/// When a round may begin while others are in progress.
struct Window {
    rounds_max: usize,
    next_round: Instant,
}

impl Window {
    /// The window after a round has begun now.
    fn new(round_trip: Duration) -> Self {
        let intervals = (round_trip.as_micros() / INTERVAL_MIN.as_micros()) as u32;
        let rounds = intervals.clamp(1, ROUNDS_PER_ROUND_TRIP_MAX);
        let rounds_max = if rounds == 1 { 1 } else { 2 * rounds as usize };
        Self { rounds_max, next_round: Instant::now() + round_trip / rounds }
    }
}

/// Runs rounds until the queue is closed, and sends the result of each to its reads. `begin`
/// returns the next round, and the round-trip time to the replicas that it asks.
pub(super) async fn run<T: Clone, R: Future<Output = T>>(
    mut queue: mpsc::Receiver<oneshot::Sender<T>>,
    mut begin: impl FnMut() -> (R, Duration),
) {
    let (mut running, mut window) = (FuturesUnordered::new(), Window::new(Duration::ZERO));
    loop {
        let not_before = (!running.is_empty()).then_some(window.next_round);
        let has_room = running.len() < window.rounds_max;
        tokio::select! {
            biased;
            Some(()) = running.next() => {}
            reads = next_reads(&mut queue, not_before), if has_room => {
                if reads.is_empty() {
                    return;
                }
                if !running.is_empty() {
                    host::reached("rounds of reads overlap");
                }
                let (round, round_trip) = begin();
                window = Window::new(round_trip);
                running.push(answer(reads, round));
            }
        }
    }
}

/// Waits for reads. Returns none if the queue is closed. Can be cancelled without losing a read.
async fn next_reads<T>(queue: &mut mpsc::Receiver<T>, not_before: Option<Instant>) -> Vec<T> {
    if let Some(time) = not_before.filter(|time| Instant::now() < *time) {
        tokio::time::sleep_until(time).await;
    }
    let mut reads = Vec::new();
    queue.recv_many(&mut reads, ROUND_READS_MAX).await;
    reads
}

async fn answer<T: Clone>(reads: Vec<oneshot::Sender<T>>, round: impl Future<Output = T>) {
    let result = round.await;
    for read in reads {
        // Sending fails if the read was cancelled, which is harmless.
        let _ = read.send(result.clone());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Sends a read in each of 200 milliseconds. Returns the number of rounds, and the longest time
    /// that a read waits for the beginning of its round.
    async fn rounds_and_wait(round_trip: Duration, round_time: Duration) -> (usize, Duration) {
        let (queue, waiting) = mpsc::channel(200);
        let round = move |began: Instant| async move {
            sleep(round_time).await;
            began
        };
        tokio::spawn(run(waiting, move || (round(Instant::now()), round_trip)));
        let read = async |number: u32| {
            sleep(MS * number).await;
            let (arrived, (waiter, result)) = (Instant::now(), oneshot::channel());
            queue.try_send(waiter).unwrap();
            let began = result.await.unwrap();
            assert!(began >= arrived, "a read has joined an earlier round");
            (began, began - arrived)
        };
        let (mut rounds, waits): (Vec<_>, Vec<_>) =
            join_all((0..200).map(read)).await.into_iter().unzip();
        rounds.dedup();
        (rounds.len(), waits.into_iter().max().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_to_distant_replicas_overlap() {
        let (rounds, wait) = rounds_and_wait(MS * 40, MS * 60).await;
        assert!(rounds <= 101 && wait <= MS * 3, "{rounds} rounds, {wait:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_rounds_to_near_replicas_do_not_overlap() {
        let (rounds, _) = rounds_and_wait(MS / 10, MS * 20).await;
        assert!(rounds <= 11, "{rounds} rounds");
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_that_get_no_answers_are_limited() {
        let (rounds, _) = rounds_and_wait(MS * 64, MS * 1_000).await;
        assert_eq!(rounds, READ_ROUNDS_MAX + 1, "the last round has all remaining reads");
    }
}
