//! Queues between the stages of a transfer, which hold many small answers but only two large ones.
//!
//! Scattered changes need a small answer for every few rows. If each had to wait for the next stage
//! to get a busy CPU, the transfer would crawl.

use tokio::sync::mpsc;

/// Maximum number of answers in a queue.
const ANSWERS_MAX: usize = 256;
/// Bytes up to which a queue takes more than two answers of one size.
const BYTES_MAX: u64 = 512 << 10;

pub(super) fn new<T>() -> (mpsc::Sender<T>, mpsc::Receiver<T>) {
    mpsc::channel(ANSWERS_MAX)
}

/// Queues an answer of `bytes`. Returns false if the receiver is gone.
pub(super) async fn send<T>(queue: &mpsc::Sender<T>, answer: T, bytes: u64) -> bool {
    let length_max = ((BYTES_MAX / bytes.max(1)) as usize).clamp(2, ANSWERS_MAX);
    let room = ANSWERS_MAX + 1 - length_max;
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
        for (bytes, expected) in [(0, ANSWERS_MAX), (8 << 10, 64), (256 << 10, 2), (1 << 20, 2)] {
            let (queue, _receiver) = new();
            let sent = std::iter::from_fn(|| send(&queue, (), bytes).now_or_never());
            assert_eq!(sent.count(), expected, "answers of {bytes} bytes");
        }
    }
}
