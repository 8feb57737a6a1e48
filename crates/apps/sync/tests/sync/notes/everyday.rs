//! Notes as people keep them, and their everyday edits. The words come from a small vocabulary, and
//! templates repeat headings and tasks, so that lines can be mistaken for each other.

use std::ops::Range;

use fastrand::Rng;

const WORDS: &str = "the hay gate vet barn roof well fence order call check paint north field \
    water pump spring foal saddle invoice before after Friday winter new old broken repair oats \
    trailer farrier lesson schedule budget and for with is needs was we should tomorrow price";
const TITLES: [&str; 8] = ["Tasks", "Notes", "Ideas", "Log", "Links", "Costs", "Open", "Done"];
const CHORES: [&str; 3] = ["Feed the horses", "Check the water", "Lock the gate"];

pub struct Writer {
    random: Rng,
    /// The lines that the edits have inserted.
    pub added: Vec<String>,
    /// The lines that they have changed in place, before and after.
    pub changed: Vec<(String, String)>,
}

impl Writer {
    pub fn new(seed: u64) -> Self {
        Self { random: Rng::with_seed(seed), added: Vec::new(), changed: Vec::new() }
    }

    fn words(&mut self, count: Range<usize>) -> String {
        let all: Vec<_> = WORDS.split(' ').collect();
        let words = (0..self.random.usize(count)).map(|_| *self.random.choice(&all).unwrap());
        words.collect::<Vec<_>>().join(" ")
    }

    fn phrase(&mut self, count: Range<usize>) -> String {
        let words = self.words(count);
        words[..1].to_uppercase() + &words[1..]
    }

    fn heading(&mut self, level: usize) -> String {
        let title = match self.random.u8(..4) {
            0 => format!("2026-03-{:02}", self.random.u8(1..29)),
            1 => self.random.choice(TITLES).unwrap().to_owned(),
            _ => self.phrase(1..4),
        };
        format!("{} {title}", "#".repeat(level))
    }

    fn row(&mut self) -> String {
        format!("| {} | {} | {} |", self.phrase(1..3), self.random.u8(1..20), self.words(1..3))
    }

    fn list(&mut self, marker: &str) -> Vec<String> {
        let mut depth = 0;
        let items = (0..self.random.usize(2..8)).map(|_| {
            let marker =
                if self.random.u8(..4) == 0 { &marker.replace("[ ]", "[x]") } else { marker };
            let item = format!("{}{marker} {}", "  ".repeat(depth), self.phrase(1..6));
            depth = self.random.usize(..=2.min(depth + 1));
            item
        });
        items.collect()
    }

    fn block(&mut self) -> Vec<String> {
        let count = self.random.usize(2..5);
        match self.random.u8(..16) {
            0..=3 => vec![self.phrase(4..18) + "."],
            4 | 5 => (0..count).map(|_| self.phrase(6..12) + ".").collect(),
            6..=8 => self.list("-"),
            9 | 10 => self.list("- [ ]"),
            11 => CHORES.iter().map(|it| format!("- [ ] {it}")).collect(),
            12 => (1..=count).map(|number| format!("{number}. {}", self.phrase(2..6))).collect(),
            13 => {
                let head = ["| Item | Count | Note |", "|---|---|---|"].map(str::to_owned);
                head.into_iter().chain((0..count).map(|_| self.row())).collect()
            }
            14 => vec!["> [!note]".into(), format!("> {}.", self.phrase(4..10))],
            _ => vec!["```sh".into(), self.words(2..5), self.words(2..5), "```".into()],
        }
    }

    fn section(&mut self, level: usize) -> Vec<String> {
        let mut lines = vec![self.heading(level)];
        for index in 0..self.random.usize(1..4) {
            lines.extend((index > 0 || self.random.u8(..5) > 0).then(String::new));
            lines.extend(self.block());
        }
        lines
    }

    pub fn note(&mut self) -> String {
        let mut parts = Vec::new();
        if self.random.bool() {
            let (title, tag) = (self.phrase(1..4), self.words(1..2));
            let properties = "status: draft\ncreated: 2026-01-05\ntags:\n  - farm";
            parts.push(format!("---\ntitle: {title}\n{properties}\n  - {tag}\n---"));
        }
        parts.extend((self.random.u8(..3) > 0).then(|| self.heading(1)));
        parts.extend(self.random.bool().then(|| self.block().join("\n")));
        for index in 0..self.random.usize(1..7) {
            let level = if index > 0 && self.random.u8(..4) == 0 { 3 } else { 2 };
            parts.push(self.section(level).join("\n"));
        }
        parts.join("\n\n") + "\n"
    }

    /// One to three edits.
    pub fn edited(&mut self, note: &str) -> String {
        let end = note.strip_prefix("---\n").and_then(|it| it.find("---\n")).map_or(0, |it| it + 8);
        let [mut properties, mut body] = [&note[..end], &note[end..]]
            .map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>());
        for _ in 0..self.random.usize(1..=3) {
            if !properties.is_empty() && self.random.u8(..8) == 0 {
                self.edit_properties(&mut properties);
            } else {
                while self.edit_body(&mut body).is_none() {}
            }
        }
        [properties, body].concat().join("\n") + "\n"
    }

    fn edit_properties(&mut self, lines: &mut Vec<String>) {
        match self.random.u8(..4) {
            0 => lines[1] = format!("title: {}", self.phrase(1..4)),
            1 => lines[2] = format!("status: {}", self.words(1..2)),
            2 => lines.insert(lines.len() - 1, format!("  - {}", self.words(1..2))),
            _ => lines.insert(4, format!("{}: {}", self.words(2..3), self.random.u8(..))),
        }
    }

    fn find(&mut self, lines: &[String], fits: impl Fn(&str) -> bool) -> Option<usize> {
        let found: Vec<_> = (0..lines.len()).filter(|it| fits(&lines[*it])).collect();
        self.random.choice(found)
    }

    /// Returns `None` if the note has no place for the chosen kind of edit.
    fn edit_body(&mut self, lines: &mut Vec<String>) -> Option<()> {
        let is_item = |line: &str| line.trim_start().starts_with("- ");
        let is_heading = |line: &str| line.starts_with("##");
        let is_prose = |line: &str| line.ends_with('.') || is_item(line);
        let is_row = |line: &str| line.starts_with('|') && line.contains(char::is_numeric);
        let blank = self.find(lines, str::is_empty).filter(|_| self.random.u8(..5) > 0);
        let gap = blank.unwrap_or(lines.len());
        let apart = |block: Vec<String>| [vec![String::new()], block].concat();
        let (part, new) = match self.random.u8(..24) {
            0..=2 => self
                .find(lines, |it| it.contains("[ ]"))
                .map(|at| (at..at + 1, vec![lines[at].replace("[ ]", "[x]")]))?,
            3..=7 => {
                let at = self.find(lines, |it| is_prose(it) || is_row(it))?;
                (at..at + 1, vec![self.reworded(&lines[at])])
            }
            8..=11 => {
                let at = self.find(lines, is_item)?;
                let marker = &lines[at][..lines[at].find(char::is_uppercase)?];
                let (indent, end) = (self.random.choice(["", "", "  "])?, subtree(lines, at).end);
                let marker = marker.replace("[x]", "[ ]");
                (end..end, vec![format!("{indent}{marker}{}", self.phrase(1..6))])
            }
            12 | 13 => (gap..gap, apart(self.block())),
            14 => self.find(lines, is_row).map(|at| (at + 1..at + 1, vec![self.row()]))?,
            15 => (subtree(lines, self.find(lines, is_item)?), Vec::new()),
            16 => {
                let rest = lines.get(gap + 1..)?;
                (gap..gap + 1 + rest.iter().take_while(|it| !it.is_empty()).count(), Vec::new())
            }
            17 => {
                let at = self.find(lines, is_heading).map_or(gap, |it| section(lines, it).end);
                let level = self.random.usize(2..=3);
                (at..at, apart(self.section(level)))
            }
            18 => (gap..gap, apart(vec![self.heading(3)])),
            19 => {
                let at = self.find(lines, |it| it.starts_with('#'))?;
                (at..at + 1, vec![self.heading(lines[at].find(' ')?)])
            }
            20 if !lines.iter().any(|it| it.starts_with("# ")) => {
                (0..0, vec![self.heading(1), String::new()])
            }
            21 => {
                let part = subtree(lines, self.find(lines, is_item)?);
                (part.clone(), lines[part].iter().map(|it| format!("  {it}")).collect())
            }
            22 => {
                let moved = lines.drain(subtree(lines, self.find(lines, is_item)?)).collect();
                let at = self.find(lines, is_item).unwrap_or(lines.len());
                (at..at, moved)
            }
            23 => {
                let part = section(lines, self.find(lines, is_heading)?);
                let moved: Vec<_> = lines.drain(part).collect();
                (lines.len()..lines.len(), if self.random.bool() { moved } else { Vec::new() })
            }
            _ => return None,
        };
        if part.is_empty() {
            self.added.extend(new.clone());
        }
        let old: Vec<_> = lines.splice(part, new.clone()).collect();
        self.changed.extend(old.into_iter().zip(new));
        Some(())
    }

    /// The line with a typo, another word, a further word, or an entirely new text.
    fn reworded(&mut self, line: &str) -> String {
        let start = line.find(char::is_uppercase).unwrap_or(0);
        let end =
            line[start..].find(" |").map_or(line.trim_end_matches('.').len(), |it| start + it);
        let text = &line[start..end];
        let text = match (self.random.u8(..4), text.rsplit_once(' ')) {
            (0, _) if text.contains('e') => text.replacen('e', "a", 1),
            (1, Some((first, _))) => format!("{first} {}", self.words(1..2)),
            (2, _) => self.phrase(2..8),
            _ => format!("{text} {}", self.words(1..4)),
        };
        [&line[..start], &text, &line[end..]].concat()
    }
}

/// A list item with its children.
fn subtree(lines: &[String], at: usize) -> Range<usize> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let children = lines[at + 1..].iter().take_while(|it| indent(it) > indent(&lines[at]));
    at..at + 1 + children.count()
}

/// A heading with its text, and with the blank line before it instead of the one after it.
fn section(lines: &[String], at: usize) -> Range<usize> {
    let end = at + 1 + lines[at + 1..].iter().take_while(|it| !it.starts_with('#')).count();
    let start = at - usize::from(at > 0 && lines[at - 1].is_empty());
    start..end - usize::from(lines[end - 1].is_empty())
}
