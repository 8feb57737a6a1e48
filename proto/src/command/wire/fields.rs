//! Reads, writes and measures single protobuf fields.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

/// Takes the fields of a message. One description of a message thus gives its bytes and its length.
pub(super) trait Sink {
    fn varint(&mut self, tag: u32, value: u64);
    fn bytes(&mut self, tag: u32, value: &[u8]);
    fn message(&mut self, tag: u32, value: &impl Message);

    /// A `bool`, which is omitted if it is false.
    fn flag(&mut self, tag: u32, value: bool) {
        self.number(tag, value.then_some(1));
    }

    /// An `optional uint64`.
    fn number(&mut self, tag: u32, value: Option<u64>) {
        if let Some(value) = value {
            self.varint(tag, value);
        }
    }

    /// A `string` or `bytes`, which is omitted if it is empty.
    fn text(&mut self, tag: u32, value: &[u8]) {
        if !value.is_empty() {
            self.bytes(tag, value);
        }
    }

    /// An optional or repeated message.
    fn messages<'a, M: Message + 'a>(&mut self, tag: u32, values: impl IntoIterator<Item = &'a M>) {
        for value in values {
            self.message(tag, value);
        }
    }
}

/// Adds up the encoded sizes of the fields, in bytes.
pub(super) struct Length(pub(super) usize);

impl Sink for Length {
    fn varint(&mut self, tag: u32, value: u64) {
        self.0 += encoding::uint64::encoded_len(tag, &value);
    }

    fn bytes(&mut self, tag: u32, value: &[u8]) {
        self.0 += encoding::key_len(tag) + prost::length_delimiter_len(value.len()) + value.len();
    }

    fn message(&mut self, tag: u32, value: &impl Message) {
        self.0 += encoding::message::encoded_len(tag, value);
    }
}

/// Encodes the fields whose numbers are in `tags`, and ignores the others.
pub(super) struct Writer<'a, B> {
    pub(super) buf: &'a mut B,
    pub(super) tags: Range<u32>,
}

impl<B: BufMut> Sink for Writer<'_, B> {
    fn varint(&mut self, tag: u32, value: u64) {
        if self.tags.contains(&tag) {
            encoding::uint64::encode(tag, &value, self.buf);
        }
    }

    fn bytes(&mut self, tag: u32, value: &[u8]) {
        if self.tags.contains(&tag) {
            encoding::encode_key(tag, WireType::LengthDelimited, self.buf);
            encoding::encode_varint(value.len() as u64, self.buf);
            self.buf.put_slice(value);
        }
    }

    fn message(&mut self, tag: u32, value: &impl Message) {
        if self.tags.contains(&tag) {
            encoding::message::encode(tag, value, self.buf);
        }
    }
}

/// A field whose key has been read, and whose value is next in `buf`.
pub(super) struct Field<'a, B> {
    pub(super) tag: u32,
    pub(super) wire_type: WireType,
    pub(super) buf: &'a mut B,
    pub(super) context: DecodeContext,
}

impl<B: Buf> Field<'_, B> {
    pub(super) fn flag(self) -> Result<bool, DecodeError> {
        self.read(encoding::bool::merge)
    }

    pub(super) fn number(self) -> Result<u64, DecodeError> {
        self.read(encoding::uint64::merge)
    }

    pub(super) fn bytes(self) -> Result<Bytes, DecodeError> {
        self.read(encoding::bytes::merge)
    }

    pub(super) fn string(self) -> Result<String, DecodeError> {
        self.read(encoding::string::merge)
    }

    pub(super) fn message<M: Message + Default>(self) -> Result<M, DecodeError> {
        self.read(encoding::message::merge)
    }

    pub(super) fn skip(self) -> Result<(), DecodeError> {
        encoding::skip_field(self.wire_type, self.tag, self.buf, self.context)
    }

    fn read<T: Default>(
        self,
        merge: impl FnOnce(WireType, &mut T, &mut B, DecodeContext) -> Result<(), DecodeError>,
    ) -> Result<T, DecodeError> {
        let mut value = T::default();
        merge(self.wire_type, &mut value, self.buf, self.context)?;
        Ok(value)
    }
}
