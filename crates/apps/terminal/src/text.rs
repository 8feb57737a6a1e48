//! Prepares texts for a terminal or a shell. No I/O.
//!
//! Names, labels and texts come from other users, and control characters in them could take over a
//! terminal. So messages escape them as in JSON.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Escapes all control characters, for a text that must stay within its line or column.
pub fn escaped(text: &str) -> Cow<'_, str> {
    escape_unless(text, |_| false)
}

/// Escapes control characters other than tabs and line breaks.
pub fn escaped_lines(text: &str) -> Cow<'_, str> {
    escape_unless(text, |rest| rest.starts_with(['\t', '\n']) || rest.starts_with("\r\n"))
}

/// Escapes each control character, unless `is_kept` accepts the text that begins with it.
fn escape_unless(text: &str, is_kept: impl Fn(&str) -> bool) -> Cow<'_, str> {
    let (mut escaped, mut end) = (String::new(), 0);
    for (at, character) in text.char_indices() {
        if character.is_control() && !is_kept(&text[at..]) {
            // Writing to a `String` cannot fail.
            let _ = write!(escaped, "{}\\u{:04x}", &text[end..at], u32::from(character));
            end = at + character.len_utf8();
        }
    }
    if end == 0 { text.into() } else { (escaped + &text[end..]).into() }
}

/// Quotes a word of a command that users may paste into the shell of this system.
pub fn quoted(word: &str) -> String {
    if cfg!(windows) {
        quoted_for_windows(word)
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Like [`quoted`], but leaves a plain word as it is. PowerShell splits words at commas.
pub fn quoted_if_needed(word: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._:/".contains(it);
    if !word.is_empty() && word.chars().all(is_plain) { word.to_owned() } else { quoted(word) }
}

/// Double quotes work in cmd.exe and in PowerShell. A word that one of them would expand in these
/// is quoted for PowerShell, which also takes typographic quotes for quotes.
fn quoted_for_windows(word: &str) -> String {
    if !word.contains(['"', '“', '”', '„', '$', '`', '%', '!', '\\']) {
        return format!("\"{word}\"");
    }
    let quotes = ["'", "‘", "’", "‚", "‛"];
    format!("'{}'", quotes.iter().fold(word.to_owned(), |word, it| word.replace(it, &it.repeat(2))))
}

/// Formats rows as aligned columns below a heading.
pub fn headed_table(heading: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let heading = heading.iter().copied().map(str::to_owned).collect();
    table(&std::iter::once(heading).chain(rows).collect::<Vec<_>>())
}

/// Formats rows as aligned columns.
pub fn table(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<_>> =
        rows.iter().map(|row| row.iter().map(|cell| escaped(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
    };
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in &rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            // `format!` panics at a width over 65,535.
            line.push_str(cell);
            line.extend(std::iter::repeat_n(' ', width - cell.chars().count() + 2));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let text = table(&[row(["id", "name"]), row(["1", "nöde"]), row(["10", ""])]);
        assert_eq!(text, "id  name\n1   nöde\n10\n");
        assert_eq!(table(&[]), "");
        assert_eq!(table(&[row([&"a".repeat(70_000), "b"])]).len(), 70_004);
    }

    #[test]
    fn words_are_quoted_for_the_shells_of_windows() {
        assert_eq!(quoted_for_windows("Ann's notes & more"), r#""Ann's notes & more""#);
        assert_eq!(quoted_for_windows("$(x) 'a’ %b%"), "'$(x) ''a’’ %b%'");
    }

    #[test]
    fn control_characters_are_escaped() {
        let text = "ä\x1b[2J\u{9b}\x7f\rb\tc\r\n";
        assert_eq!(escaped_lines(text), "ä\\u001b[2J\\u009b\\u007f\\u000db\tc\r\n");
        assert_eq!(table(&[vec!["a\nb".to_owned()]]), "a\\u000ab\n");
        let json = serde_json::to_string(text).unwrap();
        assert_eq!(serde_json::from_str::<String>(&escaped_lines(&json)).unwrap(), text);
    }
}
