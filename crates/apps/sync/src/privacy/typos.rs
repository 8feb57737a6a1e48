//! What a mistyped ignore rule evidently means, and which files are misnamed ignore files.
//!
//! Such a reading only holds files back. It releases none, and the exact rule keeps git's meaning.

use std::collections::HashSet;
use std::sync::LazyLock;

use regex_automata::meta::Regex;

use crate::name_table::{TABLE, compile};
use crate::names::{self, GITIGNORE_FILE, IGNORE_FILE, Naming};
use crate::patterns::{self, Patterns};

/// Maximum bytes of a line that is repaired, and maximum times that one repair applies to it.
const LINE_BYTES_MAX: usize = 1_024;
const REPEATS_MAX: usize = 16;
/// The characters of usual rules, besides letters and digits.
const PLAIN: &str = "/._-*?[]~$";

static FILE_NAME: LazyLock<Regex> = LazyLock::new(|| compile("m", &TABLE.file_name));
static REPAIRS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    TABLE.repairs.iter().map(|(_, find, new)| (compile("m", find), new.as_str())).collect()
});

/// The other readings of a file's rules. They ignore case.
#[derive(Debug)]
pub struct Typos {
    /// The index of a line, and its repaired text; `None` if it is only read in any case.
    readings: Vec<(usize, Option<String>)>,
    patterns: Patterns,
    /// The lines that list a file as they are. Their authors have meant what they have written.
    pub working: HashSet<usize>,
    /// The inner folders that are named like the base. A rule that leads through one means it.
    pub namesakes: HashSet<String>,
}

impl Typos {
    /// `base` is the name of the folder at which the patterns begin. In a repository, git's
    /// setting decides about case, because a usual rule such as `core` does not mean `Core/`.
    pub fn of(lines: &[String], base: &str, is_in_repository: bool) -> Option<Self> {
        let numbered = || lines.iter().enumerate();
        // The author of `[A-Z]*` has thought about case.
        let plain = numbered()
            .filter(|(_, it)| !is_in_repository && patterns::is_exclusion(it) && !it.contains('['));
        let repaired = numbered()
            .flat_map(|(at, line)| repairs(line, base).into_iter().map(move |it| (at, Some(it))));
        let readings: Vec<_> = plain.map(|(at, _)| (at, None)).chain(repaired).collect();
        let texts = readings.iter().map(|(at, it)| it.as_ref().unwrap_or(&lines[*at]).as_str());
        let naming = Naming { ignores_case: true, is_windows: false };
        let patterns = Patterns::parse(texts, naming, |_, _| {}).ok()?;
        let (working, namesakes) = (HashSet::new(), HashSet::new());
        (!readings.is_empty()).then_some(Self { readings, patterns, working, namesakes })
    }

    /// The reading that lists an entry.
    pub fn find(&self, entry: &str, is_folder: bool) -> Option<&(usize, Option<String>)> {
        let reading = &self.readings[self.patterns.find(entry, is_folder)?.1];
        // `[Private]*` lists `todo.md` only by accident.
        let is_literal = reading.1.as_ref().is_some_and(|it| it.contains("\\["));
        (is_literal || !self.working.contains(&reading.0)).then_some(reading)
    }
}

/// The rules that the author of a line may have meant instead.
fn repairs(line: &str, base: &str) -> Vec<String> {
    if line.len() > LINE_BYTES_MAX {
        return Vec::new();
    }
    // A name may begin with `#` or `!`. A comment has no wildcard.
    if line.trim_start().starts_with(['#', '!']) {
        let is_name = line.len() > 1 && !line.contains('*') && !line.starts_with("# ");
        return is_name.then(|| format!("\\{}", line.trim_start())).into_iter().collect();
    }
    let mut text = line.to_owned();
    for _ in (0..REPEATS_MAX).take_while(|_| !is_plain(line)) {
        let next = REPAIRS.iter().fold(text.clone(), |it, (find, new)| replaced(it, find, new));
        if std::mem::replace(&mut text, next) == text {
            break;
        }
    }
    let mut rules = Vec::new();
    for rule in text.lines().filter(|it| patterns::is_exclusion(it)) {
        let is_base = |folder: &&str| {
            !base.is_empty() && names::folded(names::file_name(folder)) == names::folded(base)
        };
        let inner = names::folders_of(rule).filter(is_base).map(|it| &rule[it.len()..]);
        for rule in inner.filter(|it| *it != "/").chain([rule]) {
            rules.extend([rule.to_owned(), rule.replace("\\[", "[").replace('[', "\\[")]);
        }
    }
    rules.dedup();
    rules.retain(|rule| rule != line);
    rules
}

/// Whether no repair applies to a line. This saves most syncs the compilation of the table.
fn is_plain(line: &str) -> bool {
    !line.contains("//") && line.chars().all(|it| it.is_ascii_alphanumeric() || PLAIN.contains(it))
}

/// As [`patterns::within`], for a rule with `!` or a mistyped one too.
pub fn within(line: &str, base: &str, folder: &str) -> Option<String> {
    let (mark, rule) = line.split_at(usize::from(line.starts_with('!')));
    let mut readings = [rule.to_owned()].into_iter().chain(repairs(line, base));
    readings.find_map(|it| Some(format!("{mark}{}", patterns::within(&it, folder)?)))
}

fn replaced(text: String, find: &Regex, replacement: &str) -> String {
    if !find.is_match(&text) {
        return text;
    }
    let (mut new, mut end) = (String::new(), 0);
    for groups in find.captures_iter(&text) {
        let Some(found) = groups.get_match() else { continue };
        new.push_str(&text[std::mem::replace(&mut end, found.end())..found.start()]);
        groups.interpolate_string_into(&text, replacement, &mut new);
    }
    new + &text[end..]
}

/// The name that a misnamed file with ignore rules needs, such as `.ranchignore.txt`.
pub fn meant_name(name: &str, naming: Naming) -> Option<&'static str> {
    let lower = name.to_ascii_lowercase();
    let meant = if lower.contains("git") { GITIGNORE_FILE } else { IGNORE_FILE };
    let is_right = meant == if naming.ignores_case { lower.as_str() } else { name };
    let is_similar = lower.contains("gnor") || lower.contains("ngor");
    (!is_right && is_similar && FILE_NAME.is_match(&lower)).then_some(meant)
}
