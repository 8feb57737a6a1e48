//! The proportions of the kinds of requests.

use fastrand::Rng;
use serde::Deserialize;

/// Relative frequency of each kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Mix {
    /// Linearizable reads.
    pub read: u32,
    /// Reads from any replica.
    pub stale: u32,
    /// Reads without revisions: `select`, and the whole phext.
    pub glance: u32,
    pub append: u32,
    /// Writes that replace a scroll.
    pub write: u32,
    /// Writes that replace a scroll if it has an expected revision.
    pub swap: u32,
    pub delete: u32,
    /// Batches of writes, most of them atomic.
    pub batch: u32,
    pub batch_read: u32,
    /// Batches that replace several scrolls by large texts, as an import does.
    pub import: u32,
    /// Repetitions of acknowledged requests under their Idempotency-Keys.
    pub again: u32,
    /// Malformed requests.
    pub malformed: u32,
    /// Requests for a tenant's usage.
    pub measure: u32,
    /// Reads of earlier versions of scrolls.
    pub past: u32,
    pub search: u32,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs)] // as the fields of `Mix`
pub enum Kind {
    Read,
    Stale,
    Glance,
    Append,
    Write,
    Swap,
    Delete,
    Batch,
    BatchRead,
    Import,
    Again,
    Malformed,
    Measure,
    Past,
    Search,
}

impl Default for Mix {
    fn default() -> Self {
        Self {
            read: 22,
            stale: 4,
            glance: 2,
            append: 39,
            write: 4,
            swap: 6,
            delete: 3,
            batch: 4,
            batch_read: 3,
            import: 1,
            again: 3,
            malformed: 3,
            measure: 1,
            past: 4,
            search: 1,
        }
    }
}

impl Mix {
    /// Only reads and writes of single scrolls.
    pub const PLAIN: Self = Self {
        read: 33,
        stale: 0,
        glance: 0,
        append: 60,
        write: 5,
        swap: 0,
        delete: 2,
        batch: 0,
        batch_read: 0,
        import: 0,
        again: 0,
        malformed: 0,
        measure: 0,
        past: 0,
        search: 0,
    };

    /// Only appends and reads, so that the last reads show every write that was kept.
    pub const APPENDS: Self = Self { read: 25, append: 75, write: 0, delete: 0, ..Self::PLAIN };

    fn weights(&self) -> [(Kind, u32); 15] {
        [
            (Kind::Read, self.read),
            (Kind::Stale, self.stale),
            (Kind::Glance, self.glance),
            (Kind::Append, self.append),
            (Kind::Write, self.write),
            (Kind::Swap, self.swap),
            (Kind::Delete, self.delete),
            (Kind::Batch, self.batch),
            (Kind::BatchRead, self.batch_read),
            (Kind::Import, self.import),
            (Kind::Again, self.again),
            (Kind::Malformed, self.malformed),
            (Kind::Measure, self.measure),
            (Kind::Past, self.past),
            (Kind::Search, self.search),
        ]
    }

    /// The sum of all weights.
    pub fn total(&self) -> u32 {
        self.weights().iter().map(|(_, weight)| weight).sum()
    }

    /// Chooses a kind at random by weight.
    pub fn choose(&self, rng: &mut Rng) -> Kind {
        let mut left = rng.u32(0..self.total().max(1));
        for (kind, weight) in self.weights() {
            match left.checked_sub(weight) {
                Some(rest) => left = rest,
                None => return kind,
            }
        }
        // Reached only if all weights are 0.
        Kind::Read
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    #[test]
    fn every_kind_is_chosen_by_its_weight() {
        let (mix, mut rng) = (Mix::default(), Rng::with_seed(1));
        let mut chosen = HashMap::<Kind, u32>::new();
        for _ in 0..mix.total() * 200 {
            *chosen.entry(mix.choose(&mut rng)).or_default() += 1;
        }
        for (kind, weight) in mix.weights() {
            let (found, due) = (chosen[&kind], weight * 200);
            assert!(found > due / 2 && found < due * 2, "{kind:?}: {found} for {due}");
        }
        let only = Mix { append: 0, read: 0, write: 1, delete: 0, ..Mix::PLAIN };
        assert!((0..100).all(|_| only.choose(&mut rng) == Kind::Write));
    }
}
