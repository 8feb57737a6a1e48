//! The rules that decide which passages the scrolls of a tenant have.

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::schema::{ScopeRule, TenantRecord, VectorState};
use ranch_search::RULES_VERSION;
use xxhash_rust::xxh3::xxh3_64;

/// The rules of this version, and the exclusions of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VectorRules {
    /// The value for `VectorState::rules`; 0 by default, which keeps the stored value.
    pub id: u64,
    pub(super) excluded: Vec<ScopeRule>,
}

impl VectorRules {
    pub fn of(tenant: &TenantRecord) -> Self {
        Self::excluding(tenant.embeddings_exclude.clone())
    }

    pub fn excluding(excluded: Vec<ScopeRule>) -> Self {
        let mut identity = vec![RULES_VERSION];
        identity.extend(excluded.iter().flat_map(ScopeRule::encode_length_delimited_to_vec));
        Self { id: xxh3_64(&identity).max(1), excluded }
    }

    pub(super) fn differ_from(&self, state: &VectorState) -> bool {
        self.id != 0 && self.id != state.rules
    }

    /// If the rules have changed, has all scrolls compared with their vectors again. The sweep
    /// deletes the vectors of excluded scrolls, and the review asks the model for missing ones.
    pub(super) fn apply_to(&self, state: &mut VectorState) {
        if self.differ_from(state) {
            state.rules = self.id;
            state.reviewed = (state.embedded > 0).then_some(0);
            state.sweep_from = Some(Bytes::new());
        }
    }
}
