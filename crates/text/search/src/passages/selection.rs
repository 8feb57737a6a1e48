//! Decides which parts of a text the model may get.
//!
//! A text says this with its property `ranch_embed`, so the decision follows it through moves,
//! copies, backups and exports. A value that is not understood excludes the whole text.

use ranch_front_matter::{Note, properties};

use super::ITEM_FIELD;
use super::opt_out::opts_out;
use crate::json::{self, children};

/// A member of a JSON object, or a property in the front matter of a note. It is `true`, `false`,
/// or in JSON a list of pointers (RFC 6901) to the values that are embedded.
pub(super) const PROPERTY: &str = "ranch_embed";
/// Maximum pointers of a text that are followed.
const POINTERS_MAX: usize = 16_384;
/// Maximum names in a pointer that is followed. The text is scanned once for each.
const DEPTH_MAX: usize = 16;
/// The first members of the kinds of scrolls that `RanchSaver` writes, in all its releases.
const CHECKPOINT_MEMBERS: [&[&str]; 5] = [
    &["thread_id", "checkpoint_ns", "parent_id", "checkpoint"],
    &["type", "base64"],
    &["id", "path", "writes"],
    &["tag", "splices"],
    &["head", "fork", "type"],
];

/// What is embedded of a text.
pub(super) enum Selection<'a> {
    Whole,
    /// These JSON values, in the order of the text.
    Values(Vec<&'a str>),
}

pub(super) fn select(text: &str) -> Selection<'_> {
    let (nothing, object) = (Selection::Values(Vec::new()), text.trim_ascii_start());
    if !object.starts_with('{') {
        return if opts_out(text) { nothing } else { Selection::Whole };
    }
    let member = |wanted| children(object).find(|(name, _)| *name == wanted).map(|it| it.1);
    match member(PROPERTY) {
        None if is_checkpoint(object) => nothing,
        // The times of an item of `RanchStore` have no meaning, and change with every write.
        None | Some("true") => match member("created_at").and(member("updated_at")) {
            Some(_) => {
                member(ITEM_FIELD).map_or(Selection::Whole, |it| Selection::Values(vec![it]))
            }
            None => Selection::Whole,
        },
        Some(list) if list.starts_with('[') => {
            let pointers = children(list).take(POINTERS_MAX).filter_map(|(_, it)| json::string(it));
            let mut paths: Vec<_> = pointers.filter_map(|it| path(&json::unescape(it))).collect();
            paths.sort_unstable();
            let mut values = Vec::new();
            follow(object, &paths, 0, &mut values);
            Selection::Values(values)
        }
        Some(_) => nothing,
    }
}

/// Whether a text says itself what the model may get of it.
pub fn has_embed_property(text: &str) -> bool {
    let text = text.trim_ascii_start();
    if text.starts_with('{') {
        return children(text).any(|(name, _)| name == PROPERTY);
    }
    let found = properties(Note::split(text).yaml).unwrap_or_default();
    found.iter().any(|it| it.name.eq_ignore_ascii_case(PROPERTY))
}

fn is_checkpoint(object: &str) -> bool {
    let names: Vec<_> = children(object).take(4).map(|(name, _)| name).collect();
    CHECKPOINT_MEMBERS.iter().any(|first| names.starts_with(first))
}

/// The names and indexes of a pointer.
fn path(pointer: &str) -> Option<Vec<String>> {
    let names = pointer.strip_prefix('/')?.split('/').take(DEPTH_MAX + 1);
    let path: Vec<_> = names.map(|name| name.replace("~1", "/").replace("~0", "~")).collect();
    (path.len() <= DEPTH_MAX).then_some(path)
}

/// Collects the values at sorted paths, whose first `depth` names lead to `value`.
fn follow<'a>(value: &'a str, paths: &[Vec<String>], depth: usize, found: &mut Vec<&'a str>) {
    let Some(shortest) = paths.first() else { return };
    if shortest.len() == depth {
        found.push(value);
        return;
    }
    for (index, (name, child)) in children(value).enumerate() {
        let name = if value.starts_with('[') { index.to_string() } else { json::unescape(name) };
        let start = paths.partition_point(|path| path[depth] < name);
        let end = paths.partition_point(|path| path[depth] <= name);
        follow(child, &paths[start..end], depth + 1, found);
    }
}

#[cfg(test)]
mod tests {
    use crate::passages;

    fn sent(text: &str) -> Vec<String> {
        passages(text.as_bytes()).iter().map(|passage| passage.input("").text).collect()
    }

    #[test]
    fn only_the_value_of_an_item_is_embedded() {
        let item = r#"{"value": {"b": 1,  "a": "b"}, "created_at": "1", "updated_at": "2"}"#;
        assert_eq!(sent(item), [r#"{"a": "b", "b": 1}"#]);
        let other = r#"{"value": 3, "name": "three"}"#;
        assert_eq!(sent(other), [other]);
    }

    #[test]
    fn pointers_select_values() {
        let with = |pointers: &str| {
            let value = r#"{"pin": 7, "a/b": "say \"hi\"", "l": [{"t": "one", "pin": 8}, [2]]}"#;
            sent(&format!("\u{feff} {{\"ranch_embed\": {pointers},\r\n \"v\": {value}}}"))
        };
        assert_eq!(with(r#"["/v/l/1", "/v/a~1b", "/v/l/0/t"]"#), [r#"say "hi""#, "one", "[2]"]);
        assert_eq!(with(r#"["/v/l/1/0", "/v/l/1", "/v/l/1"]"#), ["[2]"]);
        for nothing in ["false", "[]", "null", "0", r#""/v""#, r#"["v", "", "/x", "/v/pin/0", 1]"#]
        {
            assert_eq!(with(nothing), [""; 0], "{nothing}");
        }
    }

    #[test]
    fn a_text_that_is_cut_off_reveals_nothing_more() {
        let text = r#"{"ranch_embed": ["/v/text"], "v": {"pin": "1234", "text": "hay", "b": "5"}}"#;
        for end in text.find(':').unwrap() + 3..=text.len() {
            assert!("hay".starts_with(&sent(&text[..end]).concat()), "{}", &text[..end]);
        }
    }

    #[test]
    fn checkpoints_are_not_embedded() {
        for text in [
            r#"{"thread_id": "t", "checkpoint_ns": "", "parent_id": null, "checkpoint": {"#,
            r#"{"type": "msgpack", "base64": "cut off"#,
            r#"{"id": "1", "path": "", "writes": {}}"#,
            r#"{"tag": "ab", "splices": [[0, 0, 1]], "type": "bytes", "base64": "AA=="}"#,
            r#"{"head": 1, "fork": null, "type": "transcript", "base64": "AA=="}"#,
        ] {
            assert_eq!(sent(text), [""; 0], "{text}");
        }
        assert_eq!(sent(r#"{"type": "horse", "id": 3}"#).len(), 1);
    }
}
