//! Finds the parts of a JSON text without parsing its values. A parser would reject the line breaks
//! that writers leave unescaped so that the word after a line break can be found.

use std::iter;

/// Maximum levels of a value that are normalized. Each level reads its text again.
const DEPTH_MAX: usize = 16;

/// The value of the member with this name; the whole text if the text is not an object with such a
/// member.
pub fn json_member<'a>(text: &'a [u8], name: &str) -> &'a [u8] {
    find(text, name).unwrap_or(text)
}

fn find<'a>(text: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let mut rest = text.trim_ascii_start().strip_prefix(b"{")?;
    loop {
        let (key, after_key) = split_item(rest, b':')?;
        let (value, after_value) = split_item(after_key, b',')?;
        if key.strip_prefix(b"\"")?.strip_suffix(b"\"")? == name.as_bytes() {
            return Some(value);
        }
        rest = after_value;
    }
}

/// The children of an object or array: the escaped name, which is empty in an array, and the value.
/// If the text was cut off, the last value is incomplete.
pub(crate) fn children(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_object = text.starts_with('{');
    let mut rest = text.strip_prefix(['{', '[']).unwrap_or_default();
    iter::from_fn(move || {
        let name = if is_object { string(take_item(&mut rest, b':'))? } else { "" };
        Some((name, take_item(&mut rest, b','))).filter(|(_, value)| !value.is_empty())
    })
}

/// The escaped content of a string; `None` for another value.
pub(crate) fn string(value: &str) -> Option<&str> {
    value.strip_prefix('"').map(|rest| rest.strip_suffix('"').unwrap_or(rest))
}

/// Decodes the content of a string, or a part of it.
pub(crate) fn unescape(text: &str) -> String {
    let (mut units, mut characters) = (Vec::with_capacity(text.len()), text.chars());
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next() {
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some('b') => '\u{8}',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = characters.by_ref().take(4).collect();
                    units.extend(u16::from_str_radix(&digits, 16).ok());
                    continue;
                }
                other => other.unwrap_or(character),
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

/// A short value on one line and with sorted members, as Python's `json.dumps` writes it.
pub(crate) fn normalized(value: &str) -> String {
    normalized_levels(value, DEPTH_MAX)
}

fn normalized_levels(value: &str, levels: usize) -> String {
    let normalized = |value: &str| normalized_levels(value, levels - 1);
    let mut children: Vec<_> = children(value).collect();
    let text = if levels > 0 && value.starts_with('{') {
        children.sort_by_key(|(name, _)| *name);
        let member = |(name, value): &(&str, &str)| format!("\"{name}\": {}", normalized(value));
        format!("{{{}}}", children.iter().map(member).collect::<Vec<_>>().join(", "))
    } else if levels > 0 && value.starts_with('[') {
        let elements: Vec<_> = children.iter().map(|(_, value)| normalized(value)).collect();
        format!("[{}]", elements.join(", "))
    } else {
        value.to_owned()
    };
    text.replace('\n', r"\n").replace('\t', r"\t")
}

/// Removes the next name or value from a text, together with the separator after it.
fn take_item<'a>(text: &mut &'a str, separator: u8) -> &'a str {
    let end = split_item(text.as_bytes(), separator).map(|(_, rest)| text.len() - rest.len() - 1);
    let (item, rest) = text.split_at(end.unwrap_or(text.len()));
    *text = rest.strip_prefix(char::from(separator)).unwrap_or_default();
    item.trim_ascii()
}

/// Splits at the first `separator` or closing bracket outside of strings, objects and arrays.
fn split_item(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let (mut depth, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    for (at, &byte) in text.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            _ if depth == 0 && (byte == separator || byte == b'}' || byte == b']') => {
                return Some((text[..at].trim_ascii(), &text[at + 1..]));
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_normalized_as_in_python() {
        let text = "{\n \"b\": [1,\n {}, []],\n \"a\": {\"x\": \"1,\n\\\"]\"}\n}";
        assert_eq!(normalized(text), r#"{"a": {"x": "1,\n\"]"}, "b": [1, {}, []]}"#);
        assert_eq!(unescape(r#"\"\\n\n\u00e9\ud83d\udc0e \ud83d"#), "\"\\n\né🐎 \u{fffd}");
    }

    #[test]
    fn only_members_of_the_outer_object_are_found() {
        for (text, value) in [
            (r#"{"value": {"a": [1, "},"]}, "b": 2}"#, r#"{"a": [1, "},"]}"#),
            ("\u{feff} {\"a\": {\"value\": 1},\r\n \"value\": \"x\\\"\ny\"}", "\"x\\\"\ny\""),
        ] {
            assert_eq!(json_member(text.as_bytes(), "value"), value.as_bytes());
        }
        for text in ["", "value", "{}", r#"{"a": {"value": 1}}"#, r#"{"value": "#, "{]"] {
            assert_eq!(json_member(text.as_bytes(), "value"), text.as_bytes());
        }
    }
}
