//! Hints for a path or passage that is not found because of characters that look alike. Models
//! write a plain space or quote where a text has a typographic one, and cannot see the difference.

use std::time::Duration;

use ranch_proto::Pattern;
use ranch_proto::schema::ScanScrolls;

use crate::forwarding::{Call, Caller};
use crate::notes::pages::{self, Pages};

/// Largest text that is searched for a passage, in bytes.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Limits of the search for a path.
const CANDIDATES_MAX: u64 = 1_000;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);

fn plain(letter: char) -> char {
    match letter {
        '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}' => ' ',
        '\u{2018}' | '\u{2019}' | '\u{2bc}' => '\'',
        '\u{201c}'..='\u{201e}' => '"',
        '\u{2010}'..='\u{2015}' | '\u{2212}' => '-',
        other => other,
    }
}

/// Describes the passage of `text` that looks like `given`, if there is one.
pub fn in_text(text: &str, given: &str) -> Option<String> {
    if text.len().max(given.len()) > TEXT_BYTES_MAX {
        return None;
    }
    let [folded, wanted] = [text, given].map(|it| it.chars().map(plain).collect::<String>());
    let start = folded[..folded.find(&wanted)?].chars().count();
    let found: String = text.chars().skip(start).take(given.chars().count()).collect();
    let (stored, sent) = found.chars().zip(given.chars()).find(|(one, other)| one != other)?;
    let escape = |letter: char| match letter {
        _ if plain(letter) == letter => letter.to_string(),
        _ => format!("\\u{:04x}", u32::from(letter)),
    };
    let json: String = serde_json::Value::from(found).to_string().chars().map(escape).collect();
    Some(format!("has {} where you wrote {}. In JSON, it is {json}", name(stored), name(sent)))
}

fn name(letter: char) -> String {
    let kind = match (letter, plain(letter)) {
        ('\u{a0}' | '\u{202f}', _) => "no-break space",
        (_, ' ') => "space",
        (_, '-') => "dash",
        _ => "quote",
    };
    format!("a {kind} (U+{:04X})", u32::from(letter))
}

/// Describes the scroll or folder whose path looks like `given`, if there is one.
pub async fn of_path(
    call: &Call<'_>,
    caller: &Caller,
    phext: Option<&str>,
    given: &str,
) -> Option<String> {
    let given = given.trim_start_matches("./");
    let mut pattern: Vec<_> =
        given.chars().map(|it| if " '\"-".contains(plain(it)) { '*' } else { it }).collect();
    pattern.dedup_by(|one, other| (*one, *other) == ('*', '*'));
    let pattern = Some(String::from_iter(pattern)).filter(|it| it != given)?;
    let (phext, pattern) = (super::phext(phext).ok()?, Pattern::parse(&pattern).ok()?.to_wire());
    let scan = ScanScrolls { phext, pattern, ..ScanScrolls::default() };
    let mut pages = Pages::new(call, caller, scan, Some(CANDIDATES_MAX)).ok()?;
    let search = async {
        loop {
            let page = pages.next().await.ok()?;
            let mut candidates = page.scrolls.iter();
            let hint =
                candidates.find_map(|it| in_text(&pages::coordinate(it).ok()?.name(), given));
            if hint.is_some() || page.last {
                return hint;
            }
        }
    };
    let hint = tokio::time::timeout(SEARCH_TIME_MAX, search).await.ok()??;
    Some(format!(". A similar path {hint}"))
}
