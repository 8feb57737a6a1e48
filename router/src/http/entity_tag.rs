//! The lists of entity tags in `If-Match` and `If-None-Match` (RFC 9110, section 8.8.3).
//!
//! A proxy that compresses a response changes its tag, although the tag still identifies the same
//! content. nginx and Varnish make it weak, and Caddy and Apache append the coding. The parser
//! undoes both changes.

use http::header::{HeaderMap, HeaderName};

/// The suffixes that compressing proxies append.
const CODINGS: [&str; 4] = ["-gzip", "-zstd", "-br", "-deflate"];

/// One member of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntityTag<'a> {
    /// `*`
    Any,
    /// The text between the quotes.
    Quoted(&'a str),
    /// A member without quotes, which the RFC does not allow.
    Bare(&'a str),
}

impl<'a> EntityTag<'a> {
    /// The members of a header. Several lines form one list, and empty members do not count.
    pub fn list(headers: &'a HeaderMap, name: HeaderName) -> impl Iterator<Item = Self> {
        let members = headers.get_all(name).into_iter().flat_map(|line| {
            let mut is_quoted = false;
            // A line that is not ASCII counts as one malformed member.
            line.to_str().unwrap_or("?").split(move |character: char| {
                is_quoted ^= character == '"';
                character == ',' && !is_quoted
            })
        });
        members.map(str::trim).filter(|member| !member.is_empty()).map(Self::parse)
    }

    fn parse(member: &'a str) -> Self {
        if member == "*" {
            return Self::Any;
        }
        let tag = without_coding(member.strip_prefix("W/").unwrap_or(member));
        match tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(opaque) => Self::Quoted(without_coding(opaque)),
            None => Self::Bare(tag),
        }
    }

    /// Whether this member selects the content whose tag has this text between its quotes.
    pub fn matches(self, opaque: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Quoted(own) | Self::Bare(own) => own == opaque,
        }
    }
}

fn without_coding(tag: &str) -> &str {
    CODINGS.into_iter().find_map(|coding| tag.strip_suffix(coding)).unwrap_or(tag)
}
