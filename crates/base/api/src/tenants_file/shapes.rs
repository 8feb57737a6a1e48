//! Parses the three shapes of a tenants file into one form. An error names the element by its
//! position in the file and says what to do. No message contains a key.
//!
//! ```text
//! {"tenants": [{"id", "api_key", "data_dir"?, "quota_mb"?, "enabled"?} …], "admin_key"?}
//! {"tenants": {KEY: {"name", "data_dir"}}}                                       SQ 0.6
//! [{"token", "port"?, "data_dir"}]   also as the list of the first shape         SQ's router
//! {"tenants": [{"token", "name", "port"?, "phext"?} …], "gateway"?}              SQ's gateway
//! ```
//!
//! SQ's gateway uses TOML. Every shape may be written in TOML, too (`syntax.rs`).
//!
//! All shapes accept `enabled`, also called `active`, `quota_mb`, `home_zone`,
//! `child_keys_per_hour` and `child_keys_max`. `"confirm_removals": true` goes next to `tenants`,
//! or in an element of its own if the file is a list.
//!
//! SQ identifies a customer by its directory. Entries that lead to one id therefore become one
//! tenant only if they have the same directory. An id never depends on other entries.
//!
//! Every key can be replaced by its hash: `blake3:` and 64 hex digits. In the first shape, the
//! field is usually called `api_key_hash`.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use ranch_platform::text_file::TextFileError;
use ranch_proto::api_key::{KeyHash, Secret};
use ranch_proto::hex;
use ranch_proto::ids::is_tenant_id;
use ranch_proto::key_limit::KeyLimit;
use serde_json::{Map, Value};

use super::access::concerns_access;
use super::{FileContents, FileKey, FileTenant, HASH_PREFIX, Quota, RejectedEntry, syntax};
use crate::MB;

/// An error in a file, with its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at}: {fault}")]
pub struct FileError {
    /// The element, like `tenants[3].quota_mb`.
    pub at: String,
    /// The error.
    pub fault: Fault,
}

/// An error in a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It is not a text.
    #[error("{source}")]
    Text {
        /// Why it cannot be decoded.
        source: TextFileError,
    },
    /// It is not valid JSON or TOML.
    #[error("this is not {language}; see line {line}, column {column}")]
    Syntax {
        /// `JSON` or `TOML`.
        language: &'static str,
        /// Where the parser stopped, from 1.
        line: usize,
        /// Where in the line, from 1.
        column: usize,
    },
    /// It has another shape.
    #[error(
        "expected {{\"tenants\": [{{\"id\": …, \"api_key\": …}}]}}, SQ's \
         {{\"tenants\": {{KEY: {{\"name\": …}}}}}}, or SQ router's [{{\"token\": …}}], in JSON or \
         TOML"
    )]
    Shape,
    /// A field is missing.
    #[error("{field} is missing; add it")]
    Missing {
        /// Its name.
        field: &'static str,
    },
    /// A field is of another type.
    #[error("this must be {expected}")]
    Type {
        /// The accepted values.
        expected: &'static str,
    },
    /// The id is not valid for a tenant.
    #[error(
        "{value:?} cannot be an id; use 1 to 63 of a-z, 0-9, _ and -, beginning with a letter or \
         digit"
    )]
    Id {
        /// The id as given.
        value: String,
    },
    /// The id occurs twice.
    #[error("the id {id:?} is given twice; add another \"id\" to one entry, or remove it")]
    Twice { id: String },
    /// Two customers of SQ have one name.
    #[error(
        "an entry with another data_dir also leads to the id {id:?}, so both are ignored; give \
         one of them another \"name\" of a-z, 0-9, _ and -, or both the same data_dir if they are \
         one customer"
    )]
    TwoDirectories { id: String },
    /// A customer of SQ has the name of an unrelated tenant. Only a router can tell.
    #[error(
        "this tenant exists with other keys and may be another customer's, so the entry is \
         ignored; give the entry another \"name\" (in a list, an \"id\"). For the same customer, \
         first add the entry's key with `ranch tenant key add ID --tenant-key KEY`"
    )]
    Namesake,
    /// The key was revoked. Only a router can tell, as with the following six.
    #[error("its key was revoked and stays invalid; list a current key, or a new one")]
    RevokedKey,
    /// An earlier edit has replaced or removed the key.
    #[error(
        "its key was replaced or removed earlier and stays invalid; list a current key, or a new \
         one. Only `ranch tenant key add {id} --tenant-key KEY` makes the old key valid again"
    )]
    DroppedKey { id: String },
    /// The key has ended with its tenant.
    #[error("its key belonged to a purged tenant; remove the entry, or give it a new key")]
    PurgedKey,
    /// A restore has brought the tenant back after its purge.
    #[error(
        "this tenant was purged, and is back from a backup; remove the entry, or enable the tenant \
         with `ranch tenant restore {id}`"
    )]
    PurgedTenant { id: String },
    /// The tenant is being purged.
    #[error("this tenant is being purged; remove the entry, or give it a new key")]
    Purging,
    /// No new tenant may have this id.
    #[error("this id is reserved; choose another one")]
    ReservedId,
    /// The quota would cost the tenant earlier versions.
    #[error(
        "its quota has no room for the tenant's earlier versions, and waits until it has; raise \
         it, or drop them with `ranch tenant quota {id} MB --force`"
    )]
    QuotaTooLow { id: String },
    /// The tenant's shard has not answered.
    #[error(
        "its quota waits until the size of the tenant's history can be read; `ranch tenant quota \
         {id} MB --force` sets it now, and may drop earlier versions"
    )]
    QuotaUnchecked { id: String },
    /// Another tenant has the same key.
    #[error("another tenant has the same key; give it its own")]
    KeyTwice,
    /// A malformed hash of a key.
    #[error("the hash of a key is {HASH_PREFIX} and 64 hex digits; give a key as api_key")]
    Hash,
    /// An unknown field that may concern access.
    #[error(
        "this field is not known and could concern access or the quota, so the entry is ignored; \
         use \"enabled\": true or false, or \"quota_mb\", or remove it"
    )]
    Access,
    /// `enabled` and `active` contradict each other.
    #[error(
        "\"enabled\" and \"active\" contradict each other, so the entry is ignored; remove one"
    )]
    Contradiction,
}

/// Parses a file of any shape. A file with rejected entries is an error.
///
/// # Errors
/// The first error in the file.
pub fn parse(text: &[u8]) -> Result<FileContents, FileError> {
    parse_with(text, &as_spelt)
}

/// As [`parse`], for a caller that can `locate` a `data_dir` on its disk.
///
/// # Errors
/// The first error in the file.
pub fn parse_with(text: &[u8], locate: &Locate<'_>) -> Result<FileContents, FileError> {
    let contents = read_with(text, locate)?;
    match contents.rejected.first() {
        Some(rejected) => Err(rejected.error.clone()),
        None => Ok(contents),
    }
}

/// Parses a file of any shape. Entries are rejected if it is uncertain whether they grant access.
///
/// # Errors
/// The first error that concerns the whole file.
pub fn read(text: &[u8]) -> Result<FileContents, FileError> {
    read_with(text, &as_spelt)
}

/// Maps a `data_dir` to a path that is equal for all spellings of the directory.
type Locate<'a> = dyn Fn(&str) -> PathBuf + 'a;

/// A `data_dir` as far as it can be compared without the disk: `./` and extra slashes do not count.
pub fn as_spelt(data_dir: &str) -> PathBuf {
    Path::new(".").join(data_dir.replace('\\', "/"))
}

fn read_with(text: &[u8], locate: &Locate<'_>) -> Result<FileContents, FileError> {
    let (contents, owners, positions) = <_>::default();
    let mut reader = Reader { contents, locate, owners, positions };
    match syntax::parse(text)? {
        Value::Array(list) => reader.list(&list, "")?,
        Value::Object(object) => reader.object(&object)?,
        _ => return Err(error("the file", Fault::Shape)),
    }
    let mut contents = reader.contents;
    let rejected: HashSet<_> = contents.rejected.iter().map(|rejected| &rejected.id).collect();
    contents.tenants.retain(|tenant| !rejected.contains(&tenant.id));
    Ok(contents)
}

fn error(at: impl Into<String>, fault: Fault) -> FileError {
    FileError { at: at.into(), fault }
}

struct Reader<'a> {
    contents: FileContents,
    locate: &'a Locate<'a>,
    /// The tenant of each key, to find keys that belong to two.
    owners: HashMap<String, String>,
    /// The position of each id in `contents.tenants`.
    positions: HashMap<String, usize>,
}

impl Reader<'_> {
    fn object(&mut self, object: &Map<String, Value>) -> Result<(), FileError> {
        if !object.get("tenants").is_some_and(|all| all.is_array() || all.is_object()) {
            return Err(error("the file", Fault::Shape));
        }
        for (name, value) in object {
            match name.as_str() {
                "tenants" => {}
                "reload_on_change" => self.contents.by_hand = !boolean(value, name)?,
                "confirm_removals" => self.contents.confirmed = boolean(value, name)?,
                "admin_key" => {
                    let key = text(object, "", "admin_key")?;
                    self.contents.admin_key = key.map(|key| file_key(key, name)).transpose()?;
                }
                "gateway" if value.is_object() => self.contents.warnings.push(
                    "the settings of SQ's gateway are ignored, its admin_key too; `ranch` has an \
                     admin key of its own in admin.key"
                        .to_owned(),
                ),
                _ => self.contents.warnings.push(unknown((name, value), "")),
            }
        }
        match object.get("tenants") {
            Some(Value::Array(list)) => self.list(list, "tenants"),
            Some(Value::Object(by_key)) => self.by_key(by_key),
            _ => Err(error("the file", Fault::Shape)),
        }
    }

    fn list(&mut self, list: &[Value], name: &str) -> Result<(), FileError> {
        for (index, element) in list.iter().enumerate() {
            let at = format!("{name}[{index}]");
            let Value::Object(element) = element else {
                return Err(error(at, Fault::Type { expected: "an object" }));
            };
            if let Some(confirmed) = confirmation(element) {
                self.contents.confirmed |= boolean(confirmed, &format!("{at}.{CONFIRMATION}"))?;
                continue;
            }
            let tenant = self.element(element, &at)?;
            let id = tenant.id.clone();
            // Without a directory, as in SQ's gateway, each entry is a separate customer.
            let known = self.positions.get(&id).map(|position| &self.contents.tenants[*position]);
            let agrees =
                |it: &FileTenant| it.enabled.unwrap_or(true) == tenant.enabled.unwrap_or(true);
            let may_join =
                tenant.is_id_derived && tenant.data_dir.is_some() && known.is_some_and(agrees);
            if !self.add(tenant, may_join, &at)? {
                return Err(error(at, Fault::Twice { id }));
            }
        }
        Ok(())
    }

    /// Adds a tenant, or joins it to an earlier entry with the same id and directory. Returns false
    /// if the id is taken.
    fn add(&mut self, tenant: FileTenant, may_join: bool, at: &str) -> Result<bool, FileError> {
        self.claim_keys(&tenant.keys, &tenant.id, at)?;
        if tenant.enabled == Some(false) {
            self.contents.disabling.push(tenant.clone());
        }
        let tenants = &mut self.contents.tenants;
        let position = *self.positions.entry(tenant.id.clone()).or_insert(tenants.len());
        let Some(known) = tenants.get_mut(position) else {
            tenants.push(tenant);
            return Ok(true);
        };
        let directory = |tenant: &FileTenant| tenant.data_dir.as_deref().map(self.locate);
        if !may_join || directory(known) != directory(&tenant) {
            return Ok(false);
        }
        known.keys.extend(tenant.keys);
        known.quota = known.quota.or(tenant.quota);
        // The key of a disabled entry must not work, wherever the entry stands.
        known.enabled = known.enabled.into_iter().chain(tenant.enabled).min();
        known.home_zone = known.home_zone.take().or(tenant.home_zone);
        known.key_limits = std::array::from_fn(|at| known.key_limits[at].or(tenant.key_limits[at]));
        Ok(true)
    }

    fn element(&mut self, element: &Map<String, Value>, at: &str) -> Result<FileTenant, FileError> {
        const KNOWN: [&str; 8] =
            ["id", "api_key", "api_key_hash", "token", "port", "data_dir", "name", "phext"];
        let mut keys = Vec::new();
        for name in KEYS {
            let Some(key) = text(element, at, name)? else { continue };
            let key = file_key(key, &format!("{at}.{name}"))?;
            if name == "api_key_hash" && matches!(key, FileKey::Plain(_)) {
                return Err(error(format!("{at}.{name}"), Fault::Hash));
            }
            keys.push(key);
        }
        // A router writes null as the key of a tenant that has none.
        if keys.is_empty() && !KEYS.iter().any(|name| element.contains_key(*name)) {
            return Err(error(at, Fault::Missing { field: "api_key" }));
        }
        let id = match text(element, at, "id")? {
            Some(id) => id,
            None => list_id(element).ok_or_else(|| error(at, Fault::Missing { field: "id" }))?,
        };
        if !is_tenant_id(id) {
            return Err(error(at, Fault::Id { value: id.to_owned() }));
        }
        self.unknown_of(element, &KNOWN, id, at);
        let (quota, enabled) = (quota(element, at)?, self.enabled(element, id, at)?);
        let data_dir = text(element, at, "data_dir")?.map(str::to_owned);
        let home_zone = text(element, at, HOME_ZONE)?.map(str::to_owned);
        let is_id_derived = element.get("id").is_none_or(Value::is_null);
        Ok(FileTenant {
            id: id.to_owned(),
            is_id_derived,
            keys,
            quota,
            enabled,
            home_zone,
            key_limits: key_limits(element, at)?,
            data_dir,
        })
    }

    /// SQ 0.6: the names of the fields are keys, so errors identify elements by their `name`.
    /// Several keys may belong to one tenant.
    fn by_key(&mut self, by_key: &Map<String, Value>) -> Result<(), FileError> {
        for (key, element) in by_key {
            let Value::Object(element) = element else {
                return Err(error("tenants", Fault::Type { expected: "objects under keys" }));
            };
            let name = text(element, "a tenant", "name")?;
            let at = format!("the tenant named {:?}", name.unwrap_or("nothing"));
            let data_dir = text(element, &at, "data_dir")?;
            let directory = data_dir.and_then(last_component);
            let id = sq_id(name, directory);
            let id = id.ok_or_else(|| match name.or(directory) {
                Some(value) => error(&at, Fault::Id { value: value.to_owned() }),
                None => error("a tenant", Fault::Missing { field: "name" }),
            })?;
            let keys = vec![file_key(key, &at)?];
            self.unknown_of(element, &["name", "data_dir", "port"], id, &at);
            let (quota, enabled) = (quota(element, &at)?, self.enabled(element, id, &at)?);
            let home_zone = text(element, &at, HOME_ZONE)?.map(str::to_owned);
            let (is_id_derived, data_dir) = (true, data_dir.map(str::to_owned));
            let tenant = FileTenant {
                id: id.to_owned(),
                is_id_derived,
                keys,
                quota,
                enabled,
                home_zone,
                key_limits: key_limits(element, &at)?,
                data_dir,
            };
            if !self.add(tenant, true, &at)? {
                self.reject(id, error(at, Fault::TwoDirectories { id: id.to_owned() }));
            }
        }
        self.contents.tenants.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(())
    }

    fn reject(&mut self, id: &str, error: FileError) {
        self.contents.rejected.push(RejectedEntry { id: id.to_owned(), error });
    }

    /// Ignores fields that are not `known` in this shape, unless one may concern access.
    fn unknown_of(&mut self, element: &Map<String, Value>, known: &[&str], id: &str, at: &str) {
        let everywhere = |name: &str| {
            [[QUOTA, HOME_ZONE], ACCESS, KeyLimit::ALL.map(KeyLimit::name)]
                .as_flattened()
                .contains(&name)
        };
        for (name, value) in element {
            if everywhere(name) || known.contains(&name.as_str()) {
                continue;
            }
            if concerns_access(name) {
                self.reject(id, error(field((name, value), at), Fault::Access));
            } else {
                self.contents.warnings.push(unknown((name, value), at));
            }
        }
    }

    /// Whether an entry grants access, under either name; `None` if it does not say.
    fn enabled(
        &mut self,
        element: &Map<String, Value>,
        id: &str,
        at: &str,
    ) -> Result<Option<bool>, FileError> {
        let value = |name: &str| element.get(name).filter(|value| !value.is_null());
        let enabled = value("enabled").map(|value| boolean(value, &format!("{at}.enabled")));
        let enabled = enabled.transpose()?;
        let Some(active) = value("active") else { return Ok(enabled) };
        match active.as_bool() {
            None => {
                let fault = Fault::Type { expected: "true or false" };
                self.reject(id, error(format!("{at}.active"), fault));
            }
            Some(active) if enabled.is_some_and(|enabled| enabled != active) => {
                self.reject(id, error(at, Fault::Contradiction));
            }
            Some(_) => {}
        }
        Ok(enabled.into_iter().chain(active.as_bool()).min())
    }

    fn claim_keys(&mut self, keys: &[FileKey], id: &str, at: &str) -> Result<(), FileError> {
        for key in keys {
            let before = self.owners.insert(key.as_written(), id.to_owned());
            if before.is_some_and(|owner| owner != id) {
                return Err(error(at, Fault::KeyTwice));
            }
        }
        Ok(())
    }
}

/// The fields that may contain the key of an entry, the preferred one first.
pub const KEYS: [&str; 3] = ["api_key", "api_key_hash", "token"];

/// The fields that say whether a tenant has access.
pub const ACCESS: [&str; 2] = ["enabled", "active"];
/// The field with the storage quota.
pub(super) const QUOTA: &str = "quota_mb";
pub const HOME_ZONE: &str = "home_zone";
/// Confirms that most tenants are to be disabled.
pub const CONFIRMATION: &str = "confirm_removals";
/// Maximum bytes of an unknown field's name in a message.
const NAME_MAX: usize = 32;
/// Minimum length of a key that an operator chooses.
const KEY_MIN: usize = 16;

/// The path of an unknown field, for messages. Hides a name that may be a key, as in a file with
/// swapped names and values.
fn field((name, value): (&str, &Value), at: &str) -> String {
    let has_digit = name.bytes().any(|byte| byte.is_ascii_digit());
    let is_long = name.len() > NAME_MAX || name.len() >= KEY_MIN && has_digit;
    let shown = if is_long || value.is_object() { "(a field)" } else { name };
    if at.is_empty() { shown.to_owned() } else { format!("{at}.{shown}") }
}

fn unknown(value: (&str, &Value), at: &str) -> String {
    format!("{} is not known and ignored", field(value, at))
}

/// The value of a list element that is not a tenant but confirms removals.
pub fn confirmation(element: &Map<String, Value>) -> Option<&Value> {
    element.get(CONFIRMATION).filter(|_| element.len() == 1)
}

/// The id of a list element: its `id`, or else the last component of its directory, or else its
/// name, as in the file of SQ's gateway.
pub fn list_id(element: &Map<String, Value>) -> Option<&str> {
    let value = |name: &str| element.get(name).and_then(Value::as_str);
    let directory = || value("data_dir").and_then(last_component);
    value("id").or_else(directory).or_else(|| value("name"))
}

/// The id of an entry in SQ's shape: its name, or the last component of its directory.
pub fn sq_id<'a>(name: Option<&'a str>, directory: Option<&'a str>) -> Option<&'a str> {
    [name, directory].into_iter().flatten().find(|id| is_tenant_id(id))
}

/// A key or its hash.
pub fn file_key(text: &str, at: &str) -> Result<FileKey, FileError> {
    let Some(digits) = text.strip_prefix(HASH_PREFIX) else {
        return Ok(FileKey::Plain(Secret::new(text)));
    };
    let hash = hex::decode(digits).and_then(|bytes| KeyHash::from_slice(&bytes));
    hash.map(FileKey::Hash).ok_or_else(|| error(at, Fault::Hash))
}

fn boolean(value: &Value, at: &str) -> Result<bool, FileError> {
    value.as_bool().ok_or_else(|| error(at, Fault::Type { expected: "true or false" }))
}

/// An optional text field. An empty text is an error.
fn text<'a>(
    element: &'a Map<String, Value>,
    at: &str,
    name: &str,
) -> Result<Option<&'a str>, FileError> {
    match element.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) if !text.is_empty() => Ok(Some(text)),
        Some(_) => {
            let at = if at.is_empty() { name.to_owned() } else { format!("{at}.{name}") };
            Err(error(at, Fault::Type { expected: "a text that is not empty" }))
        }
    }
}

fn key_limits(element: &Map<String, Value>, at: &str) -> Result<[Option<u32>; 2], FileError> {
    let [per_hour, valid] = KeyLimit::ALL.map(|limit| {
        let value = element.get(limit.name()).filter(|value| !value.is_null());
        let value = value.map(|value| limit.check(value.as_u64().unwrap_or(0))).transpose();
        value.map_err(|expected| error(format!("{at}.{}", limit.name()), Fault::Type { expected }))
    });
    Ok([per_hour?, valid?])
}

#[allow(clippy::cast_sign_loss)] // the range is checked first
fn quota(element: &Map<String, Value>, at: &str) -> Result<Option<Quota>, FileError> {
    let bytes = match element.get(QUOTA) {
        None => return Ok(None),
        Some(Value::Null) => return Ok(Some(Quota::Unlimited)),
        Some(value) => value.as_f64().map(|mb| (mb * MB).round()),
    };
    match bytes {
        Some(bytes) if (0.0..9.2e18).contains(&bytes) => Ok(Some(Quota::Bytes(bytes as u64))),
        _ => Err(error(
            format!("{at}.quota_mb"),
            Fault::Type { expected: "a number of megabytes, 0 or more" },
        )),
    }
}

pub fn last_component(path: &str) -> Option<&str> {
    path.trim_end_matches(['/', '\\']).rsplit(['/', '\\']).next().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
