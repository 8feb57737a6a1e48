//! Hashes uploads while their bytes pass through the router, so that a commit need not read them
//! back. This is only a cache: the commit reads whatever is missing here.
//!
//! A digest takes only bytes that the shard has confirmed as stored. The received bytes of an
//! upload never change, so the digest cannot become outdated.
//!
//! The cache also keeps the window of each upload, so that its next request begins at full speed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_platform::shares::Share;
use ranch_platform::window::Window;
use ranch_proto::phext::find_delimiter;
use ranch_proto::sizes::INLINE_MAX;
use xxhash_rust::xxh3::Xxh3;

use crate::forwarding::forward::{UploadId, text_of_upload};

/// Maximum uploads whose digests are kept. Each takes about 5 KiB.
const UPLOADS_MAX: usize = 256;
/// How far bytes may be ahead of a digest and still wait for their turn. This covers the large
/// requests that a client sends in parallel.
const AHEAD_BYTES_MAX: u64 = 32 << 20;

/// Tenant, generation, id and number of an upload.
type Key = (String, u64, Bytes, u64);
/// Bytes that wait for earlier ones, by their offset.
type Ahead = Mutex<BTreeMap<u64, (Vec<Bytes>, Option<Share>)>>;

/// The digests of recent uploads.
#[derive(Default)]
pub struct UploadDigests(Mutex<BTreeMap<Key, Entry>>);

#[derive(Default)]
struct Entry {
    digest: Arc<Mutex<Digest>>,
    /// Exists only while a request for the upload runs.
    ahead: Weak<Ahead>,
    window: Option<Window>,
    /// Higher for more recently used entries.
    rank: u64,
}

/// The digest of one upload, as its running requests share it.
#[derive(Clone)]
pub struct SharedDigest {
    digest: Arc<Mutex<Digest>>,
    ahead: Arc<Ahead>,
}

/// What a write must know about the first bytes of some contents.
#[derive(Clone, Default)]
pub struct Digest {
    length: u64,
    hasher: Xxh3,
    /// The first [`INLINE_MAX`] bytes.
    start: Vec<u8>,
    is_binary: bool,
    /// The bytes of an incomplete last character.
    partial: Vec<u8>,
}

impl UploadDigests {
    /// The digest and the window of an upload. It gets `window` unless it has one already.
    pub fn of(&self, upload: &UploadId, number: u64, window: Window) -> (SharedDigest, Window) {
        let key = (upload.tenant().to_owned(), upload.generation(), upload.id(), number);
        let mut entries = self.0.lock();
        let rank = entries.values().map(|entry| entry.rank + 1).max().unwrap_or(0);
        let entry = entries.entry(key).or_default();
        let ahead = entry.ahead.upgrade().unwrap_or_default();
        (entry.ahead, entry.rank) = (Arc::downgrade(&ahead), rank);
        let shared = SharedDigest { digest: Arc::clone(&entry.digest), ahead };
        let window = entry.window.get_or_insert(window).clone();
        if entries.len() > UPLOADS_MAX {
            let oldest = entries.values().map(|entry| entry.rank).min();
            entries.retain(|_, entry| Some(entry.rank) != oldest);
        }
        (shared, window)
    }
}

impl SharedDigest {
    /// Adds consecutive stored bytes. If earlier ones are missing, they wait in `memory`; without
    /// it, they are left to the commit. Returns the number of bytes that the digest covers.
    pub fn add(&self, offset: u64, pieces: Vec<Bytes>, memory: Option<Share>) -> u64 {
        let (mut digest, mut ahead) = (self.digest.lock(), self.ahead.lock());
        let may_wait = memory.is_some() && offset < digest.length + AHEAD_BYTES_MAX;
        if offset <= digest.length || may_wait {
            ahead.insert(offset, (pieces, memory));
        }
        while let Some(first) = ahead.first_entry().filter(|first| *first.key() <= digest.length) {
            let (mut offset, (pieces, _memory)) = first.remove_entry();
            for piece in pieces {
                let known = (digest.length - offset).min(piece.len() as u64);
                digest.update(&piece[known as usize..]);
                offset += piece.len() as u64;
            }
        }
        digest.length
    }

    pub fn get(&self) -> Digest {
        self.digest.lock().clone()
    }
}

impl Digest {
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The XXH3-128, big-endian.
    pub fn hash(&self) -> Bytes {
        Bytes::copy_from_slice(&self.hasher.digest128().to_be_bytes())
    }

    /// As [`ranch_proto::media_type::is_text`].
    pub fn is_text(&self) -> bool {
        self.length > 0 && !self.is_binary && self.partial.is_empty()
    }

    /// The `text` of the write that commits these bytes.
    pub fn text(&self) -> Bytes {
        text_of_upload(&self.start, self.length)
    }

    fn update(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        self.hasher.update(bytes);
        let room = INLINE_MAX as usize - self.start.len();
        self.start.extend_from_slice(&bytes[..bytes.len().min(room)]);
        if self.is_binary {
            return;
        }
        let partial = std::mem::take(&mut self.partial);
        let joined = (!partial.is_empty()).then(|| [&partial[..], bytes].concat());
        let bytes = joined.as_deref().unwrap_or(bytes);
        self.is_binary = find_delimiter(bytes).is_some();
        match str::from_utf8(bytes) {
            Ok(_) => {}
            Err(error) if error.error_len().is_some() => self.is_binary = true,
            Err(error) => self.partial = bytes[error.valid_up_to()..].to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use ranch_platform::shares::{Owner, Shares};
    use ranch_proto::media_type;
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    #[test]
    fn the_result_does_not_depend_on_where_bytes_are_cut() {
        let cases: [&[u8]; 6] = ["aä€🐎".as_bytes(), b"", b"a\xc3", b"a\xc3a", b"\xa4a", b"a\x17b"];
        for contents in cases {
            for size in 1..5 {
                let mut digest = Digest::default();
                contents.chunks(size).for_each(|piece| digest.update(piece));
                assert_eq!(digest.is_text(), media_type::is_text(contents), "{contents:?}");
                assert_eq!(digest.hash(), xxh3_128(contents).to_be_bytes().to_vec());
                assert_eq!(digest.text(), contents);
            }
        }
    }

    #[test]
    fn early_bytes_wait_only_with_memory() {
        let shares = Shares::new(100, 0, 1);
        let digest = SharedDigest { digest: Arc::default(), ahead: Arc::default() };
        assert_eq!(digest.add(6, vec!["gh".into()], None), 0);
        let memory = shares.try_take(Owner::Admin, 4);
        assert_eq!(digest.add(2, vec!["cd".into(), "ef".into()], memory), 0);
        assert_eq!(digest.add(0, vec!["abc".into()], None), 6);
        assert_eq!((digest.get().text(), shares.used()), (Bytes::from("abcdef"), 0));
    }
}
