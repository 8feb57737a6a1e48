//! Parameters of a request: form-urlencoded queries and percent-encoded paths. Invalid UTF-8 is an
//! error. A `%` without two hex digits stands for itself in a query, as in SQ, and is an error in a
//! path.

use std::borrow::Cow;

use crate::forwarding::ApiError;

/// The pairs of a query, decoded. Without escapes nothing is copied.
#[derive(Debug)]
pub struct Query<'a> {
    pairs: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Query<'a> {
    /// Decodes a whole query.
    pub fn parse(raw: Option<&'a str>) -> Result<Self, ApiError> {
        let raw = raw.unwrap_or_default();
        let pairs = raw.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name, true).ok_or(ApiError::BadEncoding { what: "the query" })?;
            let value = decode(value, true).ok_or(ApiError::BadEncoding { what: "the query" })?;
            Ok((name, value))
        });
        Ok(Self { pairs: pairs.collect::<Result<_, ApiError>>()? })
    }

    /// The names of all parameters given.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.pairs.iter().map(|pair| pair.0.as_ref())
    }

    /// The value of a parameter; the first one if it is repeated.
    pub fn get(&self, name: &str) -> Option<&str> {
        let pair = self.pairs.iter().find(|pair| pair.0 == name);
        pair.map(|pair| pair.1.as_ref())
    }

    /// A whole number.
    pub fn number(&self, name: &'static str) -> Result<Option<u64>, ApiError> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let number = text.parse().map_err(|_| ApiError::BadParameter {
            field: name,
            expected: "a whole number, 0 or more",
        })?;
        Ok(Some(number))
    }

    /// `true` or `false`; absent is false, given without a value is true.
    pub fn flag(&self, name: &'static str) -> Result<bool, ApiError> {
        match self.get(name) {
            None | Some("false" | "0") => Ok(false),
            Some("true" | "1" | "") => Ok(true),
            Some(_) => Err(ApiError::BadParameter { field: name, expected: "true or false" }),
        }
    }
}

/// Whether a raw query has a parameter.
pub fn is_given(query: Option<&str>, name: &str) -> bool {
    let mut names = query.unwrap_or_default().split('&').filter_map(|pair| pair.split('=').next());
    names.any(|given| given == name)
}

/// Decodes the argument in a path, where `+` stands for itself.
///
/// # Errors
/// [`ApiError::BadEncoding`] for a `%` without two hex digits, or for invalid UTF-8.
pub fn path_argument(raw: &str) -> Result<Cow<'_, str>, ApiError> {
    decode(raw, false).ok_or(ApiError::BadEncoding { what: "the path" })
}

fn decode(raw: &str, is_query: bool) -> Option<Cow<'_, str>> {
    let special = |byte: &u8| *byte == b'%' || (is_query && *byte == b'+');
    let Some(first) = raw.as_bytes().iter().position(special) else {
        return Some(Cow::Borrowed(raw));
    };
    let mut decoded = Vec::with_capacity(raw.len());
    decoded.extend_from_slice(&raw.as_bytes()[..first]);
    let mut rest = &raw.as_bytes()[first..];
    while let [byte, after @ ..] = rest {
        rest = after;
        decoded.push(match (byte, escape(after)) {
            (b'%', Some(escaped)) => {
                rest = &after[2..];
                escaped
            }
            (b'%', None) if !is_query => return None,
            (b'+', _) if is_query => b' ',
            (other, _) => *other,
        });
    }
    String::from_utf8(decoded).ok().map(Cow::Owned)
}

/// The byte that the first two characters encode, if they are hex digits.
fn escape(digits: &[u8]) -> Option<u8> {
    let [high, low, ..] = *digits else { return None };
    Some(hex(high)? << 4 | hex(low)?)
}

fn hex(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).map(|value| value as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_forms() {
        let query = Query::parse(Some("p=notes&c=1.1.1%2f1.1.1;1.1.1&s=a+b%2B%C3%A4&&flag&p=x"));
        let query = query.unwrap();
        assert_eq!(query.get("p"), Some("notes"));
        assert_eq!(query.get("c"), Some("1.1.1/1.1.1;1.1.1"));
        assert_eq!(query.get("s"), Some("a b+ä"));
        assert_eq!(query.get("flag"), Some(""));
        assert!(query.flag("flag").unwrap());
        assert_eq!(query.get("q"), None);
        assert!(Query::parse(None).unwrap().get("p").is_none());
    }

    #[test]
    fn a_bare_percent_sign_stands_for_itself_in_a_query() {
        for (raw, expected) in [
            ("s=50%+done", "50% done"),
            ("s=%", "%"),
            ("s=%4", "%4"),
            ("s=%zz%41", "%zzA"),
            ("s=%%41", "%A"),
        ] {
            assert_eq!(Query::parse(Some(raw)).unwrap().get("s"), Some(expected), "{raw}");
        }
        assert!(Query::parse(Some("s=%C3")).is_err());
        assert!(path_argument("a%2").is_err());
        assert!(path_argument("%C3").is_err());
    }

    #[test]
    fn plus_is_itself_in_a_path() {
        assert_eq!(path_argument("a+b%20c").unwrap(), "a+b c");
    }

    #[test]
    fn numbers_and_flags_are_checked() {
        let query = Query::parse(Some("limit=12&bad=-1&yes=true&no=false&odd=maybe")).unwrap();
        assert_eq!(query.number("limit").unwrap(), Some(12));
        assert!(query.number("bad").is_err());
        assert!(query.flag("yes").unwrap());
        assert!(!query.flag("no").unwrap());
        assert!(query.flag("odd").is_err());
    }
}
