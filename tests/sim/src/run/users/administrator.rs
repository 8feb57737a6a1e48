//! A user who adds tenants, and changes the status, the quota and the keys of one tenant. Each key
//! is used as soon as it is valid.

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use ranch_http_client::api::{NewTenant, PhextClient, admin};
use ranch_http_client::{Call, ClientError};
use ranch_platform::host;
use ranch_proto::Coordinate;
use ranch_proto::api_key::Secret;
use serde_json::{Value, json};

use super::possible::Possible;
use super::{MANAGED_TENANT, NEW_KEY_USED, Session};
use crate::run::admin::{items, text};
use crate::run::failure::Failure;
use crate::run::plan::AMPLE_QUOTA_KB;

const ADDED_TENANTS_MAX: u32 = 3;
/// How the labels of the added keys begin.
const LABEL: &str = "added-";

pub struct Administrator {
    session: Session,
    /// The key with which the managed tenant was added.
    first_key: Secret,
    tenant: Possible<Tenant>,
    /// The ids of its added keys by their labels, as of the last check.
    key_ids: BTreeMap<String, String>,
    changes: u32,
    added_tenants: u32,
}

#[derive(Clone, Debug, PartialEq)]
struct Tenant {
    is_enabled: bool,
    quota_mb: Option<f64>,
    labels: BTreeSet<String>,
}

#[derive(Debug)]
enum Change {
    Enable,
    Disable,
    SetQuota { mb: u32 },
    AddKey { label: String },
    RevokeKey { label: String, id: String },
    AddTenant { id: String },
}

impl Administrator {
    pub fn new(session: Session, first_key: &str) -> Self {
        let quota_mb = Some(f64::from(AMPLE_QUOTA_KB) / 1024.0);
        Self {
            session,
            first_key: Secret::new(first_key),
            tenant: Possible::new(Tenant { is_enabled: true, quota_mb, labels: BTreeSet::new() }),
            key_ids: BTreeMap::new(),
            changes: 0,
            added_tenants: 0,
        }
    }

    pub async fn run(mut self) -> Result<(), Failure> {
        while self.session.next_turn().await? {
            if let Some(tenant) = self.tenant.certain().cloned() {
                self.change(tenant).await?;
            }
            // After a failure, the next turn checks again.
            let _ = self.check().await?;
        }
        Ok(self.check().await??)
    }

    fn choose(&mut self, tenant: &Tenant) -> Change {
        self.changes += 1;
        let mut keys = self.key_ids.iter().filter(|(label, _)| tenant.labels.contains(*label));
        match (self.session.rng.u32(..10), keys.next()) {
            (..3, _) if tenant.is_enabled => Change::Disable,
            (..6, _) if !tenant.is_enabled => Change::Enable,
            (3, _) if self.added_tenants < ADDED_TENANTS_MAX => {
                self.added_tenants += 1;
                Change::AddTenant { id: format!("added-{}", self.added_tenants) }
            }
            (3 | 4, Some((label, id))) => {
                Change::RevokeKey { label: label.clone(), id: id.clone() }
            }
            (..7, _) => Change::AddKey { label: format!("{LABEL}{}", self.changes) },
            _ => Change::SetQuota { mb: self.changes },
        }
    }

    async fn change(&mut self, mut tenant: Tenant) -> Result<(), Failure> {
        let change = self.choose(&tenant);
        match &change {
            Change::Enable => tenant.is_enabled = true,
            Change::Disable => tenant.is_enabled = false,
            Change::SetQuota { mb } => tenant.quota_mb = Some((*mb).into()),
            Change::AddKey { label } => _ = tenant.labels.insert(label.clone()),
            Change::RevokeKey { label, .. } => _ = tenant.labels.remove(label),
            Change::AddTenant { .. } => {}
        }
        let what = format!("{change:?}");
        let Ok(answer) = self.session.laptop.call(&what, true, self.send(&change)).await? else {
            // Some changes take several requests, so the error does not tell their outcome.
            self.tenant.add(tenant);
            return Ok(());
        };
        let new_key = || Secret::new(text(&answer["api_key"]));
        let valid_key = match change {
            Change::Enable => Some(self.first_key.clone()),
            Change::AddKey { .. } => tenant.is_enabled.then(new_key),
            Change::AddTenant { .. } => Some(new_key()),
            _ => None,
        };
        self.tenant = Possible::new(tenant);
        let Some(key) = valid_key else { return Ok(()) };
        let laptop = &self.session.laptop;
        let client = PhextClient { http: laptop.connect(&key)?, phext: None, tenant: None };
        let (at, can_be_served) = (Coordinate::ORIGIN, !laptop.plan.may_split_groups);
        host::reached(NEW_KEY_USED);
        laptop.call(&format!("Read after {what}"), can_be_served, client.read(&at)).await.map(drop)
    }

    async fn send(&self, change: &Change) -> Result<Value, ClientError> {
        let (http, path) = (&self.session.http, admin::tenant_path(MANAGED_TENANT));
        let call = match change {
            Change::Enable => Call::post(format!("{path}/restore"), "enabling a tenant"),
            Change::Disable => Call::delete(path, "disabling a tenant"),
            Change::SetQuota { mb } => Call::new(Method::PATCH, path, "setting a quota".to_owned())
                // Otherwise the change also needs the tenant's shard.
                .with("force", true)
                .with_json(&json!({ "quota_mb": mb })),
            Change::AddKey { label } => {
                let key = json!({ "role": "rw", "label": label });
                return admin::add_key(http, Some(MANAGED_TENANT), key).await;
            }
            Change::RevokeKey { id, .. } => {
                return admin::revoke_key(http, Some(MANAGED_TENANT), id).await;
            }
            Change::AddTenant { id } => {
                let tenant = NewTenant { tenant_id: id.clone(), ..NewTenant::default() };
                return admin::add_tenant(http, &tenant).await;
            }
        };
        http.ask_json(&call).await
    }

    async fn check(&mut self) -> Result<Result<(), ClientError>, Failure> {
        let (http, what) = (&self.session.http, "checking a tenant");
        // Reads use the router's copy of the metadata, so only a change settles an unknown outcome.
        if self.tenant.certain().is_none() {
            let call =
                Call::new(Method::PATCH, admin::tenant_path(MANAGED_TENANT), what.to_owned());
            let call =
                call.with_json(&json!({ "admin_email": format!("{}@example.org", self.changes) }));
            let settle = http.ask_json::<Value>(&call);
            if let Err(error) = self.session.laptop.call("SetEmail", true, settle).await? {
                return Ok(Err(error));
            }
        }
        let show = async {
            let tenant: Value =
                http.ask_json(&Call::get(admin::tenant_path(MANAGED_TENANT), what)).await?;
            let keys: Value =
                http.ask_json(&Call::get(admin::keys_path(Some(MANAGED_TENANT)), what)).await?;
            Ok((tenant, keys))
        };
        let (tenant, keys) = match self.session.laptop.call("ShowTenant", true, show).await? {
            Ok(shown) => shown,
            Err(error) => return Ok(Err(error)),
        };
        let keys = items(&keys["keys"]).iter().filter(|key| text(&key["label"]).starts_with(LABEL));
        let entry = |key: &Value| (text(&key["label"]).to_owned(), text(&key["key_id"]).to_owned());
        self.key_ids = keys.map(entry).collect();
        let seen = Tenant {
            is_enabled: tenant["status"] == "active",
            quota_mb: tenant["quota_mb"].as_f64(),
            labels: self.key_ids.keys().cloned().collect(),
        };
        self.tenant.observe("the administrator's tenant", seen).map(Ok)
    }
}
