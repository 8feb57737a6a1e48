//! Finds a member of a JSON object without parsing its values. A parser would reject the line
//! breaks that writers leave unescaped so that the word after a line break can be found.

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

/// Splits at the first `separator` or closing brace outside of strings, objects and arrays.
fn split_item(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let (mut depth, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    for (at, &byte) in text.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            _ if depth == 0 && (byte == separator || byte == b'}') => {
                return Some((text[..at].trim_ascii(), &text[at + 1..]));
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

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
