//! Scrolls are counted by components and folders.

use ranch_proto::scroll_counts::{CountedScroll, ScrollCounter};
use ranch_proto::{Coordinate, Pattern};

/// Names of the counts, with the number of scrolls in each.
fn counted(pattern: &str, components: u32, scrolls: &[&str]) -> Vec<String> {
    let pattern = Pattern::parse(pattern).unwrap();
    let mut coordinates: Vec<_> =
        scrolls.iter().map(|scroll| Coordinate::parse(scroll).unwrap()).collect();
    coordinates.retain(|coordinate| pattern.matches(coordinate));
    coordinates.sort();
    let mut counter = ScrollCounter::new(&pattern, components);
    for (coordinate, revision) in coordinates.iter().zip(1..) {
        let scroll = CountedScroll { length: 10, revision, modified_ms: 100 + revision };
        counter.add(&coordinate.to_key(), scroll).unwrap();
    }
    let counts = counter.finish();
    let mut before = 0;
    for count in &counts {
        assert_eq!(count.bytes, 10 * count.scrolls);
        before += count.scrolls;
        assert_eq!((count.revision, count.modified_ms), (before, 100 + before));
        let last = coordinates[usize::try_from(before).unwrap() - 1].to_key();
        assert_eq!(count.last, last);
        assert_eq!(count.folder, count.name.ends_with('/'));
    }
    counts.iter().map(|count| format!("{} {}", count.name, count.scrolls)).collect()
}

const SCROLLS: [&str; 13] = [
    "1.1.1/1.1.1/1.1.1",
    "1.1.1/1.1.1/1.1.200",
    "1.1.1/2.1.300/1.1.1",
    "1.1.128/1.1.1/1.1.1",
    "2.1.1/1.1.1/1.1.1",
    "README.md",
    "notes",
    "notes/2026/7",
    "notes/2026/07",
    "notes/todo",
    "7/x",
    "07/x",
    "agent.1.1/notes.x.1/1.1.1",
];

#[test]
fn by_components_and_top_level_folders() {
    let paths = ["7/ 1", "07/ 1", "README.md 1", "notes 1", "notes/ 3", "agent.1.1/ 1"];
    for (components, numeric) in [
        (3, &["1.1.1 3", "1.1.128 1", "2.1.1 1"][..]),
        (6, &["1.1.1/1.1.1 2", "1.1.1/2.1.300 1", "1.1.128/1.1.1 1", "2.1.1/1.1.1 1"]),
        (
            9,
            &[
                "1.1.1/1.1.1/1.1.1 1",
                "1.1.1/1.1.1/1.1.200 1",
                "1.1.1/2.1.300/1.1.1 1",
                "1.1.128/1.1.1/1.1.1 1",
                "2.1.1/1.1.1/1.1.1 1",
            ],
        ),
    ] {
        let expected: Vec<_> = numeric.iter().chain(&paths).copied().collect();
        assert_eq!(counted("*", components, &SCROLLS), expected);
    }
    assert_eq!(counted("*", 0, &SCROLLS), [" 13"]);
}

#[test]
fn below_a_prefix() {
    for (pattern, components, expected) in [
        ("1.1.1", 6, &["1.1.1/1.1.1 2", "1.1.1/2.1.300 1"][..]),
        ("1.1", 3, &["1.1.1 3", "1.1.128 1"]),
        ("./notes/", 3, &["notes/2026/ 2", "notes/todo 1"]),
        ("1.1.1", 4, &["1.1.1/1 2", "1.1.1/2 1"]),
        ("2", 1, &["2 1"]),
        ("1.1.1/1.1.1", 9, &["1.1.1/1.1.1/1.1.1 1", "1.1.1/1.1.1/1.1.200 1"]),
        ("notes/", 3, &["notes/2026/ 2", "notes/todo 1"]),
        ("notes/*", 3, &["notes/2026/ 2", "notes/todo 1"]),
        ("notes", 3, &["notes 1", "notes/2026/ 2", "notes/todo 1"]),
        ("notes/2026/", 3, &["notes/2026/7 1", "notes/2026/07 1"]),
        ("agent.1.1/", 3, &["agent.1.1/notes.x.1/ 1"]),
        ("agent.1.1/notes.x.1/", 3, &["agent.1.1/notes.x.1/1.1.1 1"]),
        ("3.1.1", 6, &[]),
    ] {
        assert_eq!(counted(pattern, components, &SCROLLS), expected, "{pattern}");
    }
}
