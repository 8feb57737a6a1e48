//! Combines a file and a scroll that have both changed. These rules come before the merge of texts.

pub use ranch_merge::{TEXT_BYTES_MAX, as_text};

use ranch_merge::endings;

use crate::names;
use crate::trees::Digest;

/// Whether a file has nothing but white space and a byte order mark.
pub fn is_blank(contents: &[u8]) -> bool {
    contents.strip_prefix(endings::MARK.as_bytes()).unwrap_or(contents).trim_ascii().is_empty()
}

/// Whether a text of any size and encoding differs from a version at most in its line endings.
pub fn is_conversion(contents: &[u8], version: Digest) -> bool {
    let has_digest = |ending| Digest::of(&endings::converted(contents, ending)) == version;
    !contents.contains(&0) && ["\n", "\r\n"].into_iter().any(has_digest)
}

/// Combines the changes that two versions of the file at `path` have made to `base`, which is
/// `None` if it is unknown. Returns `None` for a conflict.
pub fn merge(path: &str, base: Option<&[u8]>, local: &[u8], remote: &[u8]) -> Option<Vec<u8>> {
    // An edit beats an empty file, as it beats a deletion.
    if is_blank(local) {
        return Some(remote.to_vec());
    }
    if is_blank(remote) || names::is_window_state(path) {
        return Some(local.to_vec());
    }
    let texts = (base.and_then(as_text), as_text(local), as_text(remote));
    let (Some(base), Some(ours), Some(theirs)) = texts else {
        let is_same = is_conversion(local, Digest::of(&endings::converted(remote, "\n")));
        return is_same.then(|| remote.to_vec());
    };
    ranch_merge::merge(path, [base, ours, theirs]).map(String::into_bytes)
}
