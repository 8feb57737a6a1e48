//! Markdown notes, as Obsidian and GitHub write them. This crate does no I/O.
//!
//! - [`tree`] converts a note to JSON for the explorer.
//! - [`links`] finds and resolves links, and rewrites them for a move.
//!
//! Both use one parser with the same options, so a move updates the links that the explorer shows.

mod formula;
pub mod links;
mod syntax;
pub mod tree;

pub use syntax::Complexity;
