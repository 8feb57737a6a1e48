//! A link without HTTP/2: envelopes directly on a connection, each preceded by its length.
//!
//! A link is the only stream of its connection, so it needs none of HTTP/2's multiplexing and flow
//! control, which cost two more task switches for each message.
//!
//! ```text
//! from the caller = PREFACE message*
//! from the node   = message*
//! message         = length u32 BE | Envelope
//! ```

use std::io;
use std::pin::Pin;
use std::time::Instant;

use bytes::BytesMut;
use futures_util::{Stream, TryStreamExt as _};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_util::codec::{Decoder, FramedRead, LengthDelimitedCodec};
use tonic::Status;

use super::{
    Envelope, FrameReceiver, HELLO_BYTES_MAX, KEEPALIVE_TIMEOUT, MESSAGE_BYTES_MAX,
    PROGRESS_INTERVAL,
};

/// First byte of a framed link. Neither HTTP nor TLS begins with it.
pub(super) const PREFACE: u8 = 0xF3;
/// Size of the length before each message.
const LENGTH_BYTES: usize = 4;
/// Initial size of the buffer for reading, in bytes.
const READ_BYTES: usize = 64 << 10;

/// The incoming half of a link, with or without HTTP/2.
pub type Inbound = Pin<Box<dyn Stream<Item = Result<Envelope, Status>> + Send>>;

/// Sends the frames of `queue` on a connection, and returns the messages that arrive on it. The
/// connection is closed when the returned stream and all senders of the queue are dropped. A
/// message longer than [`MESSAGE_BYTES_MAX`] is an error.
pub fn start_framed(
    connection: impl AsyncRead + AsyncWrite + Send + 'static,
    queue: FrameReceiver,
) -> Inbound {
    let (reader, writer) = tokio::io::split(connection);
    // If writing fails, the reader detects that as an error or as silence.
    tokio::spawn(write_messages(writer, queue));
    let messages = FramedRead::with_capacity(reader, EnvelopeDecoder::new(), READ_BYTES);
    Box::pin(messages.map_err(Status::from))
}

/// Splits bytes into messages. While a message arrives slowly, the decoder yields empty envelopes
/// as a sign of life.
struct EnvelopeDecoder {
    codec: LengthDelimitedCodec,
    /// `None` before the first message.
    last_yielded: Option<Instant>,
}

impl EnvelopeDecoder {
    fn new() -> Self {
        let codec = LengthDelimitedCodec::builder().max_frame_length(HELLO_BYTES_MAX).new_codec();
        Self { codec, last_yielded: None }
    }
}

impl Decoder for EnvelopeDecoder {
    type Item = Envelope;
    type Error = io::Error;

    fn decode(&mut self, received: &mut BytesMut) -> io::Result<Option<Envelope>> {
        let is_slow = |last: Instant| last.elapsed() >= PROGRESS_INTERVAL;
        let envelope = match self.codec.decode(received)? {
            Some(message) => Envelope(message.freeze()),
            None if !received.is_empty() && self.last_yielded.is_some_and(is_slow) => {
                Envelope::default()
            }
            None => return Ok(None),
        };
        self.codec.set_max_frame_length(MESSAGE_BYTES_MAX);
        self.last_yielded = Some(Instant::now());
        Ok(Some(envelope))
    }
}

async fn write_messages(
    mut writer: impl AsyncWrite + Unpin,
    queue: FrameReceiver,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    while queue.has_frames().await {
        // Other tasks that are ready run first, so that the message includes their frames.
        tokio::task::yield_now().await;
        buffer.resize(LENGTH_BYTES, 0);
        queue.encode_message(&mut buffer);
        let length = (buffer.len() - LENGTH_BYTES) as u32;
        buffer[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        let written = async {
            writer.write_all(&buffer).await?;
            writer.flush().await
        };
        let mut written = std::pin::pin!(written);
        loop {
            match tokio::time::timeout(KEEPALIVE_TIMEOUT, &mut written).await {
                Ok(result) => break result?,
                // The peer does not read, and the link has ended.
                Err(elapsed) if queue.is_closed() => return Err(elapsed.into()),
                Err(_) => {}
            }
        }
    }
    tokio::time::timeout(KEEPALIVE_TIMEOUT, writer.shutdown()).await?
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::link::{Flow, Outgoing, frame_queue};
    use ranch_proto::schema::frame;

    #[tokio::test]
    async fn messages_match_the_golden_bytes() {
        let (near, mut far) = tokio::io::duplex(3);
        let (queue, frames) = frame_queue();
        let mut inbound = start_framed(near, frames);
        queue.push(Outgoing::small(Flow::LINK, 7, frame::Body::Cancel(true)));
        queue.push(Outgoing::small(Flow::LINK, 8, frame::Body::ClockUs(9)));
        drop(queue);
        let mut bytes = Vec::new();
        far.read_to_end(&mut bytes).await.unwrap();
        assert_eq!(bytes, [0, 0, 0, 12, 10, 4, 8, 7, 40, 1, 10, 4, 8, 8, 48, 9]);

        tokio::spawn(async move { far.write_all(&bytes).await });
        let frames = inbound.next().await.unwrap().unwrap().frames();
        assert_eq!(frames.map(|frame| frame.unwrap().id).collect::<Vec<_>>(), [7, 8]);
        assert!(inbound.next().await.is_none());
    }

    #[tokio::test]
    async fn oversized_and_truncated_messages_are_errors() {
        for bytes in [&[0xFF; 4][..], &[0, 0, 0, 8, 10]] {
            let (near, mut far) = tokio::io::duplex(64);
            let mut inbound = start_framed(near, frame_queue().1);
            far.write_all(bytes).await.unwrap();
            drop(far);
            assert!(inbound.next().await.unwrap().is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn only_messages_after_the_hello_may_be_large() {
        let large = (HELLO_BYTES_MAX as u32 + 1).to_be_bytes();
        assert!(EnvelopeDecoder::new().decode(&mut large[..].into()).is_err());
        let mut decoder = EnvelopeDecoder::new();
        assert!(decoder.decode(&mut [0; 4][..].into()).unwrap().is_some());
        assert_eq!(decoder.decode(&mut large[..].into()).unwrap(), None);
    }

    #[test]
    fn slowly_arriving_message_yields_signs_of_life() {
        let mut decoder = EnvelopeDecoder::new();
        let mut received = BytesMut::from(&[0, 0, 0, 2, 10][..]);
        assert_eq!(decoder.decode(&mut received).unwrap(), None);
        decoder.last_yielded = Instant::now().checked_sub(PROGRESS_INTERVAL);
        assert_eq!(decoder.decode(&mut received).unwrap(), Some(Envelope::default()));
        received.extend([0]);
        assert_eq!(decoder.decode(&mut received).unwrap().unwrap().frames().count(), 1);
    }
}
