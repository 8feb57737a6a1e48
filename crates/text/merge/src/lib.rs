//! The three-way merge of texts that the sync and the router share: pure functions.
//!
//! A merge is right, or it is a conflict. All formats share one merge of sequences. JSON and YAML
//! are merged by their members, and notes by lines, of which new ones keep their parents.
//!
//! An array of three versions has the order base, local, remote.
//!
//! A merge changes no byte that neither side has changed.

mod alignment;
mod anchors;
mod commented_json;
mod diff;
mod doubles;
pub mod endings;
mod json;
mod members;
mod note;
mod outline;
mod places;
mod sequence;
mod stretches;
mod timestamps;
mod yaml;

use std::path::Path;

/// Largest text that is merged, in bytes.
pub const TEXT_BYTES_MAX: usize = 4 << 20;
/// Maximum lines of a text, or members of one value, that are merged.
const PIECES_MAX: usize = 250_000;
/// Approximate bytes of memory per version for a line or member, a word, and any other byte.
const PIECE_COST: u64 = 200;
const WORD_COST: u64 = 48;
const BYTE_COST: u64 = 6;
/// Extensions of text documents.
const DOCUMENTS: [&str; 8] = ["md", "markdown", "mdx", "txt", "text", "rst", "org", "adoc"];

const BASE: usize = 0;
const LOCAL: usize = 1;
const REMOTE: usize = 2;

/// The contents as a text, if they can be merged.
pub fn as_text(contents: &[u8]) -> Option<&str> {
    let text = str::from_utf8(contents).ok();
    text.filter(|text| text.len() <= TEXT_BYTES_MAX && !text.contains('\0'))
}

/// Whether a file has the extension of a text document.
pub fn is_document(name: &str) -> bool {
    has_extension(name, &DOCUMENTS)
}

/// Whether a file has one of these extensions, in any case.
pub fn has_extension(name: &str, extensions: &[&str]) -> bool {
    let extension = Path::new(name).extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|found| extensions.iter().any(|known| known.eq_ignore_ascii_case(found)))
}

/// An estimate of the memory that [`merge`] needs for one of its versions, in bytes.
pub fn memory_bytes(text: &[u8]) -> u64 {
    let cost = |byte: &u8| match byte {
        b'\n' | b',' => PIECE_COST,
        b' ' | b'\t' => WORD_COST,
        _ => BYTE_COST,
    };
    text.iter().map(cost).sum()
}

/// Combines the changes that two versions of the text at `path` have made to their base. Returns
/// `None` for a conflict.
pub fn merge(path: &str, versions: [&str; 3]) -> Option<String> {
    if versions.iter().any(|text| text.lines().count() > PIECES_MAX) {
        return None;
    }
    let normalized = versions.map(endings::normalized);
    let merged = merge_texts(path, normalized.each_ref().map(String::as_str))?;
    endings::restored(&merged, versions)
}

/// As [`merge`], but different insertions at one place are a conflict, because one may replace the
/// other.
pub fn merge_strictly(path: &str, versions: [&str; 3]) -> Option<String> {
    let normalized = versions.map(endings::normalized);
    let [base, local, remote] = normalized.each_ref().map(|text| lines(text));
    let [ours, theirs] = [&local, &remote].map(|it| alignment::Alignment::of(&base, it));
    let includes = |all: &[&str], part: &[&str]| all.starts_with(part) || all.ends_with(part);
    let agree = ours?.insertions.into_iter().zip(theirs?.insertions).all(|(here, there)| {
        let (here, there) = (&local[here], &remote[there]);
        includes(here, there) || includes(there, here)
    });
    if agree { merge(path, versions) } else { None }
}

/// Each line of these texts, and of the result, ends with `\n`.
fn merge_texts(path: &str, versions: [&str; 3]) -> Option<String> {
    if let Some(text) = pick(versions) {
        return Some(text.to_owned());
    }
    let has_extension = |extensions: &[&str]| has_extension(path, extensions);
    if is_document(path) {
        note::merge(versions)
    } else if has_extension(&["yaml", "yml", "base"]) {
        yaml::merge(versions)
    } else if has_extension(&["canvas"]) {
        json::merge_canvas(versions)
    } else if has_extension(&["json", "jsonc"]) {
        json::merge(versions).or_else(|| commented_json::merge(versions))
    } else if versions[LOCAL..].iter().all(|it| json::is_valid(it)) {
        json::merge(versions)
    } else if versions[LOCAL..].iter().all(|it| is_list_without_extension(path, it)) {
        note::merge(versions)
    } else {
        merge_lines(versions)
    }
}

/// A path such as `notes/todo` or `Makefile` does not tell whether its text is a note.
fn is_list_without_extension(path: &str, text: &str) -> bool {
    let extension = Path::new(path).extension().and_then(|it| it.to_str()).unwrap_or_default();
    !extension.contains(char::is_alphabetic)
        && !text.starts_with("#!")
        && text.lines().any(|line| line.starts_with("- ") || line.starts_with("* "))
}

fn merge_lines(versions: [&str; 3]) -> Option<String> {
    // Lines that both sides have added at one place could break the syntax of the file.
    let texts = versions.map(lines);
    let pieces =
        sequence::merge(texts.each_ref().map(Vec::as_slice), |_, _| Some(0), |_, _, _| None)?;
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
