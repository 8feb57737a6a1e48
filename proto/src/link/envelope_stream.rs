//! Packs the frames that are waiting in a queue into one message. A busy link then sends few large
//! messages instead of many small ones.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::Stream;
use prost::Message as _;
use tokio::sync::mpsc;

use crate::schema::{Envelope, Frame};

/// Maximum frames per message.
const FRAMES_MAX: usize = 256;
/// Size of a message, in bytes, from which no further frame is added.
const BYTES_TARGET: usize = 512 << 10;

/// A queue of frames as a stream of messages: the outgoing half of a link.
pub struct EnvelopeStream {
    queue: mpsc::Receiver<Frame>,
}

impl EnvelopeStream {
    /// The stream ends when all senders of `queue` are dropped.
    #[must_use]
    pub fn new(queue: mpsc::Receiver<Frame>) -> Self {
        Self { queue }
    }

    /// The next message. Other tasks that are ready run first, so that it includes their frames.
    pub(super) async fn next_after_yield(&mut self) -> Option<Envelope> {
        let first = self.queue.recv().await?;
        tokio::task::yield_now().await;
        Some(self.pack(first))
    }

    /// Whether all senders of the queue have been dropped.
    pub(super) fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    fn pack(&mut self, first: Frame) -> Envelope {
        let mut bytes = first.encoded_len();
        let mut frames = vec![first];
        while frames.len() < FRAMES_MAX && bytes < BYTES_TARGET {
            let Ok(frame) = self.queue.try_recv() else { break };
            bytes += frame.encoded_len();
            frames.push(frame);
        }
        Envelope { frames }
    }
}

impl Stream for EnvelopeStream {
    type Item = Envelope;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Envelope>> {
        let Some(first) = std::task::ready!(self.queue.poll_recv(cx)) else {
            return Poll::Ready(None);
        };
        Poll::Ready(Some(self.pack(first)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;

    use super::*;
    use crate::schema::{Command, Op, Request, frame, request};

    fn frame_of(id: u64, bytes: usize) -> Frame {
        let op = Op { text: vec![b'x'; bytes].into(), ..Op::default() };
        let body = request::Body::Command(Command { ops: vec![op], ..Command::default() });
        let request = Request { body: Some(body), ..Request::default() };
        Frame { id, body: Some(frame::Body::Request(request)) }
    }

    #[tokio::test]
    async fn waiting_frames_are_sent_together_up_to_the_limits() {
        let (queue, receiver) = mpsc::channel(1024);
        for id in 0..300 {
            queue.try_send(frame_of(id, 1)).unwrap();
        }
        for id in 300..304 {
            queue.try_send(frame_of(id, 300 << 10)).unwrap();
        }
        drop(queue);
        let sizes: Vec<usize> =
            EnvelopeStream::new(receiver).map(|message| message.frames.len()).collect().await;
        assert_eq!(sizes, [256, 46, 2]);
    }
}
