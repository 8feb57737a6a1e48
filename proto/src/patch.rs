//! Applying a [`PatchTenant`] to a tenant.

use crate::schema::patch_tenant::Field;
use crate::schema::{MoveReason, PatchTenant, TenantRecord};

impl PatchTenant {
    /// Changes the listed fields of `tenant`. Returns `false` if a field is unknown. The tenant may
    /// then have been changed in part, so the caller must discard it.
    #[must_use]
    pub fn apply(&self, tenant: &mut TenantRecord) -> bool {
        let absent = TenantRecord::default();
        let values = self.values.as_ref().unwrap_or(&absent);
        for &field in &self.fields {
            match Field::try_from(field).unwrap_or_default() {
                Field::QuotaBytes => tenant.quota_bytes = values.quota_bytes,
                Field::RatePerS => tenant.rate_per_s = values.rate_per_s,
                Field::CallsPerDay => tenant.calls_per_day = values.calls_per_day,
                Field::ChildKeysPerHour => tenant.child_keys_per_hour = values.child_keys_per_hour,
                Field::ChildKeysMax => tenant.child_keys_max = values.child_keys_max,
                Field::Profile => tenant.profile = values.profile,
                Field::Enabled => {
                    tenant.enabled = values.enabled;
                    tenant.disabled_by_file = values.disabled_by_file;
                }
                Field::AdminEmail => tenant.admin_email.clone_from(&values.admin_email),
                Field::FromFile => tenant.from_file = values.from_file,
                Field::Language => tenant.language.clone_from(&values.language),
                Field::Weight => tenant.weight = values.weight,
                Field::History => tenant.history_s = values.history_s,
                Field::Embeddings => tenant.embeddings = values.embeddings,
                field @ (Field::AddExclusions | Field::RemoveExclusions) => {
                    let rules = &values.embeddings_exclude;
                    tenant.embeddings_exclude.retain(|rule| !rules.contains(rule));
                    if field == Field::AddExclusions {
                        tenant.embeddings_exclude.extend_from_slice(rules);
                    }
                }
                Field::InPlace => tenant.in_place.clone_from(&values.in_place),
                Field::ArchivedRevision => tenant.archived_revision = values.archived_revision,
                Field::HomeZone => {
                    tenant.home_zone.clone_from(&values.home_zone);
                    // The ring of the zone places the tenant, even if it was moved by hand before.
                    if !tenant.home_zone.is_empty() {
                        tenant.set_placed_by(MoveReason::Growth);
                    }
                }
                Field::Unspecified => return false,
            }
        }
        true
    }
}
