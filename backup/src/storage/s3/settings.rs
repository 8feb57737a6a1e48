//! The URL of a bucket, and the `AWS_…` variables that say how to reach it.
//!
//! Credentials come from the environment, or from a file if `AWS_PROFILE` asks for it. No metadata
//! service is contacted.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;

use ranch_http_client::{Proxy, Trust};
use rusty_s3::{Bucket, Credentials, UrlStyle};

use crate::error::BackupError;

const DEFAULT_REGION: &str = "us-east-1";

/// `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Location {
    bucket: String,
    /// Empty, or with a slash at its end.
    pub(super) prefix: String,
}

impl S3Location {
    /// Parses what follows `s3://`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if !bucket.starts_with(char::is_alphanumeric) || !bucket.bytes().all(is_allowed) {
            return Err("expected s3://BUCKET/PREFIX, with letters, digits, . and - in BUCKET");
        }
        let mut location = Self { bucket: bucket.to_owned(), prefix: String::new() };
        for name in prefix.split('/').filter(|name| !name.is_empty()) {
            if matches!(name, "." | "..") || name.contains(char::is_control) {
                return Err(
                    "the prefix must not contain . or .. as a folder, or control characters",
                );
            }
            location.prefix.extend([name, "/"]);
        }
        Ok(location)
    }
}

impl fmt::Display for S3Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.prefix)
    }
}

pub struct Settings {
    pub bucket: Bucket,
    pub credentials: Credentials,
    pub trust: Trust,
    pub proxy: Option<Proxy>,
}

impl Settings {
    /// Reads the settings from the environment, whose variables `lookup` returns.
    pub fn new(
        location: &S3Location,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, BackupError> {
        let invalid = |reason| BackupError::S3Settings { url: location.to_string(), reason };
        let variable = |name: &str| {
            lookup(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(invalid(format!("AWS_REGION is {region:?}, which is not a region")));
        }
        let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        // Amazon's certificates do not cover the host names of buckets with dots.
        let is_host_name = !location.bucket.contains(['.', '_']);
        let use_host = endpoint.is_none() && is_host_name;
        let style = if use_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.{domain}"));
        let bucket = endpoint.parse().ok();
        let bucket =
            bucket.and_then(|url| Bucket::new(url, style, location.bucket.clone(), region).ok());
        let bucket = bucket.ok_or_else(|| {
            invalid(format!("the endpoint {endpoint:?} is not of the form https://HOST[:PORT]"))
        })?;
        let url = bucket.base_url();
        let mut proxy = None;
        if let ("https", Some(host)) = (url.scheme(), url.host_str()) {
            let found = Proxy::for_server(host, url.port().unwrap_or(443), variable);
            proxy = found.map_err(|error| invalid(error.to_string()))?;
        }
        Ok(Self {
            bucket,
            proxy,
            credentials: credentials(variable).map_err(invalid)?,
            trust: variable("AWS_CA_BUNDLE").map_or(Trust::System, |file| Trust::Ca(file.into())),
        })
    }
}

fn credentials(variable: impl Fn(&str) -> Option<String>) -> Result<Credentials, String> {
    if let Some(credentials) = complete(|name| variable(&name.to_uppercase())) {
        return Ok(credentials);
    }
    let Some(profile) = variable("AWS_PROFILE") else {
        return Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE".to_owned());
    };
    let file = variable("AWS_SHARED_CREDENTIALS_FILE").map_or_else(
        || std::env::home_dir().unwrap_or_default().join(".aws").join("credentials"),
        PathBuf::from,
    );
    let text = std::fs::read_to_string(&file)
        .map_err(|error| format!("cannot read {} for AWS_PROFILE: {error}", file.display()))?;
    let values = section(&text, &profile);
    complete(|name| values.get(name).map(|value| (*value).to_owned())).ok_or_else(|| {
        format!(
            "{} has no section [{profile}] with aws_access_key_id and aws_secret_access_key",
            file.display()
        )
    })
}

/// Credentials from values with the names that a credentials file uses.
fn complete(value: impl Fn(&str) -> Option<String>) -> Option<Credentials> {
    let (key, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(match value("aws_session_token") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

/// The values of one section of an INI file.
fn section<'a>(text: &'a str, name: &str) -> HashMap<&'a str, &'a str> {
    let heading = format!("[{name}]");
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let lines = lines.skip_while(|line| *line != heading).skip(1);
    let pairs =
        lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.trim(), value.trim())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "s")];

    fn settings(url: &str, variables: &[(&str, &str)]) -> Result<Settings, String> {
        let lookup = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        };
        Settings::new(&S3Location::parse(url).unwrap(), lookup).map_err(|error| error.to_string())
    }

    #[test]
    fn urls_are_normalized_or_rejected() {
        let parsed = |text: &str| S3Location::parse(text).map(|location| location.to_string());
        assert_eq!(parsed("barn").unwrap(), "s3://barn/");
        assert_eq!(parsed("barn//a b/ä/").unwrap(), "s3://barn/a b/ä/");
        for bad in ["", "/x", "..", "user:secret@barn/x", "barn/../x", "barn/a\nb"] {
            assert!(parsed(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_address_follows_from_region_and_endpoint() {
        let address = |bucket: &str, more: &[(&str, &str)]| {
            let settings = settings(bucket, &[&KEYS[..], more].concat());
            settings.map(|settings| settings.bucket.base_url().to_string())
        };
        assert_eq!(address("barn", &[]).unwrap(), "https://barn.s3.us-east-1.amazonaws.com/");
        let region = [("AWS_REGION", ""), ("AWS_DEFAULT_REGION", "eu-west-1")];
        assert_eq!(address("a.b", &region).unwrap(), "https://s3.eu-west-1.amazonaws.com/a.b/");
        let endpoints =
            [("AWS_ENDPOINT_URL", "http://[::1]:1"), ("AWS_ENDPOINT_URL_S3", "http://[::1]:2/")];
        assert_eq!(address("barn", &endpoints[..1]).unwrap(), "http://[::1]:1/barn/");
        assert_eq!(address("barn", &endpoints).unwrap(), "http://[::1]:2/barn/");
        let error = address("barn", &[("AWS_ENDPOINT_URL", "localhost:9000")]).unwrap_err();
        assert!(error.contains("https://HOST"), "{error}");
        assert!(address("barn", &[("AWS_REGION", "a/b")]).unwrap_err().contains("AWS_REGION"));
    }

    #[test]
    fn a_credentials_file_is_read_only_for_a_named_profile() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let text = "\u{feff}[default]\r\naws_access_key_id = a\r\naws_secret_access_key = b\r\n\r\n\
                    [ranch]\r\n# comment\r\naws_access_key_id=c\r\naws_secret_access_key=d\r\n\
                    aws_session_token = e==\r\n";
        std::fs::write(&path, text).unwrap();
        let file = ("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap());
        let key = |variables: &[(&str, &str)]| {
            let credentials = settings("barn", variables)?.credentials;
            Ok::<_, String>(format!("{} {:?}", credentials.key(), credentials.token()))
        };
        assert!(key(&[file, KEYS[0]]).unwrap_err().contains("AWS_SECRET_ACCESS_KEY"));
        assert_eq!(key(&[file, ("AWS_PROFILE", "default")]).unwrap(), "a None");
        assert_eq!(key(&[file, ("AWS_PROFILE", "ranch")]).unwrap(), "c Some(\"e==\")");
        assert_eq!(key(&[file, ("AWS_PROFILE", "ranch"), KEYS[0], KEYS[1]]).unwrap(), "id None");
        assert!(key(&[file, ("AWS_PROFILE", "other")]).unwrap_err().contains("[other]"));
    }
}
