//! The operations of a tenant and of its administrator, independent of how they are sent.

use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use crate::spec::names::Address;

pub type Revision = u64;
/// The name of a phext.
pub type Phext = &'static str;

/// The key that the tenant was created with. Further keys have the next numbers.
pub const OWNER: usize = 0;

/// As the only member of a condition: any revision, provided that the scroll exists.
pub const ANY_REVISION: Revision = Revision::MAX;

pub const FETCHED: &str = "1.2.3/1.1.1/1.1.1";

/// An action, and how a client asks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    pub action: Action,
    /// The number of the key.
    pub key: usize,
    pub idempotency_key: Option<String>,
    /// The preferred API. REST serves the actions that it lacks.
    pub api: Api,
    /// Results on a page.
    pub limit: Option<u64>,
    /// Whether the request uses the rarer of two spellings: `./` before any path, and entity tags
    /// as compressing proxies change them.
    pub is_respelled: bool,
    pub is_compressed: bool,
    pub body_hash: Option<BodyHash>,
    pub fault: Option<Fault>,
}

/// What a request states in `X-Ranch-Hash`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyHash {
    Right,
    /// As if the body was damaged in transit. Requires [`Action::has_body`].
    Wrong,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    Rest,
    Sq,
    Mcp,
    /// The routes that also know files.
    Files,
}

/// A fault that must not change the outcome. It follows the n-th command of an operation, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    LoseReply(u32),
    Restart(u32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Any access but a read.
    Change(Access),
    /// Replaces a passage that occurs once.
    Edit {
        place: Place,
        old: &'static str,
        new: &'static str,
    },
    /// Writes a text that is based on a revision.
    Merge {
        place: Place,
        base: Revision,
        text: Content,
    },
    Batch {
        accesses: Vec<Access>,
        is_atomic: bool,
        reads_files: bool,
        at: Option<Moment>,
    },
    /// `cached` is the revision in `If-None-Match`, and `condition` has those in `If-Match`. Only
    /// [`Api::Files`] takes a range.
    Read {
        place: Place,
        at: Option<Moment>,
        cached: Option<Revision>,
        condition: Vec<Revision>,
        range: Option<RangeInclusive<u64>>,
    },
    Restore {
        place: Place,
        at: Moment,
        lifetime: Lifetime,
        condition: Vec<Revision>,
    },
    Folder {
        change: FolderChange,
        is_dry_run: bool,
    },
    Upload(UploadName, UploadStep),
    Parts {
        place: Place,
        at: Option<Moment>,
    },
    /// The usage as the tenant sees it.
    Usage,
    History(Place),
    Erase(Place),
    EraseAll {
        phext: Phext,
        pattern: String,
    },
    List {
        phext: Phext,
        pattern: String,
        at: Option<Moment>,
        listing: Listing,
    },
    Export {
        phext: Phext,
        at: Option<Moment>,
        format: Format,
    },
    Phexts {
        at: Option<Moment>,
    },
    Diff {
        selection: Selection,
        at: Moment,
        until: Option<Moment>,
        /// The number of the only key whose changes count.
        by: Option<usize>,
    },
    Watch {
        selection: Selection,
        from: Revision,
        every: bool,
        texts: bool,
    },
    Search {
        selection: Selection,
        query: Query,
        order: &'static str,
    },
    OwnKeys(OwnKeys),
    Admin(Admin),
    /// Lets this many milliseconds pass.
    Wait(u64),
}

/// Where a scroll is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub phext: Phext,
    pub address: Address,
}

/// The scrolls of a pattern, in one phext or in all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    pub phext: Option<Phext>,
    pub pattern: String,
}

/// An operation on one scroll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    pub place: Place,
    pub verb: Verb,
    /// The scroll must have one of these revisions, if there are any. 0 stands for no scroll.
    pub condition: Vec<Revision>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verb {
    Read,
    Write(Content, Lifetime),
    Append(Content, Lifetime),
    /// An append that begins a new line.
    AppendLine(Content, Lifetime),
    Delete,
    /// Sets the time to live, in seconds.
    Touch(u64),
}

/// What a scroll holds.
#[derive(Clone, PartialEq, Eq)]
pub struct Content {
    pub bytes: Arc<[u8]>,
    /// `None` for a text.
    pub media_type: Option<&'static str>,
    pub attributes: Attributes,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    pub mtime_ms: Option<i64>,
    /// In a write, `None` keeps the flag. A version has `Some(true)` or `None`.
    pub executable: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UploadName {
    pub place: Place,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploadStep {
    /// Begins the upload if necessary. `size` is that of the whole contents.
    Add {
        size: u64,
        offset: u64,
        added: Added,
    },
    Show,
    Abandon,
    Commit(Commit),
}

/// Bytes for an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Added {
    Body(Content),
    Copy { source: Place, at: Revision, range: Range<u64> },
}

/// The write that adopts an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    pub media_type: Option<&'static str>,
    pub attributes: Attributes,
    /// The XXH3-128 that the bytes must have.
    pub hash: Option<u128>,
    pub lifetime: Lifetime,
    pub condition: Vec<Revision>,
}

/// The parameters `ttl_s` and `keep_ttl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    Default,
    Keep,
    Seconds(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Revision(Revision),
    /// The time at which a revision was made.
    TimeOf(Revision),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FolderChange {
    Transfer(Transfer),
    Delete {
        phext: Phext,
        pattern: String,
    },
    Restore {
        selection: Selection,
        at: Moment,
        until: Option<Moment>,
        by: Option<usize>,
        skips_lost: bool,
    },
}

/// A move or copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    pub is_move: bool,
    pub phext: Phext,
    pub from: String,
    pub to_phext: Phext,
    pub to: String,
    pub overwrites: bool,
    pub updates_links: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    Scrolls,
    /// The scrolls, each with its hash.
    Hashes,
    Deleted,
    /// Counts, with numeric coordinates grouped by this many components.
    Groups(u8),
}

/// The endpoints that return a whole phext.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    JsonExport,
    Seed,
    Get,
    /// With an empty list.
    Delta,
    Checksum,
    Status,
    /// For a range with all coordinates.
    Query,
    /// For [`FETCHED`].
    Fetch,
    /// The summary.
    Toc,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// Terms such as `hay`, `ha*` and `-oats`.
    All(Vec<&'static str>),
    Any(Vec<&'static str>),
    /// A case-sensitive regular expression without special characters.
    Substring(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admin {
    AddKey {
        number: usize,
        grant: Grant,
    },
    RevokeKey(usize),
    /// In bytes.
    SetQuota(Option<u64>),
    /// In seconds.
    SetRetention(Option<u64>),
    Usage,
}

/// What a key does with its descendants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnKeys {
    Add { number: usize, grant: Grant, manages_keys: bool },
    Revoke(usize),
    List,
}

/// What a key may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub may_write: bool,
    pub scope: Option<Vec<Rule>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub phext: Option<Phext>,
    pub pattern: Option<String>,
    pub may_write: Option<bool>,
}

impl Op {
    /// The plainest request of the owner for an action.
    pub fn new(action: Action) -> Self {
        let (idempotency_key, limit, body_hash, fault) = (None, None, None, None);
        let (key, api) = (OWNER, Api::Rest);
        Self {
            action,
            key,
            idempotency_key,
            api,
            limit,
            is_respelled: false,
            is_compressed: false,
            body_hash,
            fault,
        }
    }
}

impl Action {
    /// Whether the action needs a key that may write.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Batch { accesses, .. } => accesses.iter().any(|it| it.verb != Verb::Read),
            Self::Upload(_, step) => *step != UploadStep::Show,
            Self::Change(_)
            | Self::Edit { .. }
            | Self::Merge { .. }
            | Self::Restore { .. }
            | Self::Folder { .. }
            | Self::EraseAll { .. }
            | Self::Erase(_) => true,
            _ => false,
        }
    }

    /// Whether the request has a body that is checked as a whole, through any API.
    pub fn has_body(&self) -> bool {
        match self {
            Self::Change(access) => {
                matches!(access.verb, Verb::Write(..) | Verb::Append(..) | Verb::AppendLine(..))
            }
            _ => matches!(self, Self::Batch { .. } | Self::Edit { .. }),
        }
    }

    /// Whether an idempotency key makes the action take effect at most once.
    pub fn takes_idempotency_key(&self) -> bool {
        match self {
            Self::Folder { is_dry_run, .. } => !is_dry_run,
            Self::Upload(_, step) => matches!(step, UploadStep::Commit(_)),
            _ => self.is_write(),
        }
    }

    pub fn moments_mut(&mut self) -> Vec<&mut Moment> {
        match self {
            Self::Batch { at, .. }
            | Self::Read { at, .. }
            | Self::Parts { at, .. }
            | Self::List { at, .. }
            | Self::Export { at, .. }
            | Self::Phexts { at } => at.iter_mut().collect(),
            Self::Restore { at, .. } => vec![at],
            Self::Diff { at, until, .. }
            | Self::Folder { change: FolderChange::Restore { at, until, .. }, .. } => {
                until.iter_mut().chain([at]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Replaces each revision that the action names.
    pub fn renumber(&mut self, new: impl Fn(Revision) -> Revision) {
        for Moment::Revision(revision) | Moment::TimeOf(revision) in self.moments_mut() {
            *revision = new(*revision);
        }
        let revisions: Vec<&mut Revision> = match self {
            Self::Upload(_, UploadStep::Add { added: Added::Copy { at, .. }, .. }) => vec![at],
            Self::Change(Access { condition, .. })
            | Self::Restore { condition, .. }
            | Self::Upload(_, UploadStep::Commit(Commit { condition, .. })) => {
                condition.iter_mut().collect()
            }
            Self::Batch { accesses, .. } => {
                accesses.iter_mut().flat_map(|access| &mut access.condition).collect()
            }
            Self::Read { cached, condition, .. } => cached.iter_mut().chain(condition).collect(),
            Self::Watch { from, .. } | Self::Merge { base: from, .. } => vec![from],
            _ => Vec::new(),
        };
        for revision in revisions.into_iter().filter(|it| **it != ANY_REVISION) {
            *revision = new(*revision);
        }
    }
}

impl Selection {
    pub fn everything() -> Self {
        Self { phext: None, pattern: "*".to_owned() }
    }
}

impl Added {
    pub fn size(&self) -> u64 {
        match self {
            Self::Body(content) => content.size(),
            Self::Copy { range, .. } => range.end - range.start,
        }
    }
}

impl Content {
    pub fn text(text: &str) -> Self {
        Self { bytes: text.as_bytes().into(), media_type: None, attributes: Attributes::default() }
    }

    /// What a write of this content stores over `old`. Only the flag `executable` can survive.
    #[must_use]
    pub fn replacing(mut self, old: Option<&Self>) -> Self {
        let executable = self.attributes.executable.or(old.and_then(|it| it.attributes.executable));
        self.attributes.executable = executable.filter(|is_set| *is_set);
        self
    }

    pub fn has_attributes(&self) -> bool {
        self.attributes != Attributes::default()
    }

    pub fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    pub fn is_file(&self) -> bool {
        self.media_type.is_some()
    }

    /// Empty for a file.
    pub fn as_text(&self) -> &str {
        if self.is_file() { "" } else { std::str::from_utf8(&self.bytes).unwrap_or_default() }
    }
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = String::from_utf8_lossy(&self.bytes[..self.bytes.len().min(24)]);
        write!(f, "{start:?} ({} bytes of {})", self.size(), self.media_type.unwrap_or("text"))
    }
}
