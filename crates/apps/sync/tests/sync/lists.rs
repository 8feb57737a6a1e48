//! Merges of generated lists in which values repeat, so that the edits cannot be read off the
//! texts. A merge must give what the authors meant, or the clean result of `git merge-file`.
//!
//! `RANCH_SYNC_SEEDS=0..100000` chooses the seeds.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use fastrand::Rng;

use crate::merges::merged;
use crate::seeded::seeds;

/// A path, the text before the list, the text of a value `@`, the separator, and the text after it.
const FORMATS: [[&str; 5]; 9] = [
    ["a.json", "{\"stock\": [", "@", ", ", "]}\n"],
    ["b.json", "[\n", "  {\"state\": \"v@\"}", ",\n", "\n]\n"],
    ["a.yaml", "states:\n", "  - v@", "\n", "\n"],
    ["b.yaml", "", "- @", "\n", "\n"],
    ["a.md", "---\nstates: [", "v@", ", ", "]\n---\nText\n"],
    ["b.md", "# Doses\n\n", "- [@] one pill", "\n", "\n"],
    ["c.md", "", "Verse @", "\n\n", "\n"],
    ["a.csv", "count,unit\n", "@,kg", "\n", "\n"],
    ["a.txt", "", "@", "\n", "\n"],
];
const SYMBOLS: [&str; 6] = ["0", "1", "2", "3", "4", "5"];
/// The values of a checklist begin with an open and a ticked box.
const BOXES: [(&str, &str); 2] = [("- [0]", "- [ ]"), ("- [1]", "- [x]")];

type List = Vec<&'static str>;

/// What one author has done to the base.
#[derive(Debug)]
struct Edits {
    /// What has become of each value.
    values: Vec<Option<&'static str>>,
    /// The new values before each one, and those at the end.
    insertions: Vec<List>,
}

impl Edits {
    /// Replaces, removes or inserts up to three values in a part of the base.
    fn new(random: &mut Rng, base: &List, symbols: &[&'static str], part: Range<usize>) -> Self {
        let mut values: Vec<_> = base.iter().copied().map(Some).collect();
        let mut insertions = vec![List::new(); base.len() + 1];
        for _ in 0..random.usize(1..=3) {
            let symbol = symbols[random.usize(..symbols.len())];
            match random.u8(..4) {
                0 => values[random.usize(part.clone())] = None,
                1 => insertions[random.usize(part.start..=part.end)].push(symbol),
                _ => values[random.usize(part.clone())] = Some(symbol),
            }
        }
        Self { values, insertions }
    }

    fn list(&self) -> List {
        let values = self.values.iter().copied().chain([None]);
        let slots = self.insertions.iter().zip(values);
        slots.flat_map(|(inserted, value)| inserted.iter().copied().chain(value)).collect()
    }
}

/// The lists that have both authors' edits. Insertions at one place can have either order, and an
/// edit that both have made counts once.
fn intended(base: &List, [ours, theirs]: &[Edits; 2]) -> Vec<List> {
    let mut lists = vec![List::new()];
    for (index, (here, there)) in ours.insertions.iter().zip(&theirs.insertions).enumerate() {
        let value = match (base.get(index), ours.values.get(index), theirs.values.get(index)) {
            (Some(&old), Some(&one), Some(&other)) if one == Some(old) => other,
            (Some(&old), Some(&one), Some(&other)) if other == Some(old) || one == other => one,
            (Some(_), ..) => return Vec::new(),
            (None, ..) => None,
        };
        let mut joined = vec![[&here[..], there].concat(), [&there[..], here].concat()];
        joined.extend((here == there).then(|| here.clone()));
        joined.dedup();
        let continued = |list: &List, inserted: &List| [list, inserted, value.as_slice()].concat();
        lists = lists.iter().flat_map(|it| joined.iter().map(|new| continued(it, new))).collect();
    }
    lists
}

fn text([_, start, item, separator, end]: [&str; 5], list: &[&str]) -> String {
    let items: Vec<_> = list.iter().map(|value| item.replace('@', value)).collect();
    let text = [start, &items.join(separator), end].concat();
    BOXES.iter().fold(text, |text, (value, mark)| text.replace(value, mark))
}

/// Git's merge; `None` for a conflict.
pub fn merged_by_git(folder: &Path, versions: &[String; 3]) -> Option<String> {
    for (name, text) in ["base", "local", "remote"].into_iter().zip(versions) {
        fs::write(folder.join(name), text).unwrap();
    }
    let mut git = Command::new("git");
    git.args(["merge-file", "--stdout", "local", "base", "remote"]).current_dir(folder);
    let output = git.output().unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

#[test]
fn lists_with_repeated_values_are_merged_as_intended_or_as_git_does() {
    let folder = tempfile::tempdir().unwrap();
    let (mut cases, mut conflicts, mut gits_conflicts, mut faults) = (0, 0, 0, Vec::new());
    for seed in seeds(0..2_000) {
        let mut random = Rng::with_seed(seed);
        let (format, length) = (FORMATS[random.usize(..9)], random.usize(4..=24));
        let symbols = &SYMBOLS[..random.usize(2..=SYMBOLS.len().min(length / 2))];
        let base: List = (0..length).map(|_| symbols[random.usize(..symbols.len())]).collect();
        let edits = [(); 2].map(|()| Edits::new(&mut random, &base, symbols, 0..length));
        let lists = [base.clone(), edits[0].list(), edits[1].list()];
        let texts = lists.each_ref().map(|list| text(format, list));
        let found = merged(format[0], texts.each_ref().map(String::as_str));
        let by_git = merged_by_git(folder.path(), &lists.each_ref().map(|it| it.join("\n") + "\n"));
        cases += 1;
        conflicts += u32::from(found.is_none());
        gits_conflicts += u32::from(by_git.is_none());
        let by_git = by_git.map(|it| text(format, &it.lines().collect::<Vec<_>>()));
        let mut right =
            intended(&base, &edits).into_iter().map(|list| text(format, &list)).chain(by_git);
        // The value that becomes the first in brackets keeps the space before it.
        let found = found.map(|text| text.replace(": [ ", ": ["));
        if let Some(found) = found.filter(|found| !right.any(|it| it == *found)) {
            faults.push(format!("seed {seed}: {:?} gives {found:?}", lists.map(|it| it.concat())));
        }
    }
    println!("conflicts in {cases} merges: {conflicts}, and {gits_conflicts} with git");
    assert!(faults.is_empty(), "{} wrong merges:\n{}", faults.len(), faults.join("\n"));
    assert!(conflicts < 2 * gits_conflicts);
}

#[test]
fn a_long_addition_is_merged_with_an_edit_of_the_first_row() {
    let mut random = Rng::with_seed(1);
    let rows: List = (0..3_000).map(|_| SYMBOLS[random.usize(..3)]).collect();
    let edited = [&["9"], &rows[1..]].concat();
    let lists = [&rows[..1_000], &rows, &edited[..1_000], &edited];
    let [base, local, remote, both] = lists.map(|list| text(FORMATS[7], list));
    assert_eq!(merged("a.csv", [&base, &local, &remote]), Some(both));
}

#[test]
fn edits_that_are_clearly_apart_are_merged() {
    for seed in seeds(0..2_000) {
        let mut random = Rng::with_seed(seed);
        let (format, symbols) = (FORMATS[random.usize(..9)], &SYMBOLS[..random.usize(2..=4)]);
        let mut half = || {
            let mut half: List = symbols.iter().copied().cycle().take(8).collect();
            random.shuffle(&mut half);
            half
        };
        let base = [half(), vec!["4", "5", "6", "7", "8"], half()].concat();
        let edits = [0..8, 13..21].map(|part| Edits::new(&mut random, &base, symbols, part));
        let texts = [&base, &edits[0].list(), &edits[1].list()].map(|list| text(format, list));
        let found = merged(format[0], texts.each_ref().map(String::as_str));
        assert_eq!(found, Some(text(format, &intended(&base, &edits)[0])), "{seed}: {texts:?}");
    }
}
