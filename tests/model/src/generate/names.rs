//! Generates addresses, patterns and texts from so few words that operations collide.

use std::sync::LazyLock;

use super::setup::Feature;
use super::{Draw, pick};
use crate::op::{Attributes, Content, Phext, Place, Selection};
use crate::spec::links::link_to;
use crate::spec::names::{self, Address};

pub(super) const PLAIN_WORDS: &[&str] = &["a", "ab", "notes", "todo.md"];
/// Groups of words that a careless parser confuses.
pub(super) const AWKWARD_WORDS: &[&[&str]] = &[
    &["v1.2.3", "logs", "app.log", "app.log.1"],
    &["1.2", "1.2.3", "docs", "intro.md"],
    &["1.2.3", "1.1.1", "1.2.03", "a"],
    &["a*", "a", "ab", "%2A"],
    &["1", "01", "2026", "a"],
    &["é", "e", "E", "a b"],
    &["a.1.1", "b.1.1", "b", "1.1.1"],
    &["a", "a-b", "a.b", "a-word-that-is-so-long-that-it-counts-towards-the-quota-of-a-tenant"],
    &[LONG_WORD, LONG_WORD, "a", "ab"],
];
/// Four of these words almost fill a path, so a move can exceed the limit. With one repeated
/// letter, a matcher that backtracks takes exponential time.
const LONG_WORD: &str = match str::from_utf8(&[b'a'; 250]) {
    Ok(word) => word,
    Err(_) => unreachable!(),
};
const COORDINATES: &[&str] = &[
    "1.1.1/1.1.1/1.1.1",
    "1.2.3/1.1.1/1.1.1",
    "1.2.3/1.1.1/1.1.2",
    "1.2.30/2.1.1/1.1.1",
    "7.7.3/1.1.1/1.1.1",
    "a.1.1/b.1.1/1.1.1",
];
const PHEXTS: [Phext; 2] = ["index", "index2"];
const TEXTS: &[&str] =
    &["hay ", "hay ", "oats ", "Horse hay ", "tâche ", "tache oats\n", "\"haystack\" "];
/// The numbers in a text of more than 1 MiB.
const NUMBERS_MAX: usize = 170_000;

/// `1 2 3 ` and so on, up to `last`.
fn numbers_up_to(last: usize) -> &'static str {
    static ALL: LazyLock<String> =
        LazyLock::new(|| (1..=NUMBERS_MAX).map(|number| number.to_string() + " ").collect());
    let digits: usize = (0..6).map(|power| (last + 1).saturating_sub(10_usize.pow(power))).sum();
    &ALL[..digits + last]
}

impl Draw<'_> {
    pub(super) fn phext(&mut self) -> Phext {
        PHEXTS[usize::from(self.chance(15))]
    }

    /// Mostly a place that has or had a scroll, and one that the key may write.
    pub(super) fn place(&mut self) -> Place {
        let mut place = self.any_place();
        for _ in 0..2 {
            if self.tenant.key(self.key).is_some_and(|key| !key.may_write(&place)) {
                place = self.any_place();
            }
        }
        place
    }

    /// A place that is often the source or the target of a move or copy.
    pub(super) fn moved_place(&mut self) -> Place {
        let tenant = self.tenant;
        let changes = (1..=tenant.revision()).map(|revision| tenant.change(revision));
        let transfers: Vec<_> = changes.filter_map(|it| Some([it.revision, it.origin?])).collect();
        match self.rng.choice(transfers.concat()) {
            Some(revision) if self.chance(60) => tenant.change(revision).place.clone(),
            _ => self.place(),
        }
    }

    fn any_place(&mut self) -> Place {
        let tenant = self.tenant;
        let percent_new = if tenant.places().len() < self.places_wanted { 50 } else { 4 };
        if self.chance(percent_new) {
            return self.new_place();
        }
        let known = match self.rng.u8(..4) {
            0 => self.rng.choice(tenant.places()),
            1 if tenant.revision() > 0 => Some(&tenant.change(self.recent_revision().max(1)).place),
            _ => self.rng.choice(tenant.scrolls().map(|it| &it.place).collect::<Vec<_>>()),
        };
        known.cloned().unwrap_or_else(|| self.new_place())
    }

    fn new_place(&mut self) -> Place {
        let address = if self.uses(Feature::Coordinates, 30) {
            Address::Coordinate(pick(self.rng, COORDINATES).to_owned())
        } else {
            let count = pick(self.rng, &[1, 2, 2, 3, 3, 3, 4]);
            let words: Vec<_> = (0..count).map(|_| pick(self.rng, self.words)).collect();
            Address::Path(words.join("/"))
        };
        Place { phext: self.phext(), address }
    }

    /// The beginning of an address, without wildcards.
    pub(super) fn prefix(&mut self, address: &Address) -> String {
        let name = address.name();
        let separators: &[char] = if address.is_path() { &['/'] } else { &['/', '.'] };
        let ends = name.match_indices(separators).map(|(at, _)| at).chain([name.len()]);
        let name = &name[..pick(self.rng, &ends.collect::<Vec<_>>())];
        if !address.is_path() {
            return format!("{name}{}", pick(self.rng, &["", "", ";", "/"]));
        }
        let is_mistakable = names::may_need_mark(name) && name.split('/').count() > 2;
        let mark = if is_mistakable || self.uses(Feature::AwkwardNames, 20) { "./" } else { "" };
        let is_folder = self.chance(if name == address.name() { 10 } else { 50 });
        format!("{mark}{name}{}", if is_folder { "/" } else { "" })
    }

    /// A phext, and a pattern that probably selects some of its scrolls.
    pub(super) fn pattern(&mut self) -> (Phext, String) {
        let Place { phext, address } = self.place();
        if self.chance(20) {
            return (phext, "*".to_owned());
        }
        // A name that ends before a dot is that of a sibling, and must not select this address.
        let dots: Vec<_> = address.name().match_indices('.').map(|(at, _)| at).collect();
        let end = self.rng.choice(dots).filter(|_| address.is_path() && self.chance(15));
        let sibling = end.map(|end| Address::Path(address.name()[..end].to_owned()));
        let prefix = self.prefix(sibling.as_ref().unwrap_or(&address));
        if prefix.starts_with("./") || !self.uses(Feature::Wildcards, 40) {
            return (phext, prefix);
        }
        let mut words: Vec<String> = prefix.split('/').map(str::to_owned).collect();
        let at = self.rng.usize(..words.len());
        let word = &words[at];
        words[at] = match self.rng.u8(..6) {
            _ if word.ends_with(';') => return (phext, prefix),
            _ if word.is_empty() => pick(self.rng, &["*", "**"]).to_owned(),
            0 => "*".to_owned(),
            1 if address.is_path() => "**".to_owned(),
            2 if address.is_path() => "**/".repeat(pick(self.rng, &[1, 1, 4])) + word,
            3 => format!("*.{}", word.rsplit('.').next().unwrap_or_default()),
            4 if address.is_path() => {
                let starred = word.chars().take(100).flat_map(|letter| [letter, '*']);
                starred.chain(self.chance(30).then_some('b')).collect()
            }
            _ if address.is_path() => word.chars().take(1).chain(['*']).collect(),
            _ => format!("{}.*", word.split('.').next().unwrap_or_default()),
        };
        let mark = if address.is_path() && self.chance(15) { "/" } else { "" };
        (phext, format!("{mark}{}", words.join("/")))
    }

    pub(super) fn selection(&mut self) -> Selection {
        let (phext, pattern) = self.pattern();
        Selection { phext: self.chance(70).then_some(phext), pattern }
    }

    /// A text, or a file that is empty, could be a text, or could not.
    pub(super) fn content(&mut self) -> Content {
        let text = Content { attributes: self.attributes(), ..self.text() };
        if !self.uses(Feature::Files, 35) {
            return text;
        }
        let bytes = match self.rng.u8(..3) {
            0 => Vec::new(),
            1 => text.bytes.to_vec(),
            _ => [&[0xFF], &text.bytes[..]].concat(),
        };
        Content {
            bytes: bytes.into(),
            media_type: Some(pick(self.rng, &["image/png", "text/markdown"])),
            ..text
        }
    }

    pub(super) fn attributes(&mut self) -> Attributes {
        let mtime_ms = pick(self.rng, &[0, -86_400_000, 1_700_000_000_123]);
        Attributes {
            mtime_ms: self.uses(Feature::Attributes, 25).then_some(mtime_ms),
            executable: self.uses(Feature::Attributes, 25).then(|| self.chance(65)),
        }
    }

    /// Long texts are filled with rising numbers, so that every misplaced byte shows.
    pub(super) fn text(&mut self) -> Content {
        let numbers = if self.uses(Feature::LongTexts, 25) {
            let is_huge = self.has_huge_texts && self.chance(10);
            if is_huge { NUMBERS_MAX } else { pick(self.rng, &[1_038, 1_100, 2_000, 3_000, 9_000]) }
        } else {
            pick(self.rng, &[0, 0, 0, 20, 100])
        };
        let mut text = pick(self.rng, TEXTS).to_owned();
        if self.uses(Feature::Links, 50) {
            text.extend(link_to(&self.any_place().address));
        }
        text.push_str(numbers_up_to(numbers));
        Content::text(&text)
    }
}
