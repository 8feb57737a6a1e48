//! How a move changes links.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use ranch_markdown::links::{Format, Impact, Move, Names, Replacement, RewriteError, find, keys};
use ranch_proto::Coordinate;
use ranch_proto::rename::Rename;
use ranch_proto::schema::Splice;

const PATHS: [&str; 7] = [
    "Home.md",
    "p/Plan.md",
    "p/costs/Hay.md",
    "p/map.png",
    "c/Vet.md",
    "deep/er/Mill.md",
    "1.1.1/1.1.1/1.1.2",
];

pub fn at(address: &str) -> Coordinate {
    Coordinate::parse(address).unwrap()
}

pub fn moving<'a>(from: &str, to: &str, paths: impl IntoIterator<Item = &'a str>) -> Move {
    let mut planned = Move::new(Rename::parse(from, to).unwrap());
    for path in paths {
        planned.set(&at(path), true);
    }
    planned
}

pub fn rewritten(planned: &Move, note: &str, text: &str) -> Result<String, RewriteError> {
    let changes = planned.rewrite(&at(note), text)?.changes;
    let splices: Vec<_> = changes.iter().map(Replacement::to_splice).collect();
    Ok(Splice::apply_all(&splices, text.as_bytes()).unwrap())
}

#[track_caller]
fn check(from: &str, to: &str, cases: &[(&str, &str, &str)]) {
    let planned = moving(from, to, PATHS);
    for (note, before, after) in cases {
        assert_eq!(rewritten(&planned, note, before).as_deref(), Ok(*after), "in {note}");
    }
}

#[test]
fn links_to_a_moved_note_keep_their_style() {
    let cases = [
        ("c/Vet.md", "[[plan]] ![[Plan.md#^a|b]]", "[[Bob's (1)]] ![[Bob's (1).md#^a|b]]"),
        ("c/Vet.md", "[[p/Plan]] [[/p/Plan]]", "[[a/Bob's (1)]] [[/a/Bob's (1)]]"),
        ("c/Vet.md", "[x](../p/Plan.md#h 't')", "[x](../a/Bob's%20%281%29.md#h 't')"),
        ("c/Vet.md", "[x](<p/Plan.md>) [y](<Plan>)", "[x](<a/Bob's (1).md>) [y](<Bob's (1)>)"),
        ("Home.md", "[x]: <./p/Plan.md>\r\n", "[x]: <./a/Bob's (1).md>\r\n"),
        ("Home.md", "---\nup: '[[Plan]]'\n---\n", "---\nup: '[[Bob''s (1)]]'\n---\n"),
        ("Home.md", "`[[Plan]]` [[Plans]] Plan", "`[[Plan]]` [[Plans]] Plan"),
    ];
    check("p/Plan.md", "a/Bob's (1).md", &cases);
}

#[test]
fn links_in_a_moved_note_still_lead_to_the_same_places() {
    let cases = [
        (
            "p/Plan.md",
            "[a](../c/Vet.md) [[Vet]] [[Plan#x]]",
            "[a](../../c/Vet.md) [[Vet]] [[Plan#x]]",
        ),
        (
            "p/Plan.md",
            "![](map.png) [b](./costs/Hay.md)",
            "![](../../p/map.png) [b](../../p/costs/Hay.md)",
        ),
        (
            "p/Plan.md",
            "[a](../none.md) [b](costs/) [[None]]",
            "[a](../../none.md) [b](../../p/costs/) [[None]]",
        ),
    ];
    check("p/Plan.md", "a/b/", &cases);
    check("p/Plan.md", "Plan.md", &[("p/Plan.md", "[a](../c/Vet.md)", "[a](c/Vet.md)")]);
}

#[test]
fn a_moved_folder_keeps_the_links_within_it() {
    let inner = "[a](costs/Hay.md) ![](./map.png) [b](./none.md) [[Hay]] [c](../Home.md)";
    let outer =
        ("Home.md", "[[Plan]] [[p/Plan]] [a](p/costs/)", "[[Plan]] [[q/Plan]] [a](q/costs/)");
    check("p/", "q/", &[("p/Plan.md", inner, inner), outer]);
}

#[test]
fn a_link_that_the_move_would_capture_is_made_unambiguous() {
    check("c/Vet.md", "c/Mill.md", &[("Home.md", "[[Mill]] [[Vet]]", "[[er/Mill]] [[c/Mill]]")]);
    check("c/Vet.md", "c/Home.md", &[("c/x.md", "[[Home]]", "[[../Home]]")]);
    // The note that is replaced no longer matters, and links to it lead to its successor.
    check(
        "c/Vet.md",
        "Home.md",
        &[("Home.md", "[[Vet]]", "[[Vet]]"), ("x", "[[Home]]", "[[Home]]")],
    );
}

#[test]
fn case_coordinates_and_encodings_are_followed() {
    check("c/Vet.md", "c/VET.md", &[("Home.md", "[a](c/Vet.md)", "[a](c/VET.md)")]);
    check("c/", "C/", &[("Home.md", "[a](c/Vet.md)", "[a](C/Vet.md)")]);
    let coordinate =
        ("Home.md", "[[1.1.1/1.1.1/1.1.2]] [[1.1.2]]", "[[7.1.1/1.1.1/1.1.2]] [[1.1.2]]");
    check("1.1.1", "7.1.1", &[coordinate]);
    let planned = moving("Süd.md", "Öst 50%.md", ["Süd.md"]);
    let text = rewritten(&planned, "x", "[a](S%C3%BCd.md) [b](Su\u{308}d.md)");
    assert_eq!(text.unwrap(), "[a](%C3%96st%2050%25.md) [b](Öst%2050%25.md)");
}

#[test]
fn a_name_that_a_wiki_link_cannot_express_is_an_error() {
    for name in ["C#", "a|b", "a]]b"] {
        let planned = moving("c/Vet.md", &format!("{name}.md"), PATHS);
        let error = RewriteError::Unwritable { note: "Home.md".into(), name: name.into() };
        assert_eq!(rewritten(&planned, "Home.md", "[[Plan]] [[Vet]] [[Hay]]"), Err(error));
        assert!(rewritten(&planned, "Home.md", "[x](c/Vet.md)").is_ok());
    }
}

#[test]
fn links_stay_within_a_vault_below_a_prefix() {
    let paths = ["vault/Home.md", "vault/a/Plan.md", "vault/c/Goals.md"];
    let text = "[[a/Plan]] [[/a/Plan]] [[Plan]] [x](a/Plan.md)";
    let planned = moving("vault/a/Plan.md", "vault/b/Goals.md", paths);
    let expected = "[[b/Goals]] [[/b/Goals]] [[b/Goals]] [x](b/Goals.md)";
    assert_eq!(rewritten(&planned, "vault/c/x.md", text).unwrap(), expected);
    assert_eq!(rewritten(&planned, "vault/Home.md", text).unwrap(), expected);
    let planned = moving("vault/a/Plan.md", "vault/Goals.md", paths);
    assert_eq!(rewritten(&planned, "vault/c/x.md", "[[Plan]]").unwrap(), "[[../Goals]]");
}

#[test]
fn links_to_a_folder_follow_it() {
    let (paths, text) = (["p.md", "p/p.md", "src/a.rs"], "[a](p/) [b](./src) [c](src)");
    for (from, to, expected) in [
        ("p/", "q/", "[a](q/) [b](./src) [c](src)"),
        ("src/", "lib/", "[a](p/) [b](./lib) [c](lib)"),
        ("p.md", "q.md", text),
    ] {
        assert_eq!(rewritten(&moving(from, to, paths), "Home.md", text).unwrap(), expected);
    }
}

#[test]
fn a_note_cannot_grow_beyond_its_memory() {
    let planned = moving("c/Vet.md", &format!("{}.md", "a*".repeat(100)), PATHS);
    // The second text would have too many bytes, and the first one too many marks.
    for links in [1_000, 5_000] {
        let result =
            planned.rewrite(&at("Home.md"), &"[[Vet]] ".repeat(links)).map(|it| it.changes.len());
        assert_eq!(result, Err(RewriteError::TooLong { note: "Home.md".into() }));
    }
}

#[test]
fn a_new_scroll_affects_other_notes_only_through_its_name() {
    let mut planned = moving("c/Vet.md", "Doctor.md", PATHS);
    let impacts =
        ["Home.md", "x/Other.md", "x/vet", "x/Doctor.md"].map(|it| planned.set(&at(it), true));
    assert_eq!(impacts, [Impact::None, Impact::MovedNotes, Impact::AllNotes, Impact::AllNotes]);
}

#[test]
fn a_replaced_scroll_or_its_source_may_disappear() {
    for (deleted, expected) in [("Home.md", "[[Home]] [[Home]]"), ("c/Vet.md", "[[Home]] [[Vet]]")]
    {
        let mut planned = moving("c/Vet.md", "Home.md", PATHS);
        planned.set(&at(deleted), false);
        assert_eq!(rewritten(&planned, "x", "[[Home]] [[Vet]]").unwrap(), expected);
    }
}

/// The text of a note after a move that knows only the scrolls which it finds by their keys.
fn rewritten_by_keys(from: &str, to: &str, paths: &[&str], note: &str, text: &str) -> String {
    let mut planned = moving(from, to, []);
    let learn = |planned: &mut Move, wanted: &[u32]| {
        for path in paths.iter().map(|path| at(path)) {
            let has_key = keys::of_address(&path).iter().any(|key| wanted.contains(key));
            if has_key || planned.target(&path).is_some() {
                planned.set(&path, true);
            }
        }
    };
    learn(&mut planned, &[]);
    let wanted = planned.keys();
    learn(&mut planned, &wanted);
    let is_found = keys::of_text(Format::Note, text).iter().any(|key| wanted.contains(key));
    if !is_found && planned.target(&at(note)).is_none() {
        return text.to_owned();
    }
    let wanted = planned.keys_for(&at(note), text);
    learn(&mut planned, &wanted);
    rewritten(&planned, note, text).unwrap()
}

#[test]
fn keys_find_links_to_folders_and_coordinates() {
    for (from, to, text, expected) in [
        ("p/", "q/", "[a](p/costs/)", "[a](q/costs/)"),
        ("p/", "q/", "[a](./p)", "[a](./q)"),
        ("p/", "q/", "[a](p/none.md) [b](p/Vet)", "[a](q/none.md) [b](q/Vet)"),
        ("1.1.1", "7.1.1", "[[1.1.1/1.1.1/1.1.3]]", "[[7.1.1/1.1.1/1.1.3]]"),
        ("1.1.1/1.1.1/1.1.2", "Two.md", "[[1.1.1/1.1.1/1.1.2]]", "[[Two.md]]"),
        (
            "c/Vet.md",
            "c/Doc.md",
            "[a](c/%56et.md) [b](c/V&#101;t.md)",
            "[a](c/Doc.md) [b](c/Doc.md)",
        ),
    ] {
        assert_eq!(rewritten_by_keys(from, to, &PATHS, "Home.md", text), expected);
    }
}

/// Few names in few folders, so that many links are ambiguous.
fn path() -> impl Strategy<Value = String> {
    let folders = select(&["", "a/", "b/", "a/b/", "b/a/", "ä ö/"][..]);
    let names =
        select(&["N.md", "n.md", "N", "M (1).md", "it's.md", "5%.md", "N.png", ".ranch-vault"][..]);
    (folders, names).prop_map(|(folder, name)| format!("{folder}{name}"))
}

/// The source and the target of a move of a folder.
fn folders() -> impl Strategy<Value = (&'static str, &'static str)> {
    (select(&["a/", "b/", "a/b/"][..]), select(&["c/", "ä ö/a/"][..]))
}

/// A link to a path, or to one of its endings.
fn link(form: usize, path: &str, ups: usize) -> String {
    let name = path.rsplit('/').next().unwrap();
    let path = [path, name, &format!("/{path}"), &format!("{}{path}", "../".repeat(ups))][form % 4]
        .to_owned();
    let url = path.replace('%', "%25");
    match form / 4 {
        0 => format!("[[{}#h|label]]", path.trim_end_matches(".md")),
        1 => format!("![[{path}]]"),
        2 => format!("[label](<{url}>)"),
        _ => format!("![label]({}#h)", url.replace(' ', "%20")),
    }
}

/// The scroll to which each link of a note leads.
fn destinations(paths: &BTreeSet<String>, note: &str, text: &str) -> Vec<Option<String>> {
    let mut names = Names::default();
    for path in paths {
        names.insert(path);
    }
    let folder = &note[..note.rfind('/').map_or(0, |at| at + 1)];
    find(text).iter().map(|link| Some(names.resolve(&link.path, folder)?.path.to_owned())).collect()
}

/// A text without the paths of its links.
fn surroundings(text: &str) -> String {
    let mut rest = text.to_owned();
    for link in find(text).into_iter().rev() {
        rest.replace_range(link.range, "");
    }
    rest
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn every_link_leads_to_the_same_scroll_after_a_move(
        paths in prop::collection::btree_set(path(), 1..12),
        (note, source, target) in (any::<Index>(), any::<Index>(), path()),
        folder in prop::option::of(folders()),
        links in prop::collection::vec((0..16_usize, any::<Index>()), 1..8),
    ) {
        let all: Vec<_> = paths.iter().map(String::as_str).collect();
        let (note, (from, to)) = (*note.get(&all), folder.unwrap_or((*source.get(&all), &target)));
        prop_assume!(from != to);
        let planned = moving(from, to, all.iter().copied());
        let moved = |path: &str| planned.target(&at(path)).map(|target| target.to_string());
        prop_assume!(all.iter().all(|path| moved(path).as_deref() != Some(note)));
        let after = |path: &str| moved(path).unwrap_or_else(|| path.to_owned());
        let ups = note.matches('/').count();
        let links = links.iter().map(|(form, to)| link(*form, all[to.index(all.len())], ups));
        let links: Vec<_> = links.collect();
        let text = format!("---\nup: \"{}\"\n---\n{0} `{0}`\n\n- {}", links[0], links.join("\n- "));

        if Format::of(&at(note)).is_none() {
            return Ok(());
        }
        let new_text = rewritten(&planned, note, &text).unwrap();
        // A move of a marker changes the meaning of links that the move does not concern.
        if to.ends_with("vault") || all.iter().any(|it| it.ends_with("vault") && after(it) != *it) {
            return Ok(());
        }
        prop_assert_eq!(&rewritten_by_keys(from, to, &all, note, &text), &new_text);
        let is_reported = planned.rewrite(&at(note), &text).unwrap().is_incomplete;
        if is_reported {
            return Ok(());
        }
        prop_assert_eq!(surroundings(&new_text), surroundings(&text));
        let new_paths = all.iter().map(|path| after(path)).collect();
        let found = destinations(&new_paths, &after(note), &new_text);
        prop_assert_eq!(found.len(), links.len() + 2);
        for (old, new) in destinations(&paths, note, &text).into_iter().zip(found) {
            prop_assert!(old.is_none() || new == old.as_deref().map(after), "{new_text}");
        }
    }
}
