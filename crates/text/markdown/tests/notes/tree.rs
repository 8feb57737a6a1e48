//! The tree of a note, and its formulas.

use proptest::prelude::*;
use proptest::sample::select;
use ranch_markdown::{Complexity, tree};
use serde_json::{Value, json};

fn nodes(text: &str) -> Value {
    let json = tree::to_json(text, Complexity::of(text.as_bytes()));
    assert!(json.len() as u64 <= 12 + tree::memory_bytes(Complexity::of(text.as_bytes())));
    serde_json::from_slice::<Value>(&json).unwrap()["nodes"].take()
}

/// The elements of the only formula of a text.
fn formula(text: &str) -> Vec<Value> {
    nodes(text)[0][1].as_array().unwrap()[2..].to_vec()
}

#[test]
fn converts_blocks_and_links() {
    let text = "\u{feff}---\r\ntag: a\r\n---\r\n# Hay\r\n\r\n- [x] [[Mill|buy]]\r\n";
    let task = json!(["task", { "done": true, "offset": text.find("[x]") }]);
    let link = json!(["link", { "target": "Mill", "wiki": true }, "buy"]);
    let heading = json!(["heading", { "level": 1 }, "Hay"]);
    let expected = json!([["front", "tag: a\r\n"], heading, ["ul", ["li", task, link]]]);
    assert_eq!(nodes(text), expected);
    let rows = [json!(["tr", ["td", "a"]]), json!(["tr", ["td", ["code", "b"]]])];
    let table = json!([["table", { "align": ["right"] }, rows[0], rows[1]]]);
    assert_eq!(nodes("|a|\n|-:|\n|`b`|"), table);
}

#[test]
fn rules_within_a_text_are_not_front_matter() {
    let heading = json!(["heading", { "level": 2 }, "b"]);
    assert_eq!(nodes("a\n\n---\nb\n---\n"), json!([["p", "a"], ["hr"], heading]));
    assert_eq!(nodes("---\nb"), json!([["hr"], ["p", "b"]]));
}

#[test]
fn html_stays_text() {
    assert_eq!(nodes("<script>x</script>"), json!([["html", "<script>x</script>"]]));
    assert_eq!(nodes("a <b>"), json!([["p", "a ", "<b>"]]));
}

#[test]
fn deep_nesting_is_flattened() {
    let mut node = nodes(&format!("{} deep", ">".repeat(20_000)))[0].take();
    for _ in 0..32 {
        assert_eq!(node[0], "blockquote");
        node = node[1].take();
    }
    assert_eq!(node, "deep");
}

#[test]
fn complex_texts_are_not_parsed() {
    for end in ["\n", "\r\n", "\r"] {
        let rows = format!("x{end}").repeat(500);
        let table = format!("{}{end}{}{end}{rows}", "|a".repeat(500), "|-".repeat(500));
        assert_eq!(nodes(&table), json!([["source", table]]));
        assert!(tree::memory_bytes(Complexity::of(table.as_bytes())) < 1 << 20);
    }
}

#[test]
fn formulas_keep_their_source_and_become_elements() {
    let less =
        json!(["math", {"tex": "a<b", "block": false}, ["mi", "a"], ["mo", "<"], ["mi", "b"]]);
    assert_eq!(nodes("If $a<b$."), json!([["p", "If ", less, "."]]));
    assert_eq!(
        nodes("$$\na & b \\\\\n$$")[0][1][1],
        json!({"tex": "\na & b \\\\\n", "block": true})
    );
    assert_eq!(formula(r"$\frac12$"), [json!(["mfrac", ["mn", "1"], ["mn", "2"]])]);
    assert_eq!(formula(r"$\text{a <b> & c}$"), [json!(["mtext", "a <b> & c"])]);
    assert_eq!(formula(r"$\big($")[0][1]["minsize"], "1.2em");
    assert!(!formula(r"$$\begin{pmatrix} a & b \\ c & d \end{pmatrix}\,\sum_0^n$$").is_empty());
}

#[test]
fn prices_are_no_formulas() {
    let link = json!(["link", {"target": "US$5", "wiki": true}, "US$5"]);
    assert_eq!(
        nodes("$1 *or* [[US$5]], $2/$3"),
        json!([["p", "$1 ", ["em", "or"], " ", link, ", $2/$3"]])
    );
}

#[test]
fn invalid_and_costly_formulas_stay_source() {
    for tex in [
        r"\unknown",
        r"\frac",
        r"\def\a{\a\a}\a",
        &r"\sqrt".repeat(800),
        &format!("{}x{}", "{".repeat(1_000), "}".repeat(1_000)),
        &"x".repeat(5_000),
    ] {
        assert_eq!(formula(&format!("$${tex}$$")), [] as [Value; 0], "{tex}");
    }
    let many = nodes(&format!("${}$ ", "(".repeat(200)).repeat(300));
    let last = many[0].as_array().unwrap().last().unwrap();
    assert!(many[0][1].get(2).is_some() && last.get(2).is_none());
}

/// The threads of a router have 2 MiB.
#[test]
fn the_deepest_formulas_need_less_than_half_of_a_stack() {
    let convert = || {
        for command in [r"\sqrt", r"\frac a", r"\hat", r"\not", r"\mathbf", r"\relax", "%\n", "x^"]
        {
            for depth in [200, 256, 500] {
                assert!(nodes(&format!("$${} x$$", command.repeat(depth))).is_array());
            }
        }
        assert!(nodes(&format!("$${}x$$", "{}".repeat(2_000))).is_array());
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(convert).unwrap().join().unwrap();
}

#[rustfmt::skip]
const TEX: &[&str] = &[
    "{", "}", "{x}", "&", "^", "_", "%", "<", ">", "|", "ä", "1", " ", r"\\", r"\frac", r"\sqrt",
    r"\text", r"\left", r"\right", r"\hline", r"\color", r"\operatorname", r"\begin{array}{c|}",
    r"\begin{array}{}", r"\end{array}",
];

proptest! {
    #[test]
    fn any_text_gives_valid_json(text in r"([\[\]()!*_`>|#\\<^:~ $1xä\r\n-]|\[\[|\]\]){0,80}") {
        prop_assert!(nodes(&text).is_array());
    }

    #[test]
    fn any_formula_gives_valid_json(parts in prop::collection::vec(select(TEX), 0..20)) {
        let tex = parts.concat();
        let text = format!("$${tex}$$");
        prop_assert!(nodes(&text).is_array());
    }
}
