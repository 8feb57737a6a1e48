//! Recognizes Ranch's data, and credentials of Ranch and other services. No command uploads them
//! (R20).
//!
//! The rules are regular expressions in `secrets.json` beside this file. The explorer applies the
//! same file in the browser, so a pattern must mean the same in Rust and in JavaScript.
//!
//! Patterns match bytes. Characters outside ASCII stand for their UTF-8 and UTF-16, and must not be
//! in a class. The `\x` escapes repeat such words in the code pages in which Excel saves them:
//! Shift JIS, GBK, Big5, Windows-1251 and Windows-1256.
//!
//! No pattern knows how JSON, URLs, HTML or Markdown escape characters. Instead, a text with
//! escapes is searched twice: as it is, and decoded.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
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
pub const RULES_JSON: &str = include_str!("secrets.json");
/// The names of secret and temporary files, and common mistakes in ignore files. The sync and the
/// explorer both apply this table.
pub const NAME_TABLE_JSON: &str = include_str!("typos.json");

/// Precedes each PEM key that Ranch generates, so that the rules can tell it from other keys. Its
/// length is a multiple of three, because older clients look for the rest in Base64.
pub const TLS_KEY_LABEL: &str = "# Ranch TLS private key\n";
/// Begins each generated backup key, which would otherwise look like any checksum.
pub const BACKUP_KEY_PREFIX: [u8; 5] = [0xba, 0xc4, 0x0b, 0x5e, 0xc7];

/// Bytes at the end of a piece that are searched again with the next one. No secret is longer.
const OVERLAP_BYTES: usize = 16 << 10;
/// Printable bytes in a row that the shortest token has. Compressed data has none, and is therefore
/// not decoded.
const PRINTABLE_BYTES: usize = 20;

#[expect(clippy::expect_used, reason = "the file is embedded, and the tests below parse it")]
static RULES: LazyLock<Rules> =
    LazyLock::new(|| serde_json::from_str(RULES_JSON).expect("the rules are valid"));

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rules {
    /// Matches what [`decoded`] turns into one character.
    escape: Pattern,
    /// Match what documents and templates show instead of a secret.
    placeholders: BTreeMap<String, Pattern>,
    contents: Vec<Rule>,
    folders: Vec<Marker>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    what: String,
    /// The secret begins with the first group, if there is one, and ends with the match.
    pattern: Pattern,
    /// Names of placeholders. The match is no secret if one of them matches its first group.
    #[serde(default)]
    unless: Vec<String>,
    /// Whether the match is only a sign, and any part of the contents may be secret.
    #[serde(default)]
    whole: bool,
    /// Must also match somewhere in the contents. Such a rule describes a file format, so it
    /// ignores the decoded text.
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

/// An occurrence of a secret.
struct Match<'a> {
    what: &'static str,
    is_guess: bool,
    /// All text that precedes it.
    before: &'a [u8],
    secret: &'a [u8],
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
        first(self.matches(Some(&rule_name(name)), &readings(contents)))
    }

    /// Searches a file for a secret that its `earlier` version lacks.
    pub fn in_edit(&self, name: &str, earlier: &[u8], contents: &[u8]) -> Option<Finding> {
        let (name, earlier, texts) = (rule_name(name), readings(earlier), readings(contents));
        let old: HashSet<_> = self.matches(Some(&name), &earlier).map(|it| it.secret).collect();
        first(self.matches(Some(&name), &texts).filter(|it| !old.contains(it.secret)))
    }

    /// Searches a text that is not from a file. It may be just a hash, which in a file would count
    /// as the key of backups.
    pub fn in_text(&self, text: &[u8]) -> Option<Finding> {
        first(self.matches(None, &readings(text)))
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

    /// All secrets in the [`readings`] of a file or text, in the order of the rules.
    fn matches<'a>(
        &'a self,
        name: Option<&'a str>,
        texts: &'a [Cow<'a, [u8]>],
    ) -> impl Iterator<Item = Match<'a>> {
        let applies = move |it: &&Rule| it.applies_to(name) && !(self.skips_guesses && it.guess);
        let by_form = RULES.contents.iter().filter(applies).flat_map(move |rule| {
            let texts = if rule.context.is_some() { &texts[..1] } else { texts };
            texts.iter().filter(|text| rule.may_match(text)).flat_map(|text| rule.matches(text))
        });
        by_form.chain(texts.iter().flat_map(|text| self.known_keys(text)))
    }

    fn known_keys<'a>(&'a self, text: &'a [u8]) -> impl Iterator<Item = Match<'a>> {
        self.known.iter().filter_map(move |key| {
            let secret = key.needle();
            // A short key may be an ordinary word.
            let at = if secret.len() < CHOSEN_KEY_MIN {
                (text.trim_ascii() == secret).then_some(0)
            } else {
                key.find(text)
            };
            Some(Match { what: "a key of Ranch", is_guess: false, before: &text[..at?], secret })
        })
    }
}

fn first<'a>(mut matches: impl Iterator<Item = Match<'a>>) -> Option<Finding> {
    let Match { what, is_guess, before, .. } = matches.next()?;
    let line = 1 + memchr::memchr_iter(b'\n', before).count();
    Some(Finding { what, line, is_guess: is_guess && matches.all(|it| it.is_guess) })
}

/// The name of a file, as the rules see it.
fn rule_name(path: &str) -> String {
    path.rsplit(['/', '\\']).next().unwrap_or(path).to_ascii_lowercase()
}

/// The [narrowed] contents and, if they have escapes, their decoded form with the same lines.
fn readings(contents: &[u8]) -> Vec<Cow<'_, [u8]>> {
    let text = narrowed(contents);
    let is_printable = |byte: &&u8| matches!(**byte, b' '..=b'~');
    let is_in_run = |at: usize| {
        let before = text[..at].iter().rev().take_while(is_printable);
        before.chain(text[at..].iter().take_while(is_printable)).nth(PRINTABLE_BYTES - 1).is_some()
    };
    if !(0..text.len()).step_by(PRINTABLE_BYTES).any(is_in_run) {
        return vec![text];
    }
    let (mut plain, mut end) = (Vec::new(), 0);
    for escape in RULES.escape.regex().find_iter(&*text) {
        plain.extend_from_slice(&text[end..escape.start()]);
        plain.push(decoded(&text[escape.range()]));
        end = escape.end();
    }
    if end == 0 {
        return vec![text];
    }
    plain.extend_from_slice(&text[end..]);
    vec![text, plain.into()]
}

/// The printable character for which an escape stands. All others become a space, except that a
/// line break becomes `\r`, which does not count as a line.
fn decoded(escape: &[u8]) -> u8 {
    let number = |digits, radix| u8::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
    let code = match &escape[escape.iter().take_while(|byte| **byte == b'\\').count()..] {
        [mark] if mark.is_ascii_punctuation() => Some(*mark),
        [b'n' | b'r'] | [b'<', ..] => Some(b'\n'),
        [b'u' | b'x' | b'%' | b'=', hex @ ..] | [b'&', b'#', b'x', hex @ .., b';'] => {
            number(hex, 16)
        }
        [b'&', b'#', decimal @ .., b';'] => number(decimal, 10),
        b"&quot;" => Some(b'"'),
        b"&lt;" => Some(b'<'),
        b"&gt;" => Some(b'>'),
        _ => None,
    };
    match code {
        Some(b'\n' | b'\r') => b'\r',
        code => code.filter(u8::is_ascii_graphic).unwrap_or(b' '),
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

    /// Much faster than [`Self::matches`].
    fn may_match(&self, text: &[u8]) -> bool {
        [&self.pattern].into_iter().chain(&self.context).all(|it| it.regex().is_match(text))
    }

    fn matches<'a>(&'static self, text: &'a [u8]) -> impl Iterator<Item = Match<'a>> {
        let matches = self.pattern.regex().captures_iter(text).filter_map(move |found| {
            let all = found.get_match()?.span();
            let key = found.get_group(1).unwrap_or(all);
            if self.unless.iter().any(|it| RULES.placeholders[it].regex().is_match(&text[key])) {
                return None;
            }
            // The punctuation after a secret may belong to the text around it.
            let secret = &text[key.start..all.end];
            let end = secret.iter().rposition(u8::is_ascii_alphanumeric);
            let secret = if self.whole { text } else { end.map_or(secret, |it| &secret[..=it]) };
            let before = &text[..key.start];
            Some(Match { what: &self.what, is_guess: self.guess, before, secret })
        });
        matches.take(if self.whole { 1 } else { usize::MAX })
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
        let folders = RULES.folders.iter().map(|it| &it.pattern);
        for pattern in contents.chain(folders).chain(RULES.placeholders.values()) {
            assert_eq!(pattern.regex().pattern_len(), 1);
        }
        let mut names = RULES.contents.iter().flat_map(|it| &it.unless);
        assert!(names.all(|it| RULES.placeholders.contains_key(it)));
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
