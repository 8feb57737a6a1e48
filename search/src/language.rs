//! The languages of searches.

use rust_stemmers::Algorithm;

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

/// A text that names no language.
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
}
