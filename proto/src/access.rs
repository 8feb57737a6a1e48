//! The one decision that grants access to a key, an OAuth grant, or a request without a key.
//!
//! A router makes it when a request begins, whenever its directory changes, and before a watch
//! takes changes. A node makes it again if it knows more than the router did, so a router that was
//! cut off or paused serves nothing that the node would refuse. Only routers check expiry.

use crate::api_key::KeyHash;
use crate::directory::Directory;

/// Why a request has no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The key is revoked, or the key or tenant has no record.
    Ended,
    TenantDisabled,
    /// The access may have ended. See [`crate::suspensions`].
    Suspended,
}

impl Directory {
    /// Decides about a request with this key that acts for this tenant. A tenant's key always acts
    /// for its own tenant. Otherwise, `acts_for` is empty if the request concerns the cluster.
    pub fn check_access(&self, key: Option<KeyHash>, acts_for: &str) -> Result<(), Denial> {
        let find = |hash| self.key_by_hash(&hash).filter(|key| !key.revoked).ok_or(Denial::Ended);
        let key = key.map(find).transpose()?;
        let tenant = key.map(|key| &*key.tenant).filter(|id| !id.is_empty()).unwrap_or(acts_for);
        // A tenant's suspension outlasts its entry by a moment, in which it may be enabled again.
        if key.is_some_and(|key| self.suspensions.has_key(&key.hash))
            || self.suspensions.has_tenant(tenant)
        {
            return Err(Denial::Suspended);
        }
        if tenant.is_empty() || self.tenants.get(tenant).ok_or(Denial::Ended)?.enabled {
            return Ok(());
        }
        Err(Denial::TenantDisabled)
    }

    /// The epoch from which another copy denies all access to a tenant that this one denies. No
    /// epoch guarantees that while the tenant, one of its keys or an admin key is suspended.
    #[must_use]
    pub fn access_epoch(&self, tenant: &str) -> u64 {
        let mut keys = self.suspensions.keys().filter_map(|hash| self.key_by_hash(&hash));
        let is_suspended = self.suspensions.has_tenant(tenant)
            || keys.any(|key| key.tenant == tenant || key.tenant.is_empty());
        if is_suspended { u64::MAX } else { self.epoch }
    }
}
