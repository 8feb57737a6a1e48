//! Addresses, and the patterns that select them: "Scrolls, by path" in `docs/reference/api.md`.

use super::Stop;
use crate::shape::Shape;

/// Two different addresses never lead to one scroll.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// Written in full, such as `1.2.3/1.1.1/1.1.1` or `agent.1.1/notes.1.1/1.1.1`.
    Coordinate(String),
    /// Without `./`.
    Path(String),
}

impl Address {
    /// Reads an address as Ranch prints it.
    pub fn printed(text: &str) -> Self {
        match text.strip_prefix("./") {
            None if is_full_coordinate(text) => Self::Coordinate(text.to_owned()),
            marked => Self::Path(marked.unwrap_or(text).to_owned()),
        }
    }

    pub fn name(&self) -> &str {
        let (Self::Coordinate(name) | Self::Path(name)) = self;
        name
    }

    pub fn is_path(&self) -> bool {
        matches!(self, Self::Path(_))
    }

    /// The nine components of a numeric coordinate. Phext text has no place for other addresses.
    pub fn numbers(&self) -> Option<Vec<u32>> {
        let Self::Coordinate(name) = self else { return None };
        let numbers: Option<Vec<u32>> = name.split(['.', '/']).map(|it| it.parse().ok()).collect();
        numbers.filter(|numbers| numbers.len() == 9)
    }

    /// The text that names this address.
    pub fn spelled(&self) -> String {
        match self {
            Self::Path(path) if may_need_mark(path) => format!("./{path}"),
            _ => self.name().to_owned(),
        }
    }
}

/// A path is printed as it was written, with `./` only if it may be mistaken for a coordinate.
impl From<&Address> for Shape {
    fn from(address: &Address) -> Self {
        let (name, spelled) = (address.name(), address.spelled());
        if spelled == name || is_full_coordinate(name) {
            return spelled.into();
        }
        Self::OneOf(vec![name.into(), spelled.into()])
    }
}

pub fn is_valid_path(path: &str) -> bool {
    path.len() <= 1_024 && path.split('/').count() <= 32 && !path.split('/').any(str::is_empty)
}

/// Whether a path looks like a coordinate, or like a mistyped one.
pub fn may_need_mark(path: &str) -> bool {
    // `1.1/notes.todo.1/1.1.1` is another spelling of `notes/todo`.
    let arms: Vec<&str> = path.split('/').collect();
    let spells_path = matches!(arms[..], ["1.1", words, "1.1.1"] if words.split('.').count() >= 3);
    spells_path || is_like_coordinate(path) || has_only_numbers(path)
}

/// Whether a text has three parts, the first with three components and the last with three numbers.
pub fn is_like_coordinate(text: &str) -> bool {
    let arms: Vec<Vec<&str>> = text.split('/').map(|arm| arm.split('.').collect()).collect();
    matches!(&arms[..], [first, _, last]
        if first.len() == 3 && last.len() == 3 && last.iter().copied().all(is_number))
        && arms.iter().flatten().copied().all(is_component)
}

/// Whether a text is a coordinate with its padding, and without leading zeros.
pub fn is_full_coordinate(text: &str) -> bool {
    is_like_coordinate(text)
        && text.split('/').all(|arm| arm.split('.').count() >= 3)
        && (!has_only_numbers(text) || text.split(['.', '/']).count() == 9)
        && !text.split(['.', '/']).any(|it| is_number(it) && it.starts_with('0'))
}

fn has_only_numbers(text: &str) -> bool {
    let text = text.replace("%2A", "*");
    text.contains(|it: char| it.is_ascii_digit())
        && text.chars().all(|it| it.is_ascii_digit() || "./*".contains(it))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_component(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it))
}

/// A pattern has one reading for paths and one for coordinates. Every feature selects by both.
#[derive(Clone, Debug)]
pub struct Pattern {
    words: Option<Vec<String>>,
    /// Whether `*` within a word is a wildcard, and whether the words `*` and `**` are.
    has_globs: bool,
    has_wildcards: bool,
    arms: Option<Vec<Vec<String>>>,
    /// Whether the text ends with a slash.
    is_folder: bool,
}

impl Pattern {
    pub fn parse(text: &str) -> Result<Self, Stop> {
        Self::read(text, true)
    }

    /// Reads the `from` or `to` of a move, in which `*` is a character and `/` is the whole phext.
    pub fn parse_prefix(text: &str) -> Result<Self, Stop> {
        if text == "/" { Self::parse("*") } else { Self::read(text, false) }
    }

    fn read(given: &str, allows_wildcards: bool) -> Result<Self, Stop> {
        let literal = given.strip_prefix("./");
        let of_paths = literal.or_else(|| given.strip_prefix('/'));
        let of_coordinates = given.strip_suffix(';');
        let text = of_paths.or(of_coordinates).unwrap_or(given);
        let (is_folder, name) = (text.ends_with('/'), text.trim_end_matches('/'));
        let has_wildcards = allows_wildcards && literal.is_none();
        // A final slash stands for `/*`.
        if text.len() + usize::from(is_folder) > 1_024 || text.split('/').count() > 32 {
            return Err(Stop::Unspecified("the pattern is longer than a path"));
        }

        let split = |text: &str, at| text.split(at).map(str::to_owned).collect::<Vec<_>>();
        let arms: Vec<_> = name.split('/').map(|arm| split(arm, '.')).collect();
        let is_part = |part: &String| is_component(part) || (has_wildcards && part == "*");
        // `notes` is only a path, although a named coordinate can begin with it.
        let is_word = matches!(&arms[0][..], [only] if only != "*" && !is_number(only));
        let has_arms = of_paths.is_none()
            && (of_coordinates.is_some() || !is_word)
            && arms.len() <= 3
            && arms.iter().flatten().all(is_part);
        let is_numeric = of_paths.is_none() && has_only_numbers(name);
        if !has_arms && (is_numeric || of_coordinates.is_some()) {
            return Err(Stop::Unspecified("the pattern may be a mistyped coordinate"));
        }
        Ok(Self {
            words: of_coordinates.is_none().then(|| split(name, '/')),
            has_globs: has_wildcards && !is_numeric,
            has_wildcards,
            arms: has_arms.then_some(arms),
            is_folder,
        })
    }

    pub fn selects(&self, address: &Address) -> bool {
        let parts: Vec<&str> = address.name().split('/').collect();
        match address {
            Address::Path(_) => self.words.as_ref().is_some_and(|it| self.begins_path(it, &parts)),
            Address::Coordinate(_) => self.arms.as_ref().is_some_and(|arms| {
                let is_named = address.numbers().is_none();
                let mut arms = arms.iter().zip(parts).enumerate();
                arms.all(|(index, (given, arm))| self.begins_arm(given, arm, is_named && index > 0))
            }),
        }
    }

    /// A pattern selects the path that it matches and all paths below it.
    fn begins_path(&self, words: &[String], path: &[&str]) -> bool {
        match words {
            [] => !(self.is_folder && path.is_empty()),
            [word] if self.has_wildcards && word == "**" => !path.is_empty(),
            [word, rest @ ..] if self.has_wildcards && word == "**" => {
                (0..path.len()).any(|folders| self.begins_path(rest, &path[folders..]))
            }
            [word, rest @ ..] => path.split_first().is_some_and(|(first, below)| {
                let is_glob = self.has_globs || (self.has_wildcards && word == "*");
                let is_match = if is_glob { matches_glob(word, first) } else { word == first };
                is_match && self.begins_path(rest, below)
            }),
        }
    }

    /// Before a final slash, an arm may omit only the padding of a named coordinate.
    fn begins_arm(&self, given: &[String], arm: &str, is_padded: bool) -> bool {
        let components: Vec<&str> = arm.split('.').collect();
        let Some(omitted) = components.get(given.len()..) else { return false };
        let is_padding = is_padded && omitted.iter().all(|it| *it == "1");
        let is_whole = omitted.is_empty() || is_padding || given.last().is_some_and(|it| it == "*");
        let is_same = |(given, actual): (&String, &&str)| {
            given == "*" || given.trim_start_matches('0') == *actual
        };
        given.iter().zip(&components).all(is_same) && (is_whole || !self.is_folder)
    }
}

fn matches_glob(glob: &str, word: &str) -> bool {
    let Some((start, rest)) = glob.split_once('*') else { return glob == word };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = word.strip_prefix(start).and_then(|it| it.strip_suffix(end)) else {
        return false;
    };
    // The first occurrence of each part leaves the most room for the others.
    middle.split('*').try_fold(inner, |left, part| left.split_once(part).map(|it| it.1)).is_some()
}
