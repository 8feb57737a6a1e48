//! Violations that a history can show, and the promises that they break.

use crate::scenario::Promise;

/// A broken promise, with the operation or scroll that shows it. Scrolls are named
/// `tenant.coordinate`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// Two writes have the same token, which is an error of the workload, not of the ranch.
    #[error("the workload used token {token} twice, so this history proves nothing")]
    TokenReused { token: String },
    /// A scroll that was written to has no read after the last write.
    #[error("{scroll} was not read at the end, so its final state is unknown")]
    NoFinalRead { scroll: String },
    /// Nobody watched the last changes of a tenant.
    #[error(
        "the watcher of {tenant} got no further than revision {revision}, so missing changes \
         cannot be found"
    )]
    NoFinalWatch {
        tenant: String,
        /// The revision that the last watcher reached.
        revision: u64,
    },
    /// Two writes got the same revision.
    #[error("R3: revision {revision} of tenant {tenant} was given to {first} and to {second}")]
    RevisionShared { tenant: String, revision: u64, first: String, second: String },
    /// A write got a revision that is not higher than one answered before it was sent.
    #[error("R2: {write} got revision {revision}, but {floor} had been answered before it")]
    OutOfOrder {
        write: String,
        revision: u64,
        /// The highest revision known before.
        floor: u64,
    },
    /// A read showed an older revision than was known before it was sent.
    #[error("R2: a read of {scroll} showed revision {revision}, but {floor} had been answered")]
    StaleRead {
        scroll: String,
        /// The revision shown.
        revision: u64,
        /// The revision known before.
        floor: u64,
    },
    /// A read found nothing although the scroll must have existed since revision `floor`.
    #[error("R1: a read of {scroll} found nothing, though nothing removed it since {floor}")]
    Vanished {
        scroll: String,
        /// The revision known before the read.
        floor: u64,
    },
    /// A read returned a revision, but no lines.
    #[error("R1: a read of {scroll} at revision {revision} showed an empty text")]
    Emptied {
        scroll: String,
        /// The revision shown.
        revision: u64,
    },
    /// A read lacks a write that was acknowledged at or below its revision.
    #[error("R1: a read of {scroll} at revision {revision} lacks the acknowledged {token}")]
    Lost {
        scroll: String,
        /// The revision shown.
        revision: u64,
        /// The token missing.
        token: String,
    },
    /// A read shows one write twice.
    #[error("R3: a read of {scroll} shows {token} twice")]
    Duplicated { scroll: String, token: String },
    /// A read shows a write that the ranch had refused.
    #[error("R3: a read of {scroll} shows {token}, which had been refused")]
    RefusedYetApplied { scroll: String, token: String },
    /// A write took effect after its unknown outcome had been reported and settled.
    #[error(
        "R3: {write} was applied after revision {revision}, which was current after its outcome \
         had been reported as unknown"
    )]
    AppliedLate {
        /// Describes the write.
        write: String,
        /// The revision that a later read showed, or that a later write got.
        revision: u64,
    },
    /// A read shows text that nobody wrote, or only a part of a line.
    #[error("R1: a read of {scroll} shows {token:?}, which nobody wrote")]
    Phantom {
        scroll: String,
        /// What was shown.
        token: String,
    },
    /// A read shows a write to another scroll.
    #[error("R4: a read of {scroll} shows {token}, which was written to {owner}")]
    WrongScroll {
        scroll: String,
        token: String,
        /// The scroll that it was written to.
        owner: String,
    },
    /// A read shows a write that had not been sent yet.
    #[error("R2: a read of {scroll} shows {token} before it was sent")]
    FromTheFuture { scroll: String, token: String },
    /// The revision of a read is not that of the last write it shows.
    #[error("R2: a read of {scroll} at revision {revision} ends with {token} of revision {owner}")]
    WrongRevision {
        scroll: String,
        /// The revision shown.
        revision: u64,
        /// The last token shown.
        token: String,
        /// That token's revision.
        owner: u64,
    },
    /// A read shows a write that a later one had deleted or replaced.
    #[error("R2: a read of {scroll} at revision {revision} shows {token}, which was gone by then")]
    Resurrected {
        scroll: String,
        /// The revision shown.
        revision: u64,
        token: String,
    },
    /// A conditional write took effect although the scroll had another revision.
    #[error("R2: {write} was carried out when the scroll was at revision {found}")]
    SwapAtWrongRevision {
        write: String,
        /// The revision the scroll had; 0 for none.
        found: u64,
    },
    /// A conditional write was refused while its condition held.
    #[error("R2: {write} was refused, though the scroll had that revision all the time")]
    SwapRefused { write: String },
    /// A repetition under the same key got another answer.
    #[error("R3: {write} has revision {first}, but its repetition was answered {second}")]
    RepeatedDifferently {
        write: String,
        /// Its revision.
        first: u64,
        /// The revision in the answer to the repetition.
        second: u64,
    },
    /// An atomic batch was applied only partly.
    #[error("R3: of batch {id}, {done} took effect and {undone} was refused")]
    PartialBatch {
        id: u64,
        /// A part that took effect.
        done: String,
        /// A part that was refused.
        undone: String,
    },
    /// Another write came between those of an atomic batch, or changed a scroll that its job held.
    #[error("R2: revision {revision} came between {first} and {last} of batch {id}")]
    Interrupted {
        id: u64,
        /// Its lowest revision.
        first: u64,
        /// Its highest revision.
        last: u64,
        /// The revision of the other write.
        revision: u64,
    },
    /// The reads of one batch show states from different moments.
    #[error(
        "R2: batch {id} shows {scroll} at revision {shown}, and something else as it was at \
         {moment}, when that scroll had changed"
    )]
    TornRead {
        id: u64,
        /// The scroll that was shown in an outdated state.
        scroll: String,
        /// The revision shown; 0 for none.
        shown: u64,
        /// The revision that another read of the batch reflects.
        moment: u64,
    },
    /// A stale read is not marked as stale.
    #[error("R2: a stale read of {scroll} is not marked as stale")]
    UnmarkedStaleRead { scroll: String },
    /// No order of the operations on a scroll explains the answers.
    #[error("R2: no order explains what was answered of {scroll} up to {at_us} us, such as {what}")]
    NotLinearizable {
        scroll: String,
        /// When the unexplained answer was complete.
        at_us: u64,
        /// A description of that answer.
        what: String,
    },
    /// The search for an order exceeded its budget.
    #[error("R2: the search for an order of the operations on {scroll} exceeded its budget")]
    Undecided { scroll: String },
    /// A tenant stored more than its quota.
    #[error("R5: tenant {tenant} stored {used} bytes, {quota} are allowed")]
    QuotaExceeded {
        tenant: String,
        /// Bytes stored.
        used: u64,
        /// The quota in bytes.
        quota: u64,
    },
    /// A write that fitted was refused for the quota.
    #[error(
        "R5: {write} was refused for the quota, though {tenant} had at most {used} bytes, it \
         needed {needed}, and {quota} are allowed"
    )]
    QuotaRefused {
        tenant: String,
        write: String,
        /// Maximum that can have been stored, in bytes.
        used: u64,
        /// Maximum that the write can have added, in bytes.
        needed: u64,
        /// The quota in bytes.
        quota: u64,
    },
    /// The reported usage of a tenant is not the sum of its scrolls.
    #[error(
        "R5: tenant {tenant} reportedly stores {reported} bytes, but its scrolls add up to {used}"
    )]
    UsageDrift {
        tenant: String,
        /// Reported usage in bytes.
        reported: u64,
        /// Sum of the last reads in bytes.
        used: u64,
    },
    /// A malformed request was accepted.
    #[error("R11: {request} was not refused")]
    MalformedAccepted { request: String },
    /// A historical read showed a state from after the requested revision.
    #[error("R2: a read of {scroll} as it was at revision {at} showed revision {shown}")]
    PastTooNew {
        scroll: String,
        /// The requested revision.
        at: u64,
        /// The revision shown.
        shown: u64,
    },
    /// A historical read lacks a change that was made up to the requested revision.
    #[error(
        "R1: a read of {scroll} as it was at revision {at} showed revision {shown}, not {revision}"
    )]
    PastTooOld {
        scroll: String,
        /// The requested revision.
        at: u64,
        /// The revision shown; 0 for none.
        shown: u64,
        /// The revision of the scroll's last change until then.
        revision: u64,
    },
    /// A watcher received a revision again, or a lower one.
    #[error("R2: watcher {client} of {tenant} received revision {revision} after {before}")]
    WatchedBackwards {
        /// The watcher.
        client: u32,
        tenant: String,
        revision: u64,
        /// The revision that the watcher had reached.
        before: u64,
    },
    /// A watcher received a change that nobody made.
    #[error("R2: a watcher received revision {revision} of {scroll}, but that is {found}")]
    WrongChange {
        scroll: String,
        revision: u64,
        /// What is known of this revision.
        found: String,
    },
    /// A watcher did not receive a change, although nothing had replaced it.
    #[error("R1: watcher {client} did not receive {change}, revision {revision}")]
    MissingChange {
        /// The watcher.
        client: u32,
        change: String,
        revision: u64,
    },
    /// A watcher was not told that a scroll was deleted.
    #[error("R1: watcher {client} was not told that {scroll} was deleted after {revision}")]
    MissingDeletion {
        /// The watcher.
        client: u32,
        scroll: String,
        /// The last revision that the watcher received.
        revision: u64,
    },
    /// A search did not find a text that had been written before.
    #[error("R2: {search} did not find it in {scroll}")]
    NotFound { search: String, scroll: String },
    /// A search found a text of another tenant.
    #[error("R4: {search} found {token}, which was written to {owner}")]
    ForeignResult {
        search: String,
        token: String,
        /// The scroll that it was written to.
        owner: String,
    },
    /// A recovery kept a write but lost an earlier one.
    #[error("R1: the recovery of {tenant} kept {kept}, but lost the earlier {lost}")]
    NotAPrefix { tenant: String, lost: String, kept: String },
    /// An acknowledged write was lost that no plan of a recovery covers.
    #[error("R1: {tenant} lost the acknowledged {lost}, which no plan announced")]
    LostWithoutNotice { tenant: String, lost: String },
    /// A recovery lost a write that a survivor had.
    #[error("R1: {token} was lost, though a survivor had it")]
    NotRecovered { token: String },
    /// A watcher was not told that changes it has already received may be lost.
    #[error("R2: watcher {client} of {tenant} continued after a recovery without a 410")]
    WatchedAcrossRecovery { client: u32, tenant: String },
    /// Writes appear in an order that contradicts their revisions or another read.
    #[error("R2: a read of {scroll} shows {token} out of order")]
    Reordered {
        scroll: String,
        /// The first token out of place.
        token: String,
    },
}

impl Violation {
    /// Whether this violation breaks `promise`. An inconclusive history breaks all promises.
    pub fn concerns(&self, promise: Promise) -> bool {
        let broken = match self {
            Self::TokenReused { .. } | Self::NoFinalRead { .. } | Self::NoFinalWatch { .. } => {
                return true;
            }
            Self::Vanished { .. }
            | Self::Emptied { .. }
            | Self::Lost { .. }
            | Self::Phantom { .. }
            | Self::PastTooOld { .. }
            | Self::NotAPrefix { .. }
            | Self::LostWithoutNotice { .. }
            | Self::NotRecovered { .. }
            | Self::MissingChange { .. }
            | Self::MissingDeletion { .. } => Promise::R1,
            Self::OutOfOrder { .. }
            | Self::StaleRead { .. }
            | Self::FromTheFuture { .. }
            | Self::WrongRevision { .. }
            | Self::Resurrected { .. }
            | Self::Reordered { .. }
            | Self::SwapAtWrongRevision { .. }
            | Self::SwapRefused { .. }
            | Self::Interrupted { .. }
            | Self::TornRead { .. }
            | Self::UnmarkedStaleRead { .. }
            | Self::PastTooNew { .. }
            | Self::WatchedBackwards { .. }
            | Self::WatchedAcrossRecovery { .. }
            | Self::WrongChange { .. }
            | Self::NotFound { .. }
            | Self::NotLinearizable { .. }
            | Self::Undecided { .. } => Promise::R2,
            Self::RevisionShared { .. }
            | Self::Duplicated { .. }
            | Self::RefusedYetApplied { .. }
            | Self::AppliedLate { .. }
            | Self::RepeatedDifferently { .. }
            | Self::PartialBatch { .. } => Promise::R3,
            Self::WrongScroll { .. } | Self::ForeignResult { .. } => Promise::R4,
            Self::QuotaExceeded { .. } | Self::QuotaRefused { .. } | Self::UsageDrift { .. } => {
                Promise::R5
            }
            Self::MalformedAccepted { .. } => Promise::R11,
        };
        broken == promise
    }
}
