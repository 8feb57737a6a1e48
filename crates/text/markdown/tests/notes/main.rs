//! The trees, formulas and links of notes.

// Helpers are test code, but clippy exempts only functions marked as tests.
#![allow(clippy::unwrap_used)]

mod links;
mod moves;
mod properties;
mod tree;
mod vaults;
