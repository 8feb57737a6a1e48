//! Decoding of state keys, without copying their parts. A function returns an error if the key is
//! malformed or has an unexpected kind.

use ranch_proto::ids::GroupId;

use super::{KIND_AT, KeyError, Kind, REST_AT, TEXT_END};

/// The parts of a [`Kind::Header`] or [`Kind::Body`] key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrollKey<'a> {
    pub group: GroupId,
    pub tenant: &'a str,
    pub phext: &'a str,
    /// The encoded coordinate, which has not been checked.
    pub coordinate: &'a [u8],
}

/// The group and kind of any state key.
///
/// # Errors
/// If the key is too short or has an unknown kind.
pub fn read_head(key: &[u8]) -> Result<(GroupId, Kind), KeyError> {
    let group = key.first_chunk().ok_or(KeyError::Truncated { part: "shard" })?;
    let &found = key.get(KIND_AT).ok_or(KeyError::Truncated { part: "kind" })?;
    let kind = Kind::from_repr(found).ok_or(KeyError::Kind { expected: "a known one", found })?;
    Ok((GroupId(u32::from_be_bytes(*group)), kind))
}

/// The group and the first key of a range that is marked for erasure.
///
/// # Errors
/// If the key is too short.
pub fn read_erasure(key: &[u8]) -> Result<(GroupId, &[u8]), KeyError> {
    let rest = key.get(super::bounds::ERASURE.len()..).unwrap_or_default();
    // The mark of a move has a longer prefix.
    let rest = rest.strip_prefix(&[0xFF; 8]).unwrap_or(rest);
    let low = rest.get(size_of::<u64>()..).unwrap_or_default();
    let group = low.first_chunk().ok_or(KeyError::Truncated { part: "shard" })?;
    Ok((GroupId(u32::from_be_bytes(*group)), low))
}

/// The group and the rest of a key, which must have one of `kinds`.
pub(super) fn rest<'a>(
    key: &'a [u8],
    kinds: &[Kind],
    expected: &'static str,
) -> Result<(GroupId, &'a [u8]), KeyError> {
    let (group, kind) = read_head(key)?;
    if !kinds.contains(&kind) {
        return Err(KeyError::Kind { expected, found: kind as u8 });
    }
    Ok((group, &key[REST_AT..]))
}

fn text<'a>(bytes: &'a [u8], part: &'static str) -> Result<&'a str, KeyError> {
    str::from_utf8(bytes).map_err(|_| KeyError::NotUtf8 { part })
}

pub(super) fn ended_text<'a>(rest: &mut &'a [u8], part: &'static str) -> Result<&'a str, KeyError> {
    let end = rest.iter().position(|&byte| byte == TEXT_END);
    let (ended, after) = rest.split_at(end.ok_or(KeyError::Truncated { part })?);
    *rest = &after[1..];
    text(ended, part)
}

pub(super) fn number(rest: &mut &[u8], part: &'static str) -> Result<u64, KeyError> {
    let (bytes, after) = rest.split_first_chunk().ok_or(KeyError::Truncated { part })?;
    *rest = after;
    Ok(u64::from_be_bytes(*bytes))
}

/// The parts of a [`Kind::Header`] or [`Kind::Body`] key.
pub fn read_scroll(key: &[u8]) -> Result<ScrollKey<'_>, KeyError> {
    let (group, mut rest) = rest(key, &[Kind::Header, Kind::Body], "a scroll")?;
    let tenant = ended_text(&mut rest, "tenant")?;
    let phext = ended_text(&mut rest, "phext")?;
    Ok(ScrollKey { group, tenant, phext, coordinate: rest })
}

/// The encoded coordinate of a [`Kind::Header`] or [`Kind::Body`] key. Does not check the strings
/// before the coordinate.
pub fn coordinate_part(key: &[u8]) -> Result<&[u8], KeyError> {
    let (_, mut rest) = rest(key, &[Kind::Header, Kind::Body], "a scroll")?;
    for part in ["tenant", "phext"] {
        let end = rest.iter().position(|&byte| byte == TEXT_END);
        rest = &rest[end.ok_or(KeyError::Truncated { part })? + 1..];
    }
    Ok(rest)
}

/// The tenant of a [`Kind::Usage`] key.
pub fn read_usage(key: &[u8]) -> Result<&str, KeyError> {
    let (_, rest) = rest(key, &[Kind::Usage], "a tenant's usage")?;
    text(rest, "tenant")
}

/// The tenant of a [`Kind::Calls`] key.
pub fn read_calls(key: &[u8]) -> Result<&str, KeyError> {
    let (_, rest) = rest(key, &[Kind::Calls], "a tenant's calls")?;
    text(rest, "tenant")
}

/// Tenant and name of a [`Kind::Phext`] key.
pub fn read_phext(key: &[u8]) -> Result<(&str, &str), KeyError> {
    let (_, mut rest) = rest(key, &[Kind::Phext], "a phext")?;
    let tenant = ended_text(&mut rest, "tenant")?;
    Ok((tenant, text(rest, "phext")?))
}

/// The index of a [`Kind::Dedup`] or [`Kind::MetaDedup`] key.
pub fn read_index(key: &[u8]) -> Result<u64, KeyError> {
    let (_, mut rest) = rest(key, &[Kind::Dedup, Kind::MetaDedup], "a dedup row")?;
    let index = number(&mut rest, "index")?;
    if rest.is_empty() { Ok(index) } else { Err(KeyError::Overlong { part: "index" }) }
}

/// Expiry, tenant and hash of a [`Kind::IdempotentExpiry`] key.
pub fn read_expiry(key: &[u8]) -> Result<(u64, &str, [u8; 16]), KeyError> {
    let (_, mut rest) = rest(key, &[Kind::IdempotentExpiry], "an expiry")?;
    let stamp_ms = number(&mut rest, "stamp")?;
    let tenant = ended_text(&mut rest, "tenant")?;
    let (hash, rest) = rest.split_first_chunk().ok_or(KeyError::Truncated { part: "hash" })?;
    if rest.is_empty() {
        Ok((stamp_ms, tenant, *hash))
    } else {
        Err(KeyError::Overlong { part: "hash" })
    }
}

/// Tenant and request id of a staged command's key ([`Kind::Upload`]).
pub fn read_staged_command(key: &[u8]) -> Result<(&str, [u8; 16]), KeyError> {
    let (_, mut rest) = rest(key, &[Kind::Upload], "an upload")?;
    let tenant = ended_text(&mut rest, "tenant")?;
    let (id, rest) = rest.split_first_chunk().ok_or(KeyError::Truncated { part: "id" })?;
    if rest.is_empty() { Ok((tenant, *id)) } else { Err(KeyError::Overlong { part: "id" }) }
}

/// The part of a [`Kind::Header`] or [`Kind::Body`] key after the tenant: `phext 0x00 coordinate`.
pub fn scroll_part(key: &[u8]) -> Result<&[u8], KeyError> {
    let (_, rest) = rest(key, &[Kind::Header, Kind::Body], "a scroll")?;
    let end = rest.iter().position(|&byte| byte == TEXT_END);
    Ok(&rest[end.ok_or(KeyError::Truncated { part: "tenant" })? + 1..])
}

/// Splits the result of [`scroll_part`] into phext and encoded coordinate.
pub fn split_scroll_part(mut part: &[u8]) -> Result<(&str, &[u8]), KeyError> {
    let phext = ended_text(&mut part, "phext")?;
    Ok((phext, part))
}

/// The tenant in a key of [`Kind::Copy`].
pub fn read_copy(key: &[u8]) -> Result<&str, KeyError> {
    ended_text(&mut key.get(REST_AT..).unwrap_or_default(), "tenant")
}

/// The number at the end of a [`Kind::Change`], [`Kind::Deletion`] or [`Kind::Version`] key.
pub fn last_number(key: &[u8]) -> Result<u64, KeyError> {
    let number = key.last_chunk().ok_or(KeyError::Truncated { part: "number" })?;
    Ok(u64::from_be_bytes(*number))
}
