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

use bytes::BufMut as _;
use futures_util::{Stream, StreamExt as _};
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};
use tonic::Status;

use super::{EnvelopeStream, KEEPALIVE_TIMEOUT, MESSAGE_BYTES_MAX};
use crate::schema::{Envelope, Frame};

/// First byte of a framed link. Neither HTTP nor TLS begins with it.
pub(super) const PREFACE: u8 = 0xF3;
/// Initial size of the buffer for reading, in bytes.
const READ_BYTES: usize = 64 << 10;

/// The incoming half of a link, with or without HTTP/2.
pub type Inbound = Pin<Box<dyn Stream<Item = Result<Envelope, Status>> + Send>>;

/// Sends the frames of `queue` on a connection, and returns the messages that arrive on it. The
/// connection is closed when these and all senders of the queue are dropped.
pub fn start_framed(
    connection: impl AsyncRead + AsyncWrite + Send + 'static,
    queue: mpsc::Receiver<Frame>,
) -> Inbound {
    let (reader, writer) = tokio::io::split(connection);
    // After an error of the writer, the reader sees the error or silence.
    tokio::spawn(write_messages(writer, EnvelopeStream::new(queue)));
    let codec = LengthDelimitedCodec::builder().max_frame_length(MESSAGE_BYTES_MAX).new_codec();
    let messages = FramedRead::with_capacity(reader, codec, READ_BYTES);
    Box::pin(messages.map(|message| {
        Envelope::decode(message?.freeze()).map_err(|error| Status::data_loss(error.to_string()))
    }))
}

async fn write_messages(
    mut writer: impl AsyncWrite + Unpin,
    mut envelopes: EnvelopeStream,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    while let Some(envelope) = envelopes.next_after_yield().await {
        buffer.clear();
        buffer.put_u32(envelope.encoded_len() as u32);
        envelope.encode(&mut buffer)?;
        drop(envelope);
        let written = async {
            writer.write_all(&buffer).await?;
            writer.flush().await
        };
        let mut written = std::pin::pin!(written);
        loop {
            match tokio::time::timeout(KEEPALIVE_TIMEOUT, &mut written).await {
                Ok(result) => break result?,
                // The peer does not read, and the link has ended.
                Err(elapsed) if envelopes.is_closed() => return Err(elapsed.into()),
                Err(_) => {}
            }
        }
    }
    tokio::time::timeout(KEEPALIVE_TIMEOUT, writer.shutdown()).await?
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn messages_match_the_golden_bytes() {
        let (near, mut far) = tokio::io::duplex(3);
        let (queue, frames) = mpsc::channel(4);
        let mut inbound = start_framed(near, frames);
        let sent = [7, 8].map(|id| Frame { id, body: None });
        for frame in &sent {
            queue.try_send(frame.clone()).unwrap();
        }
        drop(queue);
        let mut bytes = Vec::new();
        far.read_to_end(&mut bytes).await.unwrap();
        assert_eq!(bytes, [0, 0, 0, 8, 10, 2, 8, 7, 10, 2, 8, 8]);

        tokio::spawn(async move { far.write_all(&bytes).await });
        assert_eq!(inbound.next().await.unwrap().unwrap().frames, sent);
        assert!(inbound.next().await.is_none());
    }

    #[tokio::test]
    async fn oversized_truncated_and_malformed_messages_are_errors() {
        for bytes in [&[0xFF; 4][..], &[0, 0, 0, 8, 10], &[0, 0, 0, 1, 0xFF]] {
            let (near, mut far) = tokio::io::duplex(64);
            let mut inbound = start_framed(near, mpsc::channel(1).1);
            far.write_all(bytes).await.unwrap();
            drop(far);
            assert!(inbound.next().await.unwrap().is_err(), "{bytes:?}");
        }
    }
}
