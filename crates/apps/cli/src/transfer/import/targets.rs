//! Decides which tenant gets each directory or archive, before anything is written.
//!
//! A name proves nothing, so an existing tenant is written to only if the operator names it, or if
//! it has the customer's key. A source without a key that Ranch accepts leaves an [`Origin`].

use std::collections::{HashMap, HashSet};
use std::path::Path;

use ranch_api::MB;
use ranch_api::keys::Keys;
use ranch_http_client::api::{self, PhextClient};
use ranch_http_client::{Call, ClientError, Http};
use ranch_proto::api_key::Secret;
use ranch_proto::ids::is_tenant_id;
use ranch_proto::phext::checksum_hex;
use ranch_proto::{backup, hex};
use ranch_terminal::notice;
use serde_json::{Value, json};

use super::ImportError;
use super::installation::TenantData;
use crate::process::platform::host_name;

/// Beginning of the label that stores an [`Origin`].
const ORIGIN_LABEL: &str = "import origin ";

/// What the ranch has for a tenant of the import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    New,
    /// A tenant of the same origin, or the one that the operator has named.
    Existing,
    /// A tenant that accepts no writes.
    Disabled,
    /// A tenant of unknown origin that needs no change.
    UpToDate,
}

/// Identifies a source without keys. The tenant stores it as the label of a key whose secret nobody
/// has, so that backups include it.
pub struct Origin(String);

impl Origin {
    fn of(facts: &str) -> Self {
        Self(format!("{ORIGIN_LABEL}{}", hex::encode(&backup::digest(facts.as_bytes())[..16])))
    }

    /// `None` without a time of creation, which tells the directory from a later one at its path.
    pub fn of_directory(dir: &Path, short_keys: &[Secret]) -> Option<Self> {
        let (path, created) = (dir.canonicalize().ok()?, dir.metadata().ok()?.created().ok()?);
        let created = created.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos();
        let mut keys: Vec<_> = short_keys.iter().map(Secret::expose).collect();
        keys.sort_unstable();
        Some(Self::of(&format!(
            "{}\n{}\n{created}\n{}",
            host_name(),
            path.display(),
            keys.join("\n")
        )))
    }

    pub fn of_archive(id: &str, created: &str) -> Self {
        Self::of(&format!("{id}\n{created}"))
    }

    pub async fn record(&self, http: &Http, id: &str) -> Result<(), ClientError> {
        let key = json!({"role": "metrics", "label": self.0});
        api::admin::add_key(http, Some(id), key).await.map(drop)
    }
}

/// Applies the arguments of `--into`.
pub fn rename(tenants: &mut [TenantData], arguments: &[String]) -> Result<(), ImportError> {
    let is_single = tenants.len() == 1;
    for argument in arguments {
        let error = |reason| ImportError::Into { argument: argument.clone(), reason };
        let (from, id) =
            argument.split_once('=').map_or((None, &**argument), |(from, id)| (Some(from), id));
        if !is_tenant_id(id) {
            return Err(error(
                "an id has 1 to 63 of a-z, 0-9, _ and -, and begins with a letter or digit",
            ));
        }
        let mut unnamed = tenants.iter_mut().filter(|it| it.renamed_from.is_none());
        let tenant = unnamed.find(|it| from.map_or(is_single, |from| it.id() == Some(from)));
        let Some(TenantData { new: Some(new), renamed_from, .. }) = tenant else {
            return Err(error(
                "write ID=TENANT once for a tenant that --dry-run lists. Notes and single files go \
                 to the tenant of --key",
            ));
        };
        *renamed_from = Some(std::mem::replace(&mut new.tenant_id, id.to_owned()));
    }
    Ok(())
}

/// Sets the target of each tenant, and drops the keys and origins that the ranch already has.
/// Returns the conflicts, each with its remedy.
pub async fn choose(
    http: &Http,
    tenants: &mut Vec<TenantData>,
) -> Result<Vec<String>, ClientError> {
    let list = api::admin::tenants(http).await?;
    let list = list["tenants"].as_array().into_iter().flatten();
    let known: HashMap<_, _> =
        list.filter_map(|it| Some((it["tenant_id"].as_str()?, it))).collect();
    join_labels(tenants, |id| known.contains_key(id));
    let (mut conflicts, mut ids) = (Vec::new(), HashSet::new());
    for tenant in tenants {
        let id = tenant.id().unwrap_or_default().to_owned();
        let from = tenant.renamed_from.clone().unwrap_or_else(|| id.clone());
        if !ids.insert(id.clone()) {
            conflicts.push(format!("two tenants would become {id}: give --into an unused id"));
        }
        match target(http, tenant, &id, known.get(&*id).copied()).await? {
            Ok(target) => tenant.target = target,
            Err(Conflict::Namesake) => conflicts.push(format!(
                "tenant {id} exists, and nothing shows that it is this customer's. Add `--into \
                 {from}=NEW` with an unused id or, for the same customer, `--into {from}={id}`"
            )),
            Err(Conflict::KeyOf(holder)) => conflicts.push(format!(
                "a key of {from} belongs to tenant {holder}. For the same customer, add `--into \
                 {from}={holder}`; otherwise, {from} can read that tenant: revoke the key there, \
                 and give {from} another key"
            )),
        }
    }
    Ok(conflicts)
}

/// Makes one tenant of SQ's entries that have different names and one directory. Those that exist
/// as separate tenants stay separate.
fn join_labels(tenants: &mut Vec<TenantData>, exists: impl Fn(&str) -> bool) {
    let is_settled = |it: &TenantData| it.renamed_from.is_some() || it.id().is_some_and(&exists);
    let mut all = std::mem::take(tenants);
    all.sort_by_key(|it| !is_settled(it));
    let mut positions = HashMap::new();
    for tenant in all {
        let customer = tenant.customer.clone().map(|dir| (dir, tenant.enabled));
        let first = customer.map(|customer| *positions.entry(customer).or_insert(tenants.len()));
        match first.and_then(|first| tenants.get_mut(first)) {
            Some(first) if !is_settled(&tenant) || first.id() == tenant.id() => {
                first.keys.extend(tenant.keys);
            }
            _ => tenants.push(tenant),
        }
    }
}

enum Conflict {
    /// The id belongs to a tenant of unknown origin.
    Namesake,
    /// A key belongs to this other tenant.
    KeyOf(String),
}

async fn target(
    http: &Http,
    tenant: &mut TenantData,
    id: &str,
    existing: Option<&Value>,
) -> Result<Result<Target, Conflict>, ClientError> {
    let (mut is_own, mut is_key_disabled, mut missing) = (false, false, Vec::new());
    for key in &tenant.keys {
        let Ok(customer) = http.with_key(key) else { continue };
        match api::identity(&customer).await {
            Ok(owner) if owner.tenant_id == id => is_own = true,
            Ok(owner) => return Ok(Err(Conflict::KeyOf(owner.tenant_id))),
            // The ranch does not say which tenant this is, but none is written to.
            Err(error) if error.has_code("tenant-disabled") => is_key_disabled = true,
            Err(ClientError::Refused { status, .. }) if matches!(status.as_u16(), 401 | 403) => {
                missing.push(key.clone());
            }
            Err(error) => return Err(error),
        }
    }
    if is_key_disabled {
        return Ok(Ok(Target::Disabled));
    }
    let Some(existing) = existing else { return Ok(Ok(Target::New)) };
    let is_keyless = !is_own && tenant.usable_keys().next().is_none();
    let mut is_of_other_import = false;
    if is_keyless {
        let call = Call::get(api::admin::keys_path(Some(id)), format!("checking tenant {id}"));
        let keys = http.ask_json::<Keys>(&call).await?.keys.into_iter();
        let labels: Vec<_> =
            keys.filter(|key| key.parent.is_none()).filter_map(|key| key.label).collect();
        let itself = Origin::of_archive(id, existing["created"].as_str().unwrap_or_default());
        is_own =
            tenant.origin.as_ref().is_some_and(|it| it.0 == itself.0 || labels.contains(&it.0));
        is_of_other_import =
            tenant.origin.is_some() && labels.iter().any(|it| it.starts_with(ORIGIN_LABEL));
    }
    let is_active = existing["status"] == "active";
    if is_own || tenant.renamed_from.is_some() {
        let quota_mb = tenant.new.as_ref().and_then(|new| new.quota_mb);
        if let Some(mb) = quota_mb
            .filter(|mb| existing["quota_mb"].as_f64().is_none_or(|it| (it - mb).abs() * MB >= 1.0))
        {
            notice(&format!(
                "tenant {id} keeps its quota; `ranch tenant quota {id} {mb}` sets the imported one"
            ));
        }
        tenant.keys = missing;
        tenant.origin.take_if(|_| is_own);
        return Ok(Ok(if is_active { Target::Existing } else { Target::Disabled }));
    }
    // Releases up to 0.8.0 recorded no origin. A repeated import is safe if it writes nothing.
    Ok(if !is_keyless || is_of_other_import {
        Err(Conflict::Namesake)
    } else if !is_active {
        Ok(Target::Disabled)
    } else if tenant.enabled && has_all_phexts(http, tenant, id).await? {
        Ok(Target::UpToDate)
    } else {
        Err(Conflict::Namesake)
    })
}

async fn has_all_phexts(http: &Http, tenant: &TenantData, id: &str) -> Result<bool, ClientError> {
    for (source, totals) in &tenant.files {
        let (http, tenant) = (http.clone(), Some(id.to_owned()));
        let found = PhextClient { http, phext: source.phext.clone(), tenant }.checksum().await?;
        if found.is_none() || found != totals.checksum.map(checksum_hex) {
            return Ok(false);
        }
    }
    Ok(true)
}
