//! Builds records of tenants and keys, for the API and the tenants file.

use bytes::Bytes;
use ranch_proto::Directory;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::{KeyRecord, Role, TenantRecord};

use crate::forwarding::ApiError;
use crate::http::date;

/// A key as the meta group stores it. Its id is derived from the hash, which reveals nothing.
pub fn key_record(hash: KeyHash, tenant: &str, role: Role) -> KeyRecord {
    let [a, b, c, d, ..] = hash.0;
    KeyRecord {
        hash: Bytes::copy_from_slice(&hash.0),
        key_id: format!("k-{a:02x}{b:02x}{c:02x}{d:02x}"),
        tenant: tenant.to_owned(),
        role: role.into(),
        created_ms: date::now_ms(),
        ..KeyRecord::default()
    }
}

/// The location of a tenant's data, as the API shows it.
pub fn data_dir(tenant: &TenantRecord) -> String {
    format!("shard-{}/{}", tenant.shard, tenant.id)
}

/// Refuses a home zone in which there is no node.
pub fn check_zone(directory: &Directory, zone: &str) -> Result<(), ApiError> {
    let zones = directory.zones();
    if zones.contains(zone) {
        return Ok(());
    }
    Err(ApiError::NoZone { zones: zones.into_iter().map(str::to_owned).collect() })
}
