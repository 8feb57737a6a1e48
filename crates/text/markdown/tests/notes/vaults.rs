//! Moves in vaults, and the links of canvases and bases.

use ranch_markdown::links::Move;

use crate::moves::{at, moving, rewritten};

const VAULT: [&str; 4] =
    ["v/Topics/Horses.md", "v/Topics/Süd.png", "v/Plan.md", "v/Maps/Topics/Horses.md.txt"];
const MARKER: &str = "v/.obsidian/app.json";

/// The move in a vault with a marker, and in one without.
fn both(from: &str, to: &str) -> [Move; 2] {
    [moving(from, to, VAULT.into_iter().chain([MARKER])), moving(from, to, VAULT)]
}

/// The new text, and whether the move names the file.
fn outcome(planned: &Move, note: &str, text: &str) -> (String, bool) {
    let is_named = planned.rewrite(&at(note), text).unwrap().is_incomplete;
    (rewritten(planned, note, text).unwrap(), is_named)
}

#[track_caller]
fn check(from: &str, to: &str, note: &str, cases: &[(&str, &str)]) {
    for planned in both(from, to) {
        for (before, after) in cases {
            assert_eq!(outcome(&planned, note, before), ((*after).to_owned(), false));
        }
    }
}

#[test]
fn a_move_never_edits_another_vault() {
    let paths = ["farm/.obsidian/app.json", "farm/Plan.md", "town/.ranch-vault"];
    let planned = moving("farm/Plan.md", "farm/Sale.md", paths);
    for (note, before, after, is_named) in [
        ("farm/a/Index.md", "[[Plan]] [[/Plan]]", "[[Sale]] [[/Sale]]", false),
        ("town/Diary.md", "[[Plan]]", "[[Plan]]", false),
        ("town/Diary.md", "[a](../farm/Plan.md)", "[a](../farm/Plan.md)", true),
        ("town/Map.canvas", r#"{"file":"Plan.md"}"#, r#"{"file":"Plan.md"}"#, false),
        ("town/All.base", "a: link('Plan') Plan", "a: link('Plan') Plan", false),
        ("log.md", "[[Plan]] [[farm/Plan]]", "[[Plan]] [[farm/Sale]]", false),
    ] {
        assert_eq!(outcome(&planned, note, before), (after.to_owned(), is_named), "{note}");
    }
}

#[test]
fn a_note_that_changes_its_vault_keeps_its_links() {
    let paths = ["farm/.ranch-vault", "farm/Plan.md", "farm/Hay.md", "town/.ranch-vault"];
    let planned = moving("farm/Plan.md", "town/Plan.md", paths);
    assert_eq!(rewritten(&planned, "farm/Hay.md", "[[Plan]]").unwrap(), "[[../town/Plan]]");
    assert_eq!(rewritten(&planned, "farm/Plan.md", "[[Hay]]").unwrap(), "[[../farm/Hay]]");
    let canvas = r#"{"file":"Plan.md"}"#;
    assert_eq!(outcome(&planned, "farm/Map.canvas", canvas), (canvas.to_owned(), true));
}

#[test]
fn files_and_cards_of_a_canvas_follow_a_move() {
    let cases = [
        (
            r##"{"nodes":[{"id":"file","file" : "Topics\/Horses.md","subpath":"#Horses"}]}"##,
            r##"{"nodes":[{"id":"file","file" : "Old/\"Pony\".md","subpath":"#Horses"}]}"##,
        ),
        (
            r#"{"text":"\ud83d\udc0e\n[[Horses|\"a\"]]\n```\n[[Horses]]","label":"[[Horses]]"}"#,
            r#"{"text":"\ud83d\udc0e\n[[\"Pony\"|\"a\"]]\n```\n[[Horses]]","label":"[[Horses]]"}"#,
        ),
        (
            r#"{"file":"Horses.md","url":"Topics/Horses.md"}"#,
            r#"{"file":"Horses.md","url":"Topics/Horses.md"}"#,
        ),
    ];
    check("v/Topics/Horses.md", "v/Old/\"Pony\".md", "v/Maps/A.canvas", &cases);
    let picture = (r#"{"background":"Topics/S\u00fcd.png"}"#, r#"{"background":"a/b/Süd.png"}"#);
    check("v/Topics/", "v/a/b/", "v/Maps/A.canvas", &[picture]);
}

#[test]
fn paths_stay_if_the_canvas_or_the_whole_vault_moves() {
    let canvas = r#"{"file":"Topics/Horses.md"}"#;
    check("v/Maps/", "v/a/b/", "v/Maps/A.canvas", &[(canvas, canvas)]);
    check("v/", "old/w/", "v/Maps/A.canvas", &[(canvas, canvas)]);
    let base = r#"filters: file.inFolder("Topics") && link("Topics/Horses")"#;
    check("v/", "old/w/", "v/All.base", &[(base, base)]);
}

#[test]
fn the_expressions_of_a_base_follow_a_rename_with_their_quotes() {
    let cases = [
        (r#"- topic == link("Horses", "x")"#, r#"- topic == link("Bob's", "x")"#),
        (r#"- '!file.hasLink("Horses#a")'"#, r#"- '!file.hasLink("Bob''s#a")'"#),
        (r#"a: "file( 'Topics/Horses.md' )""#, r#"a: "file( 'Topics/Bob\\'s.md' )""#),
        (r#"a: "up.contains(\"[[Horses]]\")""#, r#"a: "up.contains(\"[[Bob's]]\")""#),
        (
            r#"and: ['file.path != "Topics/Horses.md"']"#,
            r#"and: ['file.path != "Topics/Bob''s.md"']"#,
        ),
        (
            "name: Ann's\r\norder:\r\n  - \"[[Horses]]\"\r\n",
            "name: Ann's\r\norder:\r\n  - \"[[Bob's]]\"\r\n",
        ),
        (r#"- link("Seahorses") # link("horses")"#, r#"- link("Seahorses") # link("horses")"#),
    ];
    check("v/Topics/Horses.md", "v/Topics/Bob's.md", "v/All.base", &cases);
    let embedded =
        ("```base\nfilters: link(\"Horses\")\n```", "```base\nfilters: link(\"Bob's\")\n```");
    check("v/Topics/Horses.md", "v/Topics/Bob's.md", "v/Plan.md", &[embedded]);
}

#[test]
fn the_folders_in_a_base_follow_their_move() {
    let cases = [
        (r#"- file.inFolder("Topics")"#, r#"- file.inFolder("Old/Themes")"#),
        (r#"- file.folder == "Topics/none""#, r#"- file.folder == "Old/Themes/none""#),
        (r#"- file.path.startsWith("Topics/")"#, r#"- file.path.startsWith("Old/Themes/")"#),
        (r#"- file.inFolder("Maps")"#, r#"- file.inFolder("Maps")"#),
    ];
    check("v/Topics/", "v/Old/Themes/", "v/Maps/All.base", &cases);
}

#[test]
fn a_file_that_may_keep_an_old_name_is_named() {
    for (from, to, note, text) in [
        ("v/Topics/Horses.md", "v/Ponies.md", "v/All.base", r#"- file.name == "Horses""#),
        ("v/Topics/", "v/Old/Topics/", "v/All.base", "newItemFolder: Topics\n"),
        ("v/Topics/Horses.md", "v/a: b.md", "v/All.base", r#"- link("Horses")"#),
        ("v/Topics/Horses.md", "v/C#.md", "v/A.canvas", r#"{"text":"[[Horses]]"}"#),
        ("v/Plan.md", "elsewhere/Plan.md", "v/A.canvas", r#"{"file":"Plan.md"}"#),
    ] {
        for planned in both(from, to) {
            assert_eq!(outcome(&planned, note, text), (text.to_owned(), true));
        }
    }
}
