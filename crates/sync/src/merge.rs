//! Combines a file and a scroll that have both changed: pure functions.
//!
//! A merge is right, or there is none, and the engine then keeps both versions. All formats share
//! one merge of [sequences](sequence). JSON and YAML are merged by their [members], and
//! [notes](note) by lines that must stay under their parents.
//!
//! An array of three versions has the order [`BASE`], [`LOCAL`], [`REMOTE`].

mod commented_json;
mod endings;
mod json;
mod members;
mod note;
mod outline;
mod sequence;
mod yaml;

use crate::names;
use crate::trees::Digest;

/// Largest text that is merged, in bytes.
pub const TEXT_BYTES_MAX: usize = 4 << 20;
/// Maximum lines of a text, or members of one value, that are merged. Each takes about 400 bytes.
const PIECES_MAX: usize = 250_000;

const BASE: usize = 0;
const LOCAL: usize = 1;
const REMOTE: usize = 2;

/// The contents as a text, if they can be merged.
pub fn as_text(contents: &[u8]) -> Option<&str> {
    let text = str::from_utf8(contents).ok();
    text.filter(|text| text.len() <= TEXT_BYTES_MAX && !text.contains('\0'))
}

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
    let [local_text, remote_text] = [local, remote].map(as_text);
    let Some(versions) = all([base.and_then(as_text), local_text, remote_text]) else {
        let is_same = is_conversion(local, Digest::of(&endings::converted(remote, "\n")));
        return is_same.then(|| remote.to_vec());
    };
    if versions.iter().any(|text| text.lines().count() > PIECES_MAX) {
        return None;
    }
    let normalized = versions.map(endings::normalized);
    let merged = merge_texts(path, normalized.each_ref().map(String::as_str))?;
    Some(endings::restored(&merged, versions).into_bytes())
}

/// Each line of these texts, and of the result, ends with `\n`.
fn merge_texts(path: &str, versions: [&str; 3]) -> Option<String> {
    if let Some(text) = pick(versions) {
        return Some(text.to_owned());
    }
    let has_extension = |extensions: &[&str]| names::has_extension(path, extensions);
    if names::is_document(path) {
        note::merge(versions)
    } else if has_extension(&["yaml", "yml", "base"]) {
        yaml::merge(versions)
    } else if has_extension(&["canvas"]) {
        json::merge_canvas(versions)
    } else if has_extension(&["json", "jsonc"]) {
        json::merge(versions).or_else(|| commented_json::merge(versions))
    } else if versions[LOCAL..].iter().all(|it| json::is_valid(it)) {
        json::merge(versions)
    } else {
        merge_lines(versions)
    }
}

fn merge_lines(versions: [&str; 3]) -> Option<String> {
    // Lines that both sides have added at one place could break the syntax of the file.
    let texts = versions.map(lines);
    let pieces = sequence::merge(texts.each_ref().map(Vec::as_slice), |_, _, _| None)?;
    Some(pieces.iter().filter_map(|piece| piece.text).collect())
}

/// The version that has the changes of both sides; `None` if they have made different changes.
fn pick<T: PartialEq>([base, local, remote]: [T; 3]) -> Option<T> {
    if local == base { Some(remote) } else { (remote == base || remote == local).then_some(local) }
}

fn all<T>([base, local, remote]: [Option<T>; 3]) -> Option<[T; 3]> {
    Some([base?, local?, remote?])
}

fn lines(text: &str) -> Vec<&str> {
    text.split_inclusive('\n').collect()
}

/// The part of a text that precedes its end `rest`.
fn before<'a>(text: &'a str, rest: &str) -> &'a str {
    &text[..text.len() - rest.len()]
}
