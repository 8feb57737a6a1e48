//! A tenant's limits on [child keys](crate::child_key), which an operator can change.

use crate::child_key::{CREATIONS_MAX, KEYS_MAX};
use crate::schema::patch_tenant::Field;
use crate::schema::{FileState, TenantRecord};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyLimit {
    /// Child keys that the tenant creates within an hour.
    PerHour,
    /// Child keys that are valid at the same time.
    Valid,
}

impl KeyLimit {
    pub const ALL: [Self; 2] = [Self::PerHour, Self::Valid];

    /// The field's name in the API and in a tenants file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::PerHour => "child_keys_per_hour",
            Self::Valid => "child_keys_max",
        }
    }

    pub const fn field(self) -> Field {
        match self {
            Self::PerHour => Field::ChildKeysPerHour,
            Self::Valid => Field::ChildKeysMax,
        }
    }

    pub const fn default(self) -> u32 {
        match self {
            Self::PerHour => CREATIONS_MAX as u32,
            Self::Valid => KEYS_MAX as u32,
        }
    }

    /// Each creation is a command of the meta group, and every process keeps all keys in memory.
    const fn highest(self) -> (u32, &'static str) {
        match self {
            Self::PerHour => (3_000, "a whole number from 1 to 3000"),
            Self::Valid => (1_000, "a whole number from 1 to 1000"),
        }
    }

    /// Validates a value. The error says what is expected.
    pub fn check(self, value: u64) -> Result<u32, &'static str> {
        let (highest, expected) = self.highest();
        u32::try_from(value).ok().filter(|it| (1..=highest).contains(it)).ok_or(expected)
    }

    /// The limit that applies to a tenant.
    pub const fn of(self, tenant: &TenantRecord) -> u32 {
        let stored = match self {
            Self::PerHour => tenant.child_keys_per_hour,
            Self::Valid => tenant.child_keys_max,
        };
        if stored == 0 { self.default() } else { stored }
    }

    /// Sets a tenant's limit. `None` stands for the default.
    pub fn set(self, tenant: &mut TenantRecord, value: Option<u32>) {
        let stored = value.filter(|value| *value != self.default()).unwrap_or_default();
        match self {
            Self::PerHour => tenant.child_keys_per_hour = stored,
            Self::Valid => tenant.child_keys_max = stored,
        }
    }

    /// The value in a tenants file's entry, or 0.
    pub const fn in_file(self, state: &FileState) -> u32 {
        match self {
            Self::PerHour => state.child_keys_per_hour,
            Self::Valid => state.child_keys_max,
        }
    }

    /// The end of a refusal, which says how to raise the limit if that is possible.
    pub(crate) fn advice(self, limit: u32) -> String {
        let (highest, _) = self.highest();
        let command = match self {
            _ if limit >= highest => return String::new(),
            Self::PerHour => "`ranch tenant set ID --child-keys-per-hour 3000`",
            Self::Valid => "`ranch tenant set ID --child-keys-max 1000`",
        };
        format!(". The operator can raise this limit up to {highest}: {command}")
    }
}
