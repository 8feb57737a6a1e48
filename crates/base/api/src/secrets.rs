//! Recognizes Ranch's data, and credentials of Ranch and other services. No command uploads them
//! (R20).
//!
//! The rules are regular expressions in `router/explorer/secrets.json`. The explorer applies the
//! same file in the browser, so a pattern must mean the same in Rust and in JavaScript.
//!
//! Patterns match bytes. Characters outside ASCII stand for their UTF-8 and UTF-16, and must not be
//! in a class. The `\x` escapes repeat such words in the code pages in which Excel saves them:
//! Shift JIS, GBK, Big5, Windows-1251 and Windows-1256.

use std::borrow::Cow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock, OnceLock};

use memchr::memmem::Finder;
use ranch_platform::text_file;
use ranch_proto::api_key::{CHOSEN_KEY_MIN, Secret};
use regex_automata::meta::Regex;
use regex_automata::util::syntax;
use serde::Deserialize;

/// The source of the rules.
pub const RULES_JSON: &str = include_str!("../../../../router/explorer/secrets.json");

/// Precedes each PEM key that Ranch generates, so that the rules can tell it from other keys. Its
/// length is a multiple of three, because older clients look for the rest in Base64.
pub const TLS_KEY_LABEL: &str = "# Ranch TLS private key\n";
/// Begins each generated backup key, which would otherwise look like any checksum.
pub const BACKUP_KEY_PREFIX: [u8; 5] = [0xba, 0xc4, 0x0b, 0x5e, 0xc7];

/// Bytes at the end of a piece that are searched again with the next one. No secret is longer.
const OVERLAP_BYTES: usize = 16 << 10;

#[expect(clippy::expect_used, reason = "the file is embedded, and the tests below parse it")]
static RULES: LazyLock<Rules> =
    LazyLock::new(|| serde_json::from_str(RULES_JSON).expect("the rules are valid"));

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rules {
    /// Matches what documents and templates show instead of a key.
    placeholder: Pattern,
    contents: Vec<Rule>,
    folders: Vec<Marker>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    what: String,
    /// Matches a secret, unless its first group is a placeholder.
    pattern: Pattern,
    /// Must also match somewhere in the contents.
    context: Option<Pattern>,
    /// Limits the rule to files with such a name, in lower case.
    name: Option<Pattern>,
    /// Names of files to which the rule does not apply.
    except: Option<Pattern>,
    /// Whether the rule also matches things that are not Ranch credentials.
    #[serde(default)]
    guess: bool,
}

/// A file that marks its folder as Ranch's own.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Marker {
    /// What the folder is, with an article.
    pub what: String,
    /// The name of the file.
    pub file: String,
    pattern: Pattern,
    /// If a file of this name is beside the marked folder, their parent is Ranch's own, too.
    pub parent_file: Option<String>,
}

/// Compiled on first use, because a sync without changes searches no file.
#[derive(Deserialize)]
#[serde(transparent)]
struct Pattern {
    source: String,
    #[serde(skip)]
    regex: OnceLock<Regex>,
}

/// A secret in a file or text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of secret, with an article.
    pub what: &'static str,
    /// Counted from 1.
    pub line: usize,
    /// Whether only a heuristic has matched, which the user may overrule.
    pub is_guess: bool,
}

/// Finds secrets by their form. A key that an operator has chosen can have any form, so it is also
/// found if it is among the known keys.
#[derive(Clone, Default)]
pub struct Secrets {
    /// Prepared once, because preparing a search takes longer than searching a note.
    known: Arc<[Finder<'static>]>,
    skips_guesses: bool,
}

impl fmt::Debug for Secrets {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

impl Hash for Secrets {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.known.iter().for_each(|key| key.needle().hash(hasher));
        self.skips_guesses.hash(hasher);
    }
}

impl Secrets {
    pub fn knowing(keys: impl IntoIterator<Item = Secret>) -> Self {
        let keys = keys.into_iter().filter(|key| !key.expose().is_empty());
        Self {
            known: keys.map(|key| Finder::new(key.expose()).into_owned()).collect(),
            skips_guesses: false,
        }
    }

    /// Finds only what is certainly a Ranch credential.
    #[must_use]
    pub fn without_guesses(&self) -> Self {
        Self { skips_guesses: true, ..self.clone() }
    }

    /// Searches a file, which has this name or path.
    pub fn in_file(&self, name: &str, contents: &[u8]) -> Option<Finding> {
        let name = name.rsplit(['/', '\\']).next().unwrap_or(name);
        self.find(Some(&name.to_ascii_lowercase()), contents)
    }

    /// Searches a text that is not from a file. It may be just a hash, which in a file would count
    /// as the key of backups.
    pub fn in_text(&self, text: &[u8]) -> Option<Finding> {
        self.find(None, text)
    }

    /// Searches contents that arrive in large pieces: a file with this name, or else a text. Rules
    /// about a whole file, such as a list of tenants, see only one piece at a time.
    pub fn in_pieces<E>(
        &self,
        name: Option<&str>,
        pieces: impl Iterator<Item = Result<impl AsRef<[u8]>, E>>,
    ) -> Result<Option<Finding>, E> {
        let (mut window, mut lines_before) = (Vec::new(), 0);
        for piece in pieces {
            let searched = window.len().saturating_sub(OVERLAP_BYTES);
            lines_before += memchr::memchr_iter(b'\n', &window[..searched]).count();
            window.drain(..searched);
            window.extend_from_slice(piece?.as_ref());
            let found = name.map_or_else(|| self.in_text(&window), |it| self.in_file(it, &window));
            if let Some(found) = found {
                return Ok(Some(Finding { line: lines_before + found.line, ..found }));
            }
        }
        Ok(None)
    }

    fn find(&self, name: Option<&str>, contents: &[u8]) -> Option<Finding> {
        let text = narrowed(contents);
        let search = |skips_guesses: bool| {
            let applies = |rule: &&Rule| rule.applies_to(name) && !(skips_guesses && rule.guess);
            let mut rules = RULES.contents.iter().filter(applies);
            let found = rules.find_map(|rule| Some((rule.what.as_str(), rule.find(&text)?)));
            found.or_else(|| Some(("a key of Ranch", self.find_known(&text)?)))
        };
        let (what, at) = search(self.skips_guesses)?;
        let line = 1 + memchr::memchr_iter(b'\n', &text[..at]).count();
        Some(Finding { what, line, is_guess: search(true).is_none() })
    }

    fn find_known(&self, text: &[u8]) -> Option<usize> {
        self.known.iter().find_map(|key| {
            // A short key may be an ordinary word.
            if key.needle().len() < CHOSEN_KEY_MIN {
                (text.trim_ascii() == key.needle()).then_some(0)
            } else {
                key.find(text)
            }
        })
    }
}

/// Removes the byte order mark and all zero bytes. That turns ASCII in UTF-16 into plain ASCII,
/// also where a shell has appended UTF-16 to another encoding.
fn narrowed(contents: &[u8]) -> Cow<'_, [u8]> {
    let text = &contents[text_file::mark_bytes(contents)..];
    if memchr::memchr(0, text).is_none() {
        return text.into();
    }
    let mut text = text.to_vec();
    text.retain(|byte| *byte != 0);
    text.into()
}

impl Rule {
    fn applies_to(&self, name: Option<&str>) -> bool {
        let matches = |pattern: &Pattern| name.is_some_and(|name| pattern.regex().is_match(name));
        self.name.as_ref().is_none_or(matches) && !self.except.as_ref().is_some_and(matches)
    }

    /// The offset of the first secret.
    fn find(&self, text: &[u8]) -> Option<usize> {
        let pattern = self.pattern.regex();
        if !pattern.is_match(text)
            || self.context.as_ref().is_some_and(|it| !it.regex().is_match(text))
        {
            return None;
        }
        pattern.captures_iter(text).find_map(|found| match found.get_group(1) {
            Some(key) => (!RULES.placeholder.regex().is_match(&text[key])).then_some(key.start),
            None => found.get_match().map(|whole| whole.start()),
        })
    }
}

impl Marker {
    pub fn all() -> &'static [Self] {
        &RULES.folders
    }

    /// Whether a file that has the marker's name is the marker.
    pub fn matches(&self, contents: &[u8]) -> bool {
        self.pattern.regex().is_match(&*narrowed(contents))
    }
}

impl Pattern {
    #[expect(clippy::expect_used, reason = "the file is embedded, and a test compiles it")]
    fn regex(&self) -> &Regex {
        self.regex.get_or_init(|| {
            let of_bytes = syntax::Config::new().unicode(false).utf8(false);
            let config = Regex::config().utf8_empty(false);
            let source: String = self.source.chars().map(in_all_encodings).collect();
            let regex = Regex::builder().syntax(of_bytes).configure(config).build(&source);
            regex.expect("the pattern is valid")
        })
    }
}

/// The part of a pattern that matches a character in a [narrowed] text.
fn in_all_encodings(character: char) -> String {
    let utf8 = character.to_string();
    if character.is_ascii() {
        return utf8;
    }
    let escaped = |bytes: Vec<u8>| {
        let escapes = bytes.into_iter().filter(|it| *it != 0).map(|it| format!("\\x{it:02x}"));
        escapes.collect::<Vec<_>>().concat()
    };
    let utf16 = |bytes: fn(u16) -> [u8; 2]| escaped(utf8.encode_utf16().flat_map(bytes).collect());
    let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
    format!("(?:{}|{little}|{big})", escaped(utf8.into_bytes()))
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in line {}", self.what, self.line)
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use ranch_proto::{api_key, hex, join_token};

    use super::*;

    /// Names, texts and findings. `{8}` and `{32}` stand for hex digits, so that the file has no
    /// keys. The tests of the explorer use it, too.
    const EXAMPLES: &str = include_str!("../../../../tests/explorer/secrets.json");

    fn encodings(text: &str) -> [Vec<u8>; 5] {
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| {
            text.encode_utf16().flat_map(bytes).collect::<Vec<_>>()
        };
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let (little, big) = (utf16(&windows, u16::to_le_bytes), utf16(&windows, u16::to_be_bytes));
        [text.into(), windows.into(), little, big, utf16(text, u16::to_le_bytes)]
    }

    #[test]
    fn the_examples_are_recognized_in_every_encoding() {
        let examples: Vec<(String, String, Option<String>)> =
            serde_json::from_str(EXAMPLES).unwrap();
        for (name, text, expected) in examples {
            let text = text.replace("{8}", "0a1b2c3d").replace("{32}", &"0a1b2c3d".repeat(4));
            for bytes in encodings(&text) {
                let found = Secrets::default().in_file(&name, &bytes).map(|it| it.to_string());
                assert_eq!(found, expected, "{name}: {text}");
            }
        }
    }

    #[test]
    fn a_list_of_passwords_is_recognized_in_shift_jis() {
        let list = b"Email,\x83p\x83X\x83\x8f\x81[\x83h\nann,hay";
        assert!(Secrets::default().in_file("a.csv", list).is_some());
    }

    #[test]
    fn all_patterns_are_valid() {
        let optional = RULES.contents.iter().flat_map(|it| [&it.context, &it.name, &it.except]);
        let contents = RULES.contents.iter().map(|it| &it.pattern).chain(optional.flatten());
        for pattern in contents.chain(RULES.folders.iter().map(|it| &it.pattern)) {
            assert_eq!(pattern.regex().pattern_len(), 1);
        }
    }

    #[test]
    fn generated_keys_are_recognized() {
        for key in [api_key::generate().unwrap(), join_token::generate(&[7; 16]).unwrap()] {
            let text = format!("# Setup\n\nUse `{}`.", key.expose());
            assert_eq!(Secrets::default().in_text(text.as_bytes()).unwrap().line, 3);
        }
    }

    #[test]
    fn only_ranch_keys_are_certain() {
        let body = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg0a1b2c3d0a1b2c3d";
        let pem = format!("-----BEGIN PRIVATE KEY-----\n{body}\n");
        let labelled = format!("{TLS_KEY_LABEL}{pem}");
        let token = join_token::generate(&[7; 16]).unwrap();
        for (name, text, is_guess) in [
            ("web.key", pem.clone(), true),
            ("ca.key", pem.replace("MIGH", "MIIE"), true),
            ("ca.key", pem, false),
            ("a.json", format!("{labelled:?}"), false),
            ("a.yaml", BASE64_STANDARD.encode(&labelled), false),
            ("a", labelled, false),
            ("a.key", "5a".repeat(32), true),
            ("backup.key", "5a".repeat(32), false),
            ("a", hex::encode(&BACKUP_KEY_PREFIX) + &"5a".repeat(27), false),
            ("a", join_token::pin(&token, &["0a1b"]).expose().to_owned(), false),
        ] {
            let found = Secrets::default().in_file(name, text.as_bytes());
            assert_eq!(found.map(|it| it.is_guess), Some(is_guess), "{name}: {text}");
        }
    }

    #[test]
    fn a_known_key_is_found_whatever_its_form() {
        let secrets = Secrets::knowing(["horse-battery-staple", "hay", ""].map(Secret::new));
        for bytes in encodings("Log in\nwith horse-battery-staple.") {
            assert_eq!(secrets.in_text(&bytes).unwrap().line, 2);
            assert_eq!(Secrets::default().in_text(&bytes), None);
        }
        assert!(secrets.in_text(b"hay\n").is_some());
        assert_eq!((secrets.in_text(b"buy hay"), secrets.in_text(b"")), (None, None));
    }

    #[test]
    fn a_key_is_found_across_pieces() {
        let key = api_key::generate().unwrap();
        let text = format!("{}{}", "line\n".repeat(20_000), key.expose());
        let pieces = text.as_bytes().chunks(50_005).map(Ok::<_, ()>);
        assert_eq!(Secrets::default().in_pieces(None, pieces).unwrap().unwrap().line, 20_001);
    }

    #[test]
    fn a_text_may_be_a_hash() {
        assert_eq!(Secrets::default().in_text("ab".repeat(32).as_bytes()), None);
    }
}
