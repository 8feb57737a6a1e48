//! `ranch login` checks an address and a key, and stores them with the CA as a context.

pub mod invitation;
mod prompt;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use http::StatusCode;
use ranch_http_client::{ClientError, Http, Trust, is_loopback_url};
use ranch_net::tls::certificates;
use ranch_platform::text_file;
use ranch_proto::api_key::Secret;
use serde_json::json;

use super::access;
use super::address::Address;
use super::contexts::{self, Context, ContextError, Contexts};
use super::options::{DeadlineArgs, parse_secret};
use super::whoami::tenant_of_key;
use crate::error::{CliError, CommandError};
use crate::output;

/// The default time for retries. It is short, because a new address may have a typo.
const PATIENCE: Duration = Duration::from_secs(10);
/// Bytes of a certificate in one line of a PEM text.
const PEM_LINE_BYTES: usize = 48;

/// Arguments of `ranch login`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch login https://ranch.example.org
  ranch login https://home.example.org:1337 --ca ca.crt --name home
  ranch login https://ranch.example.org < will.key

The command asks for a tenant's key or an admin key, or reads it from standard input. The new
context becomes the current one. `ranch context list` shows all of them.")]
#[command(mut_arg("patience_s", |it| it.help("Seconds to retry during an outage [default: 10]")))]
pub struct LoginArgs {
    /// Router address. The default scheme is https://, or http:// on this machine.
    #[arg(env = "RANCH_URL")]
    address: String,
    /// Context name; replaces an existing context with that name [default: TENANT@HOST].
    #[arg(long, value_parser = contexts::parse_name)]
    name: Option<String>,
    /// File with CA certificates (PEM) to verify an https:// router, such as a ranch's ca.crt. The
    /// context gets a copy [default: the system CAs].
    #[arg(long, env = "RANCH_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    // Unlike the flag, the variable does not apply to every address, so clap must not read it.
    #[arg(long, value_parser = parse_secret)]
    #[arg(help = "Key to use instead of prompting for one [env: RANCH_KEY]")]
    key: Option<Secret>,
    #[command(flatten)]
    deadlines: DeadlineArgs,
}

#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error("{reason}: use the form https://ranch.example.org")]
    Address { reason: &'static str },
    #[error("{reason}, so nothing was stored")]
    Key { reason: String },
    #[error(
        "the ranch does not accept this key, so nothing was stored: check that the key is \
         complete, and has not expired or been revoked"
    )]
    Rejected,
    #[error(
        "cannot connect to {url} ({reason}), so nothing was stored: check the address, and that \
         the ranch is running"
    )]
    Unreachable { url: String, reason: String },
    #[error("the context {name} already has another kind of key: choose another name with --name")]
    NameTaken { name: String },
}

impl CommandError for LoginError {}

pub async fn run(args: LoginArgs) -> Result<(), CliError> {
    let url = parse_address(&args.address).map_err(|reason| LoginError::Address { reason })?;
    let is_https = url.as_str().starts_with("https://");
    let ca = args.ca.as_deref().filter(|_| is_https).map(read_ca).transpose()?;
    let pem = |text| Trust::Pem { name: "--ca".to_owned(), text };
    let http = Http::new(url.as_str(), &ca.clone().map_or(Trust::System, pem), None)?
        .with_patience(args.deadlines.patience_or(PATIENCE))
        .with_idle_timeout(args.deadlines.idle_timeout())
        .with_notices(output::notice);
    // Nobody should type a key that cannot be stored.
    contexts::directory().ok_or(ContextError::NoDirectory)?;
    Contexts::load()?;
    if !is_https && !is_loopback_url(url.as_str()) {
        output::notice("warning: with http://, others on the network can read the key and data");
    }
    let key = match args.key {
        Some(key) => key,
        None => match key_in_variable(&url)? {
            Some(key) => key,
            None => ask_for_key(&http).await?,
        },
    };
    let checked = tenant_of_key(&http.with_key(&key)?).await;
    let tenant = checked.map_err(explain)?.map(|identity| identity.tenant_id);
    store(args.name, Context::new(url, tenant, &key, ca)).await
}

/// Replaces the advice for other commands, which is to log in.
fn explain(error: ClientError) -> CliError {
    match error.last() {
        ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. } => {
            LoginError::Rejected.into()
        }
        ClientError::Unreachable { url, reason } => {
            LoginError::Unreachable { url: url.clone(), reason: reason.clone() }.into()
        }
        _ => error.into(),
    }
}

fn parse_address(text: &str) -> Result<Address, &'static str> {
    let text = text.trim();
    // As a host name, it would be sent to a name server.
    if text.starts_with("pmb-") {
        return Err("this is a key, but the argument is the address");
    }
    if text.contains("://") || is_loopback_url(text) {
        Address::parse(text)
    } else {
        Address::parse(&format!("https://{text}"))
    }
}

/// The certificates in a file, as a PEM text. The file may also contain a private key.
fn read_ca(path: &Path) -> Result<String, ClientError> {
    let error = |reason: String| ClientError::Ca { by: path.display().to_string(), reason };
    let bytes = std::fs::read(path).map_err(|it| error(it.to_string()))?;
    let text = text_file::decode(&bytes).map_err(|it| error(it.to_string()))?;
    let mut lines = Vec::new();
    for certificate in certificates(path, text.as_bytes()).map_err(|it| error(it.to_string()))? {
        lines.push("-----BEGIN CERTIFICATE-----".to_owned());
        lines.extend(certificate.der.chunks(PEM_LINE_BYTES).map(|it| BASE64_STANDARD.encode(it)));
        lines.push("-----END CERTIFICATE-----".to_owned());
    }
    Ok(lines.join("\n") + "\n")
}

/// The key in `RANCH_KEY`, unless `RANCH_URL` shows that it belongs to another ranch.
fn key_in_variable(url: &Address) -> Result<Option<Secret>, LoginError> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let Some(key) = variable("RANCH_KEY") else { return Ok(None) };
    if variable("RANCH_URL").is_some_and(|own| parse_address(&own).ok().as_ref() != Some(url)) {
        output::notice("ignoring RANCH_KEY, because RANCH_URL names another address");
        return Ok(None);
    }
    output::notice("using the key in RANCH_KEY: unset it to enter another key");
    let invalid = |reason: &str| LoginError::Key { reason: format!("RANCH_KEY: {reason}") };
    parse_secret(&key).map(Some).map_err(invalid)
}

async fn ask_for_key(http: &Http) -> Result<Secret, CliError> {
    let bytes = if io::stdin().is_terminal() {
        // The user learns of a wrong address or CA before looking for the key.
        match tenant_of_key(http).await {
            Ok(_) | Err(ClientError::NoKey | ClientError::Refused { .. }) => {}
            Err(error) => return Err(explain(error)),
        }
        prompt::hidden_line(&format!("Key for {}: ", http.base())).await
    } else {
        prompt::first_line()
    };
    let bytes = bytes.map_err(|error| LoginError::Key { reason: error.to_string() })?;
    // Without its zero bytes and its byte order mark, a key in UTF-16 is ASCII.
    let bytes: Vec<u8> = bytes.into_iter().filter(|byte| *byte != 0).collect();
    let marks: [&[u8]; 3] = [text_file::UTF8_MARK, b"\xff\xfe", b"\xfe\xff"];
    let text = marks.into_iter().find_map(|mark| bytes.strip_prefix(mark)).unwrap_or(&bytes);
    let key = parse_secret(&String::from_utf8_lossy(text));
    Ok(key.map_err(|reason| LoginError::Key { reason: reason.to_owned() })?)
}

/// Stores a context as the current one, and reports it.
async fn store(chosen_name: Option<String>, context: Context) -> Result<(), CliError> {
    let name = chosen_name.clone().unwrap_or_else(|| default_name(&context));
    let (url, tenant, is_admin) = (context.url.clone(), context.tenant.clone(), context.is_admin);
    let replaced = Contexts::change(|contexts| {
        let replaced = contexts.by_name.insert(name.clone(), context);
        // A tenant may be named admin.
        if chosen_name.is_none() && replaced.as_ref().is_some_and(|it| it.is_admin != is_admin) {
            return Err(LoginError::NameTaken { name: name.clone() }.into());
        }
        contexts.current = Some(name.clone());
        Ok(replaced.is_some())
    })
    .await?;
    let owner = tenant.as_ref().map_or("administrator".to_owned(), |id| format!("tenant {id}"));
    let verb = if replaced { "replaced" } else { "stored" };
    output::summary(
        &json!({"context": name, "url": url, "tenant_id": tenant, "admin": is_admin}),
        &format!("logged in to {url} as {owner}; {verb} the context {name}"),
    )?;
    access::warn_if_overridden(&name, is_admin);
    Ok(())
}

fn default_name(context: &Context) -> String {
    let owner = context.tenant.as_deref().unwrap_or("admin");
    let mut name = format!("{owner}@{}", context.url.without_scheme());
    name.retain(contexts::is_allowed_in_name);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_another_machine_is_encrypted_by_default() {
        let parsed = |text| parse_address(text).unwrap().to_string();
        assert_eq!(parsed("ranch.example:1337"), "https://ranch.example:1337");
        assert_eq!(parsed("localhost:1337"), "http://localhost:1337");
        assert_eq!(parsed(" http://ranch.example/\r"), "http://ranch.example");
        assert!(parse_address("pmb-v1-00").is_err());
    }
}
