//! Language support for searches: stems and stop words.
//!
//! All words here are folded, so they lack case and accents. The index has no stems, because the
//! language is a parameter of a search. A search finds the forms of a word by their beginnings
//! ([`Language::roots`]), and then compares their stems.

mod endings;
mod irregular;
mod stop_words;

use std::borrow::Cow;

use rust_stemmers::{Algorithm, Stemmer};

use crate::chars::is_hangul;

/// A language, which is English by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Language {
    name: &'static str,
    /// As in ISO 639-1.
    code: &'static str,
    stemmer: Option<Algorithm>,
}

const fn stemmed(name: &'static str, code: &'static str, stemmer: Algorithm) -> Language {
    Language { name, code, stemmer: Some(stemmer) }
}

const fn unstemmed(name: &'static str, code: &'static str) -> Language {
    Language { name, code, stemmer: None }
}

const ENGLISH: Language = stemmed("english", "en", Algorithm::English);
const LANGUAGES: &[Language] = &[
    stemmed("arabic", "ar", Algorithm::Arabic),
    stemmed("danish", "da", Algorithm::Danish),
    stemmed("dutch", "nl", Algorithm::Dutch),
    ENGLISH,
    stemmed("finnish", "fi", Algorithm::Finnish),
    stemmed("french", "fr", Algorithm::French),
    stemmed("german", "de", Algorithm::German),
    stemmed("greek", "el", Algorithm::Greek),
    stemmed("hungarian", "hu", Algorithm::Hungarian),
    stemmed("italian", "it", Algorithm::Italian),
    stemmed("norwegian", "no", Algorithm::Norwegian),
    stemmed("portuguese", "pt", Algorithm::Portuguese),
    stemmed("romanian", "ro", Algorithm::Romanian),
    stemmed("russian", "ru", Algorithm::Russian),
    stemmed("spanish", "es", Algorithm::Spanish),
    stemmed("swedish", "sv", Algorithm::Swedish),
    stemmed("tamil", "ta", Algorithm::Tamil),
    stemmed("turkish", "tr", Algorithm::Turkish),
    unstemmed("bengali", "bn"),
    unstemmed("chinese", "zh"),
    unstemmed("hindi", "hi"),
    unstemmed("indonesian", "id"),
    unstemmed("japanese", "ja"),
    unstemmed("korean", "ko"),
    unstemmed("marathi", "mr"),
    unstemmed("persian", "fa"),
    unstemmed("telugu", "te"),
    unstemmed("thai", "th"),
    unstemmed("urdu", "ur"),
    unstemmed("vietnamese", "vi"),
    unstemmed("none", "none"),
];

/// Articles, conjunctions and prepositions that Arabic writes as the beginning of a word.
const ARABIC_PREFIXES: [&str; 11] =
    ["", "ال", "وال", "بال", "كال", "فال", "لل", "و", "ب", "ل", "ف"];
/// Minimum length of a root in characters. A shorter one would cover much of the dictionary.
const ROOT_CHARS_MIN: usize = 2;

/// Error for a text that names no known language.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown language: use one of {}, or its two-letter code", names())]
pub struct UnknownLanguage;

fn names() -> String {
    LANGUAGES.iter().map(|language| language.name).collect::<Vec<_>>().join(", ")
}

impl Default for Language {
    fn default() -> Self {
        ENGLISH
    }
}

impl Language {
    /// Parses an English name or a code: `german`, `de` or `de-CH`.
    ///
    /// # Errors
    /// If the language is unknown.
    pub fn parse(text: &str) -> Result<Self, UnknownLanguage> {
        let text = text.to_ascii_lowercase();
        let code = text.split(['-', '_']).next();
        let found = LANGUAGES.iter().find(|known| known.name == text || Some(known.code) == code);
        found.copied().ok_or(UnknownLanguage)
    }

    /// The English name in lowercase.
    pub fn name(self) -> &'static str {
        self.name
    }

    pub(crate) fn stop_words(self) -> impl Iterator<Item = &'static str> {
        stop_words::of(self.stemmer).split_whitespace()
    }

    pub(crate) fn has_stems(self) -> bool {
        self.stemmer.is_some()
    }

    /// The stem that the forms of a word share. Korean is recognized by its script.
    pub(crate) fn stem(self, word: &str) -> Cow<'_, str> {
        match self.stemmer {
            _ if word.starts_with(is_hangul) => endings::korean_stem(word).into(),
            None => word.into(),
            Some(Algorithm::Greek) => endings::greek_stem(word).into(),
            Some(Algorithm::English) => {
                Stemmer::create(Algorithm::English).stem(irregular::base(word))
            }
            Some(algorithm) => {
                Stemmer::create(algorithm).stem(&with_accents(algorithm, word)).into_owned().into()
            }
        }
    }

    /// The beginnings of the forms of a word with this stem.
    pub(crate) fn roots(self, word: &str, stem: &str) -> Vec<String> {
        // Stemmers may replace the last letter: "pony" has the stem "poni".
        let is_last_kept = match self.stemmer {
            _ if word.starts_with(is_hangul) => return vec![stem.to_owned()],
            None => return Vec::new(),
            Some(Algorithm::English) => !stem.ends_with(['e', 'i', 'l']),
            Some(_) => false,
        };
        let length = stem.chars().count().saturating_sub(usize::from(!is_last_kept));
        let root = |word: &str| word.chars().take(length.max(ROOT_CHARS_MIN)).collect::<String>();
        match self.stemmer {
            Some(Algorithm::English) => irregular::forms(stem)
                .map(str::to_owned)
                .chain([root(irregular::base(word))])
                .collect(),
            Some(Algorithm::Arabic) => {
                ARABIC_PREFIXES.iter().map(|prefix| format!("{prefix}{}", root(stem))).collect()
            }
            _ => vec![root(word)],
        }
    }
}

/// Restores the accents that a stemmer needs to recognize an ending.
fn with_accents(algorithm: Algorithm, word: &str) -> String {
    let endings: &[(&str, &str)] = match algorithm {
        Algorithm::French => &[
            ("ee", "ée"),
            ("ees", "ées"),
            ("erent", "èrent"),
            ("iere", "ière"),
            ("ieres", "ières"),
            ("ite", "ité"),
            ("ites", "ités"),
        ],
        Algorithm::Portuguese => &[("cao", "ção"), ("coes", "ções")],
        Algorithm::Russian => &[("еи", "ей"), ("ии", "ий"), ("ои", "ой"), ("ыи", "ый")],
        Algorithm::Spanish => &[("cion", "ción"), ("ia", "ía"), ("ian", "ían"), ("ias", "ías")],
        // A Turkish ending must agree with the vowels before it. Converting all vowels to front
        // vowels ensures that.
        Algorithm::Turkish => return word.replace('a', "e").replace(['o', 'u'], "i"),
        _ => &[],
    };
    let restore =
        |(plain, ending): &(&str, &str)| Some([word.strip_suffix(plain)?, ending].concat());
    endings.iter().find_map(restore).unwrap_or_else(|| word.to_owned())
}
