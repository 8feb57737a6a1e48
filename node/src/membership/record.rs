//! A machine's record that a data directory has belonged to a cluster.
//!
//! The record lies outside the directory, so it tells an unmounted volume from a first start. While
//! it exists, the node may join a cluster, but neither founds one nor lets another node do so. A
//! pod has no place for it, so Kubernetes keeps it, and the node is told that it may only join.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ranch_platform::atomic_file;
use ranch_proto::backup::digest;
use ranch_proto::hex;

use crate::error::NodeError;
use crate::storage::identity::{Identity, file_error};

/// The record of one data directory. The default has no place, so it never exists.
#[derive(Clone, Debug, Default)]
pub struct MembershipRecord {
    /// Absolute, with its links unresolved: they may lead into the missing volume.
    data_dir: PathBuf,
    /// Where the record may be, the preferred place first.
    files: Vec<PathBuf>,
    /// What the operator can do while the record keeps the node waiting.
    pub advice: String,
    /// Whether the cluster is known to exist, even without a file.
    pub is_join_only: bool,
}

impl MembershipRecord {
    /// The record in one of the directories `places`.
    #[must_use]
    pub fn new(data_dir: &Path, places: &[PathBuf]) -> Self {
        let data_dir = absolute(data_dir);
        let name = hex::encode(&digest(data_dir.as_os_str().as_encoded_bytes())[..16]);
        let files = places.iter().map(|place| absolute(place).join(&name));
        let files = files.filter(|file| !file.starts_with(&data_dir)).collect();
        Self { data_dir, files, ..Self::default() }
    }

    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub(crate) fn exists(&self) -> bool {
        self.is_join_only || self.has_file()
    }

    fn has_file(&self) -> bool {
        self.files.iter().any(|file| file.exists())
    }

    /// Whether the directory has belonged to a cluster, and now has no member's data.
    #[must_use]
    pub fn misses_data(&self) -> bool {
        self.has_file() && !self.has_data()
    }

    /// Whether the directory has a member's data.
    #[must_use]
    pub fn has_data(&self) -> bool {
        Identity::is_of_member(&self.data_dir)
    }

    /// Whether the data is missing, and the directory is no longer on the recorded volume.
    #[must_use]
    pub fn misses_volume(&self) -> bool {
        self.misses_data() && !self.files.iter().any(|file| self.is_current(file))
    }

    /// For `ranch up`, which starts afresh after a deletion: only a missing volume counts.
    pub fn only_for_volumes(mut self) -> Result<Self, NodeError> {
        if self.misses_data() && !self.misses_volume() {
            self.forget()?;
        }
        let volume = mount_point(&self.data_dir);
        if self.files.first().is_some_and(|file| mount_point(file) == volume) {
            self.files.retain(|file| file.exists());
        }
        Ok(self)
    }

    /// Writes the record to the first place that allows it. A pod has none.
    pub(crate) fn store(&self) {
        let write = |file: &Path| -> io::Result<()> {
            let dir = atomic_file::parent(file);
            atomic_file::create_private_dir(dir)?;
            atomic_file::write(file, self.text().as_bytes(), atomic_file::PRIVATE)?;
            atomic_file::sync_dir(atomic_file::parent(dir))
        };
        let is_stored = self.files.iter().any(|file| self.is_current(file) || write(file).is_ok());
        if let Some(file) = self.files.first().filter(|_| !is_stored) {
            let place = atomic_file::parent(file).display();
            tracing::info!("{place} is not writable, so only the data shows this node's cluster");
        }
    }

    /// Deletes the record.
    pub fn forget(&self) -> Result<(), NodeError> {
        self.files.iter().filter(|file| file.exists()).try_for_each(|file| {
            match fs::remove_file(file) {
                // Another process has deleted it.
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.map_err(file_error("delete", file)),
            }
        })
    }

    fn is_current(&self, file: &Path) -> bool {
        fs::read_to_string(file).is_ok_and(|text| text == self.text())
    }

    fn text(&self) -> String {
        let (dir, volume) = (self.data_dir.display(), mount_point(&self.data_dir));
        format!("{dir} has belonged to a cluster.\nIts volume: {}\n", volume.display())
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).as_deref().unwrap_or(path).components().collect()
}

/// The top of the file system on which `path` is, or would be created.
fn mount_point(path: &Path) -> PathBuf {
    let existing = path.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
    let device = |dir: &Path| dir.metadata().ok().map(|it| it.dev());
    let same = existing.ancestors().take_while(|dir| device(dir) == device(&existing));
    same.last().unwrap_or(path).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_takes_the_first_usable_place_outside_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let places = ["data/inside", "etc", "home"].map(|name| dir.path().join(name));
        let places = [&["/dev/null/read-only".into()], &places[..]].concat();
        let record = |name| MembershipRecord::new(&dir.path().join(name), &places);
        record("data").store();
        assert_eq!(places.iter().filter(|it| it.exists()).collect::<Vec<_>>(), [&places[2]]);
        assert!(record("./data/").misses_data() && !record("other").misses_data());
    }

    #[test]
    fn ranch_up_tells_a_deleted_directory_from_a_missing_volume() {
        let dir = tempfile::tempdir().unwrap();
        let record = MembershipRecord::new(&dir.path().join("data"), &[dir.path().join("etc")]);
        let in_up = || record.clone().only_for_volumes().unwrap();
        in_up().store();
        assert!(!record.exists(), "a record would share the data's volume");
        record.store();
        assert!(!in_up().misses_data() && !record.exists());
        fs::write(&record.files[0], record.text().replace("volume: /", "volume: /disk")).unwrap();
        assert!(in_up().misses_volume());
    }
}
