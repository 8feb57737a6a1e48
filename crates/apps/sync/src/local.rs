//! The engine's interface to a folder. [`crate::Disk`] implements it, and so do the seeded tests.

use std::collections::{HashMap, HashSet};
use std::fs::{File, Metadata};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use ranch_http_client::api::{Attributes, Source};

use crate::contents::{Checksum, Contents};
use crate::error::SyncError;
use crate::ignore::Ignore;
use crate::names::{GITIGNORE_FILE, Naming, file_name};
pub use crate::privacy::known_folders::{KnownFolder, KnownFolders};
use crate::report::Problem;
use crate::selection::Selection;
use crate::trees::Digest;

/// What is known about a file without reading it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    pub size: u64,
    /// A hash of the size and the timestamps. If a scan finds the stamp that a read or write has
    /// returned, the contents are the same. Reads and writes return 0 if the timestamps are too
    /// recent for this promise, and scans never do.
    pub stamp: u64,
    /// Identifies the file across renames; 0 if the file system cannot.
    pub id: u64,
    /// The time of modification, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
    /// `None` if the file system has no such bit.
    pub is_executable: Option<bool>,
    /// Whether only its owner may read the file.
    pub is_owner_only: bool,
}

/// Tells a folder from its copies. It survives a rename, and depends on no host, device or mount
/// point. Each hash is 0 if the file system cannot provide it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Home {
    /// A hash of the inodes of the folder and of its state folder.
    #[prost(fixed64, tag = "1")]
    pub inodes: u64,
    /// A hash of their creation times.
    #[prost(fixed64, tag = "2")]
    pub births: u64,
}

impl Home {
    /// Whether these are certainly two folders.
    pub(crate) fn differs_from(self, other: Self) -> bool {
        let differ = |one, other| one != 0 && other != 0 && one != other;
        differ(self.inodes, other.inodes) || differ(self.births, other.births)
    }
}

/// The bytes of a file. They end with an error if the file changes meanwhile.
pub type Pieces = Box<dyn Iterator<Item = Result<Bytes, Failure>>>;

#[derive(Debug, Default)]
pub struct Scan {
    /// Includes ignored files, so that a sync can remember them. It lacks temporary files, some
    /// files of a very large ignored folder, and the packed files of `unchanged` folders.
    pub files: Vec<(String, Stat)>,
    /// Entries that cannot be synced. Nothing is known about them, or about anything below them.
    pub skipped: Vec<(String, Problem)>,
    /// The known folders that the scan has not listed.
    pub unchanged: HashSet<String>,
    /// The listed folders that a later scan can recognize, with the names of their subfolders.
    pub listed: HashMap<String, KnownFolder>,
}

#[derive(Clone, Debug)]
pub struct FileWrite<'a> {
    pub path: &'a str,
    pub contents: Contents,
    /// Without them, the file gets the present time, and the bit of the file that it replaces.
    pub attributes: Attributes,
    /// The digest that the file must have; `None` if there must be no file.
    pub replaces: Option<Digest>,
    /// Whether only its owner may read a new file, even in a shared folder.
    pub is_private: bool,
}

/// A file with ignore rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RuleSource {
    /// Its path, for messages.
    pub name: String,
    /// The path from the base of its patterns to the folder for which it was read. It is empty or
    /// ends with `/`.
    pub way: String,
    /// False for a `.gitignore` in the synced folder.
    pub is_outer: bool,
    /// The name of the folder that is the base of its patterns.
    pub base: String,
    /// Git's setting `core.ignorecase`; `None` if the rules are not those of a repository.
    pub ignores_case: Option<bool>,
    /// The name that the file needs, if it has a wrong one such as `.gitignore.txt`.
    pub meant_name: Option<&'static str>,
    /// `None` if the file is unreadable.
    pub contents: Option<Vec<u8>>,
}

impl RuleSource {
    /// The `.gitignore` of an inner folder, whose path is empty or ends with `/`.
    pub fn gitignore(folder: &str, contents: Option<Vec<u8>>) -> Self {
        let name = format!("{folder}{GITIGNORE_FILE}");
        let base = file_name(folder.trim_end_matches('/')).to_owned();
        Self { name, base, contents, ..Self::default() }
    }
}

/// Why an operation on one file or scroll had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It is no longer as the planner saw it.
    Changed,
    Problem(Problem),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{AlreadyExists, NotFound, UnexpectedEof};
        match error.kind() {
            NotFound | AlreadyExists | UnexpectedEof => Self::Changed,
            _ if is_in_use(&error) => Self::Problem(Problem::InUse),
            _ => Self::Problem(Problem::Disk { reason: error.to_string() }),
        }
    }
}

/// Whether Windows has refused an operation because another program has the file open.
pub fn is_in_use(error: &io::Error) -> bool {
    const SHARING_VIOLATION: i32 = 32;
    const LOCK_VIOLATION: i32 = 33;
    cfg!(windows) && matches!(error.raw_os_error(), Some(SHARING_VIOLATION | LOCK_VIOLATION))
}

/// Whether only its owner may read a file.
#[cfg(unix)]
pub(crate) fn is_owner_only(file: &Metadata) -> bool {
    std::os::unix::fs::MetadataExt::mode(file) & 0o044 == 0
}

#[cfg(not(unix))]
pub(crate) fn is_owner_only(_: &Metadata) -> bool {
    false
}

/// A folder. No method destroys contents other than those that its caller names by their digest.
#[expect(async_fn_in_trait, reason = "a sync runs on one thread")]
pub trait Local {
    fn naming(&self) -> Naming;

    /// The date for the names of conflict copies.
    fn today(&self) -> String;

    /// The time since the Unix epoch.
    fn now(&self) -> Duration;

    fn read_ignore_file(&mut self) -> Result<Ignore, SyncError>;

    /// The rules without `!` that the ignore file has in git's stashes and other branches.
    fn shelved_rules(&self) -> Vec<String> {
        Vec::new()
    }

    /// The files with git's ignore rules that begin to apply in a folder, whose path is empty or
    /// ends with `/`. The folder's `.gitignore` has the highest precedence, and comes last.
    fn read_git_rules(&self, folder: &str) -> Vec<RuleSource>;

    /// The other files with rules in such a folder: its ignore file, unless it is the top one, and
    /// then the [misnamed](RuleSource::meant_name) ones.
    fn read_other_rules(&self, folder: &str) -> Vec<RuleSource>;

    /// The last name in the folder's own path.
    fn name(&self) -> String;

    /// Lists the selected files, without reading them. In a known folder that is unchanged and not
    /// [reported](Selection::reports), it examines only the [names](KnownFolder::names).
    fn scan(
        &mut self,
        selection: &Selection,
        ignore: &Ignore,
        known: &KnownFolders,
    ) -> Result<Scan, SyncError>;

    /// A left-out folder with at most this number of files to pack stays unpacked. It costs little
    /// to know their present contents.
    fn small_folder_files(&self) -> usize {
        256
    }

    /// Begins to read a file. A text that can be merged is one piece.
    fn read(&mut self, path: &str, bytes_max: u64) -> Result<(Stat, Pieces), Failure>;

    /// Up to this many bytes from the start of a file; none if it is missing or unreadable.
    fn read_start(&self, path: &str, bytes: usize) -> Vec<u8>;

    /// The files among these that a program has open for writing.
    fn being_written<'a>(&self, paths: &[&'a str]) -> HashSet<&'a str>;

    /// Opens a file for a transfer, which checks what it reads.
    fn open_source(&mut self, path: &str) -> Result<Source, Failure>;

    /// Opens the file for a large download, with all that earlier attempts have written to it.
    fn open_download(&mut self, name: Checksum) -> Result<File, Failure>;

    /// Deletes the downloads that have not become files.
    fn discard_downloads(&mut self);

    /// Writes each file completely or not at all.
    fn write(&mut self, files: &[FileWrite<'_>]) -> Vec<Result<Stat, Failure>>;

    fn set_executable(&mut self, path: &str, is_executable: bool) -> Result<(), Failure>;

    /// Moves a file to the trash if it has this digest.
    fn remove(&mut self, path: &str, digest: Digest) -> Result<(), Failure>;

    /// Renames a file unless the target exists.
    fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure>;

    /// Whether a folder exists, in this spelling.
    fn has_folder(&self, path: &str) -> bool;

    /// Identifies a folder across renames. `None` if it is missing, or the file system cannot.
    fn folder_id(&self, path: &str) -> Option<u64>;

    /// Removes a folder and the folders in it, as far as they are empty.
    fn remove_folder(&mut self, path: &str);

    /// Waits as long as an editor needs to replace a file.
    async fn wait_for_editors(&mut self);

    fn identify(&self) -> Home {
        Home::default()
    }

    /// The stored state; empty if the folder has never been synced.
    fn read_state(&mut self) -> Result<Vec<u8>, SyncError>;

    /// A copy of the stored state that survives its loss; empty if there is none.
    fn read_spare_state(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Makes all earlier changes of files durable, and then appends to the state or atomically
    /// replaces it. An append that is interrupted may leave a part of its bytes.
    fn write_state(&mut self, bytes: &[u8], appends: bool) -> Result<(), SyncError>;

    /// Keeps a text as the base of later merges, if there is room for it.
    fn keep_base(&mut self, digest: Digest, text: &[u8]);

    fn base(&mut self, digest: Digest) -> Option<Vec<u8>>;

    /// Deletes old trash, and bases that are not `needed` if they take much more than `bytes`.
    fn clean_up(&mut self, bytes: u64, needed: impl FnOnce() -> HashSet<Digest>);
}
