//! Revoked certificates, with which no process can connect to a node.

use bytes::Bytes;
use ranch_proto::directory::Directory;
use ranch_proto::ids::CERTIFICATE_ID_BYTES;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{Revocation, record::Entity};

use super::{Plan, Refusal, put};

pub(super) fn revoke(directory: &Directory, id: Bytes, stamp_ms: u64) -> Result<Plan, Refusal> {
    if id.len() != CERTIFICATE_ID_BYTES {
        return Err(Refusal::invalid(Code::BadCertificateId(())));
    }
    if let Some(known) = directory.revoked_certificates.get(&id[..]) {
        return Ok(Plan::unchanged(Entity::RevokedCertificate(known.clone())));
    }
    let revocation = Revocation { id, revoked_ms: stamp_ms, ..<_>::default() };
    Ok(Plan::single(put(Entity::RevokedCertificate(revocation))))
}
