//! The synced texts, which merges need as their bases. The history of a scroll may no longer have
//! them after days offline.
//!
//! They are records in one file: `digest, length u32, text`. The file is not synced to the disk,
//! because each text is checked against its digest.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, SeekFrom, Write};

use super::{Dir, Mode, replace_file};
use crate::merge::TEXT_BYTES_MAX;
use crate::trees::Digest;

const FILE: &str = "bases";
const HEADER_BYTES: u64 = Digest::BYTES as u64 + 4;
/// The file is compacted when it is twice as large as its needed texts, plus these bytes.
const SPARE_BYTES: u64 = 16 << 20;

pub(super) struct Bases {
    file: File,
    /// The offset and the length of each text.
    index: HashMap<Digest, (u64, u32)>,
    /// The end of the last complete record.
    end: u64,
}

impl Bases {
    pub(super) fn open(home: &Dir, mode: Mode) -> io::Result<Self> {
        let file = home.open_file(FILE, mode)?;
        let (size, mut reader) = (file.metadata()?.len(), BufReader::with_capacity(1 << 16, &file));
        let (mut index, mut end) = (HashMap::new(), 0);
        let (mut digest, mut length) = ([0; Digest::BYTES], [0; 4]);
        while reader.read_exact(&mut digest).and_then(|()| reader.read_exact(&mut length)).is_ok() {
            let (offset, length) = (end + HEADER_BYTES, u32::from_be_bytes(length));
            if length as usize > TEXT_BYTES_MAX || offset + u64::from(length) > size {
                break;
            }
            index.insert(Digest::from_bytes(digest), (offset, length));
            end = offset + u64::from(length);
            reader.seek_relative(length.into())?;
        }
        Ok(Self { file, index, end })
    }

    pub(super) fn add(&mut self, digest: Digest, text: &[u8]) -> io::Result<()> {
        if !self.index.contains_key(&digest) {
            self.file.seek(SeekFrom::Start(self.end))?;
            write_record(&mut self.file, digest, text)?;
            self.index.insert(digest, (self.end + HEADER_BYTES, text.len() as u32));
            self.end += HEADER_BYTES + text.len() as u64;
        }
        Ok(())
    }

    pub(super) fn get(&mut self, digest: Digest) -> Option<Vec<u8>> {
        let (offset, length) = *self.index.get(&digest)?;
        let mut text = vec![0; length as usize];
        self.file.seek(SeekFrom::Start(offset)).ok()?;
        self.file.read_exact(&mut text).ok()?;
        (Digest::of(&text) == digest).then_some(text)
    }

    pub(super) fn is_wasteful(home: &Dir, needed_bytes: u64) -> bool {
        let size = home.open_file(FILE, Mode::Read).and_then(|file| file.metadata());
        size.is_ok_and(|it| it.len() > 2 * needed_bytes + SPARE_BYTES)
    }

    /// Rewrites the file with only the needed texts.
    pub(super) fn compact(mut self, home: &Dir, needed: &HashSet<Digest>) -> io::Result<()> {
        replace_file(home, FILE, move |file| {
            let mut writer = BufWriter::new(file);
            for digest in needed {
                self.get(*digest)
                    .map_or(Ok(()), |text| write_record(&mut writer, *digest, &text))?;
            }
            writer.flush()
        })
    }
}

fn write_record(file: &mut impl Write, digest: Digest, text: &[u8]) -> io::Result<()> {
    file.write_all(&[&digest.to_bytes()[..], &(text.len() as u32).to_be_bytes(), text].concat())
}
