//! The consent page and the error page. They have no scripts, and all of their values are escaped.

use std::fmt::{self, Display, Write as _};
use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::StatusCode;
use http::header::{
    CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use ranch_config::redirect_uri::{Receiver, RedirectUri};

use super::error::OauthError;
use super::sha256;
use crate::http::response::{self, Response};

const STYLE: &str = include_str!("page.css");

/// The policy has no `form-action`, because browsers apply it to all redirects that follow a form,
/// including those of the client.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let style = BASE64_STANDARD.encode(sha256(STYLE));
    format!(
        "default-src 'none'; style-src 'sha256-{style}'; base-uri 'none'; frame-ancestors 'none'"
    )
});

/// A client that asks for access.
pub struct Applicant {
    pub name: String,
    pub voucher: Voucher,
    pub redirect: RedirectUri,
    pub asks_to_write: bool,
}

/// The source of the name and the redirect URIs of a client.
pub enum Voucher {
    Operator,
    /// The origin of the client's metadata document.
    Host(String),
    Nobody,
}

/// What a person has entered besides the key, which no page repeats.
#[derive(Default)]
pub struct Answer<'a> {
    pub phext: &'a str,
    pub folder: &'a str,
    pub may_write: bool,
}

/// Displays a text as the content of an element or of a quoted attribute.
struct Escaped<'a>(&'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match character {
            '&' | '<' | '>' | '"' | '\'' => write!(f, "&#{};", u32::from(character)),
            _ => f.write_char(character),
        })
    }
}

/// The form, with the reason why its last answer was refused.
pub fn consent(
    issuer: &str,
    applicant: &Applicant,
    cancel_uri: &str,
    answer: &Answer<'_>,
    error: Option<&OauthError>,
) -> Response {
    let voucher = match &applicant.voucher {
        Voucher::Operator => "The operator of this cluster has registered it.".to_owned(),
        Voucher::Host(origin) => format!("Its name is published at {origin}."),
        Voucher::Nobody => "It has chosen this name itself. Anybody can use any name.".to_owned(),
    };
    let advice = match applicant.redirect.receiver {
        Receiver::Site => {
            "Continue only if you trust this site and have just started this connection there."
        }
        Receiver::Loopback => {
            "This is a program on your computer, and any program there can pose as another. \
             Continue only if you have just started this connection."
        }
        Receiver::Application => {
            "This is not a web site. The access goes to whichever application opens such links \
             on your device. Continue only if you have just started this connection in it."
        }
    };
    let flag = |name, is_set| if is_set { name } else { "" };
    let content = format!(
        include_str!("consent.html"),
        issuer = Escaped(issuer),
        name = Escaped(if applicant.name.is_empty() { "(no name)" } else { &applicant.name }),
        voucher = Escaped(&voucher),
        host = Escaped(&applicant.redirect.name),
        advice = advice,
        alert = error.map_or_default(alert),
        phext = Escaped(answer.phext),
        folder = Escaped(answer.folder),
        read = flag(" checked", !answer.may_write),
        write = flag(" checked", answer.may_write),
        disabled = flag(" disabled", !applicant.asks_to_write),
        cancel_uri = Escaped(cancel_uri),
    );
    page(
        error.map_or(StatusCode::OK, OauthError::status),
        "Allow access to your scrolls?",
        &content,
    )
}

/// An error, with a link that reports it to the client if the redirect URI is valid.
pub fn error(error: &OauthError, back: Option<(&Applicant, &str)>) -> Response {
    let mut content = alert(error);
    content.push_str("<p>Nothing was granted.</p>");
    if let Some((applicant, uri)) = back {
        let (uri, host) = (Escaped(uri), Escaped(&applicant.redirect.name));
        let _ = write!(content, r#"<p><a href="{uri}">Return to {host}</a></p>"#);
    }
    page(error.status(), "This application cannot connect", &content)
}

fn alert(error: &OauthError) -> String {
    let mut sentence = format!("{error}.");
    if let Some(first) = sentence.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    format!(r#"<p role="alert">{}</p>"#, Escaped(&sentence))
}

fn page(status: StatusCode, title: &str, content: &str) -> Response {
    let html = format!(include_str!("page.html"), title = title, style = STYLE, content = content);
    let content_type = HeaderValue::from_static("text/html; charset=utf-8");
    let mut response = response::of(content_type, Bytes::from(html));
    *response.status_mut() = status;
    protect(response)
}

/// Forbids frames around a response, and keeps its URL from other sites.
pub fn protect(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY.as_str()));
    headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // With `no-referrer`, browsers would not name the origin of the form.
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response
}
