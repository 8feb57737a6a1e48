//! What `ranch status` and `ranch doctor` check on a machine that only uses a ranch: whether the
//! ranch serves this machine's key.

use std::env;

use http::StatusCode;
use ranch_connection::access::{Request, Role};
use ranch_connection::local::{ADMIN_KEY_FILE, LocalConfig};
use ranch_connection::options::{AdminArgs, parse_secret};
use ranch_http_client::api::{Page, PhextClient};
use ranch_http_client::{ClientError, Http};
use ranch_proto::Pattern;

use super::whoami::tenant_of_key;

/// Whether this machine has neither a server's configuration nor its data.
pub fn is_client_machine(args: &AdminArgs) -> bool {
    let has_no_server = |local: LocalConfig| {
        local.config_file.is_none()
            && !local.root.join(ADMIN_KEY_FILE).exists()
            && !local.config.nodes.iter().any(|node| node.data_dir.exists())
    };
    !args.local.is_given() && LocalConfig::find(&args.local).is_ok_and(has_no_server)
}

/// A client with the key that the commands for scrolls would use, if there is no admin key.
pub fn tenant_client(args: &AdminArgs) -> Option<Http> {
    if !is_client_machine(args) || args.http().is_ok() {
        return None;
    }
    let key = env::var("RANCH_KEY").ok().map(|key| parse_secret(&key)).transpose().ok()?;
    let request =
        Request { args: &args.url, key: key.as_ref(), role: Role::Tenant, local: &args.local };
    request.resolve().ok().filter(|access| access.key.is_some())?.http().ok()
}

/// Checks the address, the key and the tenant's shard. Returns the tenant.
pub async fn served_tenant(http: &Http) -> Result<String, ClientError> {
    let tenant = tenant_of_key(http).await?.map_or_default(|it| it.tenant_id);
    let client = PhextClient { http: http.clone(), phext: None, tenant: None };
    // Only a shard with a leader answers a listing.
    match client.list(&Pattern::ALL, &Page { limit: 1, ..Page::default() }).await {
        // The key's scope may be in another phext.
        Ok(_) | Err(ClientError::Refused { status: StatusCode::FORBIDDEN, .. }) => Ok(tenant),
        Err(error) => Err(error),
    }
}
