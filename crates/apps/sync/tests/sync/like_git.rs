//! A merge of notes is never less useful than git's, and never fuses two entries.

use std::collections::HashMap;

use fastrand::Rng;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::lists::merged_by_git;
use crate::merges::merged;
use crate::notes::everyday::Writer;
use crate::seeded::seeds;

/// Pairs of edits that git merges.
const PAIRS: usize = 2_000;

/// For each line that occurs once and begins a block other than a heading: the lines of its heading
/// and of the items around it, according to a standard parser.
fn places(note: &str) -> HashMap<&str, Vec<&str>> {
    let line_at = |at: usize| {
        let at = at + note[at..].len() - note[at..].trim_start().len();
        note[note[..at].rfind('\n').map_or(0, |it| it + 1)..].lines().next().unwrap_or_default()
    };
    let (mut places, mut ancestors) = (HashMap::new(), vec![""]);
    let options = Options::ENABLE_TABLES | Options::ENABLE_YAML_STYLE_METADATA_BLOCKS;
    for (event, range) in Parser::new_ext(note, options).into_offset_iter() {
        let line = line_at(range.start);
        match event {
            Event::Start(Tag::Heading { .. }) => ancestors[0] = line,
            Event::Start(tag @ (Tag::Item | Tag::Paragraph | Tag::TableRow)) => {
                places.entry(line).or_insert_with(|| ancestors.clone());
                ancestors.extend((tag == Tag::Item).then_some(line));
            }
            Event::End(TagEnd::Item) => drop(ancestors.pop()),
            _ => {}
        }
    }
    places.retain(|line, _| note.lines().filter(|it| it == line).count() == 1);
    places
}

/// Whether a line that one side has added is under another heading or item in the result.
fn misplaces_a_line(writer: &Writer, [base, local, remote]: [&str; 3], result: &str) -> bool {
    let found = places(result);
    let is_same = |chosen: &&str, found: &&str| {
        let mut names = vec![*chosen];
        for (old, new) in &writer.changed {
            names.extend(names.contains(&old.as_str()).then_some(new.as_str()));
        }
        names.contains(found)
    };
    let is_added = |line: &str| {
        writer.added.iter().any(|it| it == line) && !base.lines().any(|it| it.trim() == line.trim())
    };
    let mut added = [local, remote].into_iter().flat_map(places).filter(|(line, _)| is_added(line));
    added.any(|(line, chosen)| {
        found.get(line).is_some_and(|found| {
            found.len() != chosen.len() || !chosen.iter().zip(found).all(|it| is_same(it.0, it.1))
        })
    })
}

#[test]
fn edits_that_git_merges_are_merged() {
    let folder = tempfile::tempdir().unwrap();
    let pairs = (seeds(0..1).start..).filter_map(|seed| {
        let mut writer = Writer::new(seed);
        let base = writer.note();
        let versions = [base.clone(), writer.edited(&base), writer.edited(&base)];
        let has_two_edits = !versions[1..].contains(&base);
        let by_git = merged_by_git(folder.path(), &versions).filter(|_| has_two_edits)?;
        Some((seed, writer, versions, by_git))
    });
    let (mut conflicts, mut misplaced, mut wrong) = (0, 0, Vec::new());
    for (seed, writer, versions, by_git) in pairs.take(PAIRS) {
        let versions = versions.each_ref().map(String::as_str);
        let is_misplaced = misplaces_a_line(&writer, versions, &by_git);
        match merged("a.md", versions) {
            Some(found) if found == by_git && !is_misplaced => {}
            Some(_) => wrong.push(seed),
            None => {
                conflicts += 1;
                misplaced += usize::from(is_misplaced);
            }
        }
    }
    println!("{conflicts} of {PAIRS} conflict; in {misplaced} of them, git misplaces a line");
    assert_eq!(wrong, [0; 0], "these seeds have a wrong result");
    assert!(100 * conflicts <= 3 * PAIRS);
}

/// The first lines of an entry, and what precedes each of its fields.
const ENTRIES: [(&str, &str); 9] = [
    ("- Expense\n", "  - "),
    ("- [ ] Call\n", "\t"),
    ("1. Order\n", "   - "),
    ("\n## Call\n", ""),
    ("\n## Call\n\n", "- "),
    ("\n### 2026-03-01\n", "\n"),
    ("\n---\n\n", "- "),
    ("\n> [!note]\n", "> "),
    ("\nVisit\n", ""),
];

#[test]
fn two_added_entries_stay_two() {
    let mut merges = 0;
    for seed in seeds(0..3_000) {
        let mut random = Rng::with_seed(seed);
        let (head, lead) = random.choice(ENTRIES).unwrap();
        let (fields, own) = (random.usize(1..=4), random.usize(..4));
        let mut entry = |number: usize| {
            let lines = ["kind", "with", "amount", "result"][..fields].iter().enumerate();
            let lines = lines.map(|(index, field)| {
                let value = if index == own % fields { 10 + number } else { random.usize(..2) };
                format!("{lead}{field}: {value}\n")
            });
            head.to_owned() + &lines.collect::<String>()
        };
        let [ours, theirs, entries @ ..] = [0, 1, 2, 3, 4].map(&mut entry);
        let old = &entries[..random.usize(..=3)];
        let (at, end) = (random.usize(..=old.len()), random.choice(["", "\n# End\n"]).unwrap());
        let note =
            |new: &str| format!("# Log\n{}{new}{}{end}", old[..at].concat(), old[at..].concat());
        let versions = ["", &ours, &theirs].map(note);
        if let Some(found) = merged("a.md", versions.each_ref().map(String::as_str)) {
            let right = [note(&format!("{ours}{theirs}")), note(&format!("{theirs}{ours}"))];
            assert!(right.contains(&found), "seed {seed}: {versions:?} gives {found:?}");
            merges += 1;
        }
    }
    println!("{merges} pairs of entries are merged");
    assert!(merges > 0, "every pair is a conflict");
}
