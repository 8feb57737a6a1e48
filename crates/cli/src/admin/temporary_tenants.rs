//! Tenants that exist for one benchmark only. They are deleted with everything in them, also after
//! an interrupt or an error.

use ranch_http_client::api::{self, NewTenant};
use ranch_http_client::{ClientError, Http};
use ranch_proto::api_key::Secret;

use crate::bench::BenchError;
use crate::error::CliError;
use crate::process::shutdown::StopSignals;

/// Temporary tenants. [`TemporaryTenants::purge`] must be called in the end, whatever happens.
pub struct TemporaryTenants {
    http: Http,
    ids: Vec<String>,
    /// The API key of each tenant, in the order of their creation.
    pub keys: Vec<Secret>,
}

impl TemporaryTenants {
    /// No tenants yet. `http` presents the admin key.
    pub fn new(http: Http) -> Self {
        Self { http, ids: Vec::new(), keys: Vec::new() }
    }

    /// Creates `count` tenants.
    ///
    /// # Errors
    /// When the ranch refuses, or after an interrupt.
    pub async fn create(&mut self, count: u32, stop: &mut StopSignals) -> Result<(), CliError> {
        let run = fastrand::u32(..);
        for number in 1..=count {
            // Never abandon a request half-way: its tenant could appear after the others have been
            // deleted.
            if stop.is_signalled().await {
                return Err(BenchError::Interrupted.into());
            }
            let tenant_id = format!("bench-{run:08x}-{number}");
            let tenant = NewTenant { tenant_id, ..NewTenant::default() };
            // An error does not always mean that the tenant was not added.
            self.ids.push(tenant.tenant_id.clone());
            let added = api::admin::add_tenant(&self.http, &tenant).await?;
            let key: String = self.http.parse_json("adding a tenant", added["api_key"].clone())?;
            self.keys.push(Secret::new(key));
        }
        Ok(())
    }

    /// Deletes all tenants that were created.
    ///
    /// # Errors
    /// When some could not be deleted. The error names them.
    pub async fn purge(mut self, stop: &mut StopSignals) -> Result<(), BenchError> {
        while let Some(id) = self.ids.last() {
            let purged = tokio::select! {
                purged = purge(&self.http, id) => purged.map_err(|error| error.to_string()),
                () = stop.next() => Err("interrupted again".to_owned()),
            };
            if let Err(reason) = purged {
                return Err(BenchError::TenantsLeft { ids: self.ids.join(" "), reason });
            }
            self.ids.pop();
        }
        Ok(())
    }
}

async fn purge(http: &Http, id: &str) -> Result<(), ClientError> {
    match http.ask_bytes(&api::admin::purge_call(id)).await {
        // It was never added, or an earlier attempt has deleted it.
        Err(error) if error.is_not_found() => Ok(()),
        answer => answer.map(drop),
    }
}
