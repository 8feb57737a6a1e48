//! Format and protocol versions.
//!
//! Each binary supports a range of format versions and a range of protocol versions
//! ([`SupportedVersions`]):
//!
//! - The **format** covers everything that is stored or must be the same on all replicas: log
//!   entries, rows and files.
//! - The **protocol** covers the links. Each pair of processes uses the highest version that both
//!   support.
//!
//! The **cluster version** is the newest format that nodes may write. The meta group stores it. It
//! is raised only when all nodes support the next format, so until then each node can return to the
//! previous release. A binary opens the data of every cluster version, but serves clients only from
//! [`SERVED_MIN`] on. Decision 011 has the reasons, and the steps that each release takes.
//!
//! To add something that older versions cannot read:
//!
//! 1. Add a variant to [`Feature`] and its version to [`Feature::since`]. The version is the newest
//!    one of [`FORMATS`]. If that version has been released, raise [`FORMATS`] first.
//! 2. Check [`ClusterVersion::allows`] where the first byte would be written to disk or sent to
//!    another process.
//! 3. Code that applies log entries must not use the cluster version that this process knows,
//!    because all replicas must do the same. It asks the format of the entry.
//! 4. If the feature fixes a loss or a leak, add it to [`FIXES`]. Let it cover only the part of the
//!    fix that needs the format, so that the rest protects users during the rollback day.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::limit::Limit;
use crate::refusal::ShardError;
use crate::schema::{Recover, Versions};

/// Formats that this binary opens and replays.
pub const FORMATS: VersionRange = VersionRange { min: 1, max: 11 };
/// The oldest cluster version at which this binary serves clients: that of the previous release.
pub const SERVED_MIN: u32 = 10;
/// Protocols that this binary supports.
pub const PROTOCOLS: VersionRange = VersionRange { min: 4, max: 4 };
/// The fixes of losses and leaks that need a new format, each with its [`Feature::since`]. Below
/// that cluster version, the status shows the text.
pub const FIXES: &[(u32, &str)] = &[
    (Feature::EndedKeys.since(), "refusing the keys of purged tenants in every file and import"),
    (Feature::DiskRefusals.since(), "deleting a large folder with its history on a full disk"),
    (Feature::SeparateTexts.since(), "sparing a scroll's last text when its replacement is erased"),
    (Feature::ErasedStaging.since(), "erasing the texts of a large batch that has timed out"),
];

/// A feature that requires a minimum cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Each tenant has its own limits on child keys. Recent keys can be forgotten, and a restore
    /// can bring a tenant's keys in several commands.
    KeyLimits,
    /// A purge records its tenant's keys, and a restore records all ended keys of its backups.
    EndedKeys,
    /// An operation on many scrolls knows the read-only rules inside its key's writable ones.
    WriteExceptions,
    /// A deletion can keep no copy of short texts, and an operation can end for lack of disk space.
    DiskRefusals,
    /// A version that a move or a restore replaces keeps its own text.
    SeparateTexts,
    /// A connected node stays lost while its disk hangs. An older leader would take it back.
    HungDisks,
    /// A folder's erasure lists the copied versions once, and reads few addresses ahead.
    LinearErasures,
    /// The parts of a staged command that is never committed are erased from the files.
    ErasedStaging,
    /// A shard's command can be one of the kinds in the message `GeneratedKind`.
    GeneratedKinds,

    // Every served cluster has these. They remain to replay older entries and read older data.
    /// Erasing is a right. Shards keep what keys without it replace, and refuse them otherwise.
    ErasureRights,
    /// A change of access makes scheduled backups due, and reaches restores that have begun.
    /// A recovery ends the lost nodes' admin keys even without machine keys.
    EndedAccess,
    /// The meta group records the id of each backup repository, and whether it is unencrypted.
    RepositoryIds,
    /// A touch of a missing scroll leaves its idempotency key unused.
    RefusedTouches,
    /// A child key that has inherited its expiry takes the expiry of its parent's successor.
    InheritedExpiry,
    /// An erasure can select its scrolls by a pattern.
    RecursiveErasure,
    /// The changes of a folder move record the folder's old and new path.
    FolderMoves,
    /// A listed node can get its first machine key from a member, and another after a readmission.
    Readmission,
    /// The meta group stores the delay after which dead nodes are replaced, and a pause.
    Healing,
    /// The meta group stores its refusals as codes, without their words.
    RefusalCodes,
    /// Changes record their key's ancestors. An undo by key reverses expiries, and merges texts.
    CompleteUndo,
    /// Keys can have successors, a revocation names its descendants, and old revoked child keys are
    /// forgotten. A key's mark from a tenants file can be set later, and survives a restore.
    KeySuccessors,
    /// A backup schedule records the machines that have tried its due run.
    BackupTurns,
    /// Expired child keys are revoked only when their tenant has many.
    LateKeyPruning,
    /// Shards keep the texts that a batch with writes has read, for its retries.
    KeptReads,
    /// Tenants create and revoke keys.
    ChildKeys,
    /// A joining machine may have a leaving node's address.
    ReusedAddresses,
    /// The meta group remembers the idempotency keys of administrators' changes.
    AdminIdempotency,
    /// The meta group stores secret settings.
    SecretSettings,
    /// Shards record where a tenant's scrolls have moved from, and only an erasure compacts there.
    MoveSources,
    /// A full history protects the scrolls that were deleted in the last day.
    ProtectedDeletions,
    /// Nodes register machine keys, and a cluster of two can shrink to one.
    MachineKeys,
    /// Shards record each tenant's last erasure and move, for replicas that install a snapshot.
    LastMarks,
    /// A full history divides its budget among kinds of versions.
    HistoryShares,
    /// Idle uploads are evicted when their tenant needs the room.
    UploadEviction,
    /// An erasure follows moves, restores record their versions, and keys with a scope can erase.
    ErasureAcrossMoves,
    /// A refresh token of a grant can be presented again during a grace period.
    RefreshGrace,
    /// A recovery removes rows from a shard only after it has written their scrolls to a file.
    SetAside,
    /// An append can begin a new line.
    NewLines,
    /// Files and long texts are lists of parts, which uploads bring. Versions have attributes.
    Parts,
    /// A job holds only its spans, and the leader runs an operation on many scrolls to its end.
    Operations,
    /// A path that resembles a coordinate is stored as it is written. Patterns and prefixes select
    /// either paths by whole words, or coordinates by components.
    LiteralPaths,
    /// The meta group stores the grants of OAuth clients.
    Grants,
    /// Scrolls with a media type, which may be empty or hold any bytes.
    Files,
    /// A recovery marks the tenants that may have lost writes, and records when it was planned.
    /// It leaves the totals of purged tenants empty.
    LossMarks,
    /// Earlier versions expire on time after a shard was stopped or its clock has jumped.
    ConfirmedTime,
    /// The history keeps the versions that a text had before it grew too large for the budget.
    KeptPrefixes,
    /// An entry forgets few request ids and idempotency keys, and drops few earlier versions.
    ShortCleanups,
    /// Shards apply large commands in short steps, and drop abandoned rows within minutes.
    Jobs,
    /// A restore puts back the expiry of unchanged texts. No operation on many scrolls reaches the
    /// quota after it has begun, unless other clients write.
    CompleteRestores,
    /// Admin keys, certificates and join tokens can be revoked. Revoked keys outlive their tenant.
    Revocations,
    /// Shards store a long text once and append to it in chunks. They limit the bytes that a log
    /// entry loads, count long names towards the quota, and let earlier versions expire without
    /// writes.
    TextRows,
    /// Groups restart without their lost replicas.
    Recovery,
    /// When a shard begins to refuse commands by their age, it still accepts commands whose request
    /// ids it remembers.
    RememberedCommandAge,
    /// Shards refuse commands that are older than the request ids that they remember.
    CommandAge,
    /// Paths are stored as they are written, so that different paths never share a scroll.
    ExactPaths,
    /// Two nodes can exchange their names or addresses.
    ExchangedAddresses,
    /// Shards record the changes of scrolls, and keep earlier versions of them.
    Changes,
    /// Shards record the last change of each phext.
    PhextChanges,
    /// Join tokens, which count the nodes that used them.
    JoinTokens,
}

impl Feature {
    /// The first cluster version with this feature.
    #[must_use]
    pub const fn since(self) -> u32 {
        match self {
            Self::KeyLimits
            | Self::HungDisks
            | Self::LinearErasures
            | Self::ErasedStaging
            | Self::GeneratedKinds
            | Self::WriteExceptions
            | Self::EndedKeys
            | Self::DiskRefusals
            | Self::SeparateTexts => 11,
            Self::ErasureRights
            | Self::EndedAccess
            | Self::RepositoryIds
            | Self::RefusedTouches
            | Self::InheritedExpiry
            | Self::RecursiveErasure
            | Self::FolderMoves
            | Self::Healing
            | Self::RefusalCodes
            | Self::Readmission => 10,
            Self::LateKeyPruning | Self::CompleteUndo | Self::KeySuccessors | Self::BackupTurns => {
                9
            }
            Self::KeptReads
            | Self::ChildKeys
            | Self::ReusedAddresses
            | Self::AdminIdempotency
            | Self::SecretSettings
            | Self::MoveSources
            | Self::ProtectedDeletions => 8,
            Self::MachineKeys | Self::LastMarks | Self::HistoryShares | Self::UploadEviction => 7,
            Self::ErasureAcrossMoves
            | Self::RefreshGrace
            | Self::SetAside
            | Self::NewLines
            | Self::Parts
            | Self::Operations => 6,
            Self::LiteralPaths
            | Self::Grants
            | Self::Files
            | Self::LossMarks
            | Self::ConfirmedTime
            | Self::KeptPrefixes
            | Self::ShortCleanups
            | Self::Jobs
            | Self::CompleteRestores => 5,
            Self::Revocations | Self::TextRows | Self::Recovery | Self::RememberedCommandAge => 4,
            Self::CommandAge
            | Self::ExactPaths
            | Self::ExchangedAddresses
            | Self::Changes
            | Self::PhextChanges => 3,
            Self::JoinTokens => 2,
        }
    }
}

impl Recover {
    /// The cluster version to which this recovery raises a lower one.
    #[must_use]
    pub const fn cluster_version(&self) -> u32 {
        if self.planned_ms == 0 { Feature::Recovery.since() } else { Feature::LossMarks.since() }
    }
}

/// A range of versions, bounds included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    pub min: u32,
    pub max: u32,
}

impl VersionRange {
    /// Whether the range includes a version.
    #[must_use]
    pub const fn contains(self, version: u32) -> bool {
        self.min <= version && version <= self.max
    }

    /// The newest version that both ranges include.
    #[must_use]
    pub fn common(self, other: Self) -> Option<u32> {
        let newest = self.max.min(other.max);
        (newest >= self.min.max(other.min)).then_some(newest)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.min, self.max) {
            (min, max) if min == max => write!(f, "{min}"),
            (min, max) => write!(f, "{min} to {max}"),
        }
    }
}

/// The versions that a binary supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedVersions {
    /// Cluster versions at which it serves clients.
    pub formats: VersionRange,
    /// Protocols that it can use on links.
    pub protocols: VersionRange,
}

impl SupportedVersions {
    /// The versions that this binary supports.
    #[must_use]
    pub fn ours() -> Self {
        let formats = VersionRange { min: SERVED_MIN, max: Limit::Format.of(FORMATS.max) };
        test_override().unwrap_or(Self { formats, protocols: PROTOCOLS })
    }

    /// The formats that the binary opens and replays.
    #[must_use]
    pub const fn opened(self) -> VersionRange {
        VersionRange { min: FORMATS.min, ..self.formats }
    }

    /// Converts to the protobuf message.
    #[must_use]
    pub fn to_wire(self) -> Versions {
        Versions {
            protocol_min: self.protocols.min,
            protocol_max: self.protocols.max,
            format_min: self.formats.min,
            format_max: self.formats.max,
        }
    }

    /// Converts from the protobuf message. A process that sends none supports only version 1.
    #[must_use]
    pub fn from_wire(versions: Option<&Versions>) -> Self {
        let Some(versions) = versions else {
            let first = VersionRange { min: 1, max: 1 };
            return Self { formats: first, protocols: first };
        };
        Self {
            formats: VersionRange { min: versions.format_min, max: versions.format_max },
            protocols: VersionRange { min: versions.protocol_min, max: versions.protocol_max },
        }
    }

    /// Checks that this process can work with another one, whose release version is `version`.
    ///
    /// # Errors
    /// If they have no protocol in common, or serve no common cluster version.
    pub fn check_peer(self, other: Self, version: &str) -> Result<(), Incompatible> {
        for (what, ours, theirs) in [
            ("speaks protocol", self.protocols, other.protocols),
            ("serves cluster version", self.formats, other.formats),
        ] {
            if ours.common(theirs).is_none() {
                return Err(Incompatible { version: version.to_owned(), what, theirs, ours });
            }
        }
        Ok(())
    }
}

/// Two processes whose releases are too far apart.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "version {version} {what} {theirs} and this one {ours}, so they cannot work together: upgrade \
     the older one"
)]
pub struct Incompatible {
    /// Release version of the other binary.
    version: String,
    what: &'static str,
    theirs: VersionRange,
    ours: VersionRange,
}

/// The cluster version, as far as this process knows. Clones share the value. Until the directory
/// is known, it is the oldest one, which is not served.
#[derive(Clone, Debug)]
pub struct ClusterVersion(Arc<AtomicU32>);

impl Default for ClusterVersion {
    fn default() -> Self {
        Self(Arc::new(AtomicU32::new(FORMATS.min)))
    }
}

impl ClusterVersion {
    #[must_use]
    pub fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether the cluster version includes a feature. Once true, this stays true.
    #[must_use]
    pub fn allows(&self, feature: Feature) -> bool {
        self.get() >= feature.since()
    }

    /// Whether this binary serves clients at the cluster version. Once true, this stays true.
    #[must_use]
    pub fn is_served(&self) -> bool {
        self.get() >= SERVED_MIN
    }

    /// Refuses a proposal to a shard, so that no new entry has a version that is not served.
    ///
    /// # Errors
    /// [`ShardError::Unavailable`] below [`SERVED_MIN`].
    pub fn check_served(&self) -> Result<(), ShardError> {
        let waiting = || format!("this node waits for cluster version {SERVED_MIN}");
        if self.is_served() { Ok(()) } else { Err(ShardError::unavailable(waiting())) }
    }

    /// Raises the value to the version in the directory.
    pub fn learn(&self, version: u32) {
        self.0.fetch_max(version, Ordering::Relaxed);
    }
}

/// Versions that a test sets in the environment, so that this process behaves like another release.
#[cfg(feature = "versions")]
fn test_override() -> Option<SupportedVersions> {
    static OVERRIDE: std::sync::OnceLock<Option<SupportedVersions>> = std::sync::OnceLock::new();
    *OVERRIDE.get_or_init(read_test_override)
}

/// Parses `RANCH_TEST_VERSIONS`, such as `1-5/1-4` for formats 1 to 5 and protocols 1 to 4.
#[cfg(feature = "versions")]
fn read_test_override() -> Option<SupportedVersions> {
    let text = std::env::var("RANCH_TEST_VERSIONS").ok()?;
    let span = |text: &str| {
        let (min, max) = text.split_once('-')?;
        Some(VersionRange { min: min.parse().ok()?, max: max.parse().ok()? })
    };
    let (formats, protocols) = text.split_once('/')?;
    Some(SupportedVersions { formats: span(formats)?, protocols: span(protocols)? })
}

#[cfg(not(feature = "versions"))]
const fn test_override() -> Option<SupportedVersions> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn span(min: u32, max: u32) -> VersionRange {
        VersionRange { min, max }
    }

    #[test]
    fn the_highest_common_version_is_found() {
        assert_eq!(span(1, 2).common(span(1, 1)), Some(1));
        assert_eq!(span(1, 3).common(span(2, 4)), Some(3));
        assert_eq!(span(1, 1).common(span(2, 3)), None);
        assert_eq!((span(1, 1).to_string(), span(1, 2).to_string()), ("1".into(), "1 to 2".into()));
    }

    #[test]
    fn processes_need_a_common_protocol_and_a_common_served_version() {
        let support = |formats, protocols| SupportedVersions { formats, protocols };
        let check = |other| support(span(5, 6), span(4, 4)).check_peer(other, "9.0");
        assert_eq!(check(support(span(1, 5), span(1, 4))), Ok(()));
        for (other, words) in [
            (support(span(1, 5), span(1, 3)), "9.0 speaks protocol 1 to 3 and this one 4,"),
            (support(span(1, 4), span(1, 4)), "9.0 serves cluster version 1 to 4 and this one 5"),
        ] {
            let error = check(other).unwrap_err().to_string();
            assert!(error.contains(words) && error.ends_with("upgrade the older one"), "{error}");
        }
    }

    #[test]
    fn the_cluster_version_is_never_lowered() {
        let version = ClusterVersion::default();
        version.learn(SERVED_MIN - 1);
        assert!(matches!(version.check_served(), Err(ShardError::Unavailable { .. })));
        version.learn(SERVED_MIN);
        version.learn(1);
        assert_eq!((version.get(), version.clone().check_served()), (SERVED_MIN, Ok(())));
    }
}
