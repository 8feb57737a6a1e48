//! The identity of a node, stored in its data directory before anything else and replaced
//! atomically.
//!
//! The incarnation is 0 until the ranch has assigned one. Without an incarnation no replica runs.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ranch_platform::atomic_file;
use ranch_proto::{NodeId, hex};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::NodeError;

const FILE: &str = "identity.toml";
const VERSION: u32 = 1;

/// The contents of the identity file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    version: u32,
    node: u32,
    incarnation: u32,
    boot_nonce: String,
    cluster_id: String,
    settled: bool,
}

/// A node's identity and the file that stores it.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    path: PathBuf,
    /// Id of the node.
    pub(crate) node: u32,
    /// Incarnation of the node that this directory belongs to; 0 until assigned.
    pub(crate) incarnation: u32,
    /// 16 random bytes, chosen when the directory was created.
    pub(crate) boot_nonce: Bytes,
    /// 16 bytes; empty until known.
    pub(crate) cluster_id: Bytes,
    /// The node has received the ranch's directory. From then on it must have Raft logs.
    pub(crate) settled: bool,
}

impl Identity {
    /// Reads the identity in `dir`, or creates one for `node`.
    pub(crate) fn open(dir: &Path, node: u32) -> Result<Self, NodeError> {
        fs::create_dir_all(dir).map_err(file_error("create", dir))?;
        let path = dir.join(FILE);
        if path.exists() {
            let identity = Self::read(path)?;
            return if identity.node == node {
                Ok(identity)
            } else {
                let (path, found) = (identity.path, identity.node);
                Err(NodeError::WrongNode { path, found, expected: node })
            };
        }
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).map_err(|source| NodeError::Randomness { source })?;
        let boot_nonce = Bytes::copy_from_slice(&nonce);
        let identity = Self {
            path,
            node,
            incarnation: 0,
            boot_nonce,
            cluster_id: Bytes::new(),
            settled: false,
        };
        identity.save()?;
        Ok(identity)
    }

    /// Whether `dir` has an identity.
    pub(crate) fn is_in(dir: &Path) -> bool {
        dir.join(FILE).exists()
    }

    /// Whether `dir` has an identity that a cluster has accepted, or a damaged one.
    pub(crate) fn is_of_member(dir: &Path) -> bool {
        Self::is_in(dir) && !Self::read(dir.join(FILE)).is_ok_and(|it| it.incarnation == 0)
    }

    /// Reads the identity in `dir` of a machine that has no id yet, or creates one.
    pub(crate) fn open_unnumbered(dir: &Path) -> Result<Self, NodeError> {
        match Self::open(dir, 0) {
            Err(NodeError::WrongNode { path, found, .. }) => {
                Err(NodeError::AlreadyMember { path, node: NodeId(found) })
            }
            opened => opened,
        }
    }

    /// Deletes the identity of a machine that was refused, and the directory if that is empty.
    /// Otherwise the machine could not join later with another id.
    pub(crate) fn delete(&self) {
        // Ignore errors: the reason for the refusal matters more than a failed deletion.
        let _ = fs::remove_file(&self.path);
        let _ = self.path.parent().map(fs::remove_dir);
    }

    fn read(path: PathBuf) -> Result<Self, NodeError> {
        let file = read_toml(&path, VERSION, |file: &IdentityFile| file.version)?;
        let damaged =
            || NodeError::Identity { path: path.clone(), detail: "bad hex digits".to_owned() };
        let bytes = |text: &str| hex::decode(text).map(Bytes::from).ok_or_else(damaged);
        let (boot_nonce, cluster_id) = (bytes(&file.boot_nonce)?, bytes(&file.cluster_id)?);
        let IdentityFile { node, incarnation, settled, .. } = file;
        Ok(Self { path, node, incarnation, boot_nonce, cluster_id, settled })
    }

    /// Writes the file, durably.
    pub(crate) fn save(&self) -> Result<(), NodeError> {
        let file = IdentityFile {
            version: VERSION,
            node: self.node,
            incarnation: self.incarnation,
            boot_nonce: hex::encode(&self.boot_nonce),
            cluster_id: hex::encode(&self.cluster_id),
            settled: self.settled,
        };
        write_toml(&self.path, &file)
    }
}

/// Reads a file whose damage means a loss of the node's data. It must have the version `known`.
pub(super) fn read_toml<T: DeserializeOwned>(
    path: &Path,
    known: u32,
    version: fn(&T) -> u32,
) -> Result<T, NodeError> {
    let bytes = fs::read(path).map_err(file_error("read", path))?;
    // Only the parser's message: the full text quotes the file over several lines.
    let damaged = |error: toml::de::Error| NodeError::Identity {
        path: path.to_owned(),
        detail: error.message().to_owned(),
    };
    let file = toml::from_slice(&bytes).map_err(damaged)?;
    match version(&file) {
        found if found == known => Ok(file),
        found => Err(NodeError::IdentityVersion { path: path.to_owned(), found, known }),
    }
}

/// As [`replace_file`], for a struct of numbers and strings, which always has a TOML form.
pub(crate) fn write_toml(path: &Path, file: &impl Serialize) -> Result<(), NodeError> {
    replace_file(path, toml::to_string(file).unwrap_or_default().as_bytes())
}

/// Replaces a file atomically and durably: after a crash it is either the old one or the new one.
/// An unchanged file needs no disk space.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), NodeError> {
    let written = if fs::read(path).is_ok_and(|old| old == bytes) {
        fs::File::open(path)
            .and_then(|file| file.sync_all())
            .and_then(|()| atomic_file::sync_dir(atomic_file::parent(path)))
    } else {
        atomic_file::write(path, bytes, atomic_file::SHARED)
    };
    written.map_err(file_error("write", path))
}

/// Converts an I/O error on `path`, for `map_err`.
pub(crate) fn file_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(std::io::Error) -> NodeError {
    let path = path.to_owned();
    move |source| NodeError::File { action, path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_created_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut created = Identity::open(dir.path(), 3).unwrap();
        assert_eq!((created.incarnation, created.boot_nonce.len()), (0, 16));
        created.incarnation = 2;
        created.cluster_id = Bytes::from_static(&[9; 16]);
        created.save().unwrap();
        let read = Identity::open(dir.path(), 3).unwrap();
        assert_eq!((read.incarnation, read.boot_nonce), (2, created.boot_nonce));
        assert_eq!(read.cluster_id, created.cluster_id);
    }

    #[test]
    fn refuses_a_damaged_identity_and_that_of_another_node() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        Identity::open(dir, 3).unwrap();
        assert!(matches!(
            Identity::open(dir, 4),
            Err(NodeError::WrongNode { found: 3, expected: 4, .. })
        ));
        for damage in [
            "",
            "\0\0\0",
            "node = 3",
            "version = 1\nnode = 3\nincarnation = 1\nboot_nonce = \"0g\"\ncluster_id = \"\"\n",
        ] {
            fs::write(dir.join(FILE), damage).unwrap();
            let error = Identity::open(dir, 3).unwrap_err();
            assert!(matches!(error, NodeError::Identity { .. }), "{damage}");
            assert_eq!(error.to_string().lines().count(), 1, "{error}");
        }
    }
}
