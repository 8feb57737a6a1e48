//! Queues between the stages of a transfer, which hold many small answers but only two large ones.
//!
//! Scattered changes need a small answer for every few rows. If each had to wait for the next stage
//! to get a busy CPU, the transfer would crawl.

use tokio::sync::mpsc;

/// Maximum number of small answers in a queue.
const SMALL_ANSWERS_MAX: usize = 256;
/// Maximum bytes of a small answer.
const SMALL_BYTES_MAX: u64 = 4 << 10;

pub(super) fn new<T>() -> (mpsc::Sender<T>, mpsc::Receiver<T>) {
    mpsc::channel(SMALL_ANSWERS_MAX)
}

/// Queues an answer of `bytes`. Returns false if the receiver is gone.
pub(super) async fn send<T>(queue: &mpsc::Sender<T>, answer: T, bytes: u64) -> bool {
    let room = if bytes <= SMALL_BYTES_MAX { 1 } else { SMALL_ANSWERS_MAX - 1 };
    let Some(permit) = queue.reserve_many(room).await.ok().and_then(|mut all| all.next()) else {
        return false;
    };
    permit.send(answer);
    true
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_queue_holds_many_small_answers_or_two_large_ones() {
        for (bytes, expected) in [(SMALL_BYTES_MAX, SMALL_ANSWERS_MAX), (SMALL_BYTES_MAX + 1, 2)] {
            let (queue, _receiver) = new();
            let sent = std::iter::from_fn(|| send(&queue, (), bytes).now_or_never());
            assert_eq!(sent.count(), expected, "answers of {bytes} bytes");
        }
    }
}
