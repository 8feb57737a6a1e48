//! Splits JSON into [members](super::members). The elements of an array are matched by their `id`.

use std::collections::HashSet;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Deserializer, Value};

use super::before;
use super::members::{self, Container, Member, Shape};

#[derive(Deserialize)]
struct Identified {
    id: Value,
}

/// The references within a file of the format JSON Canvas.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Canvas {
    nodes: Vec<Identified>,
    edges: Vec<Edge>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Edge {
    from_node: Value,
    to_node: Value,
}

pub fn is_valid(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

pub fn merge([base, local, remote]: [&str; 3]) -> Option<String> {
    members::merge(parse, Some(base).filter(|text| !text.trim().is_empty()), local, remote)
}

/// Also returns `None` if one side has drawn an edge to a node that the other side has deleted.
pub fn merge_canvas(versions: [&str; 3]) -> Option<String> {
    let [_, local, remote] = versions;
    let merged = merge(versions)?;
    let missing_before = &missing_nodes(local)? | &missing_nodes(remote)?;
    missing_nodes(&merged)?.is_subset(&missing_before).then_some(merged)
}

/// The ids at the ends of edges that no node has.
fn missing_nodes(canvas: &str) -> Option<HashSet<String>> {
    let Canvas { nodes, edges } = serde_json::from_str(canvas).ok()?;
    let ids: HashSet<_> = nodes.iter().map(|node| node.id.to_string()).collect();
    let ends = edges.iter().flat_map(|edge| [&edge.from_node, &edge.to_node]);
    Some(ends.map(Value::to_string).filter(|id| !ids.contains(id)).collect())
}

fn parse(text: &str) -> Option<Container<'_>> {
    let (shape, bracket, mut rest) = match text.trim_start().split_at_checked(1)? {
        ("{", rest) => (Shape::Object, "}", rest),
        ("[", rest) => (Shape::Array, "]", rest),
        _ => return None,
    };
    let mut container = Container { shape, open: before(text, rest), ..Container::default() };
    let mut has_more = !rest.trim_start().starts_with(bracket);
    while has_more {
        let (name, start) = if shape == Shape::Object {
            let (name, after) = read::<String>(rest)?;
            (Some(name), after.trim_start().strip_prefix(':')?.trim_start())
        } else {
            (None, rest.trim_start())
        };
        let (_, after) = read::<IgnoredAny>(start)?;
        let next = after.trim_start().strip_prefix(',');
        let value = before(start, if next.is_some() { after.trim_start() } else { after });
        let key = name.or_else(|| id_of(value));
        container.push(Member { key, lead: before(rest, start), value })?;
        (has_more, rest) = (next.is_some(), next.unwrap_or(after));
    }
    (rest.trim() == bracket).then_some(Container { close: rest, ..container })
}

/// The value at the beginning of a text, and the text after it.
fn read<T: DeserializeOwned>(text: &str) -> Option<(T, &str)> {
    let mut values = Deserializer::from_str(text).into_iter::<T>();
    let value = values.next()?.ok()?;
    Some((value, &text[values.byte_offset()..]))
}

fn id_of(element: &str) -> Option<String> {
    let object = Some(element).filter(|text| text.starts_with('{'))?;
    Some(serde_json::from_str::<Identified>(object).ok()?.id.to_string())
}
