//! The contents of a tenants file, and its parser. Routers synchronise with such a file, and
//! `ranch import` reads the tenants file of an SQ installation.

mod access;
pub mod shapes;
pub mod syntax;

use ranch_proto::api_key::{KeyHash, Secret};
use ranch_proto::ended_keys::KeySource;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::{Directory, hex};

pub use shapes::{Fault, FileError, parse, parse_with, read};

/// Prefix of the hash of a key in a tenants file. 64 hex digits follow.
pub const HASH_PREFIX: &str = "blake3:";

/// A key in a tenants file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileKey {
    /// The key itself.
    Plain(Secret),
    /// The hash of the key, which is valid only in this cluster.
    Hash(KeyHash),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileTenant {
    /// A valid id.
    pub id: String,
    /// Whether the id comes from a name or a directory, which other customers may have too.
    pub is_id_derived: bool,
    pub keys: Vec<FileKey>,
    pub quota: Option<Quota>,
    /// Whether the tenant has access; `None` if the file does not say.
    pub enabled: Option<bool>,
    pub home_zone: Option<String>,
    /// In the order of [`KeyLimit::ALL`](ranch_proto::key_limit::KeyLimit::ALL).
    pub key_limits: [Option<u32>; 2],
    /// Where SQ stored its phexts, and thus which of SQ's customers this is.
    pub data_dir: Option<String>,
}

/// The storage quota of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// No limit.
    Unlimited,
    /// Maximum bytes.
    Bytes(u64),
}

/// The contents of a tenants file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileContents {
    /// In the order of the file, or by id if the file has no order.
    pub tenants: Vec<FileTenant>,
    pub admin_key: Option<FileKey>,
    /// Edits take effect only at startup and on request.
    pub by_hand: bool,
    /// The file confirms that disabling most tenants is intended.
    pub confirmed: bool,
    /// Entries that are ignored, unless they disable their tenants.
    pub rejected: Vec<RejectedEntry>,
    /// The entries that deny access, including rejected ones.
    pub disabling: Vec<FileTenant>,
    /// Likely mistakes that have no effect.
    pub warnings: Vec<String>,
}

/// An entry that is ignored because it may be meant to restrict access in a way that Ranch does not
/// understand, or because it would open another customer's tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedEntry {
    /// Its tenant.
    pub id: String,
    /// What is wrong, and where.
    pub error: FileError,
}

impl FileKey {
    /// The key itself, if the file contains it.
    pub fn into_plain(self) -> Option<Secret> {
        match self {
            Self::Plain(secret) => Some(secret),
            Self::Hash(_) => None,
        }
    }

    /// The hash by which this cluster knows the key; `None` before it is bootstrapped.
    pub fn hash(&self, directory: &Directory) -> Option<KeyHash> {
        match self {
            Self::Plain(secret) => directory.hash_key(secret.expose()),
            Self::Hash(hash) => Some(*hash),
        }
    }

    /// All hashes under which this cluster may have a record of the key.
    pub fn hashes(&self, directory: &Directory) -> Vec<KeyHash> {
        match self {
            Self::Plain(secret) => directory.hashes_of(secret.expose()),
            Self::Hash(hash) => vec![*hash],
        }
    }

    /// Why no file may give access to this key any more.
    pub fn end(&self, directory: &Directory) -> Option<Cause> {
        directory.check_return(&self.hashes(directory), KeySource::Listing).err()
    }

    /// The key as the file contains it.
    fn as_written(&self) -> String {
        match self {
            Self::Plain(secret) => secret.expose().to_owned(),
            Self::Hash(hash) => hash_text(hash),
        }
    }
}

/// The hash of a key as a file contains it.
pub fn hash_text(hash: &KeyHash) -> String {
    format!("{HASH_PREFIX}{}", hex::encode(&hash.0))
}
