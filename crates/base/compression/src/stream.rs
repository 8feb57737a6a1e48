//! gzip in pieces, for data that is never in memory as a whole.

use bytes::Bytes;
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

use crate::{Error, LEVEL, WINDOW_BITS, looks_compressible};

/// A gzip header without a name or time (RFC 1952).
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// The empty deflate block that ends a stream.
const LAST_BLOCK: [u8; 2] = [3, 0];
/// Bytes by which a decoder's input may exceed twice its output. Empty blocks could be endless.
const PADDING_BYTES_MAX: u64 = 128 << 10;

/// Writes one gzip member. It keeps no context between pieces, so a slow reader pins no memory.
#[derive(Clone, Default)]
pub struct Encoder {
    checksum: crc32fast::Hasher,
    bytes: u64,
    has_begun: bool,
}

impl Encoder {
    /// The bytes that have been encoded so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Encodes a piece, which the receiver can decode immediately. Without `compress`, or if the
    /// piece does not look compressible, it is only framed.
    pub fn encode(&mut self, piece: &[u8], compress: bool) -> std::io::Result<Vec<u8>> {
        let level = if compress && looks_compressible(piece) { LEVEL } else { Compression::none() };
        let (mut context, mut output) = (Compress::new(level, false), self.header());
        loop {
            let rest = &piece[context.total_in() as usize..];
            output.reserve_exact(rest.len() + 1024);
            context.compress_vec(rest, &mut output, FlushCompress::Sync)?;
            if output.len() < output.capacity() && context.total_in() == piece.len() as u64 {
                break;
            }
        }
        self.checksum.update(piece);
        self.bytes += piece.len() as u64;
        output.shrink_to_fit();
        Ok(output)
    }

    /// Returns the last bytes.
    pub fn finish(mut self) -> Vec<u8> {
        let mut output = self.header();
        output.extend(LAST_BLOCK);
        output.extend(self.checksum.finalize().to_le_bytes());
        output.extend((self.bytes as u32).to_le_bytes());
        output
    }

    fn header(&mut self) -> Vec<u8> {
        if std::mem::replace(&mut self.has_begun, true) { Vec::new() } else { HEADER.to_vec() }
    }
}

/// Reads any number of gzip members, in steps of bounded size.
#[derive(Default)]
pub struct Decoder {
    /// `None` between members.
    member: Option<Box<Decompress>>,
    input: Bytes,
    /// Whether the last step has filled its output, so that more may follow without input.
    is_full: bool,
    consumed: u64,
    produced: u64,
}

impl Decoder {
    /// Maximum output of a step, in bytes.
    pub const STEP_BYTES: usize = 128 << 10;
    /// Approximate memory of a decoder with one step's output, in bytes.
    pub const MEMORY_BYTES: usize = Self::STEP_BYTES + (48 << 10);

    pub fn needs_input(&self) -> bool {
        self.input.is_empty() && !self.is_full
    }

    /// Supplies the next bytes to a decoder that [needs input](Self::needs_input).
    pub fn feed(&mut self, input: Bytes) {
        self.input = input;
    }

    /// Returns the next bytes, which may be none. A member's checksum is verified only at its end.
    pub fn step(&mut self) -> Result<Vec<u8>, Error> {
        let mut output = Vec::with_capacity(Self::STEP_BYTES);
        while !self.needs_input() && output.len() < output.capacity() {
            let member =
                self.member.get_or_insert_with(|| Box::new(Decompress::new_gzip(WINDOW_BITS)));
            let before = member.total_in();
            let status = member.decompress_vec(&self.input, &mut output, FlushDecompress::None);
            let consumed = member.total_in() - before;
            self.input = self.input.slice(consumed as usize..);
            self.consumed += consumed;
            if status.map_err(|_| Error::Damaged)? == Status::StreamEnd {
                self.member = None;
            }
            self.is_full = self.member.is_some() && output.len() == output.capacity();
        }
        self.produced += output.len() as u64;
        if self.consumed > 2 * self.produced + PADDING_BYTES_MAX {
            return Err(Error::Damaged);
        }
        output.shrink_to_fit();
        Ok(output)
    }

    /// Checks that the input ends with a complete member.
    pub fn finish(&self) -> Result<(), Error> {
        if self.member.is_none() && self.consumed > 0 { Ok(()) } else { Err(Error::Damaged) }
    }
}
