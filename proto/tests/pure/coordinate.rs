//! Coordinates: spellings, order, encoding.

use proptest::prelude::*;
use ranch_proto::Coordinate;
use ranch_proto::coordinate::FIRST_NAMED_KEY;

use crate::arbitrary::{coordinate, name, named_text, numeric};

#[test]
fn spellings_of_one_numeric_coordinate() {
    let expected = Coordinate::Numeric([7, 11, 13, 3, 8, 5, 1, 12, 4_294_967_295]);
    for text in [
        "7.11.13/3.8.5/1.12.4294967295",
        "7.11.13;3.8.5;1.12.4294967295",
        "7.11.13/3.8.5;1.12.4294967295",
        "7.11.13%2F3.8.5%2f1.12.4294967295",
        "7.11.13%3B3.8.5%3b1%2E12.4294967295",
        " 7. 11 .13 / 3.8.5/1.12.4294967295\n",
        "007.011.0013/03.8.5/1.12.00000000000000000004294967295",
        "%207.11.13/3.8.5/1.12.4294967295%20",
    ] {
        assert_eq!(Coordinate::parse(text).unwrap(), expected, "{text}");
    }
    assert_eq!(expected.to_string(), "7.11.13/3.8.5/1.12.4294967295");
}

#[test]
fn spellings_of_named_coordinates() {
    for (text, expected) in [
        ("test-agent.1.1/test.multi.item1/1.1.1", "test-agent.1.1/test.multi.item1/1.1.1"),
        (" test-agent . 01.1; test%2F2.1.1", "test-agent.1.1/test.1.1/2.1.1"),
        ("agent.1.1/x.1/1.1.1", "agent.1.1/x.1.1/1.1.1"),
        ("1.1.1/1.1.1/1.1.x", "1.1.1/1.1.1/1.1.x"),
        ("1.1.1;1.1.1.1;a.1.1", "1.1.1/1.1.1.1/a.1.1"),
        // Printed forms of other coordinates, at which earlier versions may have stored scrolls.
        ("agent/x.1.1/1.1.1", "agent/x.1.1/1.1.1"),
        ("1.2.3.4/1.1.1/a.1.1", "1.2.3.4/1.1.1/a.1.1"),
        ("1.1/notes.x.1/5.5.5", "1.1/notes.x.1/5.5.5"),
        // Some named coordinates represent paths.
        ("1.1/notes.todo.1/1.1.1", "notes/todo"),
        ("1.1/a.b.c.d/1.1.1", "a/b/c/d"),
    ] {
        let coordinate = Coordinate::parse(text).unwrap();
        assert!(matches!(coordinate, Coordinate::Named(_)), "{text}");
        assert_eq!(coordinate.to_string(), expected, "{text}");
    }
}

#[test]
fn malformed_coordinates() {
    for text in [
        "",
        " ",
        "5",
        "2.2.2",
        "../..",
        "/",
        "//",
        ".",
        "..",
        "1.1.1/1.1.1",
        "1.1.1/1.1.1/1.1.1/1.1.1",
        "1.1.1/1.1.1/1.1",
        "1.1.1/1.1.1/1.1.1.1",
        "1.1/1.1.1/1.1.1",
        "0.1.1/1.1.1/1.1.1",
        "1.1.1/1.1.1/1.1.0",
        "1.1.1/1.1.1/1.1.4294967296",
        "1.1.1/1.1.1/1.1.18446744073709551617",
        "+1.1.1/1.1.1/1.1.1",
        "-1.1.1/1.1.1/1.1.1",
        "1.1.1/1.1.1/1.1.",
        "1.1.1/1.1.1/1..1",
        "1.1.1/1.1.1/1.1.1/",
        "/1.1.1/1.1.1/1.1.1",
        "1.1.1\\1.1.1\\1.1.1",
        "1.1.1,1.1.1,1.1.1",
        "1 2.1.1/1.1.1/1.1.1",
        "1.1.1/1.1.1/1.1.1e0/",
        "١.1.1/1.1.1/1.1.1",
        "notes/",
        "notes//todo",
        "1/2/3",
        "1.5.*/3.7.3/*",
        "１.１.１/１.１.１/１.１.１",
        "notes/../x",
        "a\0/b",
    ] {
        assert!(Coordinate::parse(text).is_err(), "{text:?}");
    }
}

#[test]
fn the_error_quotes_the_text_and_shows_the_forms() {
    let error = Coordinate::parse("2.2.2").unwrap_err();
    assert_eq!(
        error.to_string(),
        "malformed coordinate \"2.2.2\": expected nine numbers like 1.1.1/1.1.1/1.1.1, \
         a named form like agent.1.1/notes.x.1/1.1.1, or a path like notes/todo; \
         did you mean 2.2.2/1.1.1/1.1.1?"
    );
    for (text, nearest) in [
        ("5", Some("5.1.1/1.1.1/1.1.1")),
        ("1.1.1/2.2", Some("1.1.1/2.2.1/1.1.1")),
        ("1.0.3/1.1.1/1.1.2", Some("1.1.3/1.1.1/1.1.2")),
        ("/1.1.1/1.1.1/1.1.2/", Some("1.1.1/1.1.1/1.1.2")),
        ("1/2/3", None),
        ("1.1.1.1", None),
        ("1.1.1/1.1.1/1.1.1/1.1.1", None),
        ("1.1.1/1.1.1/1.1.4294967296", None),
        ("", None),
    ] {
        let error = Coordinate::parse(text).unwrap_err().to_string();
        let meant = error.split_once("; did you mean ").map(|(_, meant)| meant);
        assert_eq!(meant, nearest.map(|nearest| format!("{nearest}?")).as_deref(), "{text:?}");
    }
    let quoted = Coordinate::parse("a\n\"b").unwrap_err().to_string();
    assert!(quoted.starts_with(r#"malformed coordinate "a\n\"b": the word "#), "{quoted}");
    let long = Coordinate::parse(&"ö".repeat(10_000)).unwrap_err().to_string();
    assert!(long.contains(&format!("\"{}…\"", "ö".repeat(80))), "{long}");
    assert!(long.len() < 500);
}

#[test]
fn namespaced_with_the_tenant_in_front() {
    assert_eq!(Coordinate::ORIGIN.namespaced("will"), "will.1.1.1/1.1.1/1.1.1");
    let path = Coordinate::parse("notes/todo").unwrap();
    assert_eq!(path.namespaced("alice"), "alice.1.1/notes.todo.1/1.1.1");
    let path = Coordinate::parse("notes/README.md").unwrap();
    assert_eq!(path.namespaced("alice"), "alice.1.1/notes/README.md");
}

#[test]
fn order_is_numeric_then_named_component_by_component() {
    let ordered = [
        "1.1.1/1.1.1/1.1.1",
        "1.1.1/1.1.1/1.1.2",
        "1.1.1/1.1.1/1.1.9",
        "1.1.1/1.1.1/1.1.10",
        "1.1.1/1.1.1/1.1.127",
        "1.1.1/1.1.1/1.1.128",
        "1.1.1/1.1.1/1.1.255",
        "1.1.1/1.1.1/1.1.256",
        "1.1.1/1.1.1/1.1.65536",
        "1.1.1/1.1.1/1.2.1",
        "1.1.1/1.2.1/1.1.1",
        "13.1.1/1.1.1/1.1.1",
        "4294967295.1.1/1.1.1/1.1.1",
        // Named: a shorter arm before its extensions, numbers before names.
        "1/a.1.1/1.1.1",
        // Paths, word by word, with the contents of each folder next to each other.
        "9/a",
        "1.1/9.a.1/1.1.1",
        "README.md",
        "a",
        "a/1",
        "a/1/1",
        "a/1/1/1",
        "a/1/x",
        "a/01",
        "a/01/x",
        "a/001",
        "a/2",
        "a/2/1",
        "a/10",
        "a/0",
        "a/README.md",
        "a/a",
        "a/a.md",
        "a/ä",
        "a-",
        "a-/b",
        "b/1",
        "1.1.1/a.1.1/1.1.1",
        "2.1/a.1.1/1.1.1",
        "A/1.1.1/1.1.1",
        "a/1.1.1/1.1.1",
        "a/1.1.1/1.1.a",
    ];
    let coordinates = ordered.map(|text| Coordinate::parse(text).unwrap());
    assert!(coordinates.is_sorted_by(|a, b| a < b));
    assert!(coordinates.map(|coordinate| coordinate.to_key()).is_sorted_by(|a, b| a < b));
}

#[test]
fn keys_are_these_bytes() {
    for (text, key) in [
        ("1.1.1/1.1.1/1.1.1", &b"\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01"[..]),
        (
            "127.128.255/256.65535.65536/16777215.16777216.4294967295",
            b"\x01\x7F\x80\x80\x80\xFF\x81\x01\x00\x81\xFF\xFF\x82\x01\x00\x00\x82\xFF\xFF\xFF\
              \x83\x01\x00\x00\x00\x83\xFF\xFF\xFF\xFF",
        ),
        ("notes/todo", b"\x02\x01\x01\x00\x90notes\0\x90todo\0\x01\x00\x01\x01\x01\x00"),
        (
            "a-1.300/2.x.1.4/1.1.1",
            b"\x02\x90a-1\0\x81\x01\x2C\0\x02\x90x\0\x01\x04\0\x01\x01\x01\0",
        ),
        ("tödo list.md", b"\x02\x01\x01\0\x90t\xC3\xB6do list.md\0\0\xFF"),
        ("issue/7/1", b"\x02\x01\x01\0\x90issue\0\x07\x01\0\xFF"),
        ("zip/001234", b"\x02\x01\x01\0\x90zip\0\x81\x04\xD2\xA0\x02\0\xFF"),
        ("0/a", b"\x02\x01\x01\0\x90\x30\0\x90a\0\0\xFF"),
    ] {
        let coordinate = Coordinate::parse(text).unwrap();
        assert_eq!(coordinate.to_key(), key, "{text}");
        assert_eq!(Coordinate::from_key(key).unwrap(), coordinate);
    }
    assert_eq!(FIRST_NAMED_KEY, [0x02]);
}

#[test]
fn other_bytes_are_no_key() {
    for key in [
        &b""[..],
        b"\x01",
        b"\x00",
        b"\x03\x01",
        b"\x01\x01\x01\x01\x01\x01\x01\x01\x01",
        b"\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01",
        b"\x01\x00\x01\x01\x01\x01\x01\x01\x01\x01",
        b"\x01\x01\x01\x01\x01\x01\x01\x01\x01\x80\x7F",
        b"\x01\x01\x01\x01\x01\x01\x01\x01\x01\x80",
        b"\x01\x01\x01\x01\x01\x01\x01\x01\x01\x81\x00\xFF",
        b"\x01\x01\x01\x01\x01\x01\x01\x01\x01\x84\x01",
        b"\x01\x01\x01\x01\x01\x01\x01\x01\x01\x90a\0",
        // Named: no name, an empty arm, a short arm, an empty or invalid name, no end.
        b"\x02\x01\0\x01\x01\x01\0\x01\x01\x01\0",
        b"\x02\0\x90a\0\x01\x01\0\x01\x01\x01\0",
        b"\x02\x01\0\x90a\0\x01\0\x01\x01\x01\0",
        b"\x02\x01\0\x90\0\x01\x01\0\x01\x01\x01\0",
        b"\x02\x01\0\x90-\0\x01\x01\0\x01\x01\x01\0",
        b"\x02\x01\0\x907\0\x01\x01\0\x01\x01\x01\0",
        b"\x02\x01\0\x90\xC3\xA4\0\x01\x01\0\x01\x01\x01\0",
        b"\x02\x01\0\x90a\0\x01\x01\0\x01\x01\x01",
        b"\x02\x01\0\x90a",
        // Paths: no word, one with a slash, a folder, a number as a text or without zeros, and one
        // that a named coordinate stands for.
        b"\x02\x01\x01\0\0\xFF",
        b"\x02\x01\x01\0\x90a/b\0\0\xFF",
        b"\x02\x01\x01\0\x90..\0\0\xFF",
        b"\x02\x01\x01\0\x90a\0\x90\x37\0\0\xFF",
        b"\x02\x01\x01\0\x90a\0\x07\xA0\0\0\xFF",
        b"\x02\x01\x01\0\x90a\0\x90b\0\0\xFF",
        b"\x02\x01\x01\0\x90a\0\xFF",
        b"\x02\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\
          \x01\0\x90a\0\x01\x01\0\x01\x01\x01\0",
    ] {
        assert!(Coordinate::from_key(key).is_err(), "{key:02X?}");
    }
}

proptest! {
    #[test]
    fn printing_and_parsing_are_inverse(coordinate in coordinate()) {
        prop_assert_eq!(Coordinate::parse(&coordinate.to_string()), Ok(coordinate));
    }

    #[test]
    fn encoding_and_decoding_are_inverse(coordinate in coordinate()) {
        prop_assert_eq!(Coordinate::from_key(&coordinate.to_key()), Ok(coordinate));
    }

    #[test]
    fn bytes_that_decode_are_the_key_of_what_they_decode_to(
        coordinate in coordinate(),
        at in any::<proptest::sample::Index>(),
        bits in any::<u8>(),
    ) {
        let mut key = coordinate.to_key();
        let at = at.index(key.len());
        key[at] ^= bits;
        if let Ok(decoded) = Coordinate::from_key(&key) {
            prop_assert_eq!(decoded.to_key(), key);
        }
    }

    #[test]
    fn keys_are_ordered_like_coordinates(a in coordinate(), b in coordinate()) {
        prop_assert_eq!(a.cmp(&b), a.to_key().cmp(&b.to_key()));
    }

    #[test]
    fn numeric_keys_lie_below_named_ones(coordinate in coordinate()) {
        let below = coordinate.to_key().as_slice() < FIRST_NAMED_KEY.as_slice();
        prop_assert_eq!(coordinate.is_numeric(), below);
        prop_assert_eq!(coordinate.numeric().is_some(), below);
    }

    #[test]
    fn no_key_begins_another(a in coordinate(), b in coordinate()) {
        prop_assume!(a != b);
        prop_assert!(!a.to_key().starts_with(&b.to_key()));
    }

    #[test]
    fn any_text_parses_to_itself_or_not_at_all(text in "[ -~äö\u{0}]{0,30}|[ab1.*/;% -]{0,30}") {
        if let Ok(coordinate) = Coordinate::parse(&text) {
            prop_assert_eq!(Coordinate::parse(&coordinate.to_string()), Ok(coordinate));
        }
    }

    #[test]
    fn named_text_never_becomes_numeric(text in named_text()) {
        prop_assert!(!Coordinate::parse(&text).is_ok_and(|coordinate| coordinate.is_numeric()));
    }

    #[test]
    fn paths_are_their_three_arm_form(words in proptest::collection::vec(name(), 2..=16)) {
        let filled = if words.len() == 2 { ".1" } else { "" };
        let arms = format!("1.1/{}{filled}/1.1.1", words.join("."));
        prop_assert_eq!(Coordinate::parse(&words.join("/")), Coordinate::parse(&arms));
    }

    #[test]
    fn libphext_reads_and_orders_numeric_coordinates_alike(a in numeric(), b in numeric()) {
        let (a, b) = (Coordinate::Numeric(a), Coordinate::Numeric(b));
        let theirs = [&a, &b].map(|own| libphext::phext::to_coordinate(&own.to_string()));
        prop_assert_eq!(theirs[0].to_string(), a.to_string());
        prop_assert_eq!(theirs[0].cmp(&theirs[1]), a.cmp(&b));
        prop_assert_eq!(Coordinate::parse(&theirs[1].to_urlencoded()), Ok(b));
    }
}
