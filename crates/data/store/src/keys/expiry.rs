//! Keys of the rows by which scrolls expire.

use ranch_proto::ids::GroupId;

use super::read::{ended_text, number, rest};
use super::{Bounds, KeyError, Kind, ScrollKey, TEXT_END, of_tenant, tenant_bounds};

/// Key of the clock by which the scrolls of a tenant expire.
#[must_use]
pub fn expiry_clock(group: GroupId, tenant: &str) -> Vec<u8> {
    tenant_bounds(Kind::ExpiryClock, group, tenant).0
}

/// The tenant of a [`Kind::ExpiryClock`] key.
pub fn read_expiry_clock(key: &[u8]) -> Result<&str, KeyError> {
    let (_, mut rest) = rest(key, &[Kind::ExpiryClock], "an expiry clock")?;
    ended_text(&mut rest, "tenant")
}

/// Key that places a scroll in the expiry queue of its tenant.
#[must_use]
pub fn expiry_queue(scroll: ScrollKey<'_>, expires_ms: u64) -> Vec<u8> {
    let rest: [&[u8]; 4] =
        [&expires_ms.to_be_bytes(), scroll.phext.as_bytes(), &[TEXT_END], scroll.coordinate];
    of_tenant(scroll.group, Kind::ExpiryQueue, scroll.tenant, &rest)
}

/// The part of a tenant's expiry queue that starts at the deadline `expires_ms`.
#[must_use]
pub fn expiry_queue_from(group: GroupId, tenant: &str, expires_ms: u64) -> Bounds {
    let low = of_tenant(group, Kind::ExpiryQueue, tenant, &[&expires_ms.to_be_bytes()]);
    (low, tenant_bounds(Kind::ExpiryQueue, group, tenant).1)
}

/// The scroll and the deadline of a [`Kind::ExpiryQueue`] key.
pub fn read_queued(key: &[u8]) -> Result<(ScrollKey<'_>, u64), KeyError> {
    let (group, mut rest) = rest(key, &[Kind::ExpiryQueue], "an expiring scroll")?;
    let tenant = ended_text(&mut rest, "tenant")?;
    let expires_ms = number(&mut rest, "deadline")?;
    let phext = ended_text(&mut rest, "phext")?;
    Ok((ScrollKey { group, tenant, phext, coordinate: rest }, expires_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_the_golden_bytes() {
        let group = GroupId(3);
        let scroll = ScrollKey { group, tenant: "will", phext: "p", coordinate: b"\x01c" };
        let key = expiry_queue(scroll, 0x0102);
        assert_eq!(key, b"\0\0\0\x03\x28will\0\0\0\0\0\0\0\x01\x02p\0\x01c");
        assert_eq!(read_queued(&key), Ok((scroll, 0x0102)));
        let (low, high) = expiry_queue_from(group, "will", 0x0102);
        assert!(low < key && key < high && key < expiry_queue_from(group, "will", 0x0103).0);
        assert_eq!(expiry_clock(group, "will"), b"\0\0\0\x03\x29will\0");
        assert_eq!(read_expiry_clock(&expiry_clock(group, "will")), Ok("will"));
    }
}
