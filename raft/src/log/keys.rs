//! Keys of the log's rows: `group u64 | tag u8 | index u64`, big-endian. All have the same
//! length. The index is 0 in keys of rows other than entries, which sort before the entries of the
//! group.

use ranch_proto::{GroupId, KeyError};

/// The key of a row.
pub type LogKey = [u8; 17];

/// The kind of a row in the log. Stored, so never renumbered or reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum LogTag {
    Vote = 0x01,
    /// The last log id purged.
    Purged = 0x02,
    /// The last log id known to be committed.
    Committed = 0x03,
    /// One entry, under its index.
    Entry = 0x10,
}

const TAG_AT: usize = 8;
const INDEX_AT: usize = 9;

fn key(group: GroupId, tag: u8, index: u64) -> LogKey {
    let mut key = [0; 17];
    key[..TAG_AT].copy_from_slice(&u64::from(group.0).to_be_bytes());
    key[TAG_AT] = tag;
    key[INDEX_AT..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Key of a group's vote.
#[must_use]
pub fn vote(group: GroupId) -> LogKey {
    key(group, LogTag::Vote as u8, 0)
}

/// Key of the last log id purged.
#[must_use]
pub fn purged(group: GroupId) -> LogKey {
    key(group, LogTag::Purged as u8, 0)
}

/// Key of the last log id known to be committed.
#[must_use]
pub fn committed(group: GroupId) -> LogKey {
    key(group, LogTag::Committed as u8, 0)
}

/// Key of the entry at `index`.
#[must_use]
pub fn entry(group: GroupId, index: u64) -> LogKey {
    key(group, LogTag::Entry as u8, index)
}

/// The entries from `from` (inclusive) to `to` (exclusive).
#[must_use]
pub fn entry_bounds(group: GroupId, from: u64, to: u64) -> (LogKey, LogKey) {
    (entry(group, from), entry(group, to))
}

/// All rows of a group.
#[must_use]
pub fn bounds(group: GroupId) -> (LogKey, LogKey) {
    // No tag is 0x00 or 0xFF.
    (key(group, 0x00, 0), key(group, 0xFF, 0))
}

/// Decodes a key into group, tag and index. The index is 0 except for entries.
///
/// # Errors
/// If the length is wrong, the tag is unknown, or the group does not fit into a `u32`.
pub fn decode(key: &[u8]) -> Result<(GroupId, LogTag, u64), KeyError> {
    let (group, rest) = key.split_first_chunk().ok_or(KeyError::Truncated { part: "group" })?;
    let (&tag, rest) = rest.split_first().ok_or(KeyError::Truncated { part: "tag" })?;
    let (index, rest) = rest.split_first_chunk().ok_or(KeyError::Truncated { part: "index" })?;
    if !rest.is_empty() {
        return Err(KeyError::Overlong { part: "index" });
    }
    let tags = [LogTag::Vote, LogTag::Purged, LogTag::Committed, LogTag::Entry];
    let known = tags.into_iter().find(|&known| known as u8 == tag);
    let tag = known.ok_or(KeyError::Kind { expected: "a log tag", found: tag })?;
    let group = u32::try_from(u64::from_be_bytes(*group)).map_err(|_| KeyError::GroupTooLarge)?;
    Ok((GroupId(group), tag, u64::from_be_bytes(*index)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(0x0102_0304);

    #[test]
    fn keys_are_these_bytes() {
        let golden = |tag: u8, index: [u8; 8]| {
            let mut key = vec![0, 0, 0, 0, 1, 2, 3, 4, tag];
            key.extend_from_slice(&index);
            key
        };
        let index = 0x0102_0304_0506_0708;
        assert_eq!(vote(GROUP).to_vec(), golden(1, [0; 8]));
        assert_eq!(purged(GROUP).to_vec(), golden(2, [0; 8]));
        assert_eq!(committed(GROUP).to_vec(), golden(3, [0; 8]));
        assert_eq!(entry(GROUP, index).to_vec(), golden(0x10, [1, 2, 3, 4, 5, 6, 7, 8]));
        assert_eq!(decode(&vote(GROUP)), Ok((GROUP, LogTag::Vote, 0)));
        assert_eq!(decode(&entry(GROUP, 9)), Ok((GROUP, LogTag::Entry, 9)));
        assert_eq!(entry_bounds(GROUP, 5, 9), (entry(GROUP, 5), entry(GROUP, 9)));
    }

    #[test]
    fn bounds_hold_one_group() {
        for group in [GroupId(0), GROUP, GroupId(u32::MAX)] {
            let (low, high) = bounds(group);
            let own = [vote(group), entry(group, 0), entry(group, u64::MAX)];
            assert!(own.iter().all(|key| low <= *key && *key < high));
            let next = GroupId(group.0.wrapping_add(1));
            let foreign = vote(next);
            assert!(foreign >= high || foreign < low);
        }
    }

    #[test]
    fn foreign_keys_are_refused() {
        let key = entry(GROUP, 7);
        assert_eq!(decode(&key[..8]), Err(KeyError::Truncated { part: "tag" }));
        assert_eq!(decode(&key[..16]), Err(KeyError::Truncated { part: "index" }));
        let longer = [&key[..], b"x"].concat();
        assert_eq!(decode(&longer), Err(KeyError::Overlong { part: "index" }));
        let mut other = key;
        other[8] = 0x11;
        assert!(matches!(decode(&other), Err(KeyError::Kind { found: 0x11, .. })));
        other = key;
        other[3] = 1;
        assert_eq!(decode(&other), Err(KeyError::GroupTooLarge));
    }
}
