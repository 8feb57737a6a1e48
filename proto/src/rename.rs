//! The sources of a move or copy, and the addresses that they get.
//!
//! The source is a [`Pattern`] without wildcards. The target replaces its words or components.

use std::fmt;

use crate::compat::OldPrefix;
use crate::coordinate::{self, Coordinate, PATH_MARK};
use crate::pattern::{Pattern, PatternError, WIRE_MARK};
use crate::schema::FolderMove;

/// Work to make a target besides that for its bytes, in the unit of [`Pattern::work`].
const TARGET_WORK: u64 = 1_000;
/// Work to print, normalize and parse one byte of a target.
const TARGET_WORK_PER_BYTE: u64 = 16;

/// The source and target of a move or copy.
#[derive(Clone, Debug)]
pub struct Rename {
    sources: Pattern,
    prefixes: Prefixes,
}

#[derive(Clone, Debug)]
enum Prefixes {
    Literal { from: Prefix, to: Prefix },
    Old { from: OldPrefix, to: OldPrefix },
}

/// The argument that is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameError {
    From,
    To,
}

/// A scroll's address, a folder, or the first components of coordinates.
#[derive(Clone, Debug, Default)]
struct Prefix {
    /// Without a mark or a separator at either end. Empty for a whole phext.
    name: String,
    /// Whether it ends with a slash, and so excludes the scroll at `name`.
    is_folder: bool,
    /// Whether it ends with `/*`, and so means a folder's scrolls, but not the folder itself.
    is_starred: bool,
    kind: Kind,
}

/// The scrolls that a prefix can stand for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Any,
    Paths,
    Coordinates,
}

impl Rename {
    /// Parses the texts of a user. `/` and `*` stand for a whole phext.
    pub fn parse(from: &str, to: &str) -> Result<Self, RenameError> {
        let from = Prefix::parse(from).ok_or(RenameError::From)?;
        let to = Prefix::parse(if to == PATH_MARK { "/" } else { to }).ok_or(RenameError::To)?;
        let sources = from.pattern().map_err(|_| RenameError::From)?;
        Ok(Self { sources, prefixes: Prefixes::Literal { from, to } })
    }

    /// Parses the result of [`Rename::to_wire`] of any version.
    pub fn from_wire(from: &str, to: &str) -> Result<Self, RenameError> {
        from.strip_prefix(WIRE_MARK)
            .map_or_else(|| Self::old(from, to), |from| Self::parse(from, to))
    }

    fn old(from: &str, to: &str) -> Result<Self, RenameError> {
        let from = OldPrefix::parse(from).map_err(|_| RenameError::From)?;
        let to = OldPrefix::parse(to).map_err(|_| RenameError::To)?;
        let sources = from.pattern().map_err(|_| RenameError::From)?;
        Ok(Self { sources, prefixes: Prefixes::Old { from, to } })
    }

    /// The source and the target for a command.
    #[must_use]
    pub fn to_wire(&self) -> (String, String) {
        match &self.prefixes {
            Prefixes::Literal { from, to } if from.is_starred => {
                // After the mark of a path, the star would be a name.
                let mark = if from.kind == Kind::Paths { "/" } else { "" };
                (format!("{WIRE_MARK}{mark}{}/*", from.name), to.to_string())
            }
            Prefixes::Literal { from, to } => (format!("{WIRE_MARK}{from}"), to.to_string()),
            Prefixes::Old { from, to } => (from.to_string(), to.to_string()),
        }
    }

    /// A pattern whose ranges of keys include all sources.
    #[must_use]
    pub fn pattern(&self) -> &Pattern {
        &self.sources
    }

    /// Patterns that together match all targets, also after [`Rename::into_folder`].
    #[must_use]
    pub fn target_patterns(&self) -> Vec<Pattern> {
        let Prefixes::Literal { from, to } = &self.prefixes else { return vec![Pattern::ALL] };
        let name = to.as_target_of(from).name;
        let of_kind = |kind| Prefix { name: name.clone(), kind, ..Prefix::default() }.pattern();
        let paths = of_kind(Kind::Paths).unwrap_or(Pattern::ALL);
        std::iter::once(paths).chain(of_kind(Kind::Coordinates)).collect()
    }

    /// Whether all targets would be sources, too, if both are in one phext.
    #[must_use]
    pub fn is_into_itself(&self) -> bool {
        match &self.prefixes {
            Prefixes::Literal { from, to } => {
                let target = to.as_target_of(from);
                match target.name.strip_prefix(&from.name) {
                    _ if from.name.is_empty() => true,
                    Some("") => target.kind == from.kind,
                    // A scroll may change between a path and a coordinate, which the shard checks.
                    Some(_) if self.sources.has_only_arms() || target.may_be_coordinate() => false,
                    rest => rest.is_some_and(|rest| rest.starts_with('/')),
                }
            }
            Prefixes::Old { from, to } => to.as_target_of(from).is_within(from),
        }
    }

    /// Whether a scroll is a source. `is_shared` says whether an earlier version has stored it, so
    /// that it also has the other paths that led to its coordinate.
    #[must_use]
    pub fn selects(&self, at: &Coordinate, is_shared: bool) -> bool {
        match &self.prefixes {
            Prefixes::Old { from, .. } => from.strip_from(at).is_some(),
            Prefixes::Literal { .. } if is_shared => self.sources.matches_legacy(at),
            Prefixes::Literal { .. } => self.sources.matches(at),
        }
    }

    /// As [`Pattern::work`], for [`Rename::selects`] and [`Rename::target`] together.
    #[must_use]
    pub fn work(&self, path_bytes: usize) -> u64 {
        let prefix_bytes = match &self.prefixes {
            Prefixes::Literal { to, .. } => to.name.len(),
            Prefixes::Old { to, .. } => to.text.len(),
        };
        let target = TARGET_WORK + TARGET_WORK_PER_BYTE * (path_bytes + prefix_bytes) as u64;
        self.sources.work(path_bytes) + target
    }

    /// The new address of a source; `None` if there is no valid one.
    #[must_use]
    pub fn target(&self, source: &Coordinate) -> Option<Coordinate> {
        match &self.prefixes {
            Prefixes::Literal { from, to } => {
                to.as_target_of(from).target(source, &from.strip_from(source)?)
            }
            Prefixes::Old { from, to } => {
                to.as_target_of(from).target(source, &from.strip_from(source)?)
            }
        }
    }

    /// The paths below the source for which a shared scroll may stand, most probable first. For
    /// `v1.2.3/docs/` and the scroll `v1.2.3/docs.1.1/intro.md.1`, they are `v1.2.3/docs/intro.md`
    /// and `v1.2.3/docs/intro.md.1`. Empty if the scroll only has its printed address.
    #[must_use]
    pub fn shared_paths(&self, source: &Coordinate) -> Vec<Coordinate> {
        let (Prefixes::Literal { from, .. }, Coordinate::Named(named)) = (&self.prefixes, source)
        else {
            return Vec::new();
        };
        let spellings = match source.path() {
            Some(_) if named.may_be_padded() => named.unpadded(),
            Some(path) if !self.sources.matches(source) => vec![path.into_owned()],
            _ => Vec::new(),
        };
        let below_source = |name: &String| {
            let rest = from.strip_from(&Coordinate::of_path(name).ok()?)?;
            Coordinate::of_path(format!("{}{rest}", from.name).trim_start_matches('/')).ok()
        };
        spellings.iter().filter_map(below_source).collect()
    }

    /// Whether the source is the whole address of a scroll that it selects.
    #[must_use]
    pub fn names(&self, source: &Coordinate) -> bool {
        let Prefixes::Literal { from, .. } = &self.prefixes else { return false };
        from.strip_from(source).is_some_and(|rest| rest.is_empty())
    }

    /// The scrolls below the target, if it could be a folder although it does not end with a slash.
    #[must_use]
    pub fn target_folder(&self) -> Option<Pattern> {
        let Prefixes::Literal { to, .. } = &self.prefixes else { return None };
        let is_path = to.kind == Kind::Paths || (to.kind == Kind::Any && !to.may_be_coordinate());
        let folder = Prefix { is_folder: true, kind: Kind::Paths, ..to.clone() };
        (is_path && !to.is_folder && !to.name.is_empty()).then(|| folder.pattern().ok())?
    }

    /// The old and the new folder of the paths below the source; `None` if either is a whole phext,
    /// or if only the folder's scrolls move.
    #[must_use]
    pub fn folders(&self) -> Option<FolderMove> {
        let Prefixes::Literal { from, to } = &self.prefixes else { return None };
        let moved = FolderMove { from: from.name.clone(), to: to.as_target_of(from).name };
        (!from.is_starred && !moved.from.is_empty() && !moved.to.is_empty()).then_some(moved)
    }

    /// Takes the target for a folder, in which the source keeps its last word.
    #[must_use]
    pub fn into_folder(mut self) -> Self {
        if let Prefixes::Literal { to, .. } = &mut self.prefixes {
            (to.is_folder, to.kind) = (true, Kind::Paths);
        }
        self
    }
}

impl Prefix {
    fn parse(given: &str) -> Option<Self> {
        if matches!(given, "" | "/" | "*") {
            return Some(Self { is_folder: given == "/", ..Self::default() });
        }
        let has_only_arms = || Pattern::read(given, false).is_ok_and(|it| it.has_only_arms());
        let arms = given.strip_suffix(';').filter(|_| has_only_arms());
        let (text, kind) = match (given.strip_prefix(PATH_MARK), given.strip_prefix('/'), arms) {
            (Some(path), ..) | (_, Some(path), _) => (path, Kind::Paths),
            (.., Some(arms)) => (arms, Kind::Coordinates),
            _ => (given, Kind::Any),
        };
        let starred = text.strip_suffix("/*").filter(|_| !given.starts_with(PATH_MARK));
        let folder = starred.or_else(|| text.strip_suffix('/'));
        let text = folder.unwrap_or(text);
        let name = match Coordinate::parse(text) {
            Ok(address) if folder.is_none() && kind != Kind::Paths => address.name().into_owned(),
            _ => coordinate::composed(text).into_owned(),
        };
        let is_wildcard =
            kind != Kind::Paths && coordinate::looks_numeric(&name) && name.contains('*');
        let prefix =
            Self { name, is_folder: folder.is_some(), is_starred: starred.is_some(), kind };
        let is_valid = coordinate::check_path(&prefix.name).is_ok() && prefix.pattern().is_ok();
        (is_valid && !is_wildcard).then_some(prefix)
    }

    fn may_be_coordinate(&self) -> bool {
        self.kind != Kind::Paths
            && Coordinate::parse(&self.name).is_ok_and(|at| at.path().is_none())
    }

    fn pattern(&self) -> Result<Pattern, PatternError> {
        if self.name.is_empty() {
            Ok(Pattern::ALL)
        } else {
            Pattern::read(&self.to_string(), false)
        }
    }

    /// What follows the prefix in the name of a scroll that it selects, with its separator. `None`
    /// if the prefix omits components in the middle of a coordinate.
    fn strip_from(&self, at: &Coordinate) -> Option<String> {
        let name = at.name();
        if self.name.is_empty() {
            return Some(format!("/{name}"));
        }
        if at.path().is_none() && !self.is_folder {
            let rest = name.strip_prefix(&self.name)?;
            return (rest.is_empty() || rest.starts_with(['.', '/'])).then(|| rest.to_owned());
        }
        let rest = name.match_indices('/').nth(self.name.matches('/').count());
        Some(rest.map_or("", |(start, _)| &name[start..]).to_owned())
    }

    /// The prefix that replaces `from`. As with `mv`, if the target is a folder and `from` does not
    /// end with a slash, the last word of `from` is appended to the folder. The result counts as a
    /// folder if it has a word of a source.
    fn as_target_of(&self, from: &Self) -> Self {
        let word = from.name.rsplit('/').next().unwrap_or_default();
        let keeps_word = self.is_folder && !from.is_folder && !word.is_empty();
        let name = match (keeps_word, self.name.as_str()) {
            (true, "") => word.to_owned(),
            (true, folder) => format!("{folder}/{word}"),
            (false, name) => name.to_owned(),
        };
        Self { name, is_folder: keeps_word, ..*self }
    }

    /// The new address of `source`, given its `rest` after the old prefix. Only a scroll that the
    /// prefix names can change from a path to a coordinate or back.
    fn target(&self, source: &Coordinate, rest: &str) -> Option<Coordinate> {
        let name = match self.name.as_str() {
            "" => rest.strip_prefix('/')?.to_owned(),
            prefix => format!("{prefix}{rest}"),
        };
        let is_path = source.path().is_some();
        let as_written = || Coordinate::parse(&name).ok().filter(|target| target.name() == name);
        let target = match (rest.is_empty(), self.kind) {
            (true, Kind::Any | Kind::Coordinates) if !(is_path && self.is_folder) => as_written(),
            (true, _) => Coordinate::of_path(&name).ok(),
            (false, _) if is_path => Coordinate::of_path(&name).ok(),
            (false, _) => as_written().filter(|target| target.path().is_none()),
        }?;
        let other_kind = if target.path().is_some() { Kind::Coordinates } else { Kind::Paths };
        (self.kind != other_kind).then_some(target)
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.kind == Kind::Paths { PATH_MARK } else { "" };
        let slash = if self.is_folder { "/" } else { "" };
        let end = if self.kind == Kind::Coordinates { ";" } else { "" };
        write!(f, "{mark}{}{slash}{end}", self.name)
    }
}
