//! The properties that are read from front matter.

use proptest::prelude::*;
use proptest::sample::select;
use ranch_front_matter::Block;
use ranch_markdown::{Complexity, tree};
use serde_json::{Value, json};

fn properties(yaml: &str) -> Value {
    let text = format!("---\n{yaml}\n---\n");
    let json = tree::to_json(&text, Complexity::of(text.as_bytes()));
    serde_json::from_slice::<Value>(&json).unwrap()["properties"].take()
}

#[track_caller]
fn assert_values(cases: &[(&str, Value)]) {
    for (source, value) in cases {
        let expected = json!([["é", "ü"], ["key", value], ["z", "1"]]);
        let yaml = format!("é: ü\n# A comment.\nkey:{source}\nz: 1");
        let indented = format!("  {}", yaml.replace('\n', "\n  "));
        for yaml in [yaml.replace('\n', "\r\n"), indented, yaml] {
            assert_eq!(properties(&yaml), expected, "{yaml:?}");
        }
    }
}

#[test]
fn values_are_texts_or_lists() {
    assert_values(&[
        ("", json!("")),
        (" # none", json!("")),
        (" https://a.invalid/ # link", json!("https://a.invalid/")),
        (" \"[[Ann]]\"", json!("[[Ann]]")),
        (" [[Höme]]", json!("[[Höme]]")),
        (" |\n  one\n  two", json!("one\ntwo")),
        (" >-\n  one\n  two", json!("one two")),
        (r#" ["a, b", 'Bob''s', [[A, B]]]"#, json!(["a, b", "Bob's", "[[A, B]]"])),
        ("\n  - \"[[B|\\\"b\\\"]]\"\n  - [[C]]\n  - d", json!(["[[B|\"b\"]]", "[[C]]", "d"])),
        ("\n- [[A]]\n- b", json!(["[[A]]", "b"])),
        ("\n  a: 1\n  b: 2", json!("a: 1\nb: 2")),
    ]);
    assert_eq!(properties("{a: 1,\n \"b\": [c]}"), json!([["a", "1"], ["b", ["c"]]]));
    assert_eq!(properties(""), json!([]));
}

#[test]
fn an_invalid_value_affects_no_other_property() {
    assert_values(&[
        (" Hay: a guide", json!("Hay: a guide")),
        (" @ann", json!("@ann")),
        (" {{date}}", json!("{{date}}")),
        (" \"C:\\Users\"", json!("C:\\Users")),
        (" \"open", json!("\"open")),
        (" [[A]], [[B]]", json!("[[A]], [[B]]")),
        (" #a #b", json!("#a #b")),
        (" [#a, #b]", json!(["#a", "#b"])),
        ("\n  - #a\n  - b", json!(["#a", "b"])),
        ("\n\t- a\n\t- 'b'", json!(["a", "b"])),
        (" [\n  a,\n  b\n]", json!(["a", "b"])),
    ]);
}

#[test]
fn only_a_mapping_of_limited_size_has_properties() {
    for yaml in ["just words", "Words.\na: 1", "- a", &"a: 1\n".repeat(14_000)] {
        assert_eq!(properties(yaml), Value::Null);
    }
}

const PIECES: &[&str] = &[
    "a", "é", "馬", ": ", ":", "\n", "\n", "\n  ", "\r", "\t", " ", "- ", "? ", "[", "]", "{", "}",
    ",", "\"", "'", "\\", " #", "&a ", "*a", "!", "|", ">", "%", "...", "--- ", "\u{feff}", "\0",
    "\u{85}", "\u{a0}",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn any_text_is_read_and_split_without_loss(
        pieces in prop::collection::vec(select(PIECES), 0..24),
    ) {
        let yaml = pieces.concat();
        properties(&yaml);
        properties(&format!("a: {yaml}"));
        if let Some(Block { entries, rest, .. }) = Block::split(&yaml) {
            prop_assert!(entries.iter().all(|entry| entry.text.ends_with(entry.value)));
            let texts = entries.iter().map(|entry| entry.text);
            prop_assert_eq!(&texts.chain([rest]).collect::<String>(), &yaml);
        }
    }
}
