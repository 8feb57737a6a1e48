//! The syntax of a tenants file: JSON, or TOML as for SQ's gateway. Both are parsed into the same
//! values.
//!
//! A TOML file keeps its comments and its order when a router writes to it. TOML has no null: a
//! tenant without a key has an empty one, and an unlimited quota is `inf`.

use std::borrow::Cow;

use ranch_platform::text_file;
use serde_json::{Map, Value};
use toml_edit::{ArrayOfTables, DocumentMut, InlineTable, Item, Table, TableLike};

use super::shapes::{ACCESS, Fault, FileError, KEYS, QUOTA};

/// Parses a file. The first character decides its syntax.
pub fn parse(text: &[u8]) -> Result<Value, FileError> {
    let fault = |fault| FileError { at: "the file".to_owned(), fault };
    let text = decoded(text).map_err(fault)?;
    if is_toml(&text) {
        return parse_toml(&text).map_err(fault);
    }
    serde_json::from_str(&text).map_err(|error| {
        fault(Fault::Syntax { language: "JSON", line: error.line(), column: error.column() })
    })
}

/// Replaces the value `old` in the text of a file by `new`. `None` if nothing changes.
pub fn rewrite(text: &[u8], old: &Value, new: &Value) -> Option<Vec<u8>> {
    let text = decoded(text).ok()?;
    if !is_toml(&text) {
        let mut text = serde_json::to_vec_pretty(new).ok()?;
        text.push(b'\n');
        return Some(text);
    }
    let mut document: DocumentMut = text.parse().ok()?;
    update_table(document.as_table_mut(), old.as_object()?, new.as_object()?);
    let new_text = document.to_string();
    (new_text != text).then(|| new_text.into_bytes())
}

fn decoded(text: &[u8]) -> Result<Cow<'_, str>, Fault> {
    text_file::decode(text).map_err(|source| Fault::Text { source })
}

/// Whether a text begins like TOML: with a comment, a key or a table header. A list in JSON begins
/// with an object.
fn is_toml(text: &str) -> bool {
    let text = text.trim_start();
    match text.strip_prefix('[') {
        Some(rest) => !rest.trim_start().starts_with(['{', ']']),
        None => text.starts_with(|first: char| first == '#' || first.is_ascii_alphabetic()),
    }
}

fn parse_toml(text: &str) -> Result<Value, Fault> {
    let mut file: Value = toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = before.rsplit('\n').next().unwrap_or_default();
        Fault::Syntax {
            language: "TOML",
            line: 1 + before.matches('\n').count(),
            column: 1 + line.chars().count(),
        }
    })?;
    let tenants = file.get_mut("tenants").and_then(Value::as_array_mut);
    for element in tenants.into_iter().flatten().filter_map(Value::as_object_mut) {
        for name in KEYS {
            if let Some(key) = element.get_mut(name).filter(|key| **key == "") {
                *key = Value::Null;
            }
        }
    }
    Ok(file)
}

fn update_table(table: &mut dyn TableLike, old: &Map<String, Value>, new: &Map<String, Value>) {
    for name in old.keys().filter(|name| !new.contains_key(*name)) {
        table.remove(name);
    }
    for (name, value) in new {
        let before = old.get(name);
        if before == Some(value) {
            continue;
        }
        let Some(item) = table.get_mut(name) else {
            table.insert(name, toml_edit::value(to_toml(name, value)));
            continue;
        };
        match (before, value) {
            (Some(Value::Array(before)), Value::Array(value)) => update_list(item, before, value),
            (Some(Value::Object(before)), Value::Object(value)) => {
                if let Some(table) = item.as_table_like_mut() {
                    update_table(table, before, value);
                }
            }
            _ => {
                if let Some(item) = item.as_value_mut() {
                    // Comments and blanks around the value.
                    let decor = item.decor().clone();
                    *item = to_toml(name, value);
                    *item.decor_mut() = decor;
                }
            }
        }
    }
}

/// Updates a list of tenants. Entries have been changed, removed, or added at the end.
fn update_list(item: &mut Item, old: &[Value], new: &[Value]) {
    if item.as_array().is_some_and(toml_edit::Array::is_empty) {
        *item = Item::ArrayOfTables(ArrayOfTables::new());
    }
    let mut rest = new.iter().peekable();
    let kept: Vec<_> =
        old.iter().map(|element| rest.next_if(|next| is_same_entry(element, next))).collect();
    let pairs = || old.iter().zip(&kept).enumerate().rev();
    if let Item::ArrayOfTables(tables) = item {
        for (index, (before, now)) in pairs() {
            match now {
                None => drop(tables.remove(index)),
                Some(now) => {
                    let table = tables.get_mut(index).map(|table| table as &mut dyn TableLike);
                    update_entry(table, before, now);
                }
            }
        }
        for element in rest.filter_map(Value::as_object) {
            let fields = element.iter();
            let fields = fields.map(|(name, value)| (name, toml_edit::value(to_toml(name, value))));
            tables.push(fields.collect::<Table>());
        }
    } else if let Some(list) = item.as_array_mut() {
        for (index, (before, now)) in pairs() {
            match now {
                None => drop(list.remove(index)),
                Some(now) => {
                    let table = list.get_mut(index).and_then(toml_edit::Value::as_inline_table_mut);
                    update_entry(table.map(|table| table as &mut dyn TableLike), before, now);
                }
            }
        }
        rest.for_each(|element| list.push(to_toml("", element)));
    }
}

fn update_entry(table: Option<&mut dyn TableLike>, old: &Value, new: &Value) {
    if let (Some(table), Some(old), Some(new)) = (table, old.as_object(), new.as_object()) {
        update_table(table, old, new);
    }
}

/// Whether two entries are for the same tenant. Routers change only keys, access and quota.
fn is_same_entry(one: &Value, other: &Value) -> bool {
    let (Some(one), Some(other)) = (one.as_object(), other.as_object()) else { return false };
    let is_fixed = |name: &&String| {
        !KEYS.contains(&name.as_str()) && !ACCESS.contains(&name.as_str()) && *name != QUOTA
    };
    let names = one.keys().chain(other.keys()).filter(is_fixed);
    let mut names = names.peekable();
    names.peek().is_some() && names.all(|name| one.get(name) == other.get(name))
}

fn to_toml(name: &str, value: &Value) -> toml_edit::Value {
    match value {
        Value::Null if name == QUOTA => f64::INFINITY.into(),
        Value::Null => "".into(),
        Value::Bool(value) => (*value).into(),
        Value::Number(number) => match number.as_i64() {
            Some(whole) => whole.into(),
            None => number.as_f64().unwrap_or(f64::INFINITY).into(),
        },
        Value::String(text) => text.as_str().into(),
        Value::Array(list) => {
            let list = list.iter().map(|element| to_toml("", element));
            toml_edit::Value::Array(list.collect())
        }
        Value::Object(object) => {
            let fields = object.iter().map(|(name, value)| (name, to_toml(name, value)));
            toml_edit::Value::InlineTable(fields.collect::<InlineTable>())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const GATEWAY: &str = "\
# Tenants of the farm
[gateway]
listen_port = 8080

[[tenants]]
token = \"key-1\" # of Ann
name = \"ann\"
port = 1337

[[tenants]]
token = \"key-2\"
name = \"bob\"
enabled = true
quota_mb = 5
";

    fn rewritten(change: impl FnOnce(&mut Value)) -> Option<String> {
        let old = parse(GATEWAY.as_bytes()).unwrap();
        let mut new = old.clone();
        change(&mut new);
        let text = rewrite(GATEWAY.as_bytes(), &old, &new)?;
        assert_eq!(parse(&text).unwrap(), new);
        Some(String::from_utf8(text).unwrap())
    }

    #[test]
    fn the_first_character_decides_the_syntax() {
        for text in ["# x\n", "\n[gateway]", "[[tenants]]", "reload_on_change = true"] {
            assert!(is_toml(text), "{text}");
        }
        for text in ["", " {\"tenants\": []}", "[]", "[\n {}]", "7"] {
            assert!(!is_toml(text), "{text}");
        }
        let error = parse(b"[[tenants]]\ntoken = \"SECRET\nname = 1").unwrap_err().to_string();
        assert!(error.contains("not TOML; see line 2") && !error.contains("SECRET"), "{error}");
    }

    #[test]
    fn a_toml_file_keeps_its_comments() {
        assert_eq!(rewritten(|_| {}), None);
        let text = rewritten(|file| {
            file["tenants"][0]["token"] = "blake3:00".into();
            file["tenants"][1]["enabled"] = false.into();
            file["tenants"][1]["quota_mb"] = Value::Null;
            let added = json!({"token": null, "data_dir": "shard-1/cid", "quota_mb": 1.5});
            file["tenants"].as_array_mut().unwrap().push(added);
        });
        let expected = GATEWAY
            .replace("\"key-1\"", "\"blake3:00\"")
            .replace("enabled = true", "enabled = false")
            .replace("quota_mb = 5", "quota_mb = inf");
        let added = "\n[[tenants]]\ntoken = \"\"\ndata_dir = \"shard-1/cid\"\nquota_mb = 1.5\n";
        assert_eq!(text.unwrap(), expected + added);
    }

    #[test]
    fn entries_are_removed_from_a_toml_file() {
        let text = rewritten(|file| drop(file["tenants"].as_array_mut().unwrap().remove(0)));
        let text = text.unwrap();
        assert!(text.contains("# Tenants of the farm") && text.contains("bob"), "{text}");
        assert!(!text.contains("ann") && text.matches("[[tenants]]").count() == 1, "{text}");
    }

    #[test]
    fn tenants_are_added_to_an_empty_toml_file() {
        let text = b"reload_on_change = true\ntenants = []\n";
        let old = parse(text).unwrap();
        let mut new = old.clone();
        new["tenants"] = json!([{"id": "ann", "api_key_hash": "blake3:00"}]);
        let text = rewrite(text, &old, &new).unwrap();
        assert_eq!(parse(&text).unwrap(), new);
    }
}
