//! The operator's tenants: their scrolls and keys, and how they are compared with the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::Method;
use ranch_chaos::Client;
use ranch_chaos::client::escape;
use ranch_chaos::wait::until;
use serde_json::{Value, json};

use super::{Operator, TENANTS_MAX};
use crate::run::admin::{self, KEY, get_json, insist, items, text};
use crate::run::failure::{Failure, ensure};
use crate::run::plan::{chance, pick};

pub(super) const PHEXT: &str = "ledger";
const PATHS: [&str; 5] = ["a", "a.md", "b/a", "b/c", "1.2.3/b/c"];
/// Maximum time until a router that has just reached the cluster rejects a key.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The contents by phext and address, without scrolls that expire. Bytes of files are escaped.
pub(super) type Scrolls = BTreeMap<(String, String), String>;

#[derive(Clone, Debug, Default)]
pub(super) struct Tenant {
    /// Distinguishes tenants that have the same id, one after the other.
    pub(super) owner: u64,
    pub(super) scrolls: Scrolls,
    pub(super) keys: Vec<String>,
    /// The secrets that its scrolls or its history may have.
    pub(super) secrets: BTreeSet<String>,
    /// Another client has written it, and it may have no room in its quota.
    pub(super) is_adopted: bool,
}

impl Operator<'_> {
    pub(super) async fn add_tenant(&mut self) -> Result<(), Failure> {
        let mut ids = (0..=TENANTS_MAX).map(|number| format!("own-{number}"));
        let id = ids.find(|id| !self.tenants.contains_key(id)).unwrap_or_default();
        let body = json!({ "tenant_id": id }).to_string();
        insist(KEY, Method::POST, "admin/tenants/add", &body, &[201, 409]).await?;
        let tenant = Tenant { owner: self.rng.u64(..), ..Tenant::default() };
        self.enter(&id, tenant).await?;
        self.write(&id).await.map(drop)
    }

    /// Enters a new or restored tenant into the ledger, gives it a further key, and checks it.
    pub(super) async fn enter(&mut self, id: &str, mut tenant: Tenant) -> Result<(), Failure> {
        tenant.keys.retain(|key| !self.revoked_keys.contains(key));
        tenant.keys.push(self.add_key(id).await?);
        self.tenants.insert(id.to_owned(), tenant);
        self.check(id).await
    }

    /// Enters the tenants of the other clients into the ledger, as they are now.
    pub(super) async fn adopt_tenants(&mut self) -> Result<(), Failure> {
        for tenant in items(&get_json(KEY, "admin/tenants").await?["tenants"]) {
            let id = text(&tenant["tenant_id"]);
            if !self.tenants.contains_key(id) {
                let (owner, keys) = (self.rng.u64(..), vec![self.add_key(id).await?]);
                let (scrolls, secrets) = (read_scrolls(&keys[0]).await?, BTreeSet::new());
                let tenant = Tenant { owner, scrolls, keys, secrets, is_adopted: true };
                self.tenants.insert(id.to_owned(), tenant);
            }
        }
        Ok(())
    }

    /// The key is also its label.
    async fn add_key(&mut self, id: &str) -> Result<String, Failure> {
        let key = self.random_word();
        let body = json!({ "role": "rw", "key": key, "label": key }).to_string();
        insist(KEY, Method::POST, &format!("admin/tenants/{id}/keys"), &body, &[201, 409]).await?;
        self.keys.insert(key.clone());
        Ok(key)
    }

    /// Replaces the oldest key.
    pub(super) async fn revoke_key(&mut self, id: &str) -> Result<(), Failure> {
        let mut tenant = self.tenants[id].clone();
        let (old, path) = (tenant.keys[0].clone(), format!("admin/tenants/{id}/keys"));
        let listed = get_json(KEY, &path).await?;
        let record = items(&listed["keys"]).iter().find(|key| key["label"] == old);
        ensure(record.is_some(), || format!("tenant {id} has lost the key {old}: {listed}"))?;
        let path = format!("{path}/{}", record.map_or("", |key| text(&key["key_id"])));
        insist(KEY, Method::DELETE, &path, "", &[200, 204, 404]).await?;
        tenant.keys.remove(0);
        self.revoked_keys.insert(old);
        self.enter(id, tenant).await
    }

    /// Returns false if the zone has lost its node.
    pub(super) async fn set_home_zone(&mut self, id: &str) -> Result<bool, Failure> {
        let zones: Vec<_> = self.plan.config.nodes.iter().map(|it| it.zone.as_str()).collect();
        let zone = chance(&mut self.rng, 80).then(|| pick(&mut self.rng, &zones));
        let (path, body) = (format!("admin/tenants/{id}"), json!({ "home_zone": zone }));
        let response = insist(KEY, Method::PATCH, &path, &body.to_string(), &[200, 400]).await?;
        Ok(response.status == 200)
    }

    pub(super) async fn purge(&mut self, id: &str) -> Result<(), Failure> {
        let path = format!("admin/tenants/{id}?purge=true");
        insist(KEY, Method::DELETE, &path, "", &[200, 404]).await?;
        self.tenants.remove(id);
        Ok(())
    }

    /// Writes or deletes one scroll. Returns false for an adopted tenant.
    pub(super) async fn write(&mut self, id: &str) -> Result<bool, Failure> {
        if self.tenants[id].is_adopted {
            return Ok(false);
        }
        let (path, secret) = (pick(&mut self.rng, &PATHS), self.random_word());
        let written = chance(&mut self.rng, 75).then(|| self.text_with(&secret));
        self.set(id, path, written).await?;
        self.tenants.entry(id.to_owned()).or_default().secrets.insert(secret.clone());
        self.secrets.insert(secret);
        Ok(true)
    }

    /// Writes a secret, deletes it, and erases it from the history.
    pub(super) async fn erase_history(&mut self, id: &str) -> Result<bool, Failure> {
        if self.tenants[id].is_adopted {
            return Ok(false);
        }
        let secret = self.random_word();
        let text = self.text_with(&secret);
        self.set(id, "password", Some(text)).await?;
        self.set(id, "password", None).await?;
        let path = format!("history/password?p={PHEXT}");
        insist(&self.tenants[id].keys[0], Method::DELETE, &path, "", &[200]).await?;
        self.secrets.insert(secret);
        Ok(true)
    }

    /// A text over 4 KiB is stored in parts.
    fn text_with(&mut self, secret: &str) -> String {
        secret.to_owned() + &".".repeat(pick(&mut self.rng, &[0, 0, 5_000]))
    }

    /// Returns the revision of the change.
    pub(super) async fn set(
        &mut self,
        id: &str,
        path: &str,
        written: Option<String>,
    ) -> Result<u64, Failure> {
        let tenant = self.tenants.entry(id.to_owned()).or_default();
        let place = (PHEXT.to_owned(), path.to_owned());
        let (method, verb) =
            if written.is_some() { (Method::PUT, "write") } else { (Method::DELETE, "delete") };
        let (target, body) = (format!("{verb}/{path}?p={PHEXT}"), written.as_deref().unwrap_or(""));
        let response = insist(&tenant.keys[0], method, &target, body, &[200]).await?;
        tenant.scrolls.remove(&place);
        tenant.scrolls.extend(written.map(|text| (place, text)));
        Ok(response.revision().unwrap_or(0))
    }

    /// Checks that each key of a tenant leads to the scrolls of the ledger.
    pub(super) async fn check(&self, id: &str) -> Result<(), Failure> {
        let Tenant { scrolls, keys, .. } = &self.tenants[id];
        for key in keys {
            let found = read_scrolls(key).await?;
            let differs = |place: &&(String, String)| scrolls.get(place) != found.get(place);
            if let Some(place) = scrolls.keys().chain(found.keys()).find(differs) {
                let [expected, found] =
                    [scrolls, &found].map(|it| it.get(place).map_or("", |it| it));
                let problem =
                    format!("R1: {id} has {found:.40?} at {place:?}, not {expected:.40?}");
                return ensure(false, || problem);
            }
        }
        Ok(())
    }

    /// Checks all tenants, that there is no other, and that every router rejects all other keys.
    pub(super) async fn check_all(&self) -> Result<(), Failure> {
        for id in self.tenants.keys() {
            self.check(id).await?;
        }
        let listed = admin::status().await?.tenants;
        let listed: BTreeSet<_> = listed.iter().map(|tenant| &tenant.id).collect();
        ensure(listed == self.tenants.keys().collect(), || format!("the tenants are {listed:?}"))?;
        let is_valid = |key: &String| self.tenants.values().any(|it| it.keys.contains(key));
        for key in self.keys.iter().filter(|key| !is_valid(key)) {
            for router in self.machines.routers() {
                let mut client = Client::new(router.http_addr(), Some(key));
                let status = async || {
                    let response = client.get("/api/v2/phexts").await.ok()?;
                    Some(response.status).filter(|status| *status != 503)
                };
                let status = until("a response", REVOCATION_TIMEOUT, status).await?;
                ensure(status == 401, || format!("R16: {router} returns {status} for {key}"))?;
            }
        }
        Ok(())
    }
}

pub(super) async fn read_scrolls(key: &str) -> Result<Scrolls, Failure> {
    let mut scrolls = Scrolls::new();
    for phext in list(key, "phexts?limit=1000").await? {
        let (phext, query) = (text(&phext["p"]), format!("p={}", escape(text(&phext["p"]))));
        let exported = get_json(key, &format!("json-export?{query}")).await?;
        let texts: BTreeMap<_, _> =
            items(&exported).iter().map(|it| (text(&it["coord"]), text(&it["scroll"]))).collect();
        for scroll in list(key, &format!("list?{query}")).await? {
            let address = text(&scroll["coordinate"]);
            if scroll["ttl_s"].is_null() {
                let contents = match texts.get(address) {
                    Some(text) => (*text).to_owned(),
                    None => download(key, &query, address).await?,
                };
                scrolls.insert((phext.to_owned(), address.to_owned()), contents);
            }
        }
    }
    Ok(scrolls)
}

async fn download(key: &str, query: &str, address: &str) -> Result<String, Failure> {
    let path = format!("files/{}?{query}", escape(address).replace('/', "%2F"));
    Ok(insist(key, Method::GET, &path, "", &[200]).await?.body.escape_ascii().to_string())
}

/// The results of all pages.
async fn list(key: &str, path: &str) -> Result<Vec<Value>, Failure> {
    let (mut results, mut after) = (Vec::new(), String::new());
    loop {
        let page = get_json(key, &format!("{path}{after}")).await?;
        results.extend_from_slice(items(&page["results"]));
        let Some(next) = page["next"].as_str() else { return Ok(results) };
        after = format!("&after={}", escape(next));
    }
}
