//! The sidecar of a tenants file: the contents of the file when a router last read or wrote it, and
//! the epoch of that router's directory. It is locked while a router works on the file, so that
//! routers that share the file do not interfere. It contains no key.
//!
//! If a router cannot write the sidecar, it keeps the contents in memory. After a restart, it uses
//! the records of the meta group instead (`edits.rs`).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use prost::Message;
use ranch_proto::hex;
use ranch_proto::schema::FileState;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::TenantsFileError;
use super::edits::States;
use super::namesakes::DataDirs;
use super::refusals::Waiting;

/// Maximum wait for another router.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between attempts to lock the sidecar.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// The contents of the sidecar.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub(super) struct Sidecar {
    /// The id of the cluster, and of the nodes that its recoveries have removed.
    pub(super) cluster: String,
    /// Digest of the file when a router last read or wrote it.
    pub(super) digest: String,
    /// Epoch of the directory with which the file then agreed.
    pub(super) epoch: u64,
    /// Digest of the text that a router was about to write. If the file has this digest, that
    /// router was interrupted before it could update the sidecar.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) writing: String,
    /// The state of each entry: by tenant id, a `FileState` in hex. Absent in sidecars of earlier
    /// versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<BTreeMap<String, String>>,
    pub(super) data_dirs: DataDirs,
    pub(super) waiting: Waiting,
}

impl Sidecar {
    /// The sidecar of a file with this digest, which agrees with the directory.
    pub(super) fn new(cluster: String, digest: String, epoch: u64, states: &States) -> Self {
        let entry =
            |(id, state): (&String, &FileState)| (id.clone(), hex::encode(&state.encode_to_vec()));
        let entries = Some(states.iter().map(entry).collect());
        Self { cluster, digest, epoch, entries, ..Self::default() }
    }

    /// A copy of this sidecar that also records the digest of a text that is about to be written.
    pub(super) fn while_writing(&self, digest: String) -> Self {
        Self { writing: digest, ..self.clone() }
    }

    /// Whether both describe the same contents of the file.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        let Self { cluster, digest, writing, entries, data_dirs, waiting, epoch: _ } = self;
        (cluster, digest, writing, entries, data_dirs)
            == (&other.cluster, &other.digest, &other.writing, &other.entries, &other.data_dirs)
            && *waiting == other.waiting
    }

    /// Whether a router has read or written the text with this digest.
    pub(super) fn matches_digest(&self, digest: &str) -> bool {
        self.digest == digest || self.writing == digest
    }

    /// The state of each entry, if known.
    pub(super) fn states(&self) -> Option<States> {
        let state = |(id, state): (&String, &String)| {
            let state = FileState::decode(&*hex::decode(state)?).ok()?;
            Some((id.clone(), state))
        };
        self.entries.as_ref()?.iter().map(state).collect()
    }
}

/// The sidecar, locked until it is dropped.
pub(super) struct LockedSidecar {
    /// `None` if it cannot be created. Then the tenants file cannot be replaced, either.
    file: Option<File>,
    pub(super) contents: Sidecar,
}

/// The digest of a file's text.
pub(super) fn digest(text: &[u8]) -> String {
    hex::encode(&xxh3_128(text).to_be_bytes())
}

/// `.tenants.json.ranch` for `tenants.json`.
pub(super) fn hidden_sibling(path: &Path, end: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(end);
    path.with_file_name(name)
}

impl LockedSidecar {
    /// Waits for the lock. A sidecar of another cluster counts as empty. If the sidecar cannot be
    /// written or a full disk has damaged it, `last` is used as its contents.
    pub(super) async fn acquire(
        path: &Path,
        cluster: &str,
        last: &Sidecar,
    ) -> Result<Self, TenantsFileError> {
        let path = hidden_sibling(path, ".ranch");
        let last = || Some(last).filter(|it| it.cluster == cluster).cloned().unwrap_or_default();
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let Ok(mut file) = options.open(&path) else {
            return Ok(Self { file: None, contents: last() });
        };
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match file.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    tokio::time::sleep(LOCK_PAUSE).await;
                }
                Err(TryLockError::WouldBlock) => return Err(TenantsFileError::Busy),
                Err(TryLockError::Error(error)) => {
                    return Err(TenantsFileError::io("lock the sidecar of")(error));
                }
            }
        }
        let mut text = Vec::new();
        file.read_to_end(&mut text).map_err(TenantsFileError::io("read the sidecar of"))?;
        let contents = match serde_json::from_slice::<Sidecar>(&text) {
            Ok(note) if note.cluster == cluster => note,
            Ok(_) => Sidecar::default(),
            Err(_) => last(),
        };
        Ok(Self { file: Some(file), contents })
    }

    /// Whether files can be created beside the tenants file.
    pub(super) fn is_writable(&self) -> bool {
        self.file.is_some()
    }

    /// Replaces the contents. An error leaves them damaged, which the next reader notices.
    pub(super) fn store(&mut self, contents: Sidecar) -> io::Result<()> {
        let text = serde_json::to_vec(&contents).unwrap_or_default();
        self.contents = contents;
        self.file.as_mut().map_or(Ok(()), |file| rewrite(file, &text))
    }
}

fn rewrite(file: &mut File, text: &[u8]) -> io::Result<()> {
    file.rewind()?;
    file.set_len(0)?;
    file.write_all(text)?;
    file.sync_all()
}
