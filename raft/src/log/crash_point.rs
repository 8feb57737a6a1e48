//! Points at which a test can end the process, to check what a reopened store still contains.
//!
//! Without the feature `failpoints` they cost nothing.

/// Aborts the process if a test has configured the failpoint `name` with the action `return`.
#[inline]
pub(super) fn crash_point(name: &'static str) {
    // The macro uses `name` only if failpoints are compiled in.
    let _ = name;
    fail::fail_point!(name, |_| std::process::abort());
}
