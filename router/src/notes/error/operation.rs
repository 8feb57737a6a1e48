//! The errors of operations on many scrolls: moves, copies, deletions, restores and erasures.

use http::StatusCode;

use crate::forwarding::{ApiError, PartError, Row};

/// Why an operation is refused, or has ended early.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// A restore needs a text that was erased, or too large for the history.
    #[error(
        "the history no longer has the text that {coordinate} had then; nothing was changed. \
         With skip_lost, the other scrolls are restored"
    )]
    TextLost { coordinate: String },
    /// A restore reaches back before the journal, where only some scrolls are known.
    #[error(
        "the history does not know how {coordinate} has changed since then; nothing was changed. \
         With skip_lost, the other scrolls are restored"
    )]
    PastUnknown { coordinate: String },
    #[error(
        "a recursive deletion needs a pattern: delete/notes/ for a folder, or delete/* for the \
         whole phext; nothing was changed"
    )]
    NoPattern,
    #[error(
        "{given:?} is a folder or a pattern; nothing was erased. To erase the history of all its \
         scrolls, add recursive=true (-r). For only a scroll with exactly this name, add \
         recursive=false (--no-recursive)"
    )]
    NotOneScroll { given: String },
    #[error("the scroll {given:?} has no version to erase; the folder with its name is unchanged")]
    OnlyFolderHasHistory { given: String },
    #[error(
        "this key may not erase history; use the key that the tenant was created with, or one that \
         was created with --erase-history on"
    )]
    CannotErase,
    #[error("no scroll at or below {from:?}")]
    NoSource { from: String },
    #[error(
        "{from:?} selects both paths and coordinates; nothing was changed. Use {paths:?} for the \
         paths, or {coordinates:?} for the coordinates"
    )]
    Ambiguous { from: String, paths: String, coordinates: String },
    #[error("cannot move or copy {from:?} into itself, to {to:?}; nothing was changed")]
    IntoItself { from: String, to: String },
    #[error(
        "{from:?} would get no valid address at {to:?}: paths must stay paths, and a prefix of \
         coordinates needs as many components as before; nothing was changed"
    )]
    InvalidTarget { from: String, to: String },
    #[error("the target {to:?} exists; nothing was changed. {remedy}")]
    TargetExists { to: String, remedy: &'static str },
    #[error("the links cannot be updated: {reason}. Nothing was changed")]
    LinksNotUpdated { reason: String },
    #[error(
        "{note:?} has links that must change, but this key's scope does not allow writing it; \
         nothing was changed"
    )]
    NoteOutOfScope { note: String },
    #[error("cannot undo this, because {coordinate:?} has changed again since then")]
    ChangedLater { coordinate: String },
    #[error("the operation was cancelled: on request, or because its key or the disk space ended")]
    Cancelled,
    #[error("there is no such operation, or it has ended more than 10 minutes ago")]
    NoOperation,
    /// An error in a later step of a large operation.
    #[error("stopped after changing {scrolls} scrolls. The next step was rejected: {error}")]
    Stopped { scrolls: u64, error: ApiError },
}

impl PartError for OperationError {
    fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::TextLost { .. } | Self::PastUnknown { .. } => {
                (S::GONE, "version-dropped", Some("at"))
            }
            Self::NoPattern => (S::BAD_REQUEST, "no-pattern", Some("prefix")),
            Self::NotOneScroll { .. } | Self::OnlyFolderHasHistory { .. } => {
                (S::CONFLICT, "not-one-scroll", Some("recursive"))
            }
            Self::NoSource { .. } => (S::NOT_FOUND, "no-scroll", Some("from")),
            Self::Ambiguous { .. } => (S::CONFLICT, "ambiguous", None),
            Self::IntoItself { .. } => (S::BAD_REQUEST, "into-itself", Some("to")),
            Self::InvalidTarget { .. } => (S::BAD_REQUEST, "invalid-target", Some("to")),
            Self::TargetExists { .. } => (S::CONFLICT, "target-exists", Some("to")),
            Self::LinksNotUpdated { .. } => {
                (S::CONFLICT, "links-not-updated", Some("update_links"))
            }
            Self::NoteOutOfScope { .. } => (S::FORBIDDEN, "out-of-scope", None),
            Self::ChangedLater { .. } => (S::CONFLICT, "changed-later", Some("until")),
            Self::Cancelled => (S::CONFLICT, "cancelled", None),
            Self::NoOperation => (S::NOT_FOUND, "no-operation", Some("id")),
            Self::Stopped { error, .. } => error.row(),
            Self::CannotErase => (S::FORBIDDEN, "cannot-erase", None),
        }
    }
}

impl OperationError {
    /// Adds to `error` that the operation has already changed some scrolls.
    pub fn after_changing(scrolls: u64, error: ApiError) -> ApiError {
        if scrolls == 0 { error } else { Self::Stopped { scrolls, error }.into() }
    }
}
