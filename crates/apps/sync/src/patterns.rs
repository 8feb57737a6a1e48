//! Lists of patterns in the syntax of `.gitignore`, on top of the crate `ignore`.
//!
//! That crate compares bytes, and reads `{a,b}` as alternatives. Here, `?` and `[…]` stand for one
//! character of any script, and braces are ordinary characters.

use std::borrow::Cow;

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::names::{self, Naming};

/// Maximum characters of an [`Alphabet`]. Each needs two of the 31 control characters.
const ALPHABET_MAX: usize = 15;
/// Git's named classes of characters, which the crate lacks.
const CLASSES: [(&str, &str); 8] = [
    ("[:alnum:]", "0-9A-Za-z"),
    ("[:alpha:]", "A-Za-z"),
    ("[:blank:]", " \t"),
    ("[:digit:]", "0-9"),
    ("[:lower:]", "a-z"),
    ("[:space:]", " \t\r"),
    ("[:upper:]", "A-Z"),
    ("[:xdigit:]", "0-9A-Fa-f"),
];

#[derive(Debug)]
pub struct Patterns {
    /// Consecutive patterns with the same alphabet are matched in one pass.
    groups: Vec<(Alphabet, Gitignore)>,
    ignores_case: bool,
}

/// The sorted characters of a pattern that are not ASCII. `None` if the pattern is compared as
/// bytes.
#[derive(Debug, PartialEq, Eq)]
struct Alphabet(Option<Vec<char>>);

impl Patterns {
    /// Leaves out invalid lines, as git does, and reports their indexes to `invalid`.
    pub fn parse<'a>(
        lines: impl IntoIterator<Item = &'a str>,
        Naming { ignores_case, .. }: Naming,
        mut invalid: impl FnMut(usize, String),
    ) -> Result<Self, ignore::Error> {
        let mut builders: Vec<(Alphabet, GitignoreBuilder)> = Vec::new();
        for (index, line) in lines.into_iter().enumerate().filter(|(_, line)| is_pattern(line)) {
            let line = translated(&comparable(&names::normalized(line), ignores_case));
            let alphabet = Alphabet::of(&line);
            let line = alphabet.narrow(&line);
            // The crate returns the origin of the pattern that matches, so that holds the index.
            let origin = Some(index.to_string().into());
            let same = builders.pop_if(|(last, _)| *last == alphabet);
            let mut builder = same.map_or_else(|| GitignoreBuilder::new("."), |(_, it)| it);
            if let Err(error) = builder.allow_unclosed_class(false).add_line(origin, &line) {
                let reason = match error {
                    ignore::Error::Glob { err, .. } => err,
                    other => other.to_string(),
                };
                invalid(index, reason);
            }
            builders.push((alphabet, builder));
        }
        let groups = builders.into_iter().map(|(alphabet, it)| Ok((alphabet, it.build()?)));
        Ok(Self { groups: groups.collect::<Result<_, ignore::Error>>()?, ignores_case })
    }

    #[expect(clippy::expect_used, reason = "the lists are constants, and the tests use them")]
    pub fn built_in<'a>(lines: impl IntoIterator<Item = &'a str>, ignores_case: bool) -> Self {
        let naming = Naming { ignores_case, is_windows: false };
        Self::parse(lines, naming, |_, _| {}).expect("the list is short")
    }

    /// Whether the last pattern that matches an entry lists it. Its folders are not considered.
    pub fn lists(&self, path: &str, is_folder: bool) -> bool {
        self.find(path, is_folder).is_some_and(|(is_listed, _)| is_listed)
    }

    /// As [`Patterns::lists`], with the index of the pattern's line; `None` if no pattern matches.
    pub fn find(&self, path: &str, is_folder: bool) -> Option<(bool, usize)> {
        let path = comparable(path, self.ignores_case);
        self.groups.iter().rev().find_map(|(alphabet, group)| {
            let found = group.matched(&*alphabet.narrow(&path), is_folder);
            let index = found.inner()?.from().and_then(|it| it.to_str()?.parse().ok());
            Some((found.is_ignore(), index.unwrap_or_default()))
        })
    }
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

/// Converts a line to the dialect of the crate. A leading `./` means the same as `/`.
fn translated(line: &str) -> String {
    let mut line = line.trim_end().to_owned();
    if line.contains("[:") {
        line = CLASSES.iter().fold(line, |line, (name, range)| line.replace(name, range));
    }
    let (mark, pattern) = line.split_at(usize::from(line.starts_with('!')));
    let mut translated = mark.to_owned();
    let mut characters = pattern[usize::from(pattern.starts_with("./"))..].chars();
    while let Some(character) = characters.next() {
        match character {
            // A backslash at the end has escaped a space.
            '\\' => translated.extend(['\\', characters.next().unwrap_or(' ')]),
            '{' | '}' => translated.extend(['\\', character]),
            _ => translated.push(character),
        }
    }
    translated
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
