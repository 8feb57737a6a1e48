//! Edits of a canvas, and its facts according to a standard parser.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Author;

/// The id of a node or edge, the name of one of its members, and the value.
pub type Facts = BTreeSet<[String; 3]>;

fn lists(canvas: &str) -> [Vec<Value>; 2] {
    let parsed: Value = if canvas.is_empty() { json!({}) } else { canvas.parse().unwrap() };
    ["nodes", "edges"].map(|name| parsed[name].as_array().cloned().unwrap_or_default())
}

pub fn edit(author: &mut Author, canvas: &str) -> String {
    let [mut nodes, mut edges] = lists(canvas);
    let (token, count) = (author.token(), nodes.len());
    let [at, other] = [(); 2].map(|()| author.random.usize(..count.max(1)));
    match if count == 0 { 0 } else { author.random.u8(..8) } {
        0..=2 => nodes.push(json!({"id": token, "text": "a, \"b\" ]}"})),
        3 | 4 => nodes[at][author.random.choice(["text", "color"]).unwrap()] = json!(token),
        5 => {
            edges.push(
                json!({"id": token, "fromNode": nodes[at]["id"], "toNode": nodes[other]["id"]}),
            );
        }
        // A card comes to the front.
        6 => nodes[at..].rotate_left(1),
        _ => {
            let node = nodes.remove(at);
            edges.retain(|edge| edge["fromNode"] != node["id"] && edge["toNode"] != node["id"]);
        }
    }
    let edited = json!({"nodes": nodes, "edges": edges});
    let is_pretty = if canvas.is_empty() { author.random.bool() } else { canvas.contains('\n') };
    if is_pretty { format!("{edited:#}") } else { edited.to_string() }
}

/// Panics if the canvas is invalid, has a key or id twice, or has an edge without its node.
pub fn facts(canvas: &str) -> Facts {
    let [nodes, edges] = lists(canvas);
    let (mut ids, mut facts) = (BTreeSet::new(), Facts::new());
    for element in nodes.iter().chain(&edges) {
        let id = element["id"].to_string();
        assert!(ids.insert(id.clone()), "an id occurs twice: {canvas}");
        for (name, value) in element.as_object().unwrap() {
            assert!(!name.ends_with("Node") || ids.contains(&value.to_string()), "{canvas}");
            facts.insert([id.clone(), name.clone(), value.to_string()]);
        }
    }
    // The parser keeps only one of two equal keys.
    let keys = canvas.matches("\":").count();
    assert!(canvas.is_empty() || keys == facts.len() + 2, "a key occurs twice: {canvas}");
    facts
}
