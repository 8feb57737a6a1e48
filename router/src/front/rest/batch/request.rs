//! Strict parser for the JSON of a batch. Errors name the operation and the field. Operations
//! beyond the maximum are not kept in memory.

use std::cell::Cell;
use std::fmt;

use ranch_proto::schema::op::Kind;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use utoipa::ToSchema;

use crate::forwarding::ApiError;

#[derive(Debug, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Request {
    #[schema(max_items = 10000)]
    pub ops: Vec<RequestedOp>,
    /// Whether either all operations are executed or none.
    #[schema(required = false, default = true)]
    pub atomic: bool,
    /// Whether reads return files, in `base64`. Otherwise reading a file is an error.
    #[schema(required = false, default = false)]
    pub files: bool,
}

/// An operation as the client sent it.
#[derive(Debug, Default, PartialEq, Eq, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RequestedOp {
    #[schema(rename = "op", schema_with = kind_names)]
    pub kind: Kind,
    /// The phext.
    #[schema(nullable = false)]
    pub p: Option<String>,
    /// The coordinate.
    #[schema(required, nullable = false, examples("1.1.1/1.1.1/1.1.1"))]
    pub c: Option<String>,
    #[schema(nullable = false)]
    pub text: Option<String>,
    /// The bytes of a write, instead of `text`. They become a file unless they are a valid text.
    #[schema(nullable = false)]
    pub base64: Option<String>,
    /// With `base64`: store a file of this type, whatever the bytes.
    #[schema(nullable = false)]
    pub media_type: Option<String>,
    /// The revision that the scroll must have.
    #[schema(nullable = false)]
    pub if_rev: Option<u64>,
    /// Seconds until the scroll expires; 0 for never.
    #[schema(nullable = false)]
    pub ttl_s: Option<u64>,
    /// Keep the expiry of the scroll that is replaced.
    #[schema(required = false, default = false)]
    pub keep_ttl: bool,
    /// For an append: add a line break first, unless the scroll is empty or ends with one.
    #[schema(required = false, default = false)]
    pub new_line: bool,
    /// For a write: the time of modification, in milliseconds since the Unix epoch.
    #[schema(nullable = false)]
    pub mtime_ms: Option<i64>,
    /// For a write: whether the file is executable; unchanged if absent.
    #[schema(nullable = false)]
    pub executable: Option<bool>,
}

impl Request {
    /// Parses a body.
    ///
    /// # Errors
    /// [`ApiError::BadJson`], with the operation if the error is in one; [`ApiError::TooManyOps`].
    pub fn parse(body: &[u8], ops_max: usize) -> Result<Self, ApiError> {
        let progress = Progress { ops_max, at: Cell::new(None) };
        let mut json = serde_json::Deserializer::from_slice(body);
        let parsed = BatchVisitor(&progress).deserialize(&mut json);
        let request = parsed.and_then(|request| json.end().map(|()| request)).map_err(|error| {
            let broken = ApiError::BadJson { detail: error.to_string() };
            match progress.at.get() {
                Some(at) => broken.of_op(at),
                None => broken,
            }
        })?;
        if request.ops.len() > ops_max {
            return Err(ApiError::TooManyOps { limit: ops_max });
        }
        Ok(request)
    }
}

/// The progress of the parser.
struct Progress {
    ops_max: usize,
    /// Index of the operation that is being parsed.
    at: Cell<Option<usize>>,
}

/// Parses the object that is the whole body.
struct BatchVisitor<'a>(&'a Progress);

impl<'de> DeserializeSeed<'de> for BatchVisitor<'_> {
    type Value = Request;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Request, D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for BatchVisitor<'_> {
    type Value = Request;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with ops, and atomic where it is false")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Request, A::Error> {
        let (mut ops, mut atomic, mut files) = (None, None, None);
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "ops" if ops.is_none() => ops = Some(map.next_value_seed(Ops(self.0))?),
                "atomic" if atomic.is_none() => atomic = Some(field(&mut map, "atomic")?),
                "files" if files.is_none() => files = Some(field(&mut map, "files")?),
                _ => return Err(unexpected(&name, "ops, atomic and files")),
            }
        }
        let ops = ops.ok_or_else(|| de::Error::missing_field("ops"))?;
        let files = files.flatten().unwrap_or(false);
        Ok(Request { ops, atomic: atomic.flatten().unwrap_or(true), files })
    }
}

/// Parses the array of operations.
struct Ops<'a>(&'a Progress);

impl<'de> DeserializeSeed<'de> for Ops<'_> {
    type Value = Vec<RequestedOp>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Vec<RequestedOp>, D::Error> {
        json.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Ops<'_> {
    type Value = Vec<RequestedOp>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ops, an array of objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<RequestedOp>, A::Error> {
        let mut ops = Vec::new();
        // Reading one operation beyond the limit is enough to detect that there are too many.
        while ops.len() <= self.0.ops_max {
            self.0.at.set(Some(ops.len()));
            match seq.next_element()? {
                Some(op) => ops.push(op),
                None => break,
            }
        }
        self.0.at.set(None);
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(ops)
    }
}

impl<'de> Deserialize<'de> for RequestedOp {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        json.deserialize_map(OneOp)
    }
}

/// Parses one operation.
struct OneOp;

impl<'de> Visitor<'de> for OneOp {
    type Value = RequestedOp;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with op, p, c, text, if_rev, ttl_s or keep_ttl")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RequestedOp, A::Error> {
        let known = "op, p, c, text, if_rev, ttl_s, keep_ttl, base64, media_type, mtime_ms, \
                     executable and new_line";
        let (mut op, mut given) = (RequestedOp::default(), Vec::<String>::new());
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                _ if given.contains(&name) => return Err(unexpected(&name, known)),
                "op" => op.kind = kind_of::<A::Error>(&field::<_, String>(&mut map, &name)?)?,
                "p" => op.p = field(&mut map, &name)?,
                "c" => op.c = field(&mut map, &name)?,
                "text" => op.text = field(&mut map, &name)?,
                "if_rev" => op.if_rev = field(&mut map, &name)?,
                "ttl_s" => op.ttl_s = field(&mut map, &name)?,
                "keep_ttl" => op.keep_ttl = flag(&mut map, &name)?,
                "base64" => op.base64 = field(&mut map, &name)?,
                "media_type" => op.media_type = field(&mut map, &name)?,
                "new_line" => op.new_line = flag(&mut map, &name)?,
                "mtime_ms" => op.mtime_ms = field(&mut map, &name)?,
                "executable" => op.executable = field(&mut map, &name)?,
                _ => return Err(unexpected(&name, known)),
            }
            given.push(name);
        }
        if !given.iter().any(|name| name == "op") {
            return Err(de::Error::missing_field("op"));
        }
        Ok(op)
    }
}

/// Parses the value of a field. Errors start with the field's name.
fn field<'de, A: MapAccess<'de>, T: Deserialize<'de>>(
    map: &mut A,
    name: &str,
) -> Result<T, A::Error> {
    map.next_value().map_err(|error| de::Error::custom(format_args!("{name}: {error}")))
}

/// Parses a boolean field, for which `null` means false.
fn flag<'de, A: MapAccess<'de>>(map: &mut A, name: &str) -> Result<bool, A::Error> {
    Ok(field::<_, Option<bool>>(map, name)?.unwrap_or(false))
}

fn unexpected<E: de::Error>(name: &str, known: &str) -> E {
    E::custom(format_args!("{name:?} is given twice or not known; there are {known}"))
}

/// The names that [`kind_of`] accepts.
fn kind_names() -> utoipa::openapi::Object {
    crate::describe::schema::one_of(&["read", "write", "append", "delete", "touch"])
}

fn kind_of<E: de::Error>(name: &str) -> Result<Kind, E> {
    Ok(match name {
        "read" => Kind::Read,
        "write" => Kind::Write,
        "append" => Kind::Append,
        "delete" => Kind::Delete,
        "touch" => Kind::Touch,
        _ => {
            let known = "read, write, append, delete or touch";
            return Err(E::custom(format_args!("op: {name:?} is not one of {known}")));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(body: &str) -> String {
        Request::parse(body.as_bytes(), 3).unwrap_err().to_string()
    }

    #[test]
    fn parses_a_batch() {
        let body = r#"{"ops":[{"op":"append","p":"n","c":"1.1","text":"ä\n","if_rev":0},
                       {"c":null,"op":"read"}],"atomic":false}"#;
        let request = Request::parse(body.as_bytes(), 2).unwrap();
        assert!(!request.atomic);
        let some = |text: &str| Some(text.to_owned());
        let first = RequestedOp {
            kind: Kind::Append,
            p: some("n"),
            c: some("1.1"),
            text: some("ä\n"),
            if_rev: Some(0),
            ..RequestedOp::default()
        };
        let second = RequestedOp { kind: Kind::Read, ..RequestedOp::default() };
        assert_eq!(request.ops, [first, second]);
        assert!(Request::parse(br#"{"ops":[]}"#, 0).unwrap().atomic);
    }

    #[test]
    fn errors_name_the_operation_and_the_field() {
        for (body, expected) in [
            (r#"{"ops":[{"op":"read"},{"op":"read","c":5}]}"#, "op 1: "),
            (r#"{"ops":[{"op":"read"},{"op":"read","c":5}]}"#, "c: invalid type: integer `5`"),
            (r#"{"ops":[{"op":"move"}]}"#, "op: \"move\" is not one of read, write"),
            (r#"{"ops":[{"op":"read","if_rev":-1}]}"#, "if_rev: invalid value: integer `-1`"),
            (r#"{"ops":[{"op":"read","colour":1}]}"#, "\"colour\" is given twice or not known"),
            (r#"{"ops":[{"op":"read","c":"1","c":"2"}]}"#, "\"c\" is given twice"),
            (r#"{"ops":[{"c":"1"}]}"#, "missing field `op`"),
            (r#"{"ops":[7]}"#, "expected an object with op, p, c, text, if_rev"),
            (r#"{"ops":[{"op":"read""#, "op 0: "),
            (r#"{"ops":{}}"#, "expected ops, an array"),
            (r#"{"ops":[],"atomic":1}"#, "atomic: invalid type"),
            (r#"{"ops":[],"atomic":true,"x":1}"#, "there are ops, atomic and files"),
            (r#"{"atomic":true}"#, "missing field `ops`"),
            ("[]", "expected an object with ops"),
            (r#"{"ops":[]} x"#, "trailing characters"),
            ("", "EOF while parsing"),
        ] {
            let refusal = refusal(body);
            assert!(refusal.contains(expected), "{body}: {refusal}");
        }
        let four = r#"{"ops":[{"op":"read"},{"op":"read"},{"op":"read"},{"op":"read"},9]}"#;
        assert!(refusal(four).contains("more than the 3 operations"), "{}", refusal(four));
    }
}
