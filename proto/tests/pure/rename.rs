//! The addresses that moves and copies give to scrolls.

use ranch_proto::Coordinate;
use ranch_proto::rename::Rename;

/// The address that a move gives a scroll: `-` if the scroll stays, `!` if the new address is
/// invalid.
fn moved(from: &str, to: &str, at: &str) -> String {
    let (from, to) = Rename::parse(from, to).unwrap().to_wire();
    let (rename, at) = (Rename::from_wire(&from, &to).unwrap(), Coordinate::parse(at).unwrap());
    if !rename.selects(&at, false) {
        return "-".to_owned();
    }
    rename.target(&at).map_or_else(|| "!".to_owned(), |target| target.to_string())
}

#[test]
fn a_move_replaces_whole_words_or_components() {
    for (from, to, at, expected) in [
        ("notes/a", "old/b", "notes/a", "old/b"),
        ("notes/a", "old/b", "notes/a/x.md", "old/b/x.md"),
        ("notes/a", "old/b", "notes/a.md", "-"),
        ("notes/a/", "old", "notes/a", "-"),
        ("/notes/*", "old/", "notes/07/a b.md", "old/07/a b.md"),
        ("notes/a.md", "./", "notes/a.md", "a.md"),
        ("notes/5", "/", "notes/5", "./5"),
        ("notes/", "/", "notes/2.1", "./2.1"),
        ("notes/", "1.1.1/", "notes/1.1.1/1.1.1", "./1.1.1/1.1.1/1.1.1"),
        ("v1.2.3/docs/", "manual/", "v1.2.3/docs/intro.md", "manual/intro.md"),
        ("manual/", "v1.2.3/docs/", "manual/app.log.01", "v1.2.3/docs/app.log.01"),
        ("a*", "b", "ax/y", "-"),
        ("a*", "b", "a*/y", "b/y"),
        ("./a/*", "b", "a/x", "-"),
        ("./a/*", "./b/*", "a/*", "b/*"),
        ("/", "/", "1.2.3/1.1.1/1.1.1", "1.2.3/1.1.1/1.1.1"),
        ("/", "/", "./1.2.3/1.1.1/1.1.1", "./1.2.3/1.1.1/1.1.1"),
        ("/", "old/", "1.2.3/1.1.1/1.1.1", "!"),
        ("2.1", "7.7", "2.1.3/1.1.1/1.1.9", "7.7.3/1.1.1/1.1.9"),
        ("2.1;", "7.7;", "2.1.3/1.1.1/1.1.9", "7.7.3/1.1.1/1.1.9"),
        ("2.1;", "7.7", "2.1/a", "-"),
        ("2.1", "7.7", "2.1/a", "7.7/a"),
        ("2.1", "7.7", "2.1.3/docs/a", "-"),
        ("./2.1", "7.7", "2.1.3/1.1.1/1.1.9", "-"),
        ("2.1", "7", "2.1.3/1.1.1/1.1.9", "!"),
        ("2.1", "old", "2.1.3/1.1.1/1.1.9", "!"),
        ("1.1", "2.2", "notes/todo", "-"),
        ("1.1.1/2", "3.3.3/4", "1.1.1/2.5.5/1.1.1", "3.3.3/4.5.5/1.1.1"),
        ("1.1.1;1.1.1;1.1.02", "notes/x", "1.1.1/1.1.1/1.1.2", "notes/x"),
        ("notes/x", "1.1.1/1.1.1/1.1.2", "notes/x", "1.1.1/1.1.1/1.1.2"),
        ("notes/x", "./1.1.1/1.1.1/1.1.2", "notes/x", "./1.1.1/1.1.1/1.1.2"),
        ("notes/x", "1.1.1/1.1.1", "notes/x", "!"),
        ("agent.1.1", "bot.1.1", "agent.1.1/notes.x.1/1.1.1", "bot.1.1/notes.x.1/1.1.1"),
    ] {
        assert_eq!(moved(from, to, at), expected, "{at} from {from:?} to {to:?}");
    }
}

#[test]
fn malformed_sources_are_rejected() {
    for text in ["a//b", "a/../b", "//", "./", "1.*.3", "a\u{1}"] {
        assert!(Rename::parse(text, "b").is_err(), "{text:?}");
    }
}

#[test]
fn a_coordinate_is_not_inside_a_path_with_which_it_begins() {
    for (to, is_inside) in [("1.2.3/1.1.1/1.1.1", false), ("./1.2.3/1.1.1/1.1.1", true)] {
        assert_eq!(Rename::parse("./1.2.3", to).unwrap().is_into_itself(), is_inside, "{to}");
    }
}

#[test]
fn a_path_is_not_inside_a_coordinate_with_which_it_begins() {
    let rename = Rename::parse("a.1.1/b.1.1/1.1.1;", "a.1.1/b.1.1/1.1.1/").unwrap();
    assert!(!rename.is_into_itself());
}
