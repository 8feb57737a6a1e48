//! Applies a login command to the stored contexts, after their cluster has moved or was restored.
//!
//! A stored key goes to the command's CA only if the context's own CA vouches for it, if the
//! cluster proves that it already has the key, or if the user names the context.

use ranch_api::logins::{self, KeyProof};
use ranch_connection::access;
use ranch_connection::address::Addresses;
use ranch_connection::contexts::{Context, Contexts};
use ranch_connection::pinned::ca_id;
use ranch_http_client::{Call, ClientError, Http, api};
use ranch_proto::api_key::Secret;
use ranch_terminal::notice;

use super::{CHECK_TIMEOUT, catch_up, explain, is_rejection, store, trust};
use crate::account::whoami::tenant_of_key;
use crate::error::CliError;

/// A login command with `--ca-id`.
pub struct Command<'a> {
    pub urls: &'a Addresses,
    pub ca: &'a str,
    pub name: Option<&'a str>,
    /// A client for these addresses and this CA, without a key.
    pub http: &'a Http,
}

impl Command<'_> {
    /// Updates the contexts of this cluster, or only those with `key`. Returns whether there are
    /// any.
    pub async fn apply(&self, before: &Contexts, key: Option<&Secret>) -> Result<bool, CliError> {
        let mut moved = Vec::new();
        for (name, old) in &before.by_name {
            let is_meant = self.name.map_or(old.is_pinned(), |named| named == name);
            if !is_meant || key.is_some_and(|key| *key != old.key()) {
                continue;
            }
            match Box::pin(self.moved(name, old, key.is_some())).await {
                Ok(new) => moved.extend(new.map(|new| (name, new))),
                Err(error) if is_rejection(error.last()) => {
                    notice(&format!("this ranch rejects the key of the context {name}"));
                }
                Err(error) => return Err(explain(error)),
            }
        }
        moved.sort_by_key(|(name, it)| (Some(*name) != before.current.as_ref(), it.is_admin));
        let Some((current, context)) = moved.first() else { return Ok(false) };
        Contexts::change(|contexts| {
            for (name, new) in &moved {
                let stored = contexts.by_name.get_mut(*name);
                if let Some(stored) = stored.filter(|stored| stored.key() == new.key()) {
                    stored.clone_from(new);
                }
            }
            contexts.current = Some((*current).clone());
            Ok(())
        })
        .await?;
        store::report(current, context, "replaced")?;
        for (name, _) in &moved[1..] {
            notice(&format!("also updated the context {name}"));
        }
        access::warn_if_overridden(current, context.is_admin);
        Ok(true)
    }

    /// A context at the command's addresses; `None` if it belongs elsewhere.
    async fn moved(
        &self,
        name: &str,
        old: &Context,
        is_key_typed: bool,
    ) -> Result<Option<Context>, ClientError> {
        let (list, id) = (self.urls.to_string(), ca_id(Some(self.ca)));
        let vouched_for = if ca_id(old.ca.as_deref()) == id {
            id.clone()
        } else {
            let answer = keyless(&list, old)?.ask_json::<KeyProof>(&api::prove_key("", "")).await;
            answer.ok().filter(|_| old.is_pinned()).map(|answer| answer.ca_id)
        };
        let is_same = vouched_for.is_some();
        if self.name.is_none() && !(is_same && old.urls.overlaps(&list)) {
            if !(is_same || is_key_typed || self.has_key_of(old).await?) {
                return Ok(None);
            }
            // Otherwise, a trial restore would capture the synced folders.
            let serving = Call::get("/health/serving", "checking the stored addresses");
            if keyless(&old.urls.to_string(), old)?.ask_bytes(&serving).await.is_ok() {
                let urls = &old.urls;
                notice(&format!("the context {name} stays, because {urls} is serving"));
                return Ok(None);
            }
        }
        let mut new = old.clone();
        (new.urls, new.listed_urls) = (self.urls.clone(), Vec::new());
        // An old command must not bring back a replaced CA.
        if !is_same || vouched_for == id {
            new.ca = Some(self.ca.to_owned());
        }
        let http = keyless(&list, &new)?.with_patience(super::PATIENCE).with_key(&new.key())?;
        let identity = tenant_of_key(&http).await?;
        if !is_same {
            new.restored_instance = identity.map(|identity| identity.instance);
        }
        catch_up(&mut new).await;
        Ok(Some(new))
    }

    async fn has_key_of(&self, context: &Context) -> Result<bool, ClientError> {
        let Some(secret) = &context.proof_secret else { return Ok(false) };
        let tenant = context.tenant.as_deref().unwrap_or_default();
        let expected = ca_id(Some(self.ca)).map(|id| logins::proof(secret, &id));
        match self.http.ask_json::<KeyProof>(&api::prove_key(tenant, &logins::hint(secret))).await {
            Err(error) if error.is_transient() => Err(error),
            answer => Ok(answer.is_ok_and(|answer| Some(answer.proof) == expected)),
        }
    }
}

/// A client that verifies these addresses by a context's CA.
fn keyless(urls: &str, context: &Context) -> Result<Http, ClientError> {
    let http = Http::for_routers(urls, &trust(context.ca.as_deref()), None)?;
    Ok(http.with_idle_timeout(CHECK_TIMEOUT))
}
