//! Formats the difference between two texts as a unified diff.
//!
//! `similar::TextDiff` prints the same, but instantiates every diff algorithm several times, which
//! takes long to compile. This module instantiates only Myers' algorithm.

use std::ops::Range;
use std::time::{Duration, Instant};

use similar::algorithms::{Capture, Compact, Replace, myers};
use similar::group_diff_ops;

/// Time after which the comparison stops looking for the shortest patch.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);
/// Unchanged lines before and after each change.
const CONTEXT_LINES: usize = 3;

/// The hunks of the diff, without its header. Empty if the texts are equal.
pub fn hunks(old: &str, new: &str) -> String {
    let (old, new) = (lines(old), lines(new));
    let mut edits = Compact::new(Replace::new(Capture::new()), &old, &new);
    let deadline = Some(Instant::now() + COMPARISON_TIMEOUT);
    let Ok(()) = myers::diff_deadline(&mut edits, &old, 0..old.len(), &new, 0..new.len(), deadline);
    let mut patch = String::new();
    for hunk in group_diff_ops(edits.into_inner().into_inner().into_ops(), CONTEXT_LINES) {
        let (first, last) = (hunk[0], hunk[hunk.len() - 1]);
        let before = line_numbers(first.old_range().start..last.old_range().end);
        let after = line_numbers(first.new_range().start..last.new_range().end);
        patch.extend(["@@ -", &before, " +", &after, " @@\n"]);
        for line in hunk.iter().flat_map(|edit| edit.iter_changes(&old, &new)) {
            patch.extend([&line.tag().to_string(), line.value()]);
            if !line.value().ends_with(['\r', '\n']) {
                patch.push_str("\n\\ No newline at end of file\n");
            }
        }
    }
    patch
}

/// The lines with their endings: LF, CRLF or CR.
fn lines(mut text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    while !text.is_empty() {
        let length = match text.bytes().position(|byte| matches!(byte, b'\r' | b'\n')) {
            Some(at) if text[at..].starts_with("\r\n") => at + 2,
            Some(at) => at + 1,
            None => text.len(),
        };
        lines.push(&text[..length]);
        text = &text[length..];
    }
    lines
}

/// One side of a hunk header. An empty range names the line before it.
fn line_numbers(lines: Range<usize>) -> String {
    match lines.len() {
        0 => format!("{},0", lines.start),
        1 => format!("{}", lines.start + 1),
        count => format!("{},{count}", lines.start + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hunks_have_context_and_mark_a_missing_newline() {
        assert_eq!(hunks("", ""), "");
        assert_eq!(hunks("a\r\nb\r", "a\r\nc\r"), "@@ -1,2 +1,2 @@\n a\r\n-b\r+c\r");
        assert_eq!(hunks("a\n", "a\n"), "");
        assert_eq!(hunks("", "a\n"), "@@ -0,0 +1 @@\n+a\n");
        assert_eq!(
            hunks("1\n2\n3\n4\n5\n6\n7\n8\n9\n", "2\n3\n4\n5\n6\n7\n8\nx"),
            "@@ -1,4 +1,3 @@\n-1\n 2\n 3\n 4\n\
             @@ -6,4 +5,4 @@\n 6\n 7\n 8\n-9\n+x\n\\ No newline at end of file\n"
        );
    }
}
