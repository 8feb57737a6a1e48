//! The keys of vectors, which searches by meaning compare.

use ranch_proto::ids::GroupId;

use super::read::{ended_text, rest};
use super::{Bounds, KeyError, Kind, tenant_bounds};

/// Identifies a passage as one model sees it: `model u64`, then a hash of its text and context.
pub type PassageId = [u8; 24];

/// Key of the row that says how far the vectors of a tenant follow its scrolls.
pub fn vector_state(group: GroupId, tenant: &str) -> Vec<u8> {
    tenant_bounds(Kind::VectorState, group, tenant).0
}

/// The tenant of a [`Kind::VectorState`] key.
pub fn read_vector_state(key: &[u8]) -> Result<&str, KeyError> {
    let (_, mut rest) = rest(key, &[Kind::VectorState], "a state of vectors")?;
    ended_text(&mut rest, "tenant")
}

/// Key of the vector of a passage. `scroll` is the part of a scroll's key after the tenant.
pub fn vector(group: GroupId, tenant: &str, scroll: &[u8], id: &PassageId) -> Vec<u8> {
    [&tenant_bounds(Kind::Vector, group, tenant).0, scroll, id].concat()
}

/// The vectors of a scroll. No encoded coordinate is a prefix of another, so the range contains no
/// other scroll.
pub fn vector_bounds(group: GroupId, tenant: &str, scroll: &[u8]) -> Bounds {
    let mut high = vector(group, tenant, scroll, &[0xFF; 24]);
    high.push(0);
    (vector(group, tenant, scroll, &[0; 24]), high)
}

/// Key of the row that says that a scroll has the vector of a passage.
pub fn vector_owner(group: GroupId, tenant: &str, scroll: &[u8], id: &PassageId) -> Vec<u8> {
    [&tenant_bounds(Kind::VectorOwner, group, tenant).0, &id[..], scroll].concat()
}

/// The owners of the vector of a passage. The rest of a key after the lower bound is the scroll.
pub fn vector_owner_bounds(group: GroupId, tenant: &str, id: &PassageId) -> Bounds {
    // The name of a phext is UTF-8, so it does not begin with 0xFF.
    (vector_owner(group, tenant, &[], id), vector_owner(group, tenant, &[0xFF], id))
}

/// The owners of all vectors of a model. The rest of a key after the lower bound is the hash of a
/// passage, and then the scroll.
pub fn model_owner_bounds(group: GroupId, tenant: &str, model: u64) -> Bounds {
    let low =
        [&tenant_bounds(Kind::VectorOwner, group, tenant).0, &model.to_be_bytes()[..]].concat();
    let high = [&low[..], &[0xFF; size_of::<u128>() + 1]].concat();
    (low, high)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_the_golden_bytes() {
        let (group, scroll, id) = (GroupId(3), b"p\0\x01c", b"modelabchash of the text");
        let key = vector(group, "will", scroll, id);
        assert_eq!(key, b"\0\0\0\x03\x2Dwill\0p\0\x01cmodelabchash of the text");
        let (low, high) = vector_bounds(group, "will", scroll);
        assert!(low < key && key < high);
        let key = vector_owner(group, "will", scroll, id);
        assert_eq!(key, b"\0\0\0\x03\x2Ewill\0modelabchash of the textp\0\x01c");
        let (low, high) = vector_owner_bounds(group, "will", id);
        assert!(low < key && key < high);
        let (low, high) = model_owner_bounds(group, "will", u64::from_be_bytes(*b"modelabc"));
        assert!(low < key && key < high);
        assert_eq!(vector_state(group, "will"), b"\0\0\0\x03\x2Fwill\0");
        assert_eq!(read_vector_state(&vector_state(group, "will")), Ok("will"));
    }
}
