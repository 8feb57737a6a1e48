//! Operations on many scrolls at once: their limits and their progress.

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::limit::Limit;
use crate::schema::range_op::Kind;
use crate::schema::range_progress::State;
use crate::schema::{Idempotency, RangeCounts, RangeOp, RangeProgress, Splice, TextEdit};
use crate::sizes::INLINE_MAX;

/// Maximum scrolls that an operation changes atomically.
pub const ATOMIC_SCROLLS_MAX: u32 = 10_000;
/// Maximum scrolls that each job of a larger operation changes.
const JOB_SCROLLS_MAX: u32 = 2_000;
/// Maximum versions in a step of an erasure, which is a single entry.
const ERASED_MAX: u32 = 256;
/// Maximum changes that a dry run lists.
pub const PREVIEW_SCROLLS_MAX: usize = 100;
/// Maximum size of all notes whose links one move changes, in bytes.
pub const EDITED_BYTES_MAX: u64 = 16 << 20;

/// [`ATOMIC_SCROLLS_MAX`], unless it is lowered.
#[must_use]
pub fn atomic_scrolls_max() -> u32 {
    Limit::StepScrolls.of(ATOMIC_SCROLLS_MAX)
}

/// Bytes of long texts that one step copies, given the step's limit of scrolls.
#[must_use]
pub fn step_copy_bytes(limit: u32) -> u64 {
    (u64::from(limit) * INLINE_MAX).min(4 << 20)
}

impl RangeOp {
    /// The `limit` of the command that follows a state; [`State::Unspecified`] for the first one.
    #[must_use]
    pub fn limit_after(&self, state: State) -> u32 {
        atomic_scrolls_max().min(match state {
            _ if self.kind() == Kind::EraseHistory => ERASED_MAX,
            State::Deleting | State::Changing => JOB_SCROLLS_MAX,
            _ => ATOMIC_SCROLLS_MAX,
        })
    }

    /// The erasure that follows this deletion, and its identity. Shards store both.
    #[must_use]
    pub fn following_erasure(&self, deletion: &Idempotency) -> (Self, Idempotency) {
        let (kind, key) = (Kind::EraseHistory.into(), [b"erasure", &deletion.key[..]].concat());
        let (continues, erases_afterwards) = (false, false);
        let op = Self { kind, recursive: true, continues, erases_afterwards, ..self.clone() };
        let key = xxh3_128(&key).to_be_bytes().to_vec().into();
        (op, Idempotency { key, content: deletion.content.clone() })
    }
}

impl RangeCounts {
    #[must_use]
    pub fn scrolls(&self) -> u64 {
        self.created + self.replaced + self.deleted
    }

    /// Counts the change of a scroll, given its lengths before and after.
    pub fn add(&mut self, before: Option<u64>, after: Option<u64>) {
        match (before, after) {
            (None, _) => self.created += 1,
            (_, None) => self.deleted += 1,
            _ => self.replaced += 1,
        }
        self.bytes += after.or(before).unwrap_or(0);
    }
}

impl TextEdit {
    /// An edit of the scroll at an encoded coordinate, which has this text.
    #[must_use]
    pub fn new(coordinate: bytes::Bytes, text: &[u8], splices: Vec<Splice>) -> Self {
        Self { coordinate, length: text.len() as u32, hash: xxh3_64(text), splices }
    }

    /// Whether a text begins with the one for which the edit was made.
    #[must_use]
    pub fn is_for(&self, text: &[u8]) -> bool {
        text.get(..self.length as usize).is_some_and(|start| xxh3_64(start) == self.hash)
    }
}

impl Splice {
    /// A text after all splices; `None` if they do not fit it, or the result is not UTF-8.
    #[must_use]
    pub fn apply_all(splices: &[Self], text: &[u8]) -> Option<String> {
        let added: usize = splices.iter().map(|splice| splice.text.len()).sum();
        let (mut new, mut copied) = (Vec::with_capacity(text.len() + added), 0);
        for splice in splices {
            new.extend_from_slice(text.get(copied..splice.start as usize)?);
            new.extend_from_slice(splice.text.as_bytes());
            copied = splice.start as usize + splice.length as usize;
        }
        new.extend_from_slice(text.get(copied..)?);
        String::from_utf8(new).ok()
    }
}

impl RangeProgress {
    /// Whether the operation needs a further step.
    #[must_use]
    pub fn is_running(&self) -> bool {
        use State::{Changing, Checking, Copying, Deleting};
        matches!(self.state(), Checking | Copying | Deleting | Changing)
            && self.refusal() == State::Unspecified
    }
}
