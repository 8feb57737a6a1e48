//! Describes a scroll in a list. Its header has the first line. The text is read only if that line
//! is blank, begins front matter, or contains bare CR line ends.

use std::borrow::Cow;

use ranch_front_matter::{Note, Value, properties};
use ranch_proto::schema::{GetScroll, Scroll};

use crate::forwarding::ForwardError;
use crate::notes::line_ends::with_line_feeds;
use crate::notes::source::Source;

/// Maximum bytes of the texts in one reply of the shard.
const BATCH_BYTES_MAX: u32 = 512 << 10;
/// Bytes of a text that are searched for its first line, and of front matter for its title.
const TEXT_BYTES_MAX: usize = 64 << 10;
const YAML_BYTES_MAX: usize = 2 << 10;
/// Maximum length of a title, or of a line after front matter, in bytes.
const LINE_BYTES_MAX: usize = 120;
const BYTE_ORDER_MARK: char = '\u{feff}';

pub struct Summary {
    /// The first line with content, after any front matter.
    pub first_line: String,
    /// The property `title`, or else the heading in the first line.
    pub title: Option<String>,
}

impl Summary {
    /// One summary for each scroll.
    pub async fn of(
        source: &Source,
        phext: &str,
        scrolls: &[Scroll],
    ) -> Result<Vec<Self>, ForwardError> {
        let needs_text = |it: &Scroll| {
            (it.more_lines && !has_content(&it.first_line))
                || it.first_line.trim_end().contains('\r')
        };
        let address =
            |it: &Scroll| GetScroll { phext: phext.to_owned(), coordinate: it.coordinate.clone() };
        let wanted: Vec<_> = scrolls.iter().filter(|it| needs_text(it)).map(address).collect();
        let mut texts = Vec::new().into_iter();
        if !wanted.is_empty() {
            texts = source.clone().with_files().many(&wanted, BATCH_BYTES_MAX).await?.0.into_iter();
        }
        let mut summaries = Vec::new();
        for scroll in scrolls {
            if !needs_text(scroll) {
                let first_line = scroll.first_line.clone();
                summaries.push(Self { title: heading(&first_line), first_line });
                continue;
            }
            let read = texts.next().flatten().filter(|it| it.revision == scroll.revision);
            let text = match read.and_then(|it| it.text) {
                Some(text) => text,
                None => source.part(phext, scroll, 0).await?.unwrap_or_default(),
            };
            let beginning = &text[..text.len().min(TEXT_BYTES_MAX)];
            // The lossy conversion is slow, and needed only if the cut has split a character.
            let beginning = str::from_utf8(beginning)
                .map_or_else(|_| String::from_utf8_lossy(beginning), Cow::Borrowed);
            summaries.push(Self::of_text(&with_line_feeds(&beginning)));
        }
        Ok(summaries)
    }

    fn of_text(text: &str) -> Self {
        let Note { yaml, body, .. } = Note::split(text.trim_start_matches(BYTE_ORDER_MARK));
        let line = body.lines().find(|line| has_content(line)).unwrap_or_default();
        let yaml = &yaml[..yaml.floor_char_boundary(YAML_BYTES_MAX)];
        // Parsing costs more than all else in a list, and most notes have no such property.
        let may_have_title = yaml.as_bytes().windows(5).any(|it| it.eq_ignore_ascii_case(b"title"));
        let all = properties(if may_have_title { yaml } else { "" }).unwrap_or_default();
        let title =
            match all.iter().find(|it| it.name.eq_ignore_ascii_case("title")).map(|it| &it.value) {
                Some(Value::Text(title)) if !title.is_empty() => Some(short(title).to_owned()),
                _ => heading(line),
            };
        Self { first_line: short(line).to_owned(), title }
    }
}

fn has_content(line: &str) -> bool {
    !matches!(line.trim_start_matches(BYTE_ORDER_MARK).trim(), "" | "---")
}

fn heading(line: &str) -> Option<String> {
    Some(short(line.trim_start_matches(BYTE_ORDER_MARK).strip_prefix("# ")?).to_owned())
}

pub fn short(line: &str) -> &str {
    line[..line.floor_char_boundary(LINE_BYTES_MAX)].trim()
}
