//! One comparison of all of a group's rows: chooses its slices, and adds up their results.

use std::time::Duration;

use bytes::Bytes;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{RowSlice, VerifyResult, verify_result::Verdict};

/// Seconds that a slice takes at the configured rate.
const SLICE_S: u64 = 30;
/// After a slice that has taken longer, slices are halved: a disk is slower than the rate.
const SLOW: Duration = Duration::from_mins(2);
/// Maximum number of times that slices are halved.
const HALVINGS_MAX: u32 = 10;

#[derive(Default)]
pub(super) struct Pass {
    /// Where the next slice begins.
    from: Bytes,
    /// The sum of the slices before it.
    so_far: Option<VerifyResult>,
    halvings: u32,
}

impl Pass {
    pub(super) fn starting_at(from: Vec<u8>) -> Self {
        Self { from: from.into(), ..Self::default() }
    }

    pub(super) fn is_at_start(&self) -> bool {
        self.from.is_empty()
    }

    pub(super) fn restart(&mut self) {
        (self.from, self.so_far) = (Bytes::new(), None);
    }

    /// The next slice; `None` if the shard is small enough to be compared in one piece.
    pub(super) fn slice(&self, shard_bytes: u64, bytes_per_s: u64) -> Option<RowSlice> {
        let bytes = Limit::VerifiedBytes.of((bytes_per_s * SLICE_S) >> self.halvings);
        let is_whole = self.from.is_empty() && shard_bytes <= bytes && self.halvings == 0;
        (!is_whole).then(|| RowSlice { from: self.from.clone(), bytes })
    }

    /// Adds a slice, and returns the result if the comparison ends with it. A slice without
    /// agreement ends it, and the next comparison begins with that slice.
    pub(super) fn add(
        &mut self,
        mut result: VerifyResult,
        next: Bytes,
        took: Duration,
    ) -> Option<VerifyResult> {
        if took > SLOW {
            self.halvings = HALVINGS_MAX.min(self.halvings + 1);
        } else if took < SLOW / 4 {
            self.halvings = self.halvings.saturating_sub(1);
        }
        if !is_agreed(&result) {
            return Some(result);
        }
        if let Some(earlier) = self.so_far.take() {
            merge(&mut result, earlier);
        }
        (self.from, self.so_far) = (next, Some(result));
        self.so_far.take_if(|_| self.from.is_empty())
    }
}

/// Whether the replicas that have answered are enough for a comparison, and have the same rows.
pub(super) fn is_agreed(result: &VerifyResult) -> bool {
    matches!(result.verdict(), Verdict::Identical | Verdict::Incomplete)
}

/// A replica has a hash only if it has hashed every slice.
fn merge(result: &mut VerifyResult, earlier: VerifyResult) {
    let sum = |a: &[u8], b: &[u8]| a.iter().zip(b).map(|(a, b)| a ^ b).collect::<Bytes>();
    result.majority = sum(&result.majority, &earlier.majority);
    for one in &mut result.replicas {
        let before = earlier.replicas.iter().find(|before| before.replica == one.replica);
        one.hash = before.map_or_default(|before| sum(&one.hash, &before.hash));
        if one.hash.is_empty() && one.missing.is_empty() {
            "has missed a part of the comparison".clone_into(&mut one.missing);
        }
    }
    if result.replicas.iter().any(|one| one.hash.is_empty()) {
        result.set_verdict(Verdict::Incomplete);
    }
    if !earlier.miscounted.is_empty() {
        result.miscounted = earlier.miscounted;
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::ReplicaHash;

    use super::*;

    fn add(
        pass: &mut Pass,
        verdict: Verdict,
        hash: &'static str,
        next: &'static str,
    ) -> Option<Verdict> {
        let replicas = vec![ReplicaHash { hash: hash.into(), ..ReplicaHash::default() }];
        let result = VerifyResult { verdict: verdict.into(), replicas, ..VerifyResult::default() };
        pass.add(result, next.into(), Duration::ZERO).as_ref().map(VerifyResult::verdict)
    }

    #[test]
    fn the_worst_slice_decides_and_a_failed_one_is_repeated() {
        let mut pass = Pass::default();
        assert_eq!(add(&mut pass, Verdict::Incomplete, "", "b"), None);
        assert_eq!(add(&mut pass, Verdict::Divergent, "x", "c"), Some(Verdict::Divergent));
        assert_eq!(pass.slice(0, 1).unwrap().from, "b");
        assert_eq!(add(&mut pass, Verdict::Identical, "x", ""), Some(Verdict::Incomplete));
        assert_eq!(add(&mut pass, Verdict::Identical, "x", "b"), None);
        assert_eq!(add(&mut pass, Verdict::Identical, "y", ""), Some(Verdict::Identical));
    }

    #[test]
    fn slices_follow_the_rate_and_shrink_on_a_slow_disk() {
        let mut pass = Pass::default();
        assert_eq!(pass.slice(3_000, 100), None);
        assert_eq!(pass.slice(1 << 50, 100).unwrap().bytes, 3_000);
        pass.add(VerifyResult::default(), Bytes::new(), SLOW * 2);
        assert_eq!(pass.slice(1, 100).unwrap().bytes, 1_500);
    }
}
