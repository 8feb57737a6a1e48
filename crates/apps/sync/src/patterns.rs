//! Lists of patterns in the syntax of `.gitignore`, on top of the crate `ignore`.
//!
//! A pattern is translated, because that crate reads braces and brackets differently from git.
//! As in git, `?` and `[…]` stand for one byte. People mean a character, so outside a repository a
//! path is also listed if that reading lists it.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::names::{self, Naming};

/// Maximum characters of an [`Alphabet`]. Each needs two of the 31 control characters.
const ALPHABET_MAX: usize = 15;

#[derive(Debug)]
pub struct Patterns {
    by_bytes: Reading,
    /// Empty if no pattern counts characters.
    by_characters: Reading,
    ignores_case: bool,
}

/// Consecutive patterns with the same alphabet are matched in one pass.
type Reading = Vec<(Alphabet, Gitignore)>;

/// The sorted characters of a pattern that are not ASCII. `None` if the pattern is compared as
/// bytes.
#[derive(Debug, PartialEq, Eq)]
struct Alphabet(Option<Vec<char>>);

impl Patterns {
    /// Leaves out invalid lines, as git does, and reports their indexes to `invalid`.
    pub fn parse<'a>(
        lines: impl IntoIterator<Item = &'a str>,
        naming: Naming,
        invalid: impl FnMut(usize, String),
    ) -> Result<Self, ignore::Error> {
        let lines: Vec<_> = lines.into_iter().collect();
        let mut patterns = Self::of_git(lines.iter().copied(), naming, invalid)?;
        if lines.iter().any(|line| line.contains(['?', '['])) {
            patterns.by_characters = compile(lines, naming, Alphabet::of, |_, _| {})?;
        }
        Ok(patterns)
    }

    /// As [`Patterns::parse`], with git's reading alone.
    pub fn of_git<'a>(
        lines: impl IntoIterator<Item = &'a str>,
        naming: Naming,
        invalid: impl FnMut(usize, String),
    ) -> Result<Self, ignore::Error> {
        let by_bytes = compile(lines, naming, |_| Alphabet(None), invalid)?;
        Ok(Self { by_bytes, by_characters: Vec::new(), ignores_case: naming.ignores_case })
    }

    #[expect(clippy::expect_used, reason = "the lists are constants, and the tests use them")]
    pub fn built_in<'a>(lines: impl IntoIterator<Item = &'a str>, ignores_case: bool) -> Self {
        let naming = Naming { ignores_case, is_windows: false };
        Self::of_git(lines, naming, |_, _| {}).expect("the list is short")
    }

    /// Whether the last pattern that matches an entry lists it. Its folders are not considered.
    pub fn lists(&self, path: &str, is_folder: bool) -> bool {
        self.find(path, is_folder).is_some_and(|(is_listed, _)| is_listed)
    }

    /// As [`Patterns::lists`], with the index of the pattern's line; `None` if no pattern matches.
    pub fn find(&self, path: &str, is_folder: bool) -> Option<(bool, usize)> {
        let path = comparable(path, self.ignores_case);
        let find = |reading: &Reading| {
            reading.iter().rev().find_map(|(alphabet, group)| {
                let found = group.matched(&*alphabet.narrow(&path), is_folder);
                let index = found.inner()?.from().and_then(|it| it.to_str()?.parse().ok());
                Some((found.is_ignore(), index.unwrap_or_default()))
            })
        };
        let meant = (!path.is_ascii()).then(|| find(&self.by_characters)).flatten();
        meant.filter(|(is_listed, _)| *is_listed).or_else(|| find(&self.by_bytes))
    }
}

fn compile<'a>(
    lines: impl IntoIterator<Item = &'a str>,
    Naming { ignores_case, .. }: Naming,
    alphabet_of: fn(&str) -> Alphabet,
    mut invalid: impl FnMut(usize, String),
) -> Result<Reading, ignore::Error> {
    let mut builders: Vec<(Alphabet, GitignoreBuilder)> = Vec::new();
    for (index, line) in lines.into_iter().enumerate().filter(|(_, line)| is_pattern(line)) {
        let mut line = names::normalized(line);
        if ignores_case {
            line = comparable(&line, true).replace("[:upper:]", "[:lower:]").into();
        }
        let Some(line) = translated(&line) else {
            invalid(index, "unclosed character class; missing ']'".to_owned());
            continue;
        };
        let alphabet = alphabet_of(&line);
        let same = builders.pop_if(|(last, _)| *last == alphabet);
        let mut builder = same.map_or_else(|| GitignoreBuilder::new("."), |(_, it)| it);
        // The crate returns the origin of the pattern that matches, so that holds the index.
        let origin = Some(index.to_string().into());
        if let Err(error) = builder.add_line(origin, &alphabet.narrow(&line)) {
            invalid(index, error.to_string());
        }
        builders.push((alphabet, builder));
    }
    builders.into_iter().map(|(alphabet, it)| Ok((alphabet, it.build()?))).collect()
}

/// Splits a file at LF, CRLF and CR. In `Icon[\r]`, which is common on macOS, CR is a character.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| {
        let mut previous = ' ';
        line.trim_end_matches('\r')
            .split(move |it| std::mem::replace(&mut previous, it) != '[' && it == '\r')
    })
}

/// Whether a line is neither empty nor a comment.
pub fn is_pattern(line: &str) -> bool {
    !line.trim_end().is_empty() && !line.starts_with('#')
}

/// Whether a line is a rule without `!`.
pub fn is_exclusion(line: &str) -> bool {
    is_pattern(line) && !line.starts_with('!')
}

/// Whether the last word of a pattern is a name without wildcards.
pub fn ends_with_name(pattern: &str) -> bool {
    let mut is_escaped = false;
    names::file_name(pattern).chars().all(|character| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && character == '\\';
        was_escaped || !matches!(character, '*' | '?' | '[')
    })
}

/// What a rule says about the contents of a folder, as a rule that begins there with `/`.
pub fn within<'a>(rule: &'a str, folder: &str) -> Option<&'a str> {
    let path = rule.trim_start_matches("./").trim_start_matches('/');
    let (path, has_any_depth) = path.strip_prefix("**/").map_or((path, false), |it| (it, true));
    let matches_wildcards = |head: &str| {
        let pattern = format!("{}/{head}", if has_any_depth { "**" } else { "" });
        let naming = Naming { ignores_case: true, is_windows: false };
        Patterns::parse([pattern.as_str()], naming, |_, _| {})
            .is_ok_and(|it| it.lists(folder, true))
    };
    let folder = format!("/{}", names::folded(folder));
    let is_folder = |head: &&str| {
        if head.contains(['*', '?', '[']) && matches_wildcards(head) {
            return true;
        }
        let head = format!("/{}", names::folded(&names::normalized(head)).replace('\\', ""));
        folder == head || (has_any_depth && folder.ends_with(&head))
    };
    let head = names::folders_of(path).rfind(is_folder)?;
    // A `**` also stands for the folders further down.
    Some(&path[head.strip_suffix("/**").unwrap_or(head).len()..]).filter(|rest| *rest != "/")
}

/// The rule with `!` that matches only this entry.
pub fn exception_for(path: &str, is_folder: bool) -> String {
    let is_anchored = path.contains('/') && !path.starts_with(['#', '!']);
    let mut rule = String::from(if is_anchored { "!" } else { "!/" });
    for character in path.chars() {
        if matches!(character, '*' | '?' | '[' | '\\') {
            rule.push('\\');
        }
        rule.push(character);
    }
    if is_folder {
        rule.push('/');
    } else if rule.ends_with(' ') {
        rule.insert(rule.len() - 1, '\\');
    }
    rule
}

fn comparable(text: &str, ignores_case: bool) -> Cow<'_, str> {
    // The lower case of a sigma depends on the next character, which may be a wildcard.
    if ignores_case { names::folded(text).replace('ς', "σ").into() } else { text.into() }
}

/// Converts a line to the dialect of the crate. A leading `./` means the same as `/`. `None` if a
/// bracket is not closed.
fn translated(line: &str) -> Option<String> {
    let (mark, pattern) = line.trim_end().split_at(usize::from(line.starts_with('!')));
    let mut rest = &pattern[usize::from(pattern.starts_with("./"))..];
    // The translation of a class adds or removes a slash, which must not decide about the depth.
    let start = match rest.trim_end_matches('/') {
        path if !path.contains('[') || path.starts_with('/') => "",
        path if path.contains('/') => "/",
        _ => "**/",
    };
    let mut translated = format!("{mark}{start}");
    while let Some(character) = take(&mut rest) {
        match character {
            // A backslash at the end has escaped a space.
            '\\' => translated.extend(['\\', take(&mut rest).unwrap_or(' ')]),
            '{' | '}' => translated.extend(['\\', character]),
            '[' => translated += &translated_class(&mut rest)?,
            '*' if translated.ends_with("**") && !translated.ends_with("\\**") => {}
            _ => translated.push(character),
        }
    }
    Some(translated)
}

/// Takes a class from the text after its `[`. The crate knows no escapes in a class, rejects
/// backward ranges, and lets a class match `/`.
fn translated_class(rest: &mut &str) -> Option<String> {
    let unescaped = |rest: &mut &str| take(rest).filter(|it| *it != '\\').or_else(|| take(rest));
    let is_negated = rest.starts_with(['!', '^']);
    *rest = &rest[usize::from(is_negated)..];
    let (mut ascii, mut others, length) = (BTreeSet::new(), String::new(), rest.len());
    while rest.len() == length || !rest.starts_with(']') {
        let (named, after) = rest.split_once(']')?;
        if named.strip_prefix("[:").is_some_and(|it| it.ends_with(':')) {
            others.extend([named, "]"]);
            *rest = after;
            continue;
        }
        let (first, mut last) = (unescaped(rest)?, '\0');
        if let Some(after) = rest.strip_prefix('-').filter(|it| !it.starts_with(']')) {
            *rest = after;
            last = unescaped(rest)?;
        }
        ascii.extend((first..=last.max(first)).take_while(char::is_ascii));
        match first.max('\x7f') {
            from if from < last => others.extend([from, '-', last]),
            _ => others.extend((!first.is_ascii()).then_some(first)),
        }
    }
    take(rest);
    ascii.remove(&'/');
    let [bracket, dash] = [']', '-'].map(|it| ascii.take(&it).map_or_default(String::from));
    let (mark, slash) = if is_negated { ("!", "/") } else { ("", "") };
    // No name has a NUL. It keeps the class from being empty, or from beginning with `!`.
    Some(format!("[{mark}{bracket}\0{slash}{}{others}{dash}]", String::from_iter(ascii)))
}

fn take(rest: &mut &str) -> Option<char> {
    let character = rest.chars().next()?;
    *rest = &rest[character.len_utf8()..];
    Some(character)
}

impl Alphabet {
    fn of(pattern: &str) -> Self {
        let mut characters: Vec<_> = pattern.chars().filter(|it| !it.is_ascii()).collect();
        characters.sort_unstable();
        characters.dedup();
        let counts_characters = pattern.contains(['?', '[']) && characters.len() <= ALPHABET_MAX;
        Self((characters.is_empty() || counts_characters).then_some(characters))
    }

    /// Replaces each character that is not ASCII by one byte. The bytes keep the order of the
    /// characters relative to the alphabet, so literals and ranges match as before.
    fn narrow<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let Some(alphabet) = self.0.as_ref().filter(|_| !text.is_ascii()) else {
            return text.into();
        };
        let narrow = |character: char| match alphabet.binary_search(&character) {
            _ if character.is_ascii() => character,
            Ok(index) => char::from(2 * index as u8 + 2),
            Err(gap) => char::from(2 * gap as u8 + 1),
        };
        text.chars().map(narrow).collect()
    }
}
