//! Lets the meta group recognize the retries of an administrator's change, or of a tenant's change
//! to its keys.

use http::Uri;
use ranch_proto::retry_key::RetryKey;

use crate::forwarding::{ApiError, Call, auth};

/// Identifies a request across its retries, if it has an idempotency key that the cluster honours.
pub fn retry_key(call: &Call<'_>, uri: &Uri, body: &[u8]) -> Result<Option<RetryKey>, ApiError> {
    let directory = call.app.directory().read();
    // An old cluster accepts some changes, such as a drain. Its nodes may not know these fields.
    if call.method.is_safe() || directory.awaits_upgrade() {
        return Ok(None);
    }
    let Some(idempotency_key) = call.idempotency_key()? else { return Ok(None) };
    let mut keys = auth::presented_keys(call.headers);
    let admin_key = keys.find(|key| directory.find_key(key).is_some());
    let request = [call.method.as_str(), uri.path(), uri.query().unwrap_or_default()];
    let [method, path, query] = request.map(str::as_bytes);
    let admin_key = admin_key.ok_or(ApiError::Unauthorized)?;
    Ok(Some(RetryKey::new(admin_key, idempotency_key, &[method, path, query, body])))
}
