//! The addresses to which OAuth may send a browser with a code: a [`WebUrl`], or a URI with the
//! private-use scheme of an application (RFC 8252, section 7.1).
//!
//! The RFC recommends reversed domain names as schemes, but editors use `cursor` and `vscode`. So
//! any scheme is accepted, except those that a browser handles itself or that lead to a server.

use crate::web_url::{self, WebUrl};

/// Schemes that belong to no application.
const PUBLIC_SCHEMES: &[&str] = &[
    "about",
    "blob",
    "chrome",
    "data",
    "file",
    "filesystem",
    "ftp",
    "ftps",
    "http",
    "https",
    "intent",
    "jar",
    "javascript",
    "mailto",
    "sftp",
    "smb",
    "ssh",
    "telnet",
    "vbscript",
    "view-source",
    "ws",
    "wss",
];
/// Beginning of the schemes that any web site may ask a browser for.
const WEB_HANDLER_PREFIX: &str = "web+";

/// A redirect URI without user, password and fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedirectUri {
    pub receiver: Receiver,
    /// What a person must check, in lower case: a host and port, or a scheme and what follows it
    /// up to the path.
    pub name: String,
}

/// The receiver of the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    Site,
    /// A program that listens on the person's computer.
    Loopback,
    /// The application that has claimed the scheme on the person's device.
    Application,
}

impl RedirectUri {
    pub fn parse(text: &str) -> Option<Self> {
        let (receiver, name) = match WebUrl::parse(text) {
            Some(url) if url.is_loopback => (Receiver::Loopback, url.authority),
            Some(url) => (Receiver::Site, url.authority),
            None => (Receiver::Application, application(text)?),
        };
        Some(Self { receiver, name: name.to_ascii_lowercase() })
    }
}

/// The beginning of a URI with a private-use scheme, without the path. A slash must follow the
/// scheme, which excludes URIs that wrap another one, such as `microsoft-edge:https://…`.
fn application(text: &str) -> Option<&str> {
    let (scheme, rest) = text.split_once(':')?;
    let lower = scheme.to_ascii_lowercase();
    let is_private = lower.starts_with(|first: char| first.is_ascii_lowercase())
        && lower.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
        && !PUBLIC_SCHEMES.contains(&lower.as_str())
        && !lower.starts_with(WEB_HANDLER_PREFIX);
    let path = match rest.strip_prefix("//") {
        Some(authority) => authority.trim_start_matches(|next| !matches!(next, '/' | '?')),
        None => rest,
    };
    let name = &text[..text.len() - path.len()];
    let is_valid = web_url::is_plain(text) && rest.starts_with('/') && !name.contains('@');
    (is_private && is_valid).then_some(name)
}
