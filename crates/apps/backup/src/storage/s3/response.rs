//! Responses of S3: which of them are worth a retry, and what the user can do about the others.

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use indicatif::HumanBytes;

/// Maximum characters of a server's text in an error message.
const MESSAGE_CHARS_MAX: usize = 300;
/// Maximum pause that an error of S3 can request. `MinIO` always asks for one or two minutes, even
/// while it starts, and so does Cloudflare. That would exceed the default patience, and so prevent
/// any retry.
const PAUSE_MAX: Duration = Duration::from_secs(3);

pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// Size of the request's body.
    pub sent_bytes: u64,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The text of an element of an XML document.
    pub fn element(&self, name: &str) -> Option<&str> {
        let (_, rest) = str::from_utf8(&self.body).ok()?.split_once(&format!("<{name}>"))?;
        rest.split('<').next().map(str::trim)
    }

    /// The code of an error, such as `NoSuchKey`.
    pub fn code(&self) -> Option<&str> {
        self.element("Code")
    }

    /// The region of the bucket, if the server names it.
    pub fn region(&self) -> Option<&str> {
        self.header("x-amz-bucket-region").or_else(|| self.element("Region"))
    }

    /// Where a redirect leads, without its query, which may repeat the signature.
    pub fn redirect_target(&self) -> Option<&str> {
        let location = self.header("location").filter(|_| self.status.is_redirection())?;
        location.split(['?', '#']).next()
    }

    /// Whether this is a successful response with HTML, which must not count as a stored object.
    /// Some servers label listings and empty responses as HTML, so the body decides, too.
    pub fn is_web_page(&self) -> bool {
        let media_type = self.header("content-type").unwrap_or_default().to_ascii_lowercase();
        self.status.is_success()
            && media_type.starts_with("text/html")
            && ranch_platform::text_file::decode_lossy(&self.body).trim_ascii().starts_with('<')
            && self.element("IsTruncated").or_else(|| self.element("AccessKeyId")).is_none()
    }

    /// Whether the server rejects temporary credentials that may have been valid before. `MinIO`
    /// forgets expired ones.
    pub fn has_expired_credentials(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 403)
            && matches!(
                self.code(),
                Some(
                    "ExpiredToken"
                        | "TokenRefreshRequired"
                        | "InvalidTokenId"
                        | "InvalidAccessKeyId"
                )
            )
    }

    /// Whether the object does not exist. Other responses with 404, such as those of a proxy, must
    /// not make a chunk count as lost.
    pub fn is_missing_key(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && self.code() == Some("NoSuchKey")
    }

    /// Whether the server asks for fewer requests, which says nothing about the object.
    pub fn is_throttling(&self) -> bool {
        self.status == StatusCode::TOO_MANY_REQUESTS || self.code() == Some("SlowDown")
    }

    pub fn is_transient(&self) -> bool {
        match self.status.as_u16() {
            // Cloudflare, which also serves R2, reports its origin's outages with 520 and above.
            // 526 is an invalid certificate.
            408 | 429 | 500 | 502..=504 | 520..=525 | 527..=599 => true,
            // The body was damaged in transit. Garage reports this as `InvalidDigest`.
            400 if matches!(self.code(), Some("BadDigest" | "InvalidDigest")) => true,
            400 => matches!(self.code(), Some("RequestTimeout" | "IncompleteBody")),
            409 => matches!(self.code(), Some("ConditionalRequestConflict" | "OperationAborted")),
            _ => false,
        }
    }

    pub fn retry_after(&self) -> Duration {
        let pause = ranch_http_client::retry_after(&self.headers).unwrap_or_default();
        let is_cloudflare = self.status.as_u16() >= 520 || self.header("cf-ray").is_some();
        let is_fixed = self.code().is_some() || is_cloudflare && self.status.is_server_error();
        if is_fixed { pause.min(PAUSE_MAX) } else { pause }
    }

    /// The status of an error, with the server's code and message.
    pub fn summary(&self) -> String {
        let code = self.code().or(self.status.canonical_reason()).unwrap_or_default();
        let plain = str::from_utf8(&self.body).ok().map(str::trim);
        let plain = plain.filter(|text| !text.is_empty() && !text.contains('<'));
        let message = self.element("Message").or(plain).map(|message| format!(" ({message})"));
        let text = format!("{} {code}{}", self.status.as_u16(), message.unwrap_or_default());
        text.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect()
    }

    /// Describes the failure of an `action` such as "read", with its remedy. `credentials` says
    /// what to check if they are rejected.
    pub fn describe(&self, action: &str, credentials: &str) -> String {
        let (code, text) = (self.code().unwrap_or_default(), self.summary());
        let is_malformed = code.starts_with("Authorization");
        match (self.status.as_u16(), self.region()) {
            _ if code == "NoSuchBucket" => format!("{text}; create the bucket first"),
            _ if code == "NoSuchKey" && action == "list" => format!(
                "{text}; AWS_ENDPOINT_URL must not include the bucket, in its path or its host name"
            ),
            _ if code == "InvalidObjectState" => format!(
                "{text}; the object is archived: restore it with `aws s3api restore-object`, and \
                 exclude the repository from rules that archive objects"
            ),
            (507, _) => format!("{text}; free space on the server"),
            _ if code.contains("Quota") => format!("{text}; raise the quota of the bucket"),
            (status, _) if status == 413 || code == "EntityTooLarge" => format!(
                "{text}; the object is too large at {}: let the server, or the proxy in front of \
                 it, accept larger bodies",
                HumanBytes(self.sent_bytes)
            ),
            (403, _) if code == "AccessDenied" && action == "remove" => format!(
                "{text}; pruning needs the permission s3:DeleteObject: omit the --keep options \
                 here, and run `ranch backup` with --prune where that is permitted"
            ),
            (_, Some(region)) if is_malformed || self.status.is_redirection() => {
                format!("{text}; set AWS_REGION={region}")
            }
            _ if is_malformed || code == "PermanentRedirect" => format!("{text}; check AWS_REGION"),
            (404, _) if code.is_empty() => {
                format!("{text}; this is not a response of S3: check AWS_ENDPOINT_URL")
            }
            (401 | 403, _) => format!("{text}; check {credentials} and this machine's clock"),
            _ if self.is_transient() && self.retry_after() > PAUSE_MAX => format!(
                "{text}; the server asks for a pause of {} s: try again later, or raise \
                 --patience-s",
                self.retry_after().as_secs()
            ),
            _ => text,
        }
    }
}
