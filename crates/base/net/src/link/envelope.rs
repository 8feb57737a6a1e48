//! The message `Envelope`, which stays encoded until its frames are used one by one.
//!
//! An empty frame takes two bytes on the wire and hundreds in memory, so a message that was decoded
//! as a whole could take gigabytes.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, message, skip_field};
use prost::{DecodeError, Message};
use ranch_proto::schema::{Frame, Hello, frame};

use super::HELLO_BYTES_MAX;

/// Number of the field `frames`.
const FRAMES_TAG: u32 = 1;

/// The encoded frames of one message. An envelope without frames shows that the peer is alive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope(pub(super) Bytes);

impl Envelope {
    /// Decodes the frames as they are needed. Ends after the first error.
    pub fn frames(self) -> impl Iterator<Item = Result<Frame, DecodeError>> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let frame = decode_frame(&mut rest);
            frame.inspect_err(|_| rest.clear()).transpose()
        })
    }

    /// The hello with which the first message of a caller begins. A large message is not decoded.
    #[must_use]
    pub fn hello(self) -> Option<Hello> {
        if self.0.len() > HELLO_BYTES_MAX {
            return None;
        }
        let frame::Body::Hello(hello) = self.frames().next()?.ok()?.body? else { return None };
        Some(hello)
    }
}

/// Appends a frame to an encoded envelope.
pub(super) fn encode_frame(frame: &Frame, envelope: &mut Vec<u8>) {
    message::encode(FRAMES_TAG, frame, envelope);
}

fn decode_frame(rest: &mut Bytes) -> Result<Option<Frame>, DecodeError> {
    while rest.has_remaining() {
        let (tag, wire_type) = decode_key(rest)?;
        if tag == FRAMES_TAG {
            let mut frame = Frame::default();
            message::merge(wire_type, &mut frame, rest, DecodeContext::default())?;
            return Ok(Some(frame));
        }
        skip_field(wire_type, tag, rest, DecodeContext::default())?;
    }
    Ok(None)
}

/// Makes gRPC send and receive the encoded bytes unchanged.
impl Message for Envelope {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.0);
    }

    fn merge(&mut self, mut buf: impl Buf) -> Result<(), DecodeError> {
        self.0 = buf.copy_to_bytes(buf.remaining());
        Ok(())
    }

    /// Not called, because no message contains an envelope.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, buf, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(bytes: &[u8]) -> Vec<Option<u64>> {
        let frames = Envelope::decode(bytes).unwrap().frames();
        frames.map(|frame| frame.ok().map(|frame| frame.id)).collect()
    }

    #[test]
    fn frames_are_decoded_up_to_the_first_error() {
        assert_eq!(ids(&[10, 2, 8, 7, 16, 5, 10, 0]), [Some(7), Some(0)], "field 2 is unknown");
        assert_eq!(ids(&[10, 2, 8, 7, 10, 9, 10, 0]), [Some(7), None]);
    }

    #[test]
    fn hello_must_come_first_in_a_small_message() {
        let (hello, empty) = ([10, 2, 18, 0], [10, 0]);
        let hello_of = |parts: [&[u8]; 2]| Envelope(parts.concat().into()).hello();
        assert_eq!(hello_of([&hello, &empty]), Some(Hello::default()));
        assert_eq!(hello_of([&empty, &hello]), None);
        assert_eq!(hello_of([&hello, &empty.repeat(HELLO_BYTES_MAX)]), None);
    }
}
