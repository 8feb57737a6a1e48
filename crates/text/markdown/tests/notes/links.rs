//! What counts as a link, and which scroll it means.

use proptest::prelude::*;
use ranch_markdown::links::{Format, Names, find};
use ranch_proto::Coordinate;
use serde_json::Value;

/// Each link as it is written and as it is meant.
fn found(text: &str) -> Vec<(&str, String)> {
    find(text).into_iter().map(|link| (&text[link.range], link.path)).collect()
}

#[test]
fn every_form_of_link_is_found() {
    for (text, written, meant) in [
        ("[[ Hay store #Goals|see]]", "Hay store", "Hay store"),
        ("![[a/map.png|100]]", "a/map.png", "a/map.png"),
        ("|x|\n|-|\n|[[Hay\\|see]]|", "Hay", "Hay"),
        ("[`](x)`](Hay%20store.md#a \"](title)\")", "Hay%20store.md", "Hay store.md"),
        ("![](<a (1)/b.png>)", "a (1)/b.png", "a (1)/b.png"),
        ("[a\\]](b(1)\\_&#40;.md)", "b(1)\\_&#40;.md", "b(1)_(.md"),
        ("[![](https://a.invalid/x.png)](100%.md)", "100%.md", "100%.md"),
        ("> [a](\n> b.md)", "b.md", "b.md"),
        ("[a]\n\n> [a\\]]:\n> <../b c.md> 'title'", "../b c.md", "../b c.md"),
        ("\u{feff}---\r\nup:\r\n      - '[[Bob''s]]'\r\n---\r\n", "Bob''s", "Bob's"),
        ("---\nit's: [x, \"[a](b.md)\"]\n---", "b.md", "b.md"),
        ("From $5 at [[Mill]] ($10 later)", "Mill", "Mill"),
        ("[^1]\n\n[^1]: See [[Mill]].", "Mill", "Mill"),
    ] {
        assert_eq!(found(text), [(written, meant.to_owned())], "{text}");
    }
}

#[test]
fn code_formulas_and_urls_have_no_links() {
    for text in [
        "`[[a]]` ``[b](c.md)``",
        "```\n[[a]]\n[b]: c.md\n```\n\n    [[a]]\n\n- x\n  ~~~\n  [b](c.md)",
        "$[[a]]$ $$f[b](c.md)$$",
        r"\[\[a]] \[b](c.md)",
        "[a](https://a.invalid/b.md) [b](//c/d.md) [c](mailto:a) [d](#e) [[#f]] [g]()",
    ] {
        assert_eq!(found(text), [], "{text}");
    }
}

#[test]
fn links_lead_to_the_same_notes_as_in_the_explorer() {
    let cases: Value = serde_json::from_str(include_str!("resolutions.json")).unwrap();
    let mut names = Names::default();
    for path in cases["paths"].as_array().unwrap() {
        names.insert(path.as_str().unwrap());
    }
    for case in cases["links"].as_array().unwrap() {
        let folder = case[1].as_str().unwrap().trim_end_matches("x.md");
        let found = names.resolve(case[0].as_str().unwrap(), folder);
        assert_eq!(found.map(|found| found.path), case[2].as_str(), "{case}");
    }
}

#[test]
fn a_common_name_is_resolved_again_after_a_change() {
    let mut names = Names::default();
    for number in 100..200 {
        names.insert(&format!("{number}/index.md"));
    }
    let found = |names: &Names, folder| names.resolve("index", folder).unwrap().path.to_owned();
    assert_eq!([found(&names, ""), found(&names, "x/")], ["100/index.md"; 2]);
    assert_eq!(found(&names, "150/a/b/"), "150/index.md");
    names.insert("9/index.md");
    assert_eq!(found(&names, ""), "9/index.md");
}

#[test]
fn only_markdown_of_limited_complexity_is_examined() {
    let is = |name: &str| Format::of(&Coordinate::parse(name).unwrap()) == Some(Format::Note);
    assert!(["a.MD", "a.b/todo", "v1.2", "1.1.1/1.1.1/1.1.1"].into_iter().all(is));
    assert!(!["a.sh", "a.md.json", "a.mp4"].into_iter().any(is));
    assert!(Format::Note.memory_bytes(&"[[a]] ".repeat(10_000)).is_some());
    assert!(Format::Note.memory_bytes(&"[[a]] ".repeat(100_000)).is_none());
    let table = format!("{}\\n{}\\n{}", "|a".repeat(600), "|-".repeat(600), "a\\n".repeat(600));
    assert!(Format::Canvas.memory_bytes(&format!(r#"{{"text":"{table}"}}"#)).is_none());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    #[test]
    fn links_of_any_text_are_in_order(
        text in r#"(---\n)?([\[\]()!*`<>|#\\:$'" 1aä\r\n-]|\[\[|\]\]|\]\(|\]: |\n---\n){0,60}"#,
    ) {
        let mut end = 0;
        for link in find(&text) {
            prop_assert!(Format::Note.may_have_links(&text));
            prop_assert!(end <= link.range.start && text.get(link.range.clone()).is_some());
            end = link.range.end;
        }
    }

    #[test]
    fn links_of_any_canvas_or_base_are_in_order(
        text in r#"("(file|text)":"|link\(|\[\[|\]\]|\\u00e4|\\ud83d|- |[\\"'()#:/ aä\n]){0,40}"#,
    ) {
        for format in [Format::Canvas, Format::Base] {
            let mut end = 0;
            for link in format.find(&text) {
                prop_assert!(end <= link.range.start && text.get(link.range.clone()).is_some());
                end = link.range.end;
            }
        }
    }
}
