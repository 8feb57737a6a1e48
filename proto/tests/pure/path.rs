//! Paths: every relative file path is a distinct address.

use std::collections::HashMap;

use proptest::prelude::*;
use ranch_proto::Coordinate;
use unicode_normalization::UnicodeNormalization;

use crate::arbitrary::path_text;

fn key(text: &str) -> Vec<u8> {
    Coordinate::parse(text).unwrap_or_else(|error| panic!("{error}")).to_key()
}

#[test]
fn different_paths_have_different_keys_and_are_printed_as_written() {
    let (long_word, many_words) = ("ä".repeat(127), vec!["a"; 32].join("/"));
    let paths = [
        "issue/7",
        "issue/7/1",
        "issue/07",
        "issue/007/1",
        "zip/1234",
        "zip/01234",
        "notes/todo",
        "notes/todo/1",
        "notes/todo/1/1",
        "notes/Todo",
        "notes/todo ",
        " notes/todo",
        "notes;todo",
        "notes%2Ftodo",
        "notes+todo",
        "notes todo",
        "notes",
        "notes/1",
        "notes/1/1",
        "notes/0",
        "notes/-x",
        "-x/notes",
        "README.md",
        ".gitignore",
        "...",
        "notes/2026/tödo list.md",
        "tasks/7/1",
        "2026/notes",
        "1/a/b",
        "2026-12-17",
        "log/20261217143005",
        "a.b/c/d",
        "a.b/c.1/d",
        "a.b/c.1/d.1",
        "v1.2/notes/x",
        "agent/x.1/1",
        "a.0/c/d",
        "*",
        "a/*",
        "50%",
        "a\\b",
        "\"quoted\"",
        "日記/十二月",
        &long_word,
        &many_words,
    ];
    let mut known = HashMap::new();
    for path in paths {
        assert_eq!(Coordinate::parse(path).unwrap().to_string(), path);
        if let Some(other) = known.insert(key(path), path) {
            panic!("{path:?} and {other:?} have one key");
        }
    }
}

#[test]
fn spellings_of_one_path() {
    assert_eq!(key("/notes/todo"), key("notes/todo"));
    assert_eq!(key("/README.md"), key("README.md"));
    assert_eq!(key("to\u{308}do"), key("t\u{f6}do"), "NFD and NFC");
    assert_eq!(Coordinate::parse("to\u{308}do").unwrap().to_string(), "t\u{f6}do");
    assert_eq!(key("\u{212a}/x"), key("K/x"), "the sign of kelvin is a K");
}

#[test]
fn refusals_name_the_word_and_the_cause() {
    let (long, many) = (format!("notes/{}", "x".repeat(256)), vec!["a"; 33].join("/"));
    let longest = vec!["x".repeat(250); 5].join("/");
    for (path, cause) in [
        ("notes//todo", "word 2 is empty; expected"),
        ("notes/", "word 2 is empty; expected"),
        ("//notes", "word 1 is empty; expected"),
        ("../notes", "the word \"..\" stands for a folder, not for a name; expected"),
        ("notes/./x", "the word \".\" stands for a folder"),
        ("notes/a\tb", "the word \"a\\tb\" contains the control character U+0009"),
        ("notes/a\u{17}", "contains the control character U+0017"),
        (&long, "xxx…\" is longer than 255 bytes"),
        (&many, "it has more than 32 words"),
        (&longest, "it is longer than 1024 bytes"),
    ] {
        let error = Coordinate::parse(path).unwrap_err().to_string();
        assert!(error.starts_with("malformed coordinate \""), "{error}");
        assert!(error.contains(cause), "{path:?}: {error}");
        assert!(error.len() < 700, "{error}");
    }
}

/// Stored data depends on these mappings, so they must not change.
#[test]
fn earlier_versions_stored_several_paths_in_one_place() {
    for (path, before) in [
        ("issue/7", Some("issue/7")),
        ("issue/7/1", Some("issue/7")),
        ("issue/007", Some("issue/7")),
        (" issue ; 7 ", Some("issue/7")),
        ("issue%2F7", Some("issue/7")),
        ("log/2026/01/02", Some("log/2026/1/2")),
        ("1.1/notes.todo/1", Some("notes/todo")),
        ("agent/x.1/1", Some("agent/x.1.1/1.1.1")),
        ("a.b/c/d", Some("a.b/c.1.1/d.1.1")),
        ("README.md", None),
        ("notes", None),
        ("notes/tödo", None),
        ("notes/0", None),
        ("2026/notes", None),
    ] {
        let path = Coordinate::parse(path).unwrap();
        let before = before.map(|before| Coordinate::parse(before).unwrap());
        assert_eq!(path.to_legacy(), before, "{path}");
        let moved = before.filter(|before| *before != path).map(|before| before.to_key());
        assert_eq!(Coordinate::legacy_key(&path.to_key()), moved, "{path}");
    }
}

proptest! {
    #[test]
    fn paths_and_keys_are_one_to_one(one in path_text(), other in path_text()) {
        let same = one.nfc().eq(other.nfc());
        prop_assert_eq!(key(&one) == key(&other), same, "{:?} {:?}", one, other);
    }

    #[test]
    fn a_path_is_printed_and_read_back_as_written(text in path_text()) {
        let path = Coordinate::parse(&text).unwrap();
        prop_assert_eq!(path.to_string(), text.nfc().collect::<String>());
        prop_assert!(path.path().is_some_and(|shown| shown == path.to_string()));
        prop_assert_eq!(Coordinate::from_key(&path.to_key()), Ok(path));
    }

    #[test]
    fn any_text_is_read_or_refused_with_a_cause(text in "\\PC{0,40}|[a1/.% \u{7}]{0,20}") {
        match Coordinate::parse(&text) {
            Ok(coordinate) => {
                prop_assert_eq!(Coordinate::from_key(&coordinate.to_key()), Ok(coordinate));
            }
            Err(error) => prop_assert!(error.to_string().contains("expected nine numbers")),
        }
    }
}
