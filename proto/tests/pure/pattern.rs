//! Patterns: the scrolls that they select, and their key ranges.

use proptest::prelude::*;
use ranch_proto::pattern::unambiguous;
use ranch_proto::schema::ScopeRule;
use ranch_proto::scope::Scope;
use ranch_proto::{Coordinate, Pattern};

use crate::arbitrary::{numeric_like_path, numeric_like_text};

fn at(text: &str) -> Coordinate {
    Coordinate::parse(text).unwrap()
}

/// Whether a pattern selects a scroll. Also checks its key ranges and its form in messages.
fn selects(pattern: &Pattern, at: &Coordinate) -> bool {
    assert_eq!(Pattern::from_wire(&pattern.to_wire()).as_ref(), Ok(pattern));
    let (key, ranges) = (at.to_key(), pattern.key_ranges());
    let is_read = ranges.iter().any(|(low, high)| *low <= key && Some(&key) < high.as_ref());
    assert!(is_read || !pattern.matches_legacy(at), "the ranges of {pattern} lack {at}");
    assert!(!pattern.matches_by_accident(at));
    pattern.matches(at)
}

#[test]
fn words_select_paths_and_arms_select_coordinates() {
    const LIBRARY: &str = "1.2.3/1.1.1/1.1.1";
    const AGENT: &str = "agent.1.1/notes.x.1/1.1.1";
    for (pattern, inside, outside) in [
        (
            "1.2",
            &["1.2/a", "./1.2", LIBRARY][..],
            &["1.2.3/docs/intro.md", "1.2.3/a.b.c/d.e.f"][..],
        ),
        ("./1.2", &["1.2/a", "./1.2"], &[LIBRARY]),
        ("1.2;", &[LIBRARY], &["1.2/a", "./1.2;"]),
        ("1.2/", &["1.2/a"], &["./1.2", LIBRARY]),
        ("1.2.3/", &["1.2.3/docs/a.md", LIBRARY], &["1.2.30/a"]),
        ("./1.2.3/", &["./1.2.3/1.1.1/1.1.1"], &[LIBRARY]),
        ("1.2.*", &[LIBRARY], &["1.2.3/a"]),
        ("/1.2.*", &["1.2.3/a"], &[LIBRARY]),
        ("1.0", &["1.0/a"], &["1.0.1/a"]),
        ("1", &[LIBRARY, "1/a"], &["notes/todo", "README.md"]),
        ("1.1", &["1.1/a"], &["notes/todo"]),
        ("2026/01", &["2026/01/02"], &["2026/1/02"]),
        ("example.com", &["example.com/a"], &["example.com.au/inbox/todo"]),
        ("v1.2.3/docs/", &["v1.2.3/docs/a.md"], &["v1.2.3/docs.1/a.md", "v1.2.3/docs.1.1/a.b.c"]),
        ("agent.1/notes", &[AGENT], &["agent.1.1/notes/x"]),
        ("agent", &["agent/a"], &[AGENT]),
        ("agent;", &[AGENT], &["agent/a"]),
        ("agent/notes.x", &["agent/notes.x"], &[AGENT]),
        ("1.1/notes.todo.1/1.1.1", &["notes/todo"], &["notes/other"]),
        ("**/*.md", &["v1.2.3/docs/intro.md", "a.md"], &["a.b.md/1.1.1/1.1.1"]),
        ("*/", &["a/b"], &["a"]),
        ("./a*", &["a*", "a*/b"], &["ab"]),
        ("./*/", &["*/b"], &["a/b", "*"]),
        ("%2A", &["%2A"], &["a", LIBRARY]),
        ("agent.%2A.*", &["agent.%2A.x"], &[AGENT]),
    ] {
        let parsed = Pattern::parse(pattern).unwrap();
        for (addresses, expected) in [(inside, true), (outside, false)] {
            for address in addresses {
                assert_eq!(selects(&parsed, &at(address)), expected, "{pattern} and {address}");
            }
        }
    }
}

#[test]
fn malformed_patterns_are_rejected() {
    for text in ["./", ".//", "./a//b", "./../a", "/", "1..2", "-1", "1.", "a//b", "\u{5}a"] {
        assert!(Pattern::parse(text).is_err(), "{text:?}");
    }
}

fn scope(pattern: String, upgrade: bool) -> Scope {
    let mut rule = ScopeRule { pattern, ..ScopeRule::default() };
    if upgrade {
        rule.upgrade();
    }
    Scope::new([&rule]).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn a_literal_pattern_selects_whole_words(
        name in numeric_like_path(),
        other in numeric_like_path(),
    ) {
        let pattern = Pattern::parse(&format!("./{name}")).unwrap();
        for path in [other.clone(), format!("{name}/{other}"), format!("{name}.1"), name.clone()] {
            let address = Coordinate::of_path(&path).unwrap();
            prop_assert_eq!(address.path().unwrap(), path.as_str());
            prop_assert_eq!(&at(&address.to_string()), &address);
            prop_assert_eq!(&Coordinate::from_key(&address.to_key()).unwrap(), &address);
            let is_below = path == name || path.starts_with(&format!("{name}/"));
            prop_assert_eq!(selects(&pattern, &address), is_below, "{}", path);
        }
    }

    #[test]
    fn the_unambiguous_spellings_divide_a_pattern(
        text in numeric_like_text(),
        other in numeric_like_path(),
    ) {
        let Some(pattern) = Pattern::parse(&text).ok().filter(Pattern::has_two_readings) else {
            return Ok(());
        };
        let [paths, coordinates] = unambiguous(&text).map(|text| Pattern::parse(&text).unwrap());
        prop_assert!(!paths.has_two_readings() && !coordinates.has_two_readings());
        for at in [Coordinate::of_path(&other).unwrap(), Coordinate::ORIGIN] {
            let own = if at.path().is_some() { &paths } else { &coordinates };
            prop_assert!(!selects(&pattern, &at) || selects(own, &at), "{}", at);
            prop_assert!(!selects(&paths, &at) || !selects(&coordinates, &at));
        }
    }

    #[test]
    fn a_new_rule_selects_what_a_list_shows_and_an_old_one_gains_nothing(
        text in numeric_like_text(),
        address in numeric_like_path(),
    ) {
        let Ok(at) = Coordinate::parse(&address) else { return Ok(()) };
        if let Ok(pattern) = Pattern::parse(&text) {
            let is_in_scope = scope(pattern.to_wire(), true).contains("p", &at.to_key());
            prop_assert_eq!(is_in_scope, selects(&pattern, &at));
        }
        if let (Ok(_), Some(before)) = (Pattern::from_wire(&text), at.to_padded()) {
            let had = scope(text.clone(), false).contains("p", &before.to_key());
            let has = scope(text.clone(), true).contains("p", &at.to_key());
            let rule = ScopeRule { pattern: text, ..ScopeRule::default() };
            prop_assert!(had == has || (had && rule.changes_meaning()), "{} {}", had, has);
        }
    }
}
