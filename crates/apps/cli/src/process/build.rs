//! The version of this binary, and the commit that it was built from.
//!
//! Only `main.rs` contains the commit, so that a new commit compiles no library again.

use std::sync::OnceLock;

use ranch_api::admin::build_name;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<Option<&'static str>> = OnceLock::new();

pub fn set_commit(commit: Option<&'static str>) {
    COMMIT.get_or_init(|| commit.filter(|commit| !commit.is_empty()));
}

pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied().flatten()
}

/// The version with the commit, as in `0.3.0+1cc1e75`.
pub fn name() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| build_name(VERSION, commit()))
}
