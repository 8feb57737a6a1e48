//! Writes changes made through the API into a tenants file, and preserves its shape, its order and
//! unknown fields. No I/O. The file's edits must already have taken effect, so that every remaining
//! difference from the directory comes from the API.

use std::collections::{HashMap, HashSet};

use ranch_api::MB;
use ranch_api::tenants_file::shapes::{
    ACCESS, CONFIRMATION, HOME_ZONE, KEYS, confirmation, file_key, last_component, list_id, sq_id,
};
use ranch_api::tenants_file::{FileKey, RejectedEntry, hash_text};
use ranch_proto::Directory;
use ranch_proto::api_key::KeyHash;
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::{Role, TenantRecord};
use ranch_proto::versions::Feature;
use serde_json::{Map, Value, json};

use super::edits::is_newly_restored;
use crate::tenant_records::data_dir;

/// Generations of the tenants when a file and the directory last agreed.
pub(super) type Generations = HashMap<String, u64>;

/// Updates a parsed file to agree with the directory, except for its rejected entries. Returns
/// whether anything differed.
pub(super) fn render(
    file: &mut Value,
    directory: &Directory,
    before: &Generations,
    rejected: &[RejectedEntry],
) -> bool {
    let rejected: HashSet<_> = rejected.iter().map(|entry| entry.id.clone()).collect();
    let listed = rejected.clone();
    let mut render = Render { directory, before, rejected, listed, changed: false };
    match file {
        Value::Array(list) => render.update_list(list, true),
        Value::Object(object) => {
            // The confirmation applies to one change, which has now been made.
            render.changed |= object.shift_remove(CONFIRMATION).is_some();
            match object.get_mut("tenants") {
                Some(Value::Array(list)) => {
                    let is_router_list = !list.is_empty() && list.iter().all(is_of_router);
                    render.update_list(list, is_router_list);
                }
                Some(Value::Object(by_key)) => render.update_by_key(by_key),
                _ => {}
            }
        }
        _ => {}
    }
    render.changed
}

fn is_of_router(element: &Value) -> bool {
    element.get("token").is_some() && element.get("api_key").is_none()
}

struct Render<'a> {
    directory: &'a Directory,
    before: &'a Generations,
    rejected: HashSet<String>,
    /// Ids of the tenants in the file.
    listed: HashSet<String>,
    changed: bool,
}

impl<'a> Render<'a> {
    fn update_list(&mut self, list: &mut Vec<Value>, is_router_list: bool) {
        let length = list.len();
        list.retain_mut(|element| match element {
            Value::Object(element) if confirmation(element).is_some() => false,
            Value::Object(element) => {
                let id = list_id(element).unwrap_or_default().to_owned();
                if self.rejected.contains(&id) {
                    return true;
                }
                self.must_keep(&id, || keys_of(element)) && {
                    self.update_element(element, &id);
                    true
                }
            }
            _ => true,
        });
        self.changed |= list.len() != length;
        for tenant in self.missing() {
            let hash = self.valid_keys(&tenant.id).first().map(hash_text);
            let mut element = if is_router_list {
                json!({"token": hash, "data_dir": data_dir(tenant)})
            } else {
                json!({"id": tenant.id, "api_key_hash": hash})
            };
            add_settings(&mut element, tenant);
            list.push(element);
            self.changed = true;
        }
    }

    fn update_by_key(&mut self, by_key: &mut Map<String, Value>) {
        let old = std::mem::take(by_key);
        for (key, mut value) in old {
            let Value::Object(element) = &mut value else {
                by_key.insert(key, value);
                continue;
            };
            let directory = text(element, "data_dir").and_then(last_component);
            let id = sq_id(text(element, "name"), directory).unwrap_or_default().to_owned();
            if self.rejected.contains(&id) {
                by_key.insert(key, value);
                continue;
            }
            let current = file_key(&key, "").ok();
            if !self.must_keep(&id, || current.clone().into_iter().collect()) {
                self.changed = true;
                continue;
            }
            self.update_settings(element, &id);
            match current
                .filter(|current| self.is_invalid(current, &id))
                .and(unused_key(self.substitutes(&id), by_key))
            {
                Some(hash) => {
                    by_key.insert(hash, value);
                    self.changed = true;
                }
                None => {
                    by_key.insert(key, value);
                }
            }
        }
        for tenant in self.missing() {
            // A tenant without a key cannot be represented in this shape.
            let Some(hash) = unused_key(self.valid_keys(&tenant.id), by_key) else { continue };
            let mut element = json!({"name": tenant.id, "data_dir": data_dir(tenant)});
            add_settings(&mut element, tenant);
            by_key.insert(hash, element);
            self.changed = true;
        }
    }

    /// Whether an entry stays. It is removed if its tenant was purged. An entry whose tenant never
    /// existed in this cluster stays, because the operator may still want it.
    fn must_keep(&mut self, id: &str, keys: impl Fn() -> Vec<FileKey>) -> bool {
        let known = self.directory.tenants.get(id).filter(|known| !known.purging);
        let generation = known.map(|known| known.generation);
        let before = self.before.get(id).copied();
        let was_known =
            before.is_some() || keys().iter().any(|key| matches!(key, FileKey::Plain(_)));
        let stays = match (generation, before) {
            (Some(generation), Some(before)) => generation == before,
            (Some(_), None) => true,
            (None, _) => !was_known,
        };
        if stays {
            self.listed.insert(id.to_owned());
        }
        stays
    }

    fn update_element(&mut self, element: &mut Map<String, Value>, id: &str) {
        self.update_settings(element, id);
        let keys = keys_of(element);
        if keys.is_empty() || !keys.iter().all(|key| self.is_invalid(key, id)) {
            return;
        }
        if !self.directory.tenants.contains_key(id) {
            return;
        }
        // None of its keys is valid any more.
        let hash = self.substitutes(id).first().map(hash_text);
        let name = if element.contains_key("token") { "token" } else { "api_key_hash" };
        for name in KEYS {
            element.shift_remove(name);
        }
        element.insert(name.to_owned(), json!(hash));
        self.changed = true;
    }

    /// Updates the settings of an entry. A field that is absent stays absent, unless the entry
    /// would then give a disabled tenant access to a cluster that is set up from this file.
    fn update_settings(&mut self, element: &mut Map<String, Value>, id: &str) {
        let known = self.directory.tenants.get(id).filter(|it| !is_newly_restored(it));
        let Some(known) = known else { return };
        if let Some(current) = element.get_mut("quota_mb") {
            #[allow(clippy::cast_sign_loss)] // it was read as a quota before
            let bytes = current.as_f64().map(|mb| (mb * MB).round() as u64);
            if bytes != known.quota_bytes {
                *current = known.quota_bytes.map_or(Value::Null, mb);
                self.changed = true;
            }
        }
        if text(element, HOME_ZONE).is_some_and(|zone| zone != known.home_zone) {
            if known.home_zone.is_empty() {
                element.shift_remove(HOME_ZONE);
            } else {
                element.insert(HOME_ZONE.to_owned(), json!(known.home_zone));
            }
            self.changed = true;
        }
        for limit in KeyLimit::ALL.into_iter().filter(|_| self.directory.allows(Feature::KeyLimits))
        {
            if let Some(current) = element.get_mut(limit.name())
                && current.as_u64().is_some_and(|it| it != u64::from(limit.of(known)))
            {
                *current = json!(limit.of(known));
                self.changed = true;
            }
        }
        let has_access_field =
            ACCESS.iter().any(|it| element.get(*it).is_some_and(Value::is_boolean));
        if !has_access_field && !known.enabled && !known.is_restoring() {
            element.insert(ACCESS[0].to_owned(), Value::Bool(false));
            self.changed = true;
        }
        for name in ACCESS {
            if let Some(current) = element.get_mut(name)
                && current.as_bool().is_some_and(|current| current != known.enabled)
            {
                *current = Value::Bool(known.enabled);
                self.changed = true;
            }
        }
    }

    /// Enabled tenants that the file does not contain.
    fn missing(&self) -> Vec<&'a TenantRecord> {
        let tenants = self.directory.tenants.values();
        let missing = tenants.filter(|tenant| {
            tenant.enabled && !tenant.purging && !self.listed.contains(&tenant.id)
        });
        missing.collect()
    }

    fn is_invalid(&self, key: &FileKey, id: &str) -> bool {
        let Some(hash) = key.hash(self.directory) else { return false };
        let known = self.directory.key_by_hash(&hash);
        known.is_none_or(|known| known.revoked || known.tenant != id)
            && self.directory.tenants.get(id).is_none_or(|it| !is_newly_restored(it))
    }

    /// Hashes of a tenant's valid keys: first those that may write, then those from a file, then
    /// the oldest.
    fn valid_keys(&self, id: &str) -> Vec<KeyHash> {
        // A key in the file can read and write, so metrics keys and scoped keys must not be written
        // to it. Child keys belong to their parents.
        let keys = self.directory.keys_of(id);
        let keys = keys.filter(|key| key.role() != Role::Metrics && !key.is_scoped());
        let mut keys: Vec<_> = keys.filter(|key| key.parent.is_none()).collect();
        keys.sort_unstable_by_key(|key| {
            let rank = (key.role() != Role::ReadWrite, key.expires_ms.is_some(), !key.from_file);
            (rank, key.created_ms, &key.key_id)
        });
        keys.iter().filter_map(|key| KeyHash::from_slice(&key.hash)).collect()
    }

    /// The keys that may replace an entry's revoked key, such as its successor. Any other key
    /// may have its own holder, and the next edit of the entry would end it.
    fn substitutes(&self, id: &str) -> Vec<KeyHash> {
        let mut keys = self.valid_keys(id);
        keys.retain(|hash| self.directory.key_by_hash(hash).is_some_and(|key| key.from_file));
        keys
    }
}

/// The first of these keys that the file does not contain yet.
fn unused_key(keys: Vec<KeyHash>, by_key: &Map<String, Value>) -> Option<String> {
    keys.into_iter().map(|hash| hash_text(&hash)).find(|hash| !by_key.contains_key(hash))
}

/// Adds the settings that a tenant has to its new entry.
fn add_settings(element: &mut Value, tenant: &TenantRecord) {
    if let Some(bytes) = tenant.quota_bytes {
        element["quota_mb"] = mb(bytes);
    }
    if !tenant.home_zone.is_empty() {
        element[HOME_ZONE] = json!(tenant.home_zone);
    }
    for limit in KeyLimit::ALL.into_iter().filter(|it| it.of(tenant) != it.default()) {
        element[limit.name()] = json!(limit.of(tenant));
    }
}

fn text<'a>(element: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    element.get(name).and_then(Value::as_str)
}

fn keys_of(element: &Map<String, Value>) -> Vec<FileKey> {
    let keys = KEYS.iter().filter_map(|name| text(element, name));
    keys.filter_map(|key| file_key(key, "").ok()).collect()
}

/// Whole megabytes as an integer.
#[allow(clippy::cast_precision_loss)]
fn mb(bytes: u64) -> Value {
    if bytes.is_multiple_of(1 << 20) { json!(bytes >> 20) } else { json!(bytes as f64 / MB) }
}

#[cfg(test)]
mod tests;
