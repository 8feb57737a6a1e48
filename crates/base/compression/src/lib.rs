//! Compression for links, HTTP bodies and backups. The format is always gzip.
//!
//! Calls share no context, so the size of one result reveals nothing about another call's data.

pub mod mixed;
mod stream;
#[cfg(test)]
mod tests;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

pub use stream::{Decoder, Encoder};

/// Shortest data that is compressed, in bytes.
pub const BYTES_MIN: usize = 256;
/// Higher levels take much more CPU time, and barely shrink prose further.
const LEVEL: Compression = Compression::new(4);
const WINDOW_BITS: u8 = 15;
/// Compression must save one in this many bytes.
const SAVING_MIN: usize = 8;
/// Maximum samples that [`looks_compressible`] takes, and the bytes in each.
const SAMPLES_MAX: usize = 32;
const SAMPLE_BYTES: usize = 128;
/// Maximum distinct bytes in a compressible sample. Random data has about 100, and text under 70.
const DISTINCT_MAX: usize = 84;
/// The same for ASCII. Base64 has about 55, compresses slowly, and shrinks only by a quarter.
const DISTINCT_ASCII_MAX: usize = 48;

/// Why data cannot be decompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the gzip data is damaged or incomplete")]
    Damaged,
    #[error("the gzip data expands to more than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
}

/// Whether compression is worth trying. It reads at most 4 KiB, and rejects short data, media,
/// archives and ciphertext.
pub fn looks_compressible(data: &[u8]) -> bool {
    if data.len() < BYTES_MIN {
        return false;
    }
    let sections = data.chunks_exact((data.len() / SAMPLES_MAX).max(SAMPLE_BYTES));
    let samples = sections.len();
    let compressible = sections.filter(|section| {
        let (sample, mut seen) = (&section[..SAMPLE_BYTES], [false; 256]);
        for &byte in sample {
            seen[usize::from(byte)] = true;
        }
        let limit = if sample.is_ascii() { DISTINCT_ASCII_MAX } else { DISTINCT_MAX };
        seen.iter().filter(|&&it| it).count() <= limit
    });
    compressible.count() * SAVING_MIN > samples
}

/// Compresses `data`. Returns `None` if it is short, or shrinks by less than an eighth.
pub fn compress(data: &[u8]) -> Option<Vec<u8>> {
    // The trailer has 32 bits for the size.
    if !looks_compressible(data) || u32::try_from(data.len()).is_err() {
        return None;
    }
    let mut output = Vec::with_capacity(data.len() - data.len() / SAVING_MIN);
    let mut context = Compress::new_gzip(LEVEL, WINDOW_BITS);
    let status = context.compress_vec(data, &mut output, FlushCompress::Finish);
    matches!(status, Ok(Status::StreamEnd)).then_some(output)
}

/// Reverses [`compress`]. Checks the size in the trailer before allocating, and never exceeds it.
pub fn decompress(data: &[u8], bytes_max: usize) -> Result<Vec<u8>, Error> {
    let size = u32::from_le_bytes(*data.last_chunk().ok_or(Error::Damaged)?) as usize;
    if size > bytes_max {
        return Err(Error::TooLarge { bytes_max });
    }
    let mut output = Vec::with_capacity(size);
    let mut context = Decompress::new_gzip(WINDOW_BITS);
    match context.decompress_vec(data, &mut output, FlushDecompress::Finish) {
        Ok(Status::StreamEnd) if context.total_in() == data.len() as u64 => Ok(output),
        _ => Err(Error::Damaged),
    }
}
