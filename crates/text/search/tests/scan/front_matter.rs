//! R20: a note that opts out in its front matter has no passages, however it spells the opt-out.

use ranch_search::{EMBEDDED_BYTES_MAX, passages};

/// The text as editors on different systems save it.
fn variants(text: &str) -> [String; 3] {
    [text.to_owned(), format!("\u{feff}{text}"), text.replace('\n', "\r\n")]
}

fn note(yaml: &str) -> String {
    format!("---\n{yaml}\n---\nHay.\n")
}

#[track_caller]
fn assert_embedded(text: &str, is_embedded: bool) {
    for text in variants(text) {
        assert_eq!(!passages(text.as_bytes()).is_empty(), is_embedded, "{text:.200?}");
    }
}

#[test]
fn every_spelling_of_the_opt_out_excludes_a_note() {
    for value in ["false", "False", "no", "off", "0", "'false'", "\"false\"", "", "~", "[true]"] {
        for name in ["ranch_embed", "Ranch_Embed ", "\"ranch_embed\"", "'ranch_embed'"] {
            let line = format!("{name}: {value}");
            for yaml in [
                format!("{line} # private"),
                format!("  title: Diary\n  {line}"),
                format!("\ttitle: Diary\n\t{line}"),
                format!("{{título: Diary, {line}}}"),
                format!("{{\n  title: Diary,\n  {line}\n}}"),
                format!("{{color: #fff, {line}}}"),
                format!("title: Diary\n {line}"),
                format!("title: Hay: a diary\n{line}"),
                format!("title: \"Diary\n{line}\nmood: fine\""),
                format!("tags: [a,\n{line}"),
                format!("tags:\n  - a\n  {line}"),
                format!("settings:\n  {line}"),
                format!("- {line}"),
                format!("My diary\n{line}"),
                format!("# comment\r{line}\ntitle: Diary"),
                format!("ranch_embed: true\n{line}"),
                format!("{line}\nranch_embed: true"),
            ] {
                assert_embedded(&note(&yaml), false);
            }
        }
    }
    for yaml in [
        "ranch_embed:false",
        "ranch_embed:\tfalse",
        "ranch_embed:\n  false",
        "ranch_embed:: false",
        "ranch_embed = false",
        "ranch_embed：false",
        "title: Diary\n  ranch_embed:false",
        "{\"ranch_embed\":false}",
        "\"ranch\\u005fembed\": false",
        "? ranch_embed\n: false",
        "private: &p false\nranch_embed: *p",
        "base: &b {ranch_embed: false}\n<<: *b",
        "ranch_embed: true\n  or not",
        "My diary\nranch_embed: true/false",
    ] {
        assert_embedded(&note(yaml), false);
    }
}

#[test]
fn irregular_delimiters_do_not_hide_an_opt_out() {
    for (open, close) in [
        ("---", "..."),
        ("---", ""),
        ("---", "--"),
        ("--- ", "---\t"),
        ("\n\n---", "---"),
        (" ---", " ---"),
        ("------", "------"),
        ("--- # properties", "---"),
        ("+++", "+++"),
    ] {
        assert_embedded(&format!("{open}\ntitle: Hay\nranch_embed: false\n{close}\nHay."), false);
        assert_embedded(&format!("{open}\ntitle: Hay\nranch_embed: true\n{close}\nHay."), true);
    }
    assert_embedded("---\rranch_embed: false\r---\rHay.", false);
    assert_embedded("--- {ranch_embed: false}\n---\nHay.", false);
}

#[test]
fn other_notes_are_embedded_even_if_their_yaml_is_invalid() {
    for yaml in [
        "",
        "ranch_embed: True # yes",
        "  ranch_embed: 'true'",
        "{title: Hay, ranch_embed: true}",
        "title: Hay: a guide\nranch_embed: true",
        "title: Hay: a guide\nby: @ann\ndate: {{date}}\ntags:\n\t- #hay",
        "Just a sentence between two rules.",
        "# ranch_embed: false\ntitle: Hay",
        "title: How ranch_embed works\nby: @ann",
        "tags: [ranch_embed]",
        "summary: \"Write ranch_embed: false\"",
        "example: |\n  ranch_embed: false",
        "ranch_embedded_texts_total: 3",
    ] {
        assert_embedded(&note(yaml), true);
    }
    for head in ["Write", "---\ntitle: Hay\n---", "---\ntitle: Hay\n..."] {
        assert_embedded(&format!("{head}\nranch_embed: false\n"), true);
    }
}

#[test]
fn large_or_deep_front_matter_does_not_hide_an_opt_out() {
    let level = |n| format!("a{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(9));
    let aliases = format!("a0: &a0 x\n{}", (1..40).map(level).collect::<Vec<_>>().concat());
    for yaml in [
        format!("{{{}z: 1}}", aliases.replace('\n', ",\n")),
        aliases,
        format!("a: {}", "[".repeat(60_000)),
        format!("a:\n  {}b", "- ".repeat(30_000)),
        "a: b\n".repeat(100_000),
    ] {
        assert_embedded(&note(&yaml), true);
        assert_embedded(&note(&format!("{yaml}\nranch_embed: false")), false);
    }
    let longer = note(&format!("a: {}\nranch_embed: false", "b".repeat(5 << 20)));
    assert_eq!(passages(&longer.as_bytes()[..EMBEDDED_BYTES_MAX as usize]).len(), 0);
}

/// R12: the hashes of stored vectors include the title as release 0.5.0 has read it.
#[test]
fn titles_keep_their_spelling() {
    for (yaml, title) in [
        ("by: Zoë\nTitle: Hay # dry", "Hay"),
        ("title: \"Hay\" # dry", "Hay"),
        ("title: 'Ann''s hay'", "Ann''s hay"),
        ("title: Hay: a guide", "Hay: a guide"),
        ("title: [Draft] Hay", "[Draft] Hay"),
        ("title: [[Hay]]", "[[Hay]]"),
        ("by: @ann\nstray line\ntitle: Hay", "Hay"),
        ("title:\nby: Ann", "file"),
        ("title: #1", "file"),
        ("book:\n  title: Hay", "file"),
    ] {
        for text in variants(&note(yaml)) {
            assert_eq!(passages(text.as_bytes())[0].input("file.md").context, title, "{text:?}");
        }
    }
}
