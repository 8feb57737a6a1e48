//! The changes of scrolls and their earlier versions: recording, finding and dropping them.
//!
//! A client that reads changes from any revision misses none, or is told to list all scrolls again.
//! A read at an earlier moment returns that moment's text, or says that it is unknown.

pub(crate) mod authorship;
pub(crate) mod budget;
pub(crate) mod change_log;
pub(crate) mod change_rows;
pub(crate) mod change_waiters;
mod changed_scrolls;
pub(crate) mod clock;
pub(crate) mod deleted_scrolls;
pub(crate) mod dropped_texts;
pub(crate) mod earlier_versions;
pub(crate) mod erase_versions;
pub(crate) mod eviction;
pub(crate) mod job_revisions;
pub(crate) mod journal_rows;
pub(crate) mod journal_writer;
pub(crate) mod kept_texts;
pub(crate) mod lineage;
mod lookup_cache;
pub(crate) mod past;
pub(crate) mod protection;
pub(crate) mod recorder;
pub(crate) mod undo_accounts;
pub(crate) mod version_index;
pub(crate) mod version_text;
