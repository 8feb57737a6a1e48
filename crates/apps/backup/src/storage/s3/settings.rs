//! The URL of a bucket, and the `AWS_…` variables that say how to reach it.
//!
//! Credentials come only from a source that a variable names. Unlike Amazon's libraries, Ranch
//! never tries the metadata service of a virtual machine.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;

use http::Uri;
use ranch_http_client::{Proxy, Trust, is_loopback_url};
use rusty_s3::{Bucket, Credentials, UrlStyle};

use super::access::S3Access;
use super::role::{Issuer, Token};
use super::server::Endpoint;
use crate::error::BackupError;

const DEFAULT_REGION: &str = "us-east-1";
/// The name of a role's session in the audit log of the issuer, unless a variable sets it.
const DEFAULT_SESSION: &str = "ranch-backup";
/// The address at which ECS serves `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI`.
const ECS_HOST: &str = "169.254.170.2";
/// The hosts besides loopback that may issue credentials without TLS: the agents of ECS and EKS.
const AGENT_HOSTS: [&str; 3] = [ECS_HOST, "169.254.170.23", "[fd00:ec2::23]"];

/// `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Location {
    bucket: String,
    /// Empty, or with a slash at its end.
    pub(super) prefix: String,
    /// Replaces the `AWS_…` variables.
    pub(super) access: Option<Box<S3Access>>,
}

impl S3Location {
    /// Parses what follows `s3://`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if !bucket.starts_with(char::is_alphanumeric) || !bucket.bytes().all(is_allowed) {
            return Err("expected s3://BUCKET/PREFIX, with letters, digits, . and - in BUCKET");
        }
        let mut location = Self { bucket: bucket.to_owned(), prefix: String::new(), access: None };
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
    pub endpoint: Endpoint,
    pub identity: Identity,
    pub trust: Trust,
}

/// Where the credentials come from.
pub enum Identity {
    Keys(Credentials),
    Role { endpoint: Endpoint, path: String, issuer: Issuer },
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
        let amazon_sts = format!("https://sts.{region}.{domain}");
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.{domain}"));
        let bucket = endpoint.parse().ok();
        let bucket =
            bucket.and_then(|url| Bucket::new(url, style, location.bucket.clone(), region).ok());
        let bucket = bucket.ok_or_else(|| {
            invalid(format!("the endpoint {endpoint:?} is not of the form https://HOST[:PORT]"))
        })?;
        let (endpoint, _) =
            locate(bucket.base_url().as_str(), "AWS_ENDPOINT_URL", &variable).map_err(invalid)?;
        Ok(Self {
            bucket,
            endpoint,
            identity: identity(amazon_sts, &variable).map_err(invalid)?,
            trust: variable("AWS_CA_BUNDLE").map_or(Trust::System, |file| Trust::Ca(file.into())),
        })
    }
}

/// Returns the value of a variable that is set and not empty.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Splits the URL in the variable `name` into its server and its path.
fn locate(
    url: &str,
    name: &'static str,
    variable: Variables<'_>,
) -> Result<(Endpoint, String), String> {
    let malformed = || format!("{name} is not of the form https://HOST[:PORT]");
    let uri: Uri = url.parse().map_err(|_| malformed())?;
    let (Some(scheme @ ("http" | "https")), Some(host)) = (uri.scheme_str(), uri.host()) else {
        return Err(malformed());
    };
    let mut proxy = None;
    if scheme == "https" {
        let found = Proxy::for_server(host, uri.port_u16().unwrap_or(443), variable);
        proxy = found.map_err(|error| error.to_string())?;
    }
    let port = uri.port_u16().map_or_default(|port| format!(":{port}"));
    let query = uri.query().map_or_default(|query| format!("?{query}"));
    let endpoint = Endpoint { origin: format!("{scheme}://{host}{port}"), proxy, variable: name };
    Ok((endpoint, format!("{}{query}", uri.path())))
}

/// The first source of credentials whose variables are set.
fn identity(amazon_sts: String, variable: Variables<'_>) -> Result<Identity, String> {
    if let Some(credentials) = complete(|name| variable(&name.to_uppercase())) {
        return Ok(Identity::Keys(credentials));
    }
    if let Some(name) = variable("AWS_PROFILE") {
        return profile(&name, variable).map(Identity::Keys);
    }
    // After a typo in one of the two names, a role must not be used instead of the key.
    if variable("AWS_ACCESS_KEY_ID").or_else(|| variable("AWS_SECRET_ACCESS_KEY")).is_some() {
        return Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE".to_owned());
    }
    if let Some(token_file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
        return web_identity(token_file.into(), amazon_sts, variable);
    }
    let (name, url) = match variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        Some(path) if path.starts_with('/') => {
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Some(format!("http://{ECS_HOST}{path}")))
        }
        Some(_) => {
            return Err("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI must begin with /".to_owned());
        }
        None => {
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
        }
    };
    let url = url.ok_or(
        "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for the role of a pod, \
         set AWS_WEB_IDENTITY_TOKEN_FILE or AWS_CONTAINER_CREDENTIALS_FULL_URI",
    )?;
    container(&url, name, variable)
}

fn web_identity(
    token_file: PathBuf,
    amazon_sts: String,
    variable: Variables<'_>,
) -> Result<Identity, String> {
    let role = variable("AWS_ROLE_ARN").ok_or("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
    let session = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| DEFAULT_SESSION.to_owned());
    let names = ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"];
    let configured = names.into_iter().find_map(|name| Some((name, variable(name)?)));
    let (name, url) = configured.unwrap_or((names[0], amazon_sts));
    let (endpoint, path) = locate(&url, name, variable)?;
    Ok(Identity::Role { endpoint, path, issuer: Issuer::WebIdentity { role, session, token_file } })
}

/// The container endpoint at `url`, which the variable `name` sets.
fn container(url: &str, name: &'static str, variable: Variables<'_>) -> Result<Identity, String> {
    let (endpoint, path) = locate(url, name, variable)?;
    let uri = endpoint.origin.parse::<Uri>().unwrap_or_default();
    let is_agent = AGENT_HOSTS.contains(&uri.host().unwrap_or_default());
    let is_local = is_agent || is_loopback_url(&endpoint.origin);
    if !is_local && uri.scheme_str() != Some("https") {
        return Err(format!(
            "{name} would send credentials unencrypted: use https://, a loopback address, or the \
             address of the agent of EKS or ECS"
        ));
    }
    let file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(|it| Token::File(it.into()));
    let token = file.or_else(|| variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Token::Text));
    let endpoint = Endpoint { proxy: endpoint.proxy.filter(|_| !is_local), ..endpoint };
    Ok(Identity::Role { endpoint, path, issuer: Issuer::Container { token } })
}

fn profile(profile: &str, variable: Variables<'_>) -> Result<Credentials, String> {
    let file = variable("AWS_SHARED_CREDENTIALS_FILE").map_or_else(
        || std::env::home_dir().unwrap_or_default().join(".aws").join("credentials"),
        PathBuf::from,
    );
    let text = ranch_platform::text_file::read(&file)
        .map_err(|error| format!("cannot read {} for AWS_PROFILE: {error}", file.display()))?;
    let values = section(&text, profile);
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
    let lines = text.lines().map(str::trim);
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

    /// The URL of the issuer that these variables select. No request is sent.
    fn issuer(variables: &[(&str, &str)]) -> Result<String, String> {
        Ok(match settings("barn", variables)?.identity {
            Identity::Keys(_) => "none".to_owned(),
            Identity::Role { endpoint, path, .. } => endpoint.origin + &path,
        })
    }

    #[test]
    fn only_variables_select_an_issuer_and_keys_come_first() {
        let web = [("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), ("AWS_ROLE_ARN", "arn")];
        let container = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/a?b");
        let with = |more: &[(&str, &str)]| issuer(&[&web[..], &[container], more].concat());
        assert!(issuer(&[]).unwrap_err().contains("AWS_WEB_IDENTITY_TOKEN_FILE"));
        assert!(issuer(&web[..1]).unwrap_err().contains("AWS_ROLE_ARN"));
        assert_eq!(issuer(&[container]).unwrap(), container.1);
        assert_eq!(with(&KEYS).unwrap(), "none");
        assert!(with(&KEYS[..1]).unwrap_err().ends_with("or AWS_PROFILE"));
        let region = ("AWS_REGION", "eu-west-1");
        assert_eq!(with(&[region]).unwrap(), "https://sts.eu-west-1.amazonaws.com/");
        let endpoints =
            [("AWS_ENDPOINT_URL", "http://[::1]:1"), ("AWS_ENDPOINT_URL_STS", "http://[::1]:2")];
        assert_eq!(with(&endpoints[..1]).unwrap(), "http://[::1]:1/");
        assert_eq!(with(&endpoints).unwrap(), "http://[::1]:2/");
    }

    #[test]
    fn credentials_of_a_container_cross_no_network_unencrypted() {
        let full = |url: &str| issuer(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", url)]);
        let agents = AGENT_HOSTS.map(|host| format!("http://{host}/v1"));
        for url in agents.iter().map(String::as_str).chain(["https://a.test/", "http://[::1]:1/"]) {
            assert_eq!(full(url).unwrap(), url);
        }
        for url in ["http://a.test/", "http://localhost@a.test/", "http://127.0.0.1.a.test/"] {
            assert!(full(url).unwrap_err().contains("unencrypted"), "{url}");
        }
        assert!(full("localhost:1").unwrap_err().contains("not of the form"));
        let relative = |path| issuer(&[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", path)]);
        assert_eq!(relative("/v2/a").unwrap(), format!("http://{ECS_HOST}/v2/a"));
        assert!(relative("@a.test/").unwrap_err().contains("must begin with /"));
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
            let Identity::Keys(credentials) = settings("barn", variables)?.identity else {
                panic!("a role was chosen");
            };
            Ok::<_, String>(format!("{} {:?}", credentials.key(), credentials.token()))
        };
        assert!(key(&[file, KEYS[0]]).unwrap_err().contains("AWS_SECRET_ACCESS_KEY"));
        assert_eq!(key(&[file, ("AWS_PROFILE", "default")]).unwrap(), "a None");
        assert_eq!(key(&[file, ("AWS_PROFILE", "ranch")]).unwrap(), "c Some(\"e==\")");
        assert_eq!(key(&[file, ("AWS_PROFILE", "ranch"), KEYS[0], KEYS[1]]).unwrap(), "id None");
        assert!(key(&[file, ("AWS_PROFILE", "other")]).unwrap_err().contains("[other]"));
    }
}
