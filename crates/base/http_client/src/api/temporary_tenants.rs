//! Tenants that exist only for one benchmark or drill. They are purged at its end, even after an
//! interrupt or an error.

use std::pin::pin;

use ranch_proto::api_key::Secret;

use super::{NewTenant, admin};
use crate::{ClientError, Http};

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot delete the temporary tenants {ids}: {reason}. Delete each with `ranch tenant purge ID \
     --yes`"
)]
pub struct TenantsLeft {
    ids: String,
    reason: String,
}

/// Temporary tenants. [`TemporaryTenants::purge`] must be called in the end, whatever happens.
pub struct TemporaryTenants {
    http: Http,
    prefix: String,
    ids: Vec<String>,
}

impl TemporaryTenants {
    /// `http` presents the admin key. Tenant ids begin with `purpose`.
    pub fn new(http: Http, purpose: &str) -> Self {
        Self { http, prefix: format!("{purpose}-{:08x}", fastrand::u32(..)), ids: Vec::new() }
    }

    /// Selects the tenants that any run with this purpose has created.
    pub fn among(http: Http, purpose: &str, mut ids: Vec<String>) -> Self {
        ids.retain(|id| is_temporary(id, purpose));
        Self { ids, ..Self::new(http, purpose) }
    }

    pub fn ids(&self) -> &[String] {
        &self.ids
    }

    /// Creates a tenant, and returns its id and key. Do not cancel this call: the tenant could
    /// appear after the others have been purged.
    pub async fn add(&mut self) -> Result<(String, Secret), ClientError> {
        let tenant_id = format!("{}-{}", self.prefix, self.ids.len() + 1);
        let tenant = NewTenant { tenant_id, ..NewTenant::default() };
        // An error does not always mean that the tenant was not added.
        self.ids.push(tenant.tenant_id.clone());
        let added = admin::add_tenant(&self.http, &tenant).await?;
        let key: String = self.http.parse_json("adding a tenant", added["api_key"].clone())?;
        Ok((tenant.tenant_id, Secret::new(key)))
    }

    /// Deletes all tenants that were created, unless `interrupt` ends first.
    ///
    /// # Errors
    /// When some could not be deleted. The error names them.
    pub async fn purge(mut self, interrupt: impl Future<Output = ()>) -> Result<(), TenantsLeft> {
        let mut interrupt = pin!(interrupt);
        while let Some(id) = self.ids.last() {
            let purged = tokio::select! {
                purged = purge(&self.http, id) => purged.map_err(|error| error.to_string()),
                () = &mut interrupt => Err("interrupted again".to_owned()),
            };
            if let Err(reason) = purged {
                return Err(TenantsLeft { ids: self.ids.join(" "), reason });
            }
            self.ids.pop();
        }
        Ok(())
    }
}

/// Whether an id has the form that [`TemporaryTenants::add`] generates.
fn is_temporary(id: &str, purpose: &str) -> bool {
    let [first, run, number] = id.split('-').collect::<Vec<_>>()[..] else { return false };
    let is_run = run.len() == 8 && u32::from_str_radix(run, 16).is_ok();
    first == purpose && is_run && number.parse::<u32>().is_ok()
}

async fn purge(http: &Http, id: &str) -> Result<(), ClientError> {
    match http.ask_bytes(&admin::purge_call(id)).await {
        // It was never added, or an earlier attempt has deleted it.
        Err(error) if error.is_not_found() => Ok(()),
        answer => answer.map(drop),
    }
}
