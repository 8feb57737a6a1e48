//! The errors of the operations on notes. Each type has its own messages and statuses, and converts
//! into an [`ApiError`](crate::forwarding::ApiError).

mod changes_gone;
mod file;
mod history;
mod merge_conflict;
mod operation;
mod search;

pub use changes_gone::ChangesGone;
pub use file::FileError;
pub use history::HistoryError;
pub use merge_conflict::MergeConflict;
pub use operation::OperationError;
pub use search::SearchError;
