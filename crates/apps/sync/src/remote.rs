//! The engine's interface to a folder of scrolls. [`crate::HttpRemote`] implements it, and so do
//! the seeded tests. Paths are relative to that folder.
//!
//! If a call returns a [`ClientError`], any of its operations may have been applied.

use std::cell::Cell;
use std::fs::File;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
pub use ranch_api::changes::ChangeCause;
use ranch_http_client::ClientError;
pub use ranch_http_client::api::{Attributes, Metadata, Source};

use crate::contents::Checksum;
use crate::local::Failure;
use crate::names::is_inside;
use crate::trees::RemoteFile;

/// Moves bytes while it is polled, and changes neither a scroll nor a file of the folder. If it
/// fails or is dropped, the next transfer of the same contents continues where it has stopped.
pub type Transfer = Pin<Box<dyn Future<Output = Result<Result<(), Failure>, ClientError>>>>;

/// The number of bytes that have arrived in a [`Transfer`].
pub type Arrived = Rc<Cell<u64>>;

/// The largest contents that travel in each way, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// At once, as notes do.
    pub prompt: u64,
    /// In a request with others. Larger contents need a [`Transfer`].
    pub batched: u64,
    /// Beside still larger ones.
    pub large: u64,
}

/// Whose scrolls a key opens.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Identity {
    #[prost(string, tag = "1")]
    pub tenant: String,
    /// When the tenant was created. A restore from a backup keeps it.
    #[prost(string, tag = "2")]
    pub created: String,
    /// Differs for each tenant of each cluster, and after each restore from a backup.
    #[prost(string, tag = "3")]
    pub instance: String,
    /// Another key may have another scope.
    #[prost(string, tag = "4")]
    pub key_id: String,
    #[prost(bool, tag = "5")]
    pub may_write: bool,
    #[prost(uint64, tag = "6")]
    pub scroll_bytes_max: u64,
    #[prost(uint64, tag = "7")]
    pub file_bytes_max: u64,
}

impl Identity {
    /// The size of the largest file that can be uploaded.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.scroll_bytes_max.max(self.file_bytes_max)
    }
}

#[derive(Debug, Default)]
pub struct Changes {
    /// Oldest first.
    pub changes: Vec<Change>,
    /// The tenant's revision after them.
    pub revision: u64,
}

#[derive(Clone, Debug)]
pub struct Change {
    pub revision: u64,
    pub path: String,
    /// `None` for a deletion.
    pub scroll: Option<RemoteFile>,
    pub cause: Option<ChangeCause>,
    /// Present if the scroll was moved with its folder, and both paths are in the synced folder.
    pub folder_move: Option<Box<FolderMove>>,
    /// The author of the change. An agent that uses a login has another id than the login's key.
    pub key_id: String,
    pub modified: String,
    /// `None` if the ranch does not know it.
    pub checksum: Option<Checksum>,
    pub is_executable: bool,
}

/// The old and the new path of a folder.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct FolderMove {
    #[prost(string, tag = "1")]
    pub from: String,
    #[prost(string, tag = "2")]
    pub to: String,
    /// Whether the ranch has recorded it as a move by the folder's own key.
    #[prost(bool, tag = "3")]
    pub is_own: bool,
}

impl FolderMove {
    pub fn new(from: &str, to: &str) -> Self {
        Self { from: from.to_owned(), to: to.to_owned(), is_own: false }
    }

    /// The new path of something in the folder.
    pub fn target(&self, path: &str) -> Option<String> {
        is_inside(path, &self.from).then(|| format!("{}{}", self.to, &path[self.from.len()..]))
    }
}

#[derive(Clone, Debug)]
pub struct Scroll {
    pub revision: u64,
    pub contents: Bytes,
    /// Seconds until it expires.
    pub ttl_s: Option<u64>,
    pub attributes: Attributes,
}

#[derive(Clone, Debug)]
pub struct ScrollWrite<'a> {
    pub path: &'a str,
    /// `None` deletes the scroll.
    pub contents: Option<Bytes>,
    /// The revision that the scroll must have; 0 if there must be none.
    pub if_revision: u64,
    pub attributes: Attributes,
}

#[derive(Clone, Debug)]
pub struct LargeWrite {
    pub path: String,
    pub source: Source,
    /// The write fails if the source has other contents.
    pub checksum: Checksum,
    /// As in [`ScrollWrite`].
    pub if_revision: u64,
}

#[derive(Debug)]
pub struct LargeRead {
    pub path: String,
    pub version: RemoteFile,
    /// The hash of the version, if the ranch knows it.
    pub hash: Option<String>,
    pub into: File,
    /// The present file, whose parts need no transfer.
    pub base: Option<Source>,
}

/// An entry of the history of a scroll.
#[derive(Clone, Debug)]
pub struct Version {
    pub revision: u64,
    /// `None` for a deletion.
    pub size: Option<u64>,
    pub modified: String,
    /// The path that the scroll had then; `None` if it was outside the folder.
    pub path: Option<String>,
    pub cause: Option<ChangeCause>,
    /// The path and the revision from which a move has made this version.
    pub moved_from: Option<(String, u64)>,
}

#[expect(async_fn_in_trait, reason = "a sync runs on one thread")]
pub trait Remote {
    const SIZES: Sizes;

    /// The number of batches that the next read or write should have. They travel at once.
    fn window(&self) -> usize {
        1
    }

    async fn identity(&mut self) -> Result<Identity, ClientError>;

    /// The changes after a revision, or all scrolls for the revision 0. Returns `None` if the
    /// tenant does not know all of these changes.
    async fn changes(&mut self, after: u64) -> Result<Option<Changes>, ClientError>;

    /// Reads the given version of each scroll, or a later one. A missing scroll counts as
    /// [`Failure::Changed`].
    async fn read(
        &mut self,
        scrolls: &[(&str, RemoteFile)],
    ) -> Result<Vec<Result<Scroll, Failure>>, ClientError>;

    /// Writes and deletes scrolls independently of each other, and returns their revisions.
    async fn write(
        &mut self,
        writes: &[ScrollWrite<'_>],
    ) -> Result<Vec<Result<u64, Failure>>, ClientError>;

    /// Describes a scroll without reading it. A missing scroll counts as [`Failure::Changed`].
    async fn describe(&mut self, path: &str) -> Result<Result<Metadata, Failure>, ClientError>;

    fn fetch(&mut self, read: LargeRead, arrived: Arrived) -> Transfer;

    /// Sends the parts that the scroll lacks.
    fn send(&mut self, write: LargeWrite, arrived: Arrived) -> Transfer;

    /// Writes what was sent to the scroll, and returns its revision.
    async fn commit(
        &mut self,
        write: &LargeWrite,
        attributes: Attributes,
    ) -> Result<Result<u64, Failure>, ClientError>;

    /// Drops what was sent, because it counts against the quota.
    async fn abandon(&mut self, path: &str, checksum: Checksum);

    /// Moves a scroll, or a folder if both paths end with `/`, unless a target exists. The new
    /// files of other computers with the same key follow a folder.
    async fn rename(&mut self, from: &str, to: &str) -> Result<Result<(), Failure>, ClientError>;

    /// Moves single scrolls, all or none. Returns false if it moves none, for whatever reason.
    async fn rename_each(&mut self, moves: &[(&str, &str)]) -> Result<bool, ClientError>;

    /// Whether a [rename](Self::rename) would end an exclusion from the search by meaning.
    async fn would_expose(&mut self, from: &str, to: &str) -> Result<bool, ClientError>;

    /// Writes a scroll and deletes it, so that only the history has it. A refusal is no error.
    async fn publish(&mut self, path: &str, contents: Bytes) -> Result<(), ClientError>;

    /// The latest versions of a scroll, newest first; `None` if the key may not read them.
    async fn history(&mut self, path: &str) -> Result<Option<Vec<Version>>, ClientError>;

    /// An earlier version of a scroll, if the history has it.
    async fn read_version(
        &mut self,
        path: &str,
        version: RemoteFile,
    ) -> Result<Option<Bytes>, ClientError>;
}
