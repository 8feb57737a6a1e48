//! Splits a text into the passages that get a vector each.
//!
//! Passages end at Markdown headings and after paragraphs. Whether a paragraph ends its passage
//! depends mostly on that paragraph, so an edit changes only the passages around it. Stored vectors
//! are found by the hashes of passages: a change of these rules needs a new [`RULES_VERSION`].

mod opt_out;
mod selection;

use std::ops::Range;

use ranch_front_matter::{Note, properties};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::json;
pub use selection::has_embed_property;
use selection::{Selection, select};

/// Changes with the rules that decide what the model gets. All scrolls are then compared with
/// their vectors: changed passages are embedded again, and excluded ones lose their vectors.
pub const RULES_VERSION: u8 = 3;
/// Bytes at the beginning of a text that are split into passages.
pub const EMBEDDED_BYTES_MAX: u64 = 4 << 20;
/// Maximum size of a passage, in bytes.
pub const PASSAGE_BYTES_MAX: usize = 1_200;
/// The member of an item of `RanchStore` that has its content.
pub const ITEM_FIELD: &str = "value";
/// Maximum passages of a text.
const PASSAGES_MAX: usize = 16_384;
/// Size from which a paragraph always ends its passage, in bytes.
const PARAGRAPH_BYTES: usize = 200;
/// Size of a passage from which a heading ends it, in bytes.
const SECTION_BYTES_MIN: usize = 32;
/// Maximum size of the heading of a passage, in bytes.
const HEADING_BYTES_MAX: usize = 200;

/// The titles of the headings that are in effect, by their levels.
type Headings<'a> = [&'a str; 6];

/// A part of a text, without white space at its ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passage<'a> {
    /// Offset in the text, in bytes.
    pub start: usize,
    pub text: &'a str,
    /// The last heading before its first paragraph; empty if there is none.
    pub heading: &'a str,
    /// The title of its note; `None` if the name of the file is the title.
    title: Option<&'a str>,
    /// The headings of its section that precede it.
    above: Headings<'a>,
    form: Form,
}

/// How the text of a passage is encoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Form {
    #[default]
    Plain,
    /// It is within a string of JSON.
    Escaped,
    /// It is a whole value of JSON.
    Json,
}

/// A passage as the model gets it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ModelInput {
    /// The title and the headings, as in `Farm > Horses`. May be empty.
    pub context: String,
    pub text: String,
}

impl Passage<'_> {
    pub fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// A hash of its text.
    pub fn hash(&self) -> u128 {
        xxh3_128(self.text.as_bytes())
    }

    /// A hash of its [`Passage::input`]. The lower half is that of [`Passage::hash`], so a vector
    /// leads to its passage although it was made with another context or by earlier rules.
    pub fn input_hash(&self, path: &str) -> u128 {
        let rest = format!("{}{}", self.form as u8, self.context(path));
        self.hash() ^ (u128::from(xxh3_64(rest.as_bytes())) << 64)
    }

    /// What the model gets for this passage of the scroll at `path`.
    pub fn input(&self, path: &str) -> ModelInput {
        let text = match self.form {
            Form::Plain => self.text.to_owned(),
            Form::Escaped => json::unescape(self.text),
            Form::Json => json::normalized(self.text),
        };
        // Models reject an empty text.
        let text = if text.trim().is_empty() { self.text.to_owned() } else { text };
        ModelInput { context: self.context(path), text }
    }

    fn context(&self, path: &str) -> String {
        let title = self.title.unwrap_or_else(|| note_name(path));
        let mut parts: Vec<_> = [title].into_iter().chain(self.above).collect();
        parts.retain(|part| !part.is_empty());
        parts.dedup();
        parts.join(" > ")
    }
}

/// The passages of a text, which may have been cut within a character. Parts that the text excludes
/// from the model have none.
pub fn passages(text: &[u8]) -> Vec<Passage<'_>> {
    let valid = |error: std::str::Utf8Error| str::from_utf8(&text[..error.valid_up_to()]);
    let content = str::from_utf8(text).or_else(valid).unwrap_or_default();
    let content = content.trim_start_matches('\u{feff}');
    let offset = |part: &str| part.as_ptr().addr().saturating_sub(text.as_ptr().addr());
    let Selection::Values(values) = select(content) else {
        return split(content, offset(content), Form::Plain);
    };
    let of_value = |value| {
        if let Some(string) = json::string(value) {
            return split(string, offset(string), Form::Escaped);
        }
        let mut passages = split(value, offset(value), Form::Plain);
        if let [only] = &mut passages[..] {
            only.form = Form::Json;
        }
        passages
    };
    values.into_iter().flat_map(of_value).take(PASSAGES_MAX).collect()
}

/// `offset` says where the text begins in its scroll.
fn split(text: &str, offset: usize, form: Form) -> Vec<Passage<'_>> {
    let note = Note::split(text);
    let body_start = text.len() - note.body.len();
    let mut splitter = Splitter { text, offset, form, ..Splitter::default() };
    let (mut paragraph, mut at, mut is_code) = (0..0, 0, false);
    // A note that begins with its only heading of level 1 has that heading as its title.
    let mut has_title_heading = None;
    for line in text.split_inclusive('\n') {
        let trimmed = line.trim();
        is_code ^= trimmed.starts_with("```") || trimmed.starts_with("~~~");
        let heading = heading(line).filter(|_| !is_code && at >= body_start);
        let line = at..at + line.len();
        at = line.end;
        if heading.is_none() && !trimmed.is_empty() {
            paragraph.end = at;
            continue;
        }
        splitter.add_paragraph(std::mem::replace(&mut paragraph, at..at));
        if let Some((level, title)) = heading {
            has_title_heading = Some(has_title_heading.map_or(level == 1, |has| has && level > 1));
            splitter.add_heading(line, level, title);
        }
        if splitter.passages.len() >= PASSAGES_MAX {
            break;
        }
    }
    splitter.add_paragraph(paragraph);
    splitter.end_passage();
    let title = title(note.yaml).or((has_title_heading == Some(true)).then_some(""));
    let passages = splitter.passages.into_iter().take(PASSAGES_MAX);
    passages.map(|passage| Passage { title, ..passage }).collect()
}

/// The property `title`. It stays as written, apart from quotes and comments, because the hashes
/// of stored vectors include it.
fn title(yaml: &str) -> Option<&str> {
    let property =
        properties(yaml)?.into_iter().find(|it| it.name.eq_ignore_ascii_case("title"))?;
    let title = property.source.split(" #").next()?.trim().trim_matches(['"', '\'']);
    (!title.is_empty()).then(|| shortened(title))
}

/// The name of a Markdown file without its extension; empty for other scrolls, whose names are
/// often keys.
fn note_name(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or_default().rsplit_once('.');
    let is_note = |extension: &str| ["md", "markdown"].contains(&&*extension.to_lowercase());
    name.filter(|(_, extension)| is_note(extension)).map_or("", |(stem, _)| stem)
}

/// The level and the title of a line such as `## Title`.
fn heading(line: &str) -> Option<(usize, &str)> {
    let rest = line.trim_start_matches('#');
    let level = line.len() - rest.len();
    let is_heading = (1..=6).contains(&level) && rest.starts_with([' ', '\t']);
    is_heading.then(|| (level, shortened(rest.trim())))
}

fn shortened(title: &str) -> &str {
    &title[..title.floor_char_boundary(HEADING_BYTES_MAX)]
}

#[derive(Default)]
struct Splitter<'a> {
    text: &'a str,
    /// Where `text` begins in the whole text.
    offset: usize,
    form: Form,
    passages: Vec<Passage<'a>>,
    /// The headings and paragraphs of the next passage.
    open: Range<usize>,
    /// The heading of the next passage; `None` until it has a paragraph.
    open_heading: Option<&'a str>,
    /// The headings above the next passage.
    open_above: Headings<'a>,
    last_heading: &'a str,
    headings: Headings<'a>,
}

impl<'a> Splitter<'a> {
    fn add_heading(&mut self, line: Range<usize>, level: usize, title: &'a str) {
        if self.open_heading.is_some() && self.open.len() >= SECTION_BYTES_MIN {
            self.end_passage();
        }
        (self.last_heading, self.open_heading) = (title, None);
        self.headings[level - 1..].fill("");
        self.extend(line);
        self.headings[level - 1] = title;
    }

    fn add_paragraph(&mut self, paragraph: Range<usize>) {
        let text = self.text[paragraph.clone()].trim();
        if text.is_empty() {
            return;
        }
        if self.open_heading.is_some() && paragraph.end - self.open.start > PASSAGE_BYTES_MAX {
            self.end_passage();
        }
        self.open_heading.get_or_insert(self.last_heading);
        self.extend(paragraph);
        // Cutting by size alone would shift all later passages when a short paragraph is inserted.
        let is_chosen = || xxh3_64(text.as_bytes()).is_multiple_of(3);
        if text.len() >= PARAGRAPH_BYTES || (self.open.len() >= PARAGRAPH_BYTES / 2 && is_chosen())
        {
            self.end_passage();
        }
    }

    fn extend(&mut self, added: Range<usize>) {
        if self.open.is_empty() {
            (self.open.start, self.open_above) = (added.start, self.headings);
        }
        self.open.end = added.end;
    }

    fn end_passage(&mut self) {
        let open = std::mem::take(&mut self.open);
        let heading = self.open_heading.take().unwrap_or(self.last_heading);
        let whole = self.text[open.clone()].trim_end();
        let (mut rest, mut above, form) = (whole.trim_start(), self.open_above, self.form);
        while !rest.is_empty() {
            let (text, after) = rest.split_at(first_cut(rest, PASSAGE_BYTES_MAX));
            let start = self.offset + open.start + whole.len() - rest.len();
            let text = text.trim_end();
            self.passages.push(Passage { start, text, heading, title: None, above, form });
            (rest, above) = (after.trim_start(), self.headings);
        }
    }
}

/// Where the first part of a text ends if it may have this size: after a sentence, a line or a word
/// in the second half of that size.
pub(crate) fn first_cut(text: &str, bytes_max: usize) -> usize {
    if text.len() <= bytes_max {
        return text.len();
    }
    let end = text.floor_char_boundary(bytes_max);
    let start = text.ceil_char_boundary(bytes_max / 2).min(end);
    let half = &text[start..end];
    let mut marks = half.rmatch_indices(['.', '!', '?', '。', '\u{ff01}', '\u{ff1f}']);
    let sentence = marks.find_map(|(at, mark)| {
        let after = at + mark.len();
        (!mark.is_ascii() || half[after..].starts_with(char::is_whitespace)).then_some(after)
    });
    let cut = sentence.or_else(|| half.rfind('\n')).or_else(|| half.rfind(char::is_whitespace));
    cut.map_or(end, |cut| start + cut)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Vec<(&str, &str)> {
        let found = passages(text.as_bytes());
        for passage in &found {
            assert_eq!(&text[passage.start..passage.end()], passage.text);
            assert!((1..=PASSAGE_BYTES_MAX).contains(&passage.text.len()));
        }
        found.iter().map(|passage| (passage.heading, passage.text)).collect()
    }

    #[test]
    fn headings_begin_passages() {
        let first = "# Farm\r\n\r\n## Horses\r\nThey need hay.\r\n```\r\n# no heading\r\n```";
        let second = "## Cows\r\n#tag They need grass.";
        let text = format!("\u{feff}{first}\r\n{second}\r\n");
        assert_eq!(split(&text), [("Horses", first), ("Cows", second)]);
        assert_eq!(split(" \n\n"), []);
    }

    #[test]
    fn long_paragraphs_lose_no_character() {
        for unit in ["A short sentence. ", "馬は食べる。", "word ", "line\n", "é"] {
            let text = unit.repeat(1_000);
            let parts: Vec<_> = split(&text).into_iter().map(|(_, text)| text).collect();
            assert!(parts.iter().all(|part| part.ends_with(unit.trim_end())), "{unit}");
            let visible = |text: &str| text.split_whitespace().collect::<String>();
            assert_eq!(visible(&parts.concat()), visible(&text));
        }
        assert_eq!(passages(&"né".as_bytes()[..2])[0].text, "n");
    }

    #[test]
    fn an_inserted_paragraph_changes_few_passages() {
        for words in [3, 20, 60] {
            let paragraph = |number| format!("{number} {}\n\n", "word ".repeat(words));
            let text: String = (0..500).map(paragraph).collect();
            let edited = format!("Something new.\n\n{text}");
            let before = split(&text);
            let changed = split(&edited).into_iter().filter(|it| !before.contains(it)).count();
            assert!(before.len() > 20 && changed <= 4, "{words}: {changed}");
        }
    }

    fn contexts(text: &str, path: &str) -> Vec<String> {
        passages(text.as_bytes()).iter().map(|passage| passage.input(path).context).collect()
    }

    #[test]
    fn passages_know_their_title_and_headings() {
        let long = "It is long enough for a passage. ".repeat(7);
        let note = format!("## Horses\n{long}\n\n{long}\n### Food\n{long}\n## Cows\n{long}");
        assert_eq!(
            contexts(&note, "a/Farm.MD"),
            ["Farm", "Farm > Horses", "Farm > Horses", "Farm"]
        );
        assert_eq!(contexts(&note, "a.md/key"), ["", "Horses", "Horses", ""]);
        let titled = format!("# Ranch\n{note}");
        assert_eq!(contexts(&titled, "x.md"), ["", "Ranch > Horses", "Ranch > Horses", "Ranch"]);
        assert_eq!(
            contexts(&format!("{titled}\n# Other\n{long}"), "x.md")[3..],
            ["x > Ranch", "x"]
        );
        let with_property = format!("---\n# a comment\ntitle: 'Our farm'\n---\n{note}");
        assert_eq!(contexts(&with_property, "x.md")[2], "Our farm > Horses");
        assert_eq!(contexts(&format!("## Hay\n{}", long.repeat(6)), "x"), ["", "Hay"]);
    }

    #[test]
    fn the_context_changes_only_the_upper_half_of_the_hash() {
        let passage = passages(b"Hay.")[0];
        let [one, moved, renamed] = ["a/x.md", "b/x.md", "a/y.md"].map(|it| passage.input_hash(it));
        assert!(one == moved && one != renamed && one as u64 == passage.hash() as u64);
    }
}
