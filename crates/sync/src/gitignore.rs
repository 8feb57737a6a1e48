//! A `.gitignore` file. A sync uses it only to find out which hidden files are private.

use std::collections::HashMap;
use std::io::{self, ErrorKind};

use ranch_platform::text_file;

use crate::local::Local;
use crate::names::Naming;
use crate::patterns::{self, Patterns};

#[derive(Debug)]
pub struct Gitignore {
    lines: Vec<String>,
    /// `None` if the file is unusable. It then lists everything, because it may list anything.
    patterns: Option<Patterns>,
}

impl Gitignore {
    /// Reads the file of a folder, whose path is empty or ends with `/`.
    pub fn read(local: &impl Local, folder: &str) -> Self {
        Self::parse(local.read_gitignore(folder), local.naming())
    }

    pub fn parse(file: io::Result<Vec<u8>>, naming: Naming) -> Self {
        let lines = match file {
            Ok(file) => lines_of(&file),
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(_) => return Self { lines: vec!["*".to_owned()], patterns: None },
        };
        let patterns = Patterns::parse(lines.iter().map(String::as_str), naming, |_, _| {}).ok();
        Self { lines, patterns }
    }

    /// Replaces the file by a later version, and returns whether that differs.
    pub fn update(&mut self, later: Self) -> bool {
        std::mem::replace(self, later) != *self
    }

    pub fn lists(&self, path: &str, is_folder: bool) -> bool {
        self.patterns.as_ref().is_none_or(|patterns| patterns.lists(path, is_folder))
    }

    /// The patterns whose matches another version of the file may no longer list: those that it
    /// lacks, and the exceptions that it adds or moves behind other patterns.
    pub fn weakened_by(&self, other: &[u8]) -> Vec<String> {
        if self.lines.is_empty() {
            return Vec::new();
        }
        let other = lines_of(other);
        let (old, new) = (last_positions(&self.lines), last_positions(&other));
        let patterns = || old.iter().filter(|(line, _)| !line.starts_with('!'));
        let lacking = patterns().map(|(line, _)| *line).filter(|line| !new.contains_key(line));
        let stronger = new.iter().filter_map(|(line, now)| {
            let (exception, before) = (line.strip_prefix('!')?, old.get(line));
            let has_passed =
                |(other, at): (_, &usize)| Some(at) > before && new.get(other) < Some(now);
            (before.is_none() || patterns().any(has_passed)).then_some(exception)
        });
        lacking.chain(stronger).map(str::to_owned).collect()
    }
}

impl PartialEq for Gitignore {
    fn eq(&self, other: &Self) -> bool {
        self.lines == other.lines
    }
}

/// The patterns of a file. A comment in another encoding does not spoil them.
fn lines_of(file: &[u8]) -> Vec<String> {
    let text = text_file::decode_marked(file).unwrap_or_else(|_| String::from_utf8_lossy(file));
    let lines =
        text.trim_start_matches('\u{feff}').lines().filter(|line| patterns::is_pattern(line));
    lines.map(|line| line.trim_end().to_owned()).collect()
}

fn last_positions(lines: &[String]) -> HashMap<&str, usize> {
    lines.iter().map(String::as_str).zip(0..).collect()
}
