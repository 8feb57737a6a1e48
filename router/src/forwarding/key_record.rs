//! Builds the record of a new key.

use bytes::Bytes;
use ranch_proto::api_key::KeyHash;
use ranch_proto::schema::{KeyRecord, Role};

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
