//! What a seed switches on and lowers. A run with few features goes deeper into each of them, and
//! small limits make steps, pages, parts and evictions happen with little data.

use std::fmt;

use fastrand::Rng;

macro_rules! features {
    ($($(#[$comment:meta])* $name:ident,)*) => {
        /// Something that a seed may use. Plain writes, reads, deletions and lists are always on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[$comment])* $name,)*
        }

        impl Feature {
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

features! {
    Appends,
    Conditions,
    Batches,
    IdempotencyKeys,
    /// Moves and copies.
    Transfers,
    FolderDeletions,
    Restores,
    /// Lists of versions, reads at a revision, and differences.
    History,
    Erasure,
    /// Times instead of revisions. They need clocks that agree and never go back.
    Times,
    Expiry,
    Quota,
    Retention,
    /// Further keys: with a scope, read-only, and revoked.
    Scopes,
    Watches,
    Search,
    Exports,
    Pages,
    /// Paths that resemble each other, coordinates or patterns.
    AwkwardNames,
    Coordinates,
    Wildcards,
    /// Texts of more than 4 KiB, and in some seeds of more than 1 MiB.
    LongTexts,
    Files,
    /// Uploads in several requests, lists of parts, and the usage.
    Uploads,
    /// Times of modification, and the flag `executable`.
    Attributes,
    /// Links in texts, moves that update them, and restores with `until`.
    Links,
    Sq,
    Mcp,
    Waits,
    /// See [`crate::Fault`].
    Faults,
    /// Differences and restores of one key's changes.
    Authors,
    /// Writes that name their base.
    Merges,
    /// Erasures of patterns, and of paths that may also be folders or patterns.
    FolderErasures,
}

/// A set of features.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Features(u64);

impl Features {
    pub fn all() -> Self {
        Feature::ALL.iter().copied().collect()
    }

    pub fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u8) != 0
    }

    #[must_use]
    pub fn without(self, features: &[Feature]) -> Self {
        self.iter().filter(|feature| !features.contains(feature)).collect()
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> + Clone {
        Feature::ALL.iter().copied().filter(move |feature| self.has(*feature))
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        Self(features.into_iter().fold(0, |bits, feature| bits | (1 << feature as u8)))
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// Lowered limits of the product; `None` is the built-in value. The specification depends on the
/// first six, so a driver that chooses limits itself must state these in its [`Setup`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The budget of the history.
    pub history_bytes: Option<u64>,
    /// Deletions that watches can look back on.
    pub deletions: Option<u64>,
    /// Scrolls that a move, copy, deletion or restore changes in one step.
    pub atomic_scrolls: Option<u64>,
    pub scroll_bytes: Option<u64>,
    /// The least size of a part. The specification also holds for larger parts.
    pub part_bytes: Option<u64>,
    /// The time after which an upload may be evicted. With 0, no upload ever waits for another.
    pub upload_idle_ms: Option<u64>,
    /// Of the pages that a router reads from a shard.
    pub page_changes: Option<u64>,
    pub page_bytes: Option<u64>,
    pub read_slice: Option<u64>,
    /// Size from which a command is sent in parts.
    pub command_bytes: Option<u64>,
    /// Work of one of the steps in which a shard applies a large command.
    pub step_work: Option<u64>,
}

impl Limits {
    fn random(rng: &mut Rng) -> Self {
        let mut lower =
            |odds: u8, values: &[u64]| rng.choice(values).copied().filter(|_| rng.u8(..odds) == 0);
        Self {
            history_bytes: lower(4, &[600, 3_000, 10_000, 40_000]),
            deletions: lower(4, &[8, 16, 64]),
            atomic_scrolls: lower(2, &[1, 2, 3, 5]),
            scroll_bytes: lower(8, &[100, 5_000, 20_000]),
            part_bytes: lower(2, &[256, 1_024]),
            upload_idle_ms: Some(0),
            page_changes: lower(2, &[1, 2, 5]),
            page_bytes: lower(2, &[1, 200, 5_000]),
            read_slice: lower(2, &[1_000, 6_000, 15_000]),
            command_bytes: lower(3, &[1_000, 8_000]),
            step_work: lower(2, &[1, 12_000, 30_000]),
        }
    }

    pub fn each_mut(&mut self) -> [&mut Option<u64>; 10] {
        [
            &mut self.history_bytes,
            &mut self.deletions,
            &mut self.atomic_scrolls,
            &mut self.scroll_bytes,
            &mut self.part_bytes,
            &mut self.page_changes,
            &mut self.page_bytes,
            &mut self.read_slice,
            &mut self.command_bytes,
            &mut self.step_work,
        ]
    }
}

/// What a driver can do, and how exactly its cluster keeps time.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    pub admin_key: String,
    /// The features from which a seed chooses.
    pub features: Features,
    /// Whether the driver applies the [`Limits`] that a seed chooses.
    pub lowers_limits: bool,
    /// Whether requests may fail or go unanswered. The session then repeats them, does not use MCP,
    /// and changes keys and settings only in [`Session::open`](crate::Session::open).
    pub has_faults: bool,
    /// The longest wait that the driver can afford.
    pub wait_max_ms: u64,
    /// The usual maximum time of an operation. Before an operation, the session waits for the
    /// scrolls that may expire within this time. If the operation takes longer and meets a
    /// deadline, the session is abandoned.
    pub margin_ms: u64,
    /// The maximum delay of an expiry.
    pub lateness_ms: u64,
    /// The time until a change by the administrator has reached all nodes and routers.
    pub propagation_ms: u64,
}

/// Everything about a run but its operations.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    pub seed: u64,
    /// The id of a tenant that has never existed.
    pub tenant_id: String,
    pub has_memory_profile: bool,
    pub features: Features,
    pub limits: Limits,
}

impl Setup {
    pub fn random(seed: u64, environment: &Environment) -> Self {
        let mut rng = Rng::with_seed(seed);
        let percent = rng.u8(40..90);
        let is_chosen = |feature: &Feature| {
            rng.u8(..100) < percent
                && environment.features.has(*feature)
                && !(environment.has_faults && *feature == Feature::Mcp)
        };
        let features = Feature::ALL.iter().copied().filter(is_chosen).collect();
        let has_memory_profile = rng.u8(..8) == 0;
        let limits =
            if environment.lowers_limits { Limits::random(&mut rng) } else { Limits::default() };
        Self { seed, tenant_id: format!("model-{seed}"), has_memory_profile, features, limits }
    }
}
