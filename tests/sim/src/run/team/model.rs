//! The scrolls of a team, and how each request changes or shows them. No I/O.
//!
//! A text is known by its length, which reads, lists and watches all report.

use std::fmt;
use std::ops::Range;

/// Number of clients that change scrolls.
pub const CLIENTS: usize = 4;
/// No operation on a folder names the last one.
pub const FOLDERS: [&str; 4] = ["a", "b", "c", "outside"];
/// Number of paths in each folder.
pub const NAMES: usize = 6;
/// Number of all paths. A slot is the position of a path among them.
pub const SLOTS: usize = FOLDERS.len() * NAMES;

pub fn path(slot: usize) -> String {
    format!("{}/n{}", FOLDERS[slot / NAMES], slot % NAMES)
}

pub fn slot(path: &str) -> Option<usize> {
    let (folder, name) = path.split_once("/n")?;
    let name = name.parse::<usize>().ok().filter(|name| *name < NAMES)?;
    Some(FOLDERS.iter().position(|it| *it == folder)? * NAMES + name)
}

pub fn slots(folder: usize) -> Range<usize> {
    folder * NAMES..(folder + 1) * NAMES
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Scroll {
    /// 0 if there is no scroll.
    pub bytes: u32,
    /// Whether it has a deadline; `None` if that is unknown.
    pub expires: Option<bool>,
}

pub type Scrolls = [Scroll; SLOTS];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    scrolls: Scrolls,
    /// For each client, how far its operation in several steps has come.
    series: [Progress; CLIENTS],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Progress {
    changed: u8,
    /// The first name in the folder that the operation has not passed.
    next: u8,
    /// The folders that the operation holds, from its first change to its end.
    holds: Footprint,
}

/// The folders that an operation reads or changes, and those that it changes, as bit sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Footprint {
    all: u8,
    changed: u8,
}

/// An operation of a batch. No two of them have the same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verb {
    Write(u32),
    Append(u32),
    Delete,
    /// Writes on the condition that there is no scroll, as a client takes a lock.
    Claim(u32),
    /// Reads on the same condition.
    RequireAbsent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FolderVerb {
    Move { to: usize },
    Copy { to: usize },
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FolderChange {
    pub from: usize,
    pub verb: FolderVerb,
    pub overwrites: bool,
}

/// A request together with its response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// A read, list or watch has shown these scrolls.
    Show(Range<usize>, Scrolls),
    /// An atomic batch, and perhaps a later list of all scrolls at its revision.
    Batch(Vec<(usize, Verb)>, Option<Scrolls>),
    /// A batch whose conditions did not all hold.
    RefusedBatch(Vec<(usize, Verb)>),
    Touch {
        slot: usize,
        expires: bool,
        has_found: bool,
    },
    /// An atomic operation on a folder, and the number of its scrolls.
    Folder {
        change: FolderChange,
        scrolls: usize,
    },
    TargetExists(FolderChange),
    Restore {
        folder: usize,
        earlier: Scrolls,
    },
    /// One scroll of an operation in several steps, which has changed this many scrolls before.
    /// The model lets other requests run between any two scrolls, but no conflicting operation.
    SeriesStep {
        client: usize,
        change: FolderChange,
        changed: u8,
    },
    /// The end of such an operation. Unless it is cancelled, it has left no further scroll.
    SeriesEnd {
        client: usize,
        change: FolderChange,
        changed: u8,
        is_cancelled: bool,
    },
}

impl Effect {
    pub fn only_reads(&self) -> bool {
        matches!(self, Self::Show(..) | Self::RefusedBatch(_) | Self::TargetExists(_))
    }

    /// The state after the request; `None` if its response contradicts the state before.
    pub fn apply(&self, mut state: State) -> Option<State> {
        let State { scrolls, series } = &mut state;
        let is_possible = match *self {
            Self::Show(ref slots, ref shown) => agree(scrolls, shown, slots.clone()),
            Self::Batch(ref accesses, ref listed) => {
                let holds = conditions_hold(accesses, scrolls);
                for &(slot, verb) in accesses {
                    scrolls[slot] = verb.apply(scrolls[slot]);
                }
                holds && listed.is_none_or(|listed| agree(scrolls, &listed, 0..SLOTS))
            }
            Self::RefusedBatch(ref accesses) => !conditions_hold(accesses, scrolls),
            Self::Touch { slot, expires, has_found } => {
                scrolls[slot].expires = has_found.then_some(expires);
                scrolls[slot].exists() == has_found
            }
            Self::Folder { change, scrolls: count } => {
                let names: Vec<_> = change.names(scrolls, 0).collect();
                let is_blocked = change.is_blocked(scrolls);
                for &name in &names {
                    change.apply(name, scrolls);
                }
                names.len() == count && !is_blocked
            }
            Self::TargetExists(change) => change.is_blocked(scrolls),
            Self::Restore { folder, ref earlier } => {
                scrolls[slots(folder)].copy_from_slice(&earlier[slots(folder)]);
                true
            }
            Self::SeriesStep { client, change, changed } => {
                let (before, holds) = (std::mem::take(&mut series[client]), change.footprint());
                let has_turn = holds.is_free(series);
                let name = change.names(scrolls, before.next).next()?;
                change.apply(name, scrolls);
                series[client] = Progress { changed: changed + 1, next: name as u8 + 1, holds };
                before.changed == changed && has_turn
            }
            Self::SeriesEnd { client, change, changed, is_cancelled } => {
                let before = std::mem::take(&mut series[client]);
                // An operation that finds nothing has also waited for its turn.
                let is_complete = change.names(scrolls, before.next).next().is_none()
                    && change.footprint().is_free(series);
                before.changed == changed && (is_cancelled || is_complete)
            }
        };
        is_possible.then_some(state)
    }
}

impl Scroll {
    /// A scroll of which only the length is known.
    pub fn of(bytes: u32) -> Self {
        Self { bytes, expires: None }
    }

    fn exists(self) -> bool {
        self.bytes > 0
    }
}

/// Short, because a violation prints all scrolls.
impl fmt::Debug for Scroll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.bytes, if self.expires == Some(true) { " expiring" } else { "" })
    }
}

impl Verb {
    fn apply(self, before: Scroll) -> Scroll {
        match self {
            Self::Append(bytes) if before.exists() => {
                Scroll { bytes: before.bytes + bytes, ..before }
            }
            Self::Write(bytes) | Self::Append(bytes) | Self::Claim(bytes) => {
                Scroll { bytes, expires: Some(false) }
            }
            Self::Delete => Scroll::default(),
            Self::RequireAbsent => before,
        }
    }
}

impl Footprint {
    /// Whether no running operation conflicts with this one.
    fn is_free(self, series: &[Progress]) -> bool {
        series.iter().all(|it| (it.holds.changed & self.all) | (it.holds.all & self.changed) == 0)
    }
}

impl FolderChange {
    fn footprint(self) -> Footprint {
        let from = 1 << self.from;
        match self.verb {
            FolderVerb::Move { to } => {
                Footprint { all: from | (1 << to), changed: from | (1 << to) }
            }
            FolderVerb::Copy { to } => Footprint { all: from | (1 << to), changed: 1 << to },
            FolderVerb::Delete => Footprint { all: from, changed: from },
        }
    }

    /// The names of the sources, from a name on.
    fn names(self, scrolls: &Scrolls, first: u8) -> impl Iterator<Item = usize> {
        (usize::from(first)..NAMES).filter(move |name| scrolls[self.from * NAMES + name].exists())
    }

    fn is_blocked(self, scrolls: &Scrolls) -> bool {
        let (FolderVerb::Move { to } | FolderVerb::Copy { to }) = self.verb else { return false };
        !self.overwrites && self.names(scrolls, 0).any(|name| scrolls[to * NAMES + name].exists())
    }

    fn apply(self, name: usize, scrolls: &mut Scrolls) {
        let source = self.from * NAMES + name;
        if let FolderVerb::Move { to } | FolderVerb::Copy { to } = self.verb {
            scrolls[to * NAMES + name] = scrolls[source];
        }
        if !matches!(self.verb, FolderVerb::Copy { .. }) {
            scrolls[source] = Scroll::default();
        }
    }
}

fn conditions_hold(accesses: &[(usize, Verb)], scrolls: &Scrolls) -> bool {
    let mut conditional =
        accesses.iter().filter(|(_, verb)| matches!(verb, Verb::Claim(_) | Verb::RequireAbsent));
    conditional.all(|(slot, _)| !scrolls[*slot].exists())
}

fn agree(one: &Scrolls, other: &Scrolls, mut slots: Range<usize>) -> bool {
    slots.all(|slot| {
        let (one, other) = (one[slot], other[slot]);
        one.bytes == other.bytes && one.expires.zip(other.expires).is_none_or(|(a, b)| a == b)
    })
}
