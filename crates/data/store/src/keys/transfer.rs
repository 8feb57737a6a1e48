//! The keys of a tenant that moves to another shard. All rows with [`Owner::Tenant`] move.

use ranch_proto::ids::GroupId;

use super::{Bounds, KIND_AT, Kind, Owner, REST_AT, TEXT_END, of_group, tenant_bounds};

/// How the rows of a kind are transferred when their tenant moves to another shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// Copied unchanged while the tenant still writes, and then compared with the source.
    Verbatim,
    /// Copied while the tenant writes. The target converts their times to its own clock.
    Rebased,
    /// Sent in the last command, because backups, metrics and background work find tenants by
    /// these rows. A tenant has few of them.
    Last,
}

impl Kind {
    /// How rows of this kind move, if a tenant owns them.
    pub const fn transfer(self) -> Transfer {
        match self {
            Self::Usage | Self::Calls | Self::Upload | Self::ExpiryClock => Transfer::Last,
            Self::Idempotent => Transfer::Rebased,
            _ => Transfer::Verbatim,
        }
    }
}

/// Key of a tenant's fence.
pub fn fence(group: GroupId, tenant: &str) -> Vec<u8> {
    of_group(group, Kind::Fence, &[tenant.as_bytes()])
}

/// The kind of a state key and the id of its tenant; `None` for a row of the group.
pub fn tenant_of(key: &[u8]) -> Option<(Kind, &[u8])> {
    let kind = Kind::from_repr(*key.get(KIND_AT)?).filter(|kind| kind.owner() == Owner::Tenant)?;
    Some((kind, key[REST_AT..].split(|&byte| byte == TEXT_END).next()?))
}

/// The ranges of all rows that a tenant owns, in key order.
pub fn tenant_ranges(group: GroupId, tenant: &str) -> Vec<(Kind, Bounds)> {
    Kind::of_tenants().map(|kind| (kind, tenant_bounds(kind, group, tenant))).collect()
}

/// The part of a state key that is the same in all shards.
pub fn without_group(key: &[u8]) -> &[u8] {
    key.get(KIND_AT..).unwrap_or_default()
}

/// The state key in `group` for the result of [`without_group`].
pub fn moved_key(group: GroupId, rest: &[u8]) -> Vec<u8> {
    [&group.0.to_be_bytes(), rest].concat()
}
