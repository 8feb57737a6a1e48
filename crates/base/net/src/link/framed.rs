//! A link without HTTP/2: envelopes directly on a connection, each preceded by its length.
//!
//! A link is the only stream of its connection, so it needs none of HTTP/2's multiplexing and flow
//! control, which cost two more task switches for each message.
//!
//! ```text
//! from the caller = PREFACE message*
//! from the node   = message*
//! message         = length u32 BE | Envelope
//!                 | (length u32 BE | MORE | piece)* length u32 BE | LAST | piece
//! ```
//!
//! A peer that has asked for compression gets the second form. Its [packed](mixed) pieces add up to
//! one envelope.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::{Stream, TryStreamExt as _};
use parking_lot::Mutex;
use ranch_compression::mixed;
use ranch_platform::host;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_util::codec::{Decoder, FramedRead, LengthDelimitedCodec};
use tonic::Status;

use super::compression::clip;
use super::{
    Connection, Envelope, FrameReceiver, HELLO_BYTES_MAX, KEEPALIVE_TIMEOUT, MESSAGE_BYTES_MAX,
    PROGRESS_INTERVAL, Pace,
};

/// First byte of a framed link. Neither HTTP nor TLS begins with it.
pub(super) const PREFACE: u8 = 0xF3;
/// First bytes of pieces. No protobuf message begins with them.
const LAST: u8 = 0;
const MORE: u8 = 1;
/// Maximum uncompressed size of a piece, in bytes. Other tasks run between two pieces, and the peer
/// sees progress even if the CPU is slow.
const PIECE_BYTES: usize = 64 << 10;
/// A link compresses for at most half of its time, after a burst of this length. So the CPU does
/// not limit a link that is full but fast.
const BURST_MAX: Duration = Duration::from_millis(500);
/// Size of the length before each message.
const LENGTH_BYTES: usize = 4;
/// Initial size of the buffer for reading, in bytes.
const READ_BYTES: usize = 64 << 10;

/// The incoming half of a link, with or without HTTP/2.
pub type Inbound = Pin<Box<dyn Stream<Item = Result<Envelope, Status>> + Send>>;

/// Sends the frames of `queue` on a connection, and returns the messages that arrive on it. The
/// connection is closed when the returned stream and all senders of the queue are dropped. A
/// message longer than [`MESSAGE_BYTES_MAX`] is an error.
pub fn start_framed(mut connection: Connection, queue: FrameReceiver) -> Inbound {
    connection.pace = Some(queue.pace());
    start_on(connection, queue)
}

fn start_on(
    connection: impl AsyncRead + AsyncWrite + Send + 'static,
    queue: FrameReceiver,
) -> Inbound {
    let (reader, writer) = tokio::io::split(connection);
    let decoder = EnvelopeDecoder::new(queue.pace());
    // If writing fails, the reader detects that as an error or as silence.
    tokio::spawn(write_messages(writer, queue));
    let messages = FramedRead::with_capacity(reader, decoder, READ_BYTES);
    Box::pin(messages.map_err(Status::from))
}

/// Splits bytes into messages. While a message arrives slowly, the decoder yields empty envelopes
/// as a sign of life.
struct EnvelopeDecoder {
    codec: LengthDelimitedCodec,
    /// `None` before the first message.
    last_yielded: Option<Instant>,
    /// The pieces of an incomplete envelope.
    unpacked: Vec<u8>,
    pace: Arc<Mutex<Pace>>,
    /// Bytes that the previous call has left in the buffer.
    buffered: usize,
}

impl EnvelopeDecoder {
    fn new(pace: Arc<Mutex<Pace>>) -> Self {
        let codec = LengthDelimitedCodec::builder().max_frame_length(HELLO_BYTES_MAX).new_codec();
        Self { codec, last_yielded: None, unpacked: Vec::new(), pace, buffered: 0 }
    }

    fn next_envelope(&mut self, received: &mut BytesMut) -> io::Result<Option<Envelope>> {
        while let Some(message) = self.codec.decode(received)? {
            let marker = message.first().copied().filter(|_| self.last_yielded.is_some());
            if !matches!(marker, Some(LAST | MORE)) {
                return Ok(Some(Envelope(message.freeze())));
            }
            let room = PIECE_BYTES.min(MESSAGE_BYTES_MAX - self.unpacked.len());
            mixed::unpack(&message[1..], room, &mut self.unpacked).map_err(io::Error::other)?;
            if marker == Some(LAST) {
                return Ok(Some(Envelope(std::mem::take(&mut self.unpacked).into())));
            }
        }
        Ok(None)
    }
}

impl Decoder for EnvelopeDecoder {
    type Item = Envelope;
    type Error = io::Error;

    fn decode(&mut self, received: &mut BytesMut) -> io::Result<Option<Envelope>> {
        let (now, arrived) = (Instant::now(), received.len().saturating_sub(self.buffered));
        self.pace.lock().record(arrived, now);
        let envelope = self.next_envelope(received)?;
        self.buffered = received.len();
        let is_incomplete = !received.is_empty() || !self.unpacked.is_empty();
        let is_slow = |last: Instant| now - last >= PROGRESS_INTERVAL;
        let envelope = match envelope {
            Some(envelope) => envelope,
            None if is_incomplete && self.last_yielded.is_some_and(is_slow) => Envelope::default(),
            // A gap between two pieces only shows that the sender is compressing.
            None if !received.is_empty() => {
                self.pace.lock().begin_wait(Instant::now());
                return Ok(None);
            }
            None => return Ok(None),
        };
        self.codec.set_max_frame_length(MESSAGE_BYTES_MAX);
        self.last_yielded = Some(now);
        Ok(Some(envelope))
    }
}

async fn write_messages(
    mut writer: impl AsyncWrite + Unpin,
    queue: FrameReceiver,
) -> io::Result<()> {
    let (mut buffer, mut rested_at) = (Vec::new(), Instant::now());
    while queue.has_frames().await {
        // Other tasks that are ready run first, so that the message includes their frames.
        tokio::task::yield_now().await;
        buffer.resize(LENGTH_BYTES, 0);
        let spans = queue.encode_message(&mut buffer);
        if spans.is_empty() || rested_at > Instant::now() + BURST_MAX {
            write_with_length(&mut writer, &mut buffer, &queue).await?;
            continue;
        }
        for start in (LENGTH_BYTES..buffer.len()).step_by(PIECE_BYTES) {
            let range = start..buffer.len().min(start + PIECE_BYTES);
            let mut piece = vec![0; LENGTH_BYTES];
            piece.push(if range.end == buffer.len() { LAST } else { MORE });
            let began = Instant::now();
            mixed::pack(&buffer[range.clone()], &clip(&spans, &range), &mut piece);
            rested_at = rested_at.max(began) + 2 * began.elapsed();
            if piece.len() < range.len() {
                host::reached("a message is compressed");
            }
            write_with_length(&mut writer, &mut piece, &queue).await?;
            tokio::task::yield_now().await;
        }
    }
    tokio::time::timeout(KEEPALIVE_TIMEOUT, writer.shutdown()).await?
}

/// Fills in the length at the start of `bytes`, and sends them.
async fn write_with_length(
    writer: &mut (impl AsyncWrite + Unpin),
    bytes: &mut [u8],
    queue: &FrameReceiver,
) -> io::Result<()> {
    let length = (bytes.len() - LENGTH_BYTES) as u32;
    bytes[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    let mut written = std::pin::pin!(async {
        writer.write_all(bytes).await?;
        writer.flush().await
    });
    loop {
        match tokio::time::timeout(KEEPALIVE_TIMEOUT, &mut written).await {
            Ok(result) => return result,
            // The peer does not read, and the link has ended.
            Err(elapsed) if queue.is_closed() => return Err(elapsed.into()),
            Err(_) => {}
        }
    }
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
        let mut inbound = start_on(near, frames);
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
            let mut inbound = start_on(near, frame_queue().1);
            far.write_all(bytes).await.unwrap();
            drop(far);
            assert!(inbound.next().await.unwrap().is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn only_messages_after_the_hello_may_be_large() {
        let large = (HELLO_BYTES_MAX as u32 + 1).to_be_bytes();
        assert!(EnvelopeDecoder::new(Arc::default()).decode(&mut large[..].into()).is_err());
        let mut decoder = EnvelopeDecoder::new(Arc::default());
        assert!(decoder.decode(&mut [0; 4][..].into()).unwrap().is_some());
        assert_eq!(decoder.decode(&mut large[..].into()).unwrap(), None);
    }

    #[test]
    fn pieces_expand_only_after_the_hello_and_within_the_limits() {
        let decode = |hello: &[u8], bytes: usize, pieces: usize| {
            let mut packed = Vec::new();
            mixed::pack(&vec![b'a'; bytes], &[(0..bytes, 'a')], &mut packed);
            let length = (packed.len() as u32 + 1).to_be_bytes();
            let piece = |marker| [&length[..], &[marker], &packed[..]].concat();
            let message = [piece(MORE).repeat(pieces - 1), piece(LAST)].concat();
            let mut decoder = EnvelopeDecoder::new(Arc::default());
            decoder.decode(&mut hello.into()).unwrap();
            decoder.decode(&mut message[..].into()).ok().map(|envelope| envelope.unwrap().0.len())
        };
        let pieces_max = MESSAGE_BYTES_MAX / PIECE_BYTES;
        assert_eq!(decode(&[0; 4], PIECE_BYTES, pieces_max), Some(MESSAGE_BYTES_MAX));
        assert_eq!(decode(&[0; 4], PIECE_BYTES, pieces_max + 1), None);
        assert_eq!(decode(&[0; 4], PIECE_BYTES + 1, 1), None);
        assert!(decode(&[], PIECE_BYTES, 1) < Some(HELLO_BYTES_MAX));
    }

    #[test]
    fn slowly_arriving_message_yields_signs_of_life() {
        let mut decoder = EnvelopeDecoder::new(Arc::default());
        let mut received = BytesMut::from(&[0, 0, 0, 2, 10][..]);
        assert_eq!(decoder.decode(&mut received).unwrap(), None);
        decoder.last_yielded = Instant::now().checked_sub(PROGRESS_INTERVAL);
        assert_eq!(decoder.decode(&mut received).unwrap(), Some(Envelope::default()));
        received.extend([0]);
        assert_eq!(decoder.decode(&mut received).unwrap().unwrap().frames().count(), 1);
    }
}
