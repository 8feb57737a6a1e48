//! Merges line endings, the final line break and the byte order mark separately from the text, so
//! that they never cause a conflict.

use super::alignment::Alignment;
use super::{all, lines, pick};

/// The byte order mark.
pub const MARK: &str = "\u{feff}";

#[derive(Clone, Copy, PartialEq)]
enum Style {
    Uniform(&'static str),
    Mixed,
}

impl Style {
    /// `None` for a text without a line break.
    fn of(text: &str) -> Option<Self> {
        match (text.matches('\n').count(), text.matches("\r\n").count()) {
            (0, _) => None,
            (_, 0) => Some(Self::Uniform("\n")),
            (all, long) if all == long => Some(Self::Uniform("\r\n")),
            _ => Some(Self::Mixed),
        }
    }
}

/// Gives all line breaks of a file the same form.
pub fn converted(contents: &[u8], ending: &str) -> Vec<u8> {
    let mut converted = Vec::with_capacity(contents.len());
    for line in contents.split_inclusive(|byte| *byte == b'\n') {
        let text = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n"));
        converted.extend_from_slice(text.unwrap_or(line));
        if text.is_some() {
            converted.extend_from_slice(ending.as_bytes());
        }
    }
    converted
}

/// The text without its mark, and with `\n` at the end of every line.
pub(crate) fn normalized(text: &str) -> String {
    unmarked(text).replace("\r\n", "\n") + if lacks_final_break(text) { "\n" } else { "" }
}

/// Reverts [`normalized`] for the merge of three versions.
pub(crate) fn restored(merged: &str, versions: [&str; 3]) -> Option<String> {
    let has_mark = pick(versions.map(|text| text.starts_with(MARK))) == Some(true);
    let is_open = pick(versions.map(lacks_final_break)) == Some(true);
    let merged = merged.strip_suffix('\n').filter(|_| is_open).unwrap_or(merged);
    let styles @ [base, local, remote] = versions.map(Style::of);
    let is_conversion = |style: &Style| Some(*style) != base && *style != Style::Mixed;
    let text = match local.filter(is_conversion).or(remote.filter(is_conversion)).or(base) {
        Some(style @ Style::Uniform(ending))
            if Some(style) != base || !styles.contains(&Some(Style::Mixed)) =>
        {
            merged.replace('\n', ending)
        }
        _ => restored_by_line(merged, versions.map(unmarked))?,
    };
    Some(if has_mark { format!("{MARK}{text}") } else { text })
}

/// Gives each line the ending that it has in the versions.
fn restored_by_line(merged: &str, versions: [&str; 3]) -> Option<String> {
    let (texts, breaks) = split_endings(merged);
    let endings = all(versions.map(|version| {
        let (own_texts, own_endings) = split_endings(version);
        let fates = Alignment::of(&texts, &own_texts)?.fates;
        Some(fates.iter().map(|fate| own_endings[fate.index()?]).collect::<Vec<_>>())
    }))?;
    let mut restored = String::with_capacity(merged.len());
    for (index, (text, plain)) in texts.into_iter().zip(breaks).enumerate() {
        let known @ [base, local, remote] = endings.each_ref().map(|endings| endings[index]);
        let ending = pick(known).flatten().or(local).or(remote).or(base);
        restored.push_str(text);
        restored.extend(plain.map(|plain| ending.unwrap_or(plain)));
    }
    Some(restored)
}

/// The lines of a text without their endings, and these endings.
fn split_endings(text: &str) -> (Vec<&str>, Vec<Option<&'static str>>) {
    let parts = lines(text).into_iter().map(|line| {
        let ending = ["\r\n", "\n"].into_iter().find(|ending| line.ends_with(*ending));
        (&line[..line.len() - ending.map_or(0, str::len)], ending)
    });
    parts.unzip()
}

fn unmarked(text: &str) -> &str {
    text.strip_prefix(MARK).unwrap_or(text)
}

fn lacks_final_break(text: &str) -> bool {
    !unmarked(text).is_empty() && !text.ends_with('\n')
}
