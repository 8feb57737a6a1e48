//! Decides whether a note's front matter keeps the note from the model. It fails closed: any
//! mention of the property counts as an opt-out, unless it is known to mean something else.

use ranch_front_matter::{Note, Value, properties};

use super::EMBEDDED_BYTES_MAX;
use super::selection::PROPERTY;

pub(super) fn opts_out(text: &str) -> bool {
    // Cutting a text and removing its byte order mark each take up to three bytes.
    let is_cut = text.len() as u64 + 6 >= EMBEDDED_BYTES_MAX;
    let text = text.trim_start();
    let note = Note::split(text);
    if note.delimiters.is_none() {
        // The block is unterminated, has irregular delimiters, or is TOML.
        if !text.starts_with("---") && !text.starts_with("+++") {
            return false;
        }
        let rest = text.trim_start_matches(['-', '+']);
        let is_end = |line: &str| matches!(line.trim_end(), "..." | "+++" | "---");
        let mut block = lines(rest).take_while(|line| !is_end(line));
        return block.any(may_opt_out) || (is_cut && !lines(rest).any(is_end));
    }
    // The pieces of the front matter that no unambiguous property explains.
    let (mut unexplained, mut rest) = (Vec::new(), note.yaml);
    for property in properties(note.yaml).unwrap_or_default() {
        let is_true = matches!(&property.value, Value::Text(it) if it.eq_ignore_ascii_case("true"));
        if mentions(&property.name) && !(is_true && property.name.eq_ignore_ascii_case(PROPERTY)) {
            return true;
        }
        if let Some(source) = property.unambiguous
            && let Some(start) = source.as_ptr().addr().checked_sub(rest.as_ptr().addr())
        {
            unexplained.push(&rest[..start]);
            rest = &rest[start + source.len()..];
        }
    }
    unexplained.into_iter().chain([rest]).flat_map(lines).any(may_opt_out)
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\n', '\r'])
}

fn may_opt_out(line: &str) -> bool {
    let is_consent = line.split_once([':', '=']).is_some_and(|(name, value)| {
        name.trim().eq_ignore_ascii_case(PROPERTY) && value.trim().eq_ignore_ascii_case("true")
    });
    mentions(line) && !is_consent && !line.trim_start().starts_with('#')
}

fn mentions(text: &str) -> bool {
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    words.any(|word| word.eq_ignore_ascii_case(PROPERTY))
}
