//! Authors of changes. The history records key ids, and people know keys by their labels.

use std::collections::BTreeSet;

use ranch_api::identity::Author;
use ranch_api::ranges::Obstacle;
use ranch_proto::Directory;
use ranch_proto::schema::{self, Difference, KeyRecord};

use crate::describe::{Parameter, STRING, query};
use crate::forwarding::forward::AGENT;
use crate::forwarding::{ApiError, Call, Caller};

pub const BY: Parameter = query(
    "by",
    STRING,
    "Only the changes of the key with this id or label, and of its descendants.",
);

/// The label under which the changes of all admin keys appear.
const OPERATOR: &str = "operator";

/// Whether a label is one of these names, apart from case, punctuation and an article.
pub fn passes_for(label: &str, names: &[&str]) -> bool {
    let letters = label.chars().filter(|it| it.is_alphanumeric());
    let letters: String = letters.flat_map(char::to_lowercase).collect();
    names.contains(&letters.strip_prefix("the").unwrap_or(&letters))
}

/// Whether Ranch itself names authors like this. No tenant's key gets such a label.
pub fn is_reserved(label: &str) -> bool {
    passes_for(label, &["you", OPERATOR])
}

/// A key that has got a reserved label from an earlier release appears with its id alone.
fn shown_label(key: &KeyRecord) -> Option<String> {
    (!key.label.is_empty() && !is_reserved(&key.label)).then(|| key.label.clone())
}

/// The label of one of the tenant's keys or of an admin key, even a revoked one.
pub fn label(call: &Call<'_>, caller: &Caller, key_id: &str) -> Option<String> {
    if is_agent_id(key_id) {
        return Some(AGENT.to_owned());
    }
    let directory = call.app.directory().read();
    let own = directory.all_keys_of(&caller.tenant).find(|key| key.key_id == key_id);
    if let Some(key) = own {
        return shown_label(key);
    }
    let is_admin = directory.all_keys_of("").any(|key| key.key_id == key_id);
    is_admin.then(|| OPERATOR.to_owned())
}

/// The keys that the caller may see. A key with a scope sees only itself and its descendants.
pub fn list(call: &Call<'_>, caller: &Caller) -> Vec<Author> {
    let directory = call.app.directory().read();
    let is_visible = |key: &&KeyRecord| {
        let mut lineage = directory.ancestors(key).chain([*key]);
        caller.shard.scoped_key().is_none_or(|own| lineage.any(|it| it.hash == own.0[..]))
    };
    let described =
        |key: &KeyRecord| Author { key_id: key.key_id.clone(), key_label: shown_label(key) };
    keys_of(&directory, &caller.tenant).filter(is_visible).map(described).collect()
}

/// The key with this id, or else all keys with this label, and their descendants. Only changes from
/// before cluster version 9 need the latter. The result is never empty.
pub fn key_ids(call: &Call<'_>, caller: &Caller, by: &str) -> Result<Vec<String>, ApiError> {
    let directory = call.app.directory().read();
    let is_id = is_key_id(&directory, &caller.tenant, by);
    let is_named = |key: &KeyRecord| by == if is_id { &key.key_id } else { &key.label };
    let keys = keys_of(&directory, &caller.tenant);
    let keys = keys.filter(|key| is_named(key) || directory.ancestors(key).any(is_named));
    let ids =
        keys.map(|key| key.key_id.clone()).chain((is_id || by == AGENT).then(|| by.to_owned()));
    let mut ids: BTreeSet<_> = ids.collect();
    if ids.is_empty() && by == OPERATOR {
        ids.extend(directory.all_keys_of("").map(|key| key.key_id.clone()));
    }
    if by.is_empty() || ids.is_empty() {
        let expected = "the id or label of a key, as `ranch history PATH --long` shows them";
        return Err(ApiError::BadParameter { field: "by", expected });
    }
    Ok(ids.into_iter().collect())
}

/// A tenant's keys, without the revoked ones of an earlier tenant with its id.
fn keys_of<'a>(directory: &'a Directory, tenant: &str) -> impl Iterator<Item = &'a KeyRecord> {
    // A tenant that was restored under another id is younger than its keys.
    let created_ms = directory.tenants.get(tenant).map_or(0, |tenant| tenant.created_ms);
    let since_ms = directory.keys_of(tenant).map(|key| key.created_ms).fold(created_ms, u64::min);
    directory.all_keys_of(tenant).filter(move |key| key.created_ms >= since_ms)
}

/// Whether `by` takes a text for a key id instead of a label.
pub fn is_key_id(directory: &Directory, tenant: &str, text: &str) -> bool {
    // The history outlasts the records of some keys, such as ended OAuth grants.
    let digits = text.strip_prefix("k-").filter(|digits| digits.len() == 8);
    let mut keys = keys_of(directory, tenant).chain(directory.all_keys_of(""));
    digits.is_some_and(|digits| digits.bytes().all(|it| it.is_ascii_hexdigit()))
        || keys.any(|key| key.key_id == text)
        || is_agent_id(text)
}

fn is_agent_id(text: &str) -> bool {
    let login = text.strip_suffix(AGENT).and_then(|rest| rest.strip_suffix('.'));
    login.is_some_and(|id| id.is_empty() || id.starts_with("k-"))
}

pub fn obstacle(scroll: &Difference) -> Option<Obstacle> {
    match scroll.obstacle() {
        schema::Obstacle::Unspecified => None,
        schema::Obstacle::ChangedLater => Some(Obstacle::ChangedLater),
        schema::Obstacle::ChangedBetween => Some(Obstacle::ChangedBetween),
        schema::Obstacle::MovedHere => Some(Obstacle::MovedHere),
    }
}
