//! How a full history divides its budget: `docs/explanation/history.md`.
//!
//! All sizes are upper bounds, because versions may share bytes. A version can be lost before older
//! ones only if it and the newer versions of its own size class exceed their share.

/// What has happened to a version, and how large it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Up to 4 KiB, or small and deleted. It goes only with all older versions.
    Plain,
    SmallReplaced,
    LargeReplaced,
    LargeDeleted,
}

/// The bytes of some versions, by their kinds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sizes([u64; 4]);

impl Sizes {
    pub(super) fn add(&mut self, kind: Kind, bytes: u64) {
        self.0[kind as usize] += bytes;
    }

    pub(super) fn total(self) -> u64 {
        self.0.iter().sum()
    }

    fn of(self, kind: Kind) -> u64 {
        self.0[kind as usize]
    }

    fn large(self) -> u64 {
        self.of(Kind::LargeReplaced) + self.of(Kind::LargeDeleted)
    }
}

/// A history that may hold these versions.
pub(super) struct Shares {
    pub(super) budget: u64,
    pub(super) held: Sizes,
}

impl Shares {
    /// A full history frees a sixteenth of its budget.
    pub(super) fn is_filled_by(&self, bytes: u64) -> bool {
        bytes > self.budget - self.budget / 16
    }

    /// The least share of the small versions, and of the large replaced ones.
    fn least(&self) -> u64 {
        let awaits_undo = self.held.of(Kind::LargeDeleted) > self.budget / 4;
        self.budget / if awaits_undo { 16 } else { 2 }
    }

    /// Whether a version may lose its content early. `newer` includes the version itself.
    pub(super) fn may_drop(&self, kind: Kind, is_recent: bool, newer: Sizes) -> bool {
        let (own, budget) = (newer.of(kind), self.budget);
        match kind {
            Kind::Plain => false,
            Kind::SmallReplaced => own > self.least(),
            Kind::LargeReplaced => {
                let rivals = if own > budget / 4 { self.held } else { newer };
                own > self.least() || rivals.large() > budget / 2
            }
            Kind::LargeDeleted if is_recent => own > budget - budget / 8,
            Kind::LargeDeleted => own >= budget / 4 && newer.large() > budget / 2,
        }
    }

    /// Whether `newer` versions may push a change out of the history. Neither large versions nor,
    /// for a deletion, rewrites do that with more than their share.
    pub(super) fn may_forget(&self, is_deletion: bool, newer: Sizes) -> bool {
        let rewrites_max = if is_deletion { self.budget / 2 } else { u64::MAX };
        let rewrites = newer.of(Kind::SmallReplaced).min(rewrites_max);
        let large = newer.large().min(self.budget - self.least());
        self.is_filled_by(newer.of(Kind::Plain) + rewrites + large)
    }
}
