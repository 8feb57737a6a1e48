//! The set of versions from which copies were made, in bounded space.
//!
//! No index leads from a version to its copies, so each search for them reads the journal. With
//! this set, a folder's erasure searches only for versions that may have one. A full set drops a
//! bit of each revision, which adds searches but loses no copy.

use ranch_proto::schema::erasure::Copied;

/// Maximum elements of the set, which is part of the stored progress.
const BLOCKS_MAX: usize = 512;

pub(super) fn add(set: &mut Copied, revision: u64) {
    let block = revision >> set.shift;
    if let Err(at) = set.blocks.binary_search(&block) {
        set.blocks.insert(at, block);
    }
    while set.blocks.len() > BLOCKS_MAX {
        set.shift += 1;
        set.blocks = set.blocks.iter().map(|block| block >> 1).collect();
        set.blocks.dedup();
    }
}

pub(super) fn may_contain(set: &Copied, revision: u64) -> bool {
    !set.is_complete || set.blocks.binary_search(&(revision >> set.shift)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_keeps_every_revision_and_still_excludes_distant_ones() {
        let mut set = Copied::default();
        let revisions = || (0..5_000).map(|number| 100_000 + number * 7_919 % 30_000);
        for revision in revisions() {
            add(&mut set, revision);
        }
        assert!(may_contain(&set, 1), "the set is incomplete");
        set.is_complete = true;
        assert!(set.blocks.len() <= BLOCKS_MAX && revisions().all(|it| may_contain(&set, it)));
        assert!(!may_contain(&set, 99_000) && !may_contain(&set, 131_000));
    }
}
