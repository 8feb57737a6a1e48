//! The links of notes, canvases and bases: where they are in a text, which scroll they mean, and
//! how a move changes them. `docs/reference/markdown.md` and `docs/how-to/links.md` have the rules.

mod backlinks;
mod base;
mod canvas;
mod find;
mod format;
pub mod keys;
mod names;
mod quoted;
mod rewrite;
mod spelling;
mod vaults;

pub use backlinks::Target;
pub use find::{Link, find};
pub use format::Format;
pub use names::{Names, Resolved, Rule};
pub use rewrite::{Impact, Move, Replacement, Rewrite, RewriteError};
