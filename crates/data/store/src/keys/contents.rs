//! The keys of parts, of the contents that list them, and of their uploads.
//!
//! Lists and counts refer to a part by its *name*: the kind of the row that has its bytes, then the
//! rest of that row's key after the tenant. So a list can also name a row of a scroll's own text.

use ranch_proto::ids::GroupId;

use super::read::{ended_text, read_head};
use super::{Bounds, KIND_AT, KeyError, Kind, Owner, REST_AT, TEXT_END, of_tenant};

/// Builds the keys of one tenant.
#[derive(Clone, Copy, Debug)]
pub struct ContentsKeys<'a> {
    pub group: GroupId,
    pub tenant: &'a str,
}

impl<'a> ContentsKeys<'a> {
    /// The keys of the tenant in `key`, and the rest of `key`. Its tenant must end with 0x00.
    pub fn split(key: &'a [u8]) -> Result<(Self, &'a [u8]), KeyError> {
        let (group, _) = read_head(key)?;
        let mut rest = &key[REST_AT..];
        let tenant = ended_text(&mut rest, "tenant")?;
        Ok((Self { group, tenant }, rest))
    }

    fn key(self, kind: Kind, rest: &[&[u8]]) -> Vec<u8> {
        of_tenant(self.group, kind, self.tenant, rest)
    }

    /// Key of the header of a scroll, from its phext and coordinate as they are in keys.
    pub fn header(self, scroll: &[u8]) -> Vec<u8> {
        self.key(Kind::Header, &[scroll])
    }

    /// Key of the bytes of the part with this name.
    pub fn part(self, name: &[u8]) -> Vec<u8> {
        let (&kind, rest) = name.split_first().unwrap_or((&0, &[]));
        let mut key = self.key(Kind::Part, &[rest]);
        key[KIND_AT] = kind;
        key
    }

    pub fn part_count(self, name: &[u8]) -> Vec<u8> {
        self.key(Kind::PartCount, &[name])
    }

    pub fn contents(self, number: u64) -> Vec<u8> {
        self.key(Kind::Contents, &[&number.to_be_bytes()])
    }

    /// Key of the part that ends before the byte `end` of some contents.
    pub fn listed_part(self, number: u64, end: u64) -> Vec<u8> {
        self.key(Kind::ListedPart, &[&number.to_be_bytes(), &end.to_be_bytes()])
    }

    /// The part of some contents that has the byte at `offset`, and all later ones.
    pub fn listed_parts(self, number: u64, offset: u64) -> Bounds {
        (self.listed_part(number, offset.saturating_add(1)), self.listed_part(number + 1, 0))
    }

    /// Key of the version that the change with this revision has replaced.
    pub fn large_version(self, rank: u8, revision: u64) -> Vec<u8> {
        self.key(Kind::LargeVersion, &[&[rank], &revision.to_be_bytes()])
    }

    pub fn upload(self, id: &[u8]) -> Vec<u8> {
        self.key(Kind::PartUpload, &[id])
    }

    /// All rows of one kind.
    pub fn bounds(self, kind: Kind) -> Bounds {
        super::tenant_bounds(kind, self.group, self.tenant)
    }
}

/// The name of the part with this hash.
pub fn hashed_part_name(hash: &[u8]) -> Vec<u8> {
    [&[Kind::Part as u8], hash].concat()
}

/// The hash in the name of a part; `None` if the part is a row of a scroll's own text.
pub fn hash_in_name(name: &[u8]) -> Option<&[u8]> {
    name.strip_prefix(&[Kind::Part as u8])
}

/// The name of the part whose bytes have this key.
pub fn part_name(key: &[u8]) -> Vec<u8> {
    let mut rest = key.get(REST_AT..).unwrap_or_default().splitn(2, |&byte| byte == TEXT_END);
    [key.get(KIND_AT..REST_AT).unwrap_or_default(), rest.nth(1).unwrap_or_default()].concat()
}

/// Converts a bound within or at the end of a group's parts to the same bound for their counts.
pub fn count_bound(part_bound: &[u8]) -> Vec<u8> {
    let mut bound = part_bound.to_vec();
    bound[KIND_AT] += Kind::PartCount as u8 - Kind::Part as u8;
    if let Some(tenant) = bound[REST_AT..].iter().position(|&byte| byte == TEXT_END) {
        bound.insert(REST_AT + tenant + 1, Kind::Part as u8);
    }
    bound
}

/// The key of the [`Kind::Part`] row that a count belongs to; `None` if it counts another kind.
pub fn counted_part(count: &[u8]) -> Option<Vec<u8>> {
    let (keys, name) = ContentsKeys::split(count).ok()?;
    hash_in_name(name).map(|_| keys.part(name))
}

/// A position at or before a key without its group, which reveals neither a path nor a part. It may
/// be stored where an erasure does not reach.
pub fn anonymous_position(key: &[u8]) -> &[u8] {
    let kind = key.first().copied().and_then(Kind::from_repr);
    let tenant_end = key.iter().position(|&byte| byte == TEXT_END).map_or(1, |at| at + 1);
    let length = match kind {
        Some(Kind::Part) => tenant_end + 2,
        Some(kind) if kind.owner() == Owner::Tenant => tenant_end,
        _ => 1,
    };
    key.get(..length).unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys;

    const KEYS: ContentsKeys<'_> = ContentsKeys { group: GroupId(7), tenant: "t" };

    #[test]
    fn keys_match_the_golden_bytes() {
        let name = hashed_part_name(b"hash");
        assert_eq!(KEYS.part(&name), b"\0\0\0\x07\x60t\0hash");
        assert_eq!(KEYS.part_count(&name), b"\0\0\0\x07\x61t\0\x60hash");
        assert_eq!(count_bound(&KEYS.part(&name)), KEYS.part_count(&name));
        assert_eq!(counted_part(&KEYS.part_count(&name)), Some(KEYS.part(&name)));
        assert_eq!(keys::inbox_note(b"key"), b"\xFF\xFF\xFF\xFF\xFEkey");
        assert_eq!(KEYS.contents(258), b"\0\0\0\x07\x62t\0\0\0\0\0\0\0\x01\x02");
        assert_eq!(
            KEYS.listed_part(1, 2),
            b"\0\0\0\x07\x63t\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02"
        );
        assert_eq!(KEYS.large_version(3, 4), b"\0\0\0\x07\x64t\0\x03\0\0\0\0\0\0\0\x04");
        assert_eq!(KEYS.upload(b"id"), b"\0\0\0\x07\x65t\0id");
    }

    #[test]
    fn an_anonymous_position_has_no_path_and_little_of_a_hash() {
        assert_eq!(anonymous_position(b"\x21t\0index\0secret.md"), b"\x21t\0");
        assert_eq!(anonymous_position(b"\x60t\0hash"), b"\x60t\0ha");
        assert_eq!(anonymous_position(b""), b"");
    }

    #[test]
    fn a_name_leads_back_to_its_row() {
        let scroll = keys::header(KEYS.group, KEYS.tenant, "index", b"\0\x01");
        for key in [keys::appended_chunk(&scroll, 5, 0), keys::uploaded_part(&scroll, 6, 1)] {
            assert_eq!(KEYS.part(&part_name(&key)), key);
            assert_eq!(hash_in_name(&part_name(&key)), None);
        }
        assert_eq!(hash_in_name(&hashed_part_name(b"hash")), Some(&b"hash"[..]));
    }
}
