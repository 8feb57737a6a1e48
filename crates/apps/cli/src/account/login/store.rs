//! Names and stores the context of a login.
//!
//! A context may hold the only copy of a key. So a different key is overwritten only after its own
//! ranch has rejected it, and never because that ranch cannot be reached.

use ranch_connection::address::Address;
use ranch_connection::contexts::{Context, Contexts};
use ranch_connection::{access, contexts};
use ranch_proto::api_key::Secret;
use ranch_terminal::notice;
use serde_json::json;

use super::{identify, is_rejection};
use crate::error::CliError;
use crate::output;

/// Stores a context as the current one, and reports it.
pub async fn store(chosen_name: Option<String>, context: Context) -> Result<(), CliError> {
    let (before, is_chosen) = (Contexts::load()?, chosen_name.is_some());
    let mut name = chosen_name.unwrap_or_else(|| default_name(&before, &context));
    let rejected = match before.by_name.get(&name) {
        Some(old) if old.key() != context.key() => rejected_key(old).await,
        _ => None,
    };
    let stored = context.clone();
    let mut about_old_key = None;
    let replaced = Contexts::change(|contexts| {
        // Another login may have changed the file since the check.
        let old_key = contexts.by_name.get(&name).map(Context::key);
        let must_keep = old_key.is_some_and(|key| key != context.key() && Some(key) != rejected);
        if must_keep && !is_chosen {
            about_old_key = Some(format!(
                "the context {name} keeps its different key, which its synced folders still use: \
                 `ranch context use {name}` switches back to it"
            ));
            name = free_name(contexts, &name, &context);
        }
        contexts.current = Some(name.clone());
        let Some(old) = contexts.by_name.insert(name.clone(), context) else { return Ok(false) };
        if must_keep && is_chosen {
            let kept = free_name(contexts, &format!("{name}-old"), &old);
            about_old_key = Some(format!("the previous key is kept in the context {kept}"));
            contexts.by_name.insert(kept, old);
        }
        Ok(true)
    })
    .await?;
    report(&name, &stored, if replaced { "replaced" } else { "stored" })?;
    if let Some(message) = about_old_key {
        notice(&message);
    }
    access::warn_if_overridden(&name, stored.is_admin);
    Ok(())
}

pub fn report(name: &str, context: &Context, verb: &str) -> Result<(), CliError> {
    let (url, Context { tenant, is_admin, .. }) = (context.urls.to_string(), context);
    let owner = tenant.as_ref().map_or("administrator".to_owned(), |id| format!("tenant {id}"));
    output::summary(
        &json!({"context": name, "url": url, "tenant_id": tenant, "admin": is_admin}),
        &format!("logged in to {url} as {owner}; {verb} the context {name}"),
    )
}

async fn rejected_key(context: &Context) -> Option<Secret> {
    let answer = identify(context, &context.urls.to_string()).await;
    answer.is_err_and(|error| is_rejection(&error)).then(|| context.key())
}

/// `TENANT@HOST`. Synced folders refer to a context by name, so it keeps its name when addresses
/// are added, removed or reordered.
fn default_name(contexts: &Contexts, new: &Context) -> String {
    let name_at = |url: &Address| {
        let owner = new.tenant.as_deref().unwrap_or("admin");
        let mut name = format!("{owner}@{}", url.without_scheme());
        name.retain(contexts::is_allowed_in_name);
        name
    };
    let mut same_key = contexts.at(&new.urls.to_string(), None);
    same_key.retain(|(_, old)| {
        old.key() == new.key() && !(old.urls.others.is_empty() && new.urls.others.is_empty())
    });
    let existing = new.urls.iter().map(name_at).find(|name| contexts.by_name.contains_key(name));
    let kept = same_key.first().map(|&(name, _)| name.clone());
    kept.or(existing).unwrap_or_else(|| name_at(&new.urls.first))
}

/// The first of `NAME`, `NAME-2`, `NAME-3`, … that is unused, or already has this context's key.
fn free_name(contexts: &Contexts, stem: &str, context: &Context) -> String {
    let (mut name, mut number) = (stem.to_owned(), 1);
    while contexts.by_name.get(&name).is_some_and(|taken| taken.key() != context.key()) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    name
}
