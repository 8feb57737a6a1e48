//! The contexts of this user: each has the addresses of a ranch, a key and the CA.
//!
//! They are in one JSON file, which the client libraries read, too. A change replaces the file as a
//! whole while it holds a lock, so readers need no lock, and no concurrent change is lost. A file
//! that cannot be understood is never replaced, because it may have the only copy of a key.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ranch_platform::atomic_file;
use ranch_platform::text_file;
use ranch_proto::api_key::Secret;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::ConnectionError;
use crate::address::{Address, Addresses};
use crate::options::parse_secret;

const FILE: &str = "contexts.json";
const LOCK_FILE: &str = "contexts.lock";
/// Version of the file's format.
const FORMAT: u32 = 1;
/// Maximum wait for another command that changes the file, and the pause between attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The contents of the file.
#[derive(Default, Deserialize, Serialize)]
pub struct Contexts {
    /// Syncs and imports recognize the file by this member, and do not upload it.
    #[serde(rename = "ranch_contexts")]
    format: u32,
    /// Name of the context that commands use by default.
    pub current: Option<String>,
    #[serde(rename = "contexts")]
    pub by_name: BTreeMap<String, Context>,
    /// What later versions have stored.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub struct Context {
    #[serde(flatten)]
    pub urls: Addresses,
    /// The owner of the key, unless it is an admin key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    #[serde(default, rename = "admin", skip_serializing_if = "std::ops::Not::not")]
    pub is_admin: bool,
    key: String,
    /// CA certificates in PEM form. Without them, the CAs of the system apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The addresses that the cluster has last listed, and may therefore withdraw.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listed_urls: Vec<Address>,
    /// Verifies that a cluster with another CA already has the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proof_secret: Option<String>,
    /// The restored tenant to which the user has moved this context. Synced folders follow it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_instance: Option<String>,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    #[error(
        "cannot read the contexts in {}: {reason}. Correct the file, or move it away and run \
         `ranch login ADDRESS` again",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    #[error("there is no home directory for the contexts: name a directory in RANCH_CONFIG_DIR")]
    NoDirectory,
    #[error("another command keeps {} locked: end it, and try again", path.display())]
    Locked { path: PathBuf },
    #[error("there is no current context: {}", choices(known))]
    NoCurrent { known: Vec<String> },
    #[error("no context is named {name:?}: {}", choices(known))]
    Unknown { name: String, known: Vec<String> },
}

fn choices(names: &[String]) -> String {
    if names.is_empty() {
        return "`ranch login ADDRESS` stores the first one".to_owned();
    }
    format!("choose one of {}", names.join(", "))
}

/// The directory of the contexts: `RANCH_CONFIG_DIR`, or the usual one of this system.
pub fn directory() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let absolute = |name| variable(name).filter(|path| path.is_absolute());
    let usual = if cfg!(windows) {
        absolute("APPDATA")
    } else if cfg!(target_os = "macos") {
        absolute("HOME").map(|home| home.join("Library/Application Support"))
    } else {
        absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")))
    };
    variable("RANCH_CONFIG_DIR").or_else(|| Some(usual?.join("ranch")))
}

/// Whether a name may contain a character. Names need no quotes in shells and service files.
pub fn is_allowed_in_name(character: char) -> bool {
    character.is_alphanumeric() || "@._-:/".contains(character)
}

pub fn parse_name(text: &str) -> Result<String, &'static str> {
    if !text.starts_with(char::is_alphanumeric) || !text.chars().all(is_allowed_in_name) {
        return Err("a name begins with a letter or digit, and may also contain @ . _ - : /");
    }
    Ok(text.to_owned())
}

impl Context {
    /// Without a tenant, `key` is an admin key.
    pub fn new(urls: Addresses, tenant: Option<String>, key: &Secret, ca: Option<String>) -> Self {
        let (is_admin, key) = (tenant.is_none(), key.expose().to_owned());
        Self {
            urls,
            tenant,
            is_admin,
            key,
            ca,
            listed_urls: Vec::new(),
            proof_secret: None,
            restored_instance: None,
            unknown: Map::new(),
        }
    }

    pub fn key(&self) -> Secret {
        Secret::new(self.key.trim())
    }
}

impl Contexts {
    /// Reads the contexts. There are none in a home that this user cannot enter, as after `sudo`.
    pub fn load() -> Result<Self, ConnectionError> {
        directory().map_or_else(|| Ok(Self::default()), |dir| Self::read(&dir.join(FILE)))
    }

    /// Applies a change to the latest contexts, and stores them unless it fails.
    pub async fn change<T>(
        change: impl FnOnce(&mut Self) -> Result<T, ConnectionError>,
    ) -> Result<T, ConnectionError> {
        let dir = directory().ok_or(ContextError::NoDirectory)?;
        atomic_file::create_private_dir(&dir).map_err(ConnectionError::file("create", &dir))?;
        let _lock = lock(&dir.join(LOCK_FILE)).await?;
        // The file may be a link, which must stay one.
        let path = dir.join(FILE).canonicalize().unwrap_or_else(|_| dir.join(FILE));
        let mut contexts = Self::read(&path)?;
        let result = change(&mut contexts)?;
        contexts.format = FORMAT;
        let text = serde_json::to_string_pretty(&contexts).map_err(std::io::Error::from);
        text.and_then(|text| {
            atomic_file::write(&path, (text + "\n").as_bytes(), atomic_file::PRIVATE)
        })
        .map_err(ConnectionError::file("write", &path))?;
        Ok(result)
    }

    pub fn get(&self, name: &str) -> Result<&Context, ContextError> {
        let known = || self.by_name.keys().cloned().collect();
        let unknown = || ContextError::Unknown { name: name.to_owned(), known: known() };
        self.by_name.get(name).ok_or_else(unknown)
    }

    /// The context of this name, or else the current one, with its name.
    pub fn selected(&self, name: Option<&str>) -> Option<(&String, &Context)> {
        self.by_name.get_key_value(name.or(self.current.as_deref())?)
    }

    /// The contexts that share an address with a list, beginning with the selected one.
    pub fn at(&self, list: &str, name: Option<&str>) -> Vec<(&String, &Context)> {
        let selected = name.or(self.current.as_deref());
        let mut found: Vec<_> = self.by_name.iter().collect();
        found.retain(|(_, context)| context.urls.overlaps(list));
        found.sort_by_key(|(name, _)| Some(name.as_str()) != selected);
        found
    }

    fn read(path: &Path) -> Result<Self, ConnectionError> {
        if !path.exists() {
            return Ok(Self::default());
        }
        let bytes = fs::read(path).map_err(ConnectionError::file("read", path))?;
        let damaged = |reason| ContextError::Damaged { path: path.to_owned(), reason };
        Ok(Self::parse(&bytes).map_err(damaged)?)
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = text_file::decode(bytes).map_err(|error| error.to_string())?;
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let contexts: Self = serde_json::from_str(&text).map_err(|error| {
            let message = error.to_string();
            // Serde quotes an unexpected value, which may be a key.
            if message.starts_with("invalid type") || message.starts_with("invalid value") {
                return format!("the value in line {} has the wrong type", error.line());
            }
            message
        })?;
        if contexts.format != FORMAT {
            return Err(format!("its format {} needs another version of Ranch", contexts.format));
        }
        for (name, context) in &contexts.by_name {
            let checked = parse_name(name).and_then(|_| parse_secret(&context.key));
            checked.map_err(|rule| format!("context {name:?}: {rule}"))?;
        }
        Ok(contexts)
    }
}

/// Locks a file until the result is dropped.
async fn lock(path: &Path) -> Result<File, ConnectionError> {
    let mut options = File::options();
    options.append(true).read(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, atomic_file::PRIVATE);
    let file = options.open(path).map_err(ConnectionError::file("create", path))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while Instant::now() < deadline {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_PAUSE).await,
            Err(TryLockError::Error(error)) => {
                return Err(ConnectionError::file("lock", path)(error));
            }
        }
    }
    Err(ContextError::Locked { path: path.to_owned() }.into())
}
