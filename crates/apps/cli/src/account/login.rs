//! `ranch login` checks addresses and a key, and stores them with the CA as a context.

pub mod invitation;
pub mod prompt;
mod returning;
mod store;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use http::StatusCode;
use ranch_api::identity::TenantIdentity;
use ranch_connection::address::{Address, Addresses};
use ranch_connection::contexts;
use ranch_connection::contexts::{Context, ContextError, Contexts};
use ranch_connection::options::{DeadlineArgs, parse_secret};
use ranch_connection::pinned::{PINNED_MARK, ca_id, to_pem};
use ranch_http_client::{ClientError, Http, Trust, api, is_loopback_url};
use ranch_net::tls::{CertificateId, certificates};
use ranch_platform::text_file::{self, TextFileError};
use ranch_proto::api_key::Secret;
use ranch_terminal::notice;

use super::whoami::tenant_of_key;
use crate::error::{CliError, CommandError};

/// The default time for retries. It is short, because a new address may have a typo.
const PATIENCE: Duration = Duration::from_secs(10);
/// Maximum time to check a further address, or a key that is already stored.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `ranch login`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch login https://ranch.example.org
  ranch login https://home.example.org:1337 --ca ca.crt --name home
  ranch login https://ranch.example.org < will.key
  ranch login https://a.example.org,https://b.example.org

The command asks for a tenant's key or an admin key, or reads it from standard input. The new
context becomes the current one. `ranch context list` shows all of them. To add routers to a
context, log in with the longer list, and press Enter to keep the stored key. With --ca-id, a
context learns new routers by itself, and Enter also keeps the key after a restore.")]
#[command(mut_arg("patience_s", |it| it.help("Seconds to retry during an outage [default: 10]")))]
pub struct LoginArgs {
    /// Router address, or several separated by commas. The default scheme is https://, or http://
    /// on this machine.
    #[arg(env = "RANCH_URL")]
    address: String,
    /// Context name. If it has another key that still works, that key is kept as NAME-old [default:
    /// TENANT@HOST].
    #[arg(long, value_parser = contexts::parse_name)]
    name: Option<String>,
    /// File with CA certificates (PEM) to verify an https:// router, such as a ranch's ca.crt. The
    /// context gets a copy [default: the system CAs].
    #[arg(long, env = "RANCH_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Trust the CA with this id, which the router presents; `ranch init` prints it.
    #[arg(long, value_name = "ID", value_parser = parse_ca_id)]
    ca_id: Option<CertificateId>,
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
    #[error("{url} belongs to another ranch than the other addresses, so nothing was stored")]
    OtherRanch { url: Address },
    #[error(
        "no stored key applies to this ranch, so nothing was stored: enter a key. If you are \
         moving the context {name} to this ranch, add --name {name} to send that context's key"
    )]
    NotRecognized { name: String },
}

impl CommandError for LoginError {}

pub async fn run(args: LoginArgs) -> Result<(), CliError> {
    let urls = Addresses::parse(&args.address, parse_address);
    let urls = urls.map_err(|reason| LoginError::Address { reason })?;
    // Nobody should type a key that cannot be stored.
    contexts::directory().ok_or(ContextError::NoDirectory)?;
    let (contexts, list) = (Contexts::load()?, urls.to_string());
    // The context whose addresses this login changes, unless it brings another key.
    let edited = contexts.at(&list, args.name.as_deref()).into_iter().next();
    let edited = edited.filter(|(_, context)| context.urls != urls);
    let is_https = |url: &Address| url.as_str().starts_with("https://");
    let ca = args.ca.as_deref().filter(|_| urls.iter().any(is_https)).map(read_ca).transpose()?;
    let ca = match args.ca_id {
        Some(id) => Some(fetch_ca(&list, id, args.deadlines.patience_or(PATIENCE)).await?),
        None => ca.or_else(|| edited?.1.ca.clone()),
    };
    let http = Http::for_routers(&list, &trust(ca.as_deref()), None)?
        .with_patience(args.deadlines.patience_or(PATIENCE))
        .with_idle_timeout(args.deadlines.idle_timeout())
        .with_notices(notice);
    if urls.iter().any(|url| !is_https(url) && !is_loopback_url(url.as_str())) {
        notice("warning: with http://, others on the network can read the key and data");
    }
    // A shared address does not show that a pinned CA and another one belong to the same ranch.
    let edited = edited.filter(|(_, old)| {
        !(old.is_pinned() || args.ca_id.is_some())
            || ca_id(old.ca.as_deref()) == ca_id(ca.as_deref())
    });
    let pin = ca.as_deref().filter(|_| args.ca_id.is_some() && urls.iter().all(is_https));
    // The likeliest context to have been restored. Backups contain no admin keys.
    let stored = contexts.by_name.iter().filter(|_| pin.is_some()).min_by_key(|(name, it)| {
        (!it.is_pinned(), it.is_admin, Some(*name) != contexts.current.as_ref())
    });
    let kept = stored.map(|_| "this ranch's stored key".to_owned());
    let kept = kept.or_else(|| edited.map(|(name, _)| format!("the key of {name}")));
    let key = match args.key {
        Some(key) => Some(key),
        None => match key_in_variable(&urls)? {
            Some(key) => Some(key),
            None => ask_for_key(&http, kept).await?,
        },
    };
    if let Some(ca) = pin {
        let command =
            returning::Command { urls: &urls, ca, name: args.name.as_deref(), http: &http };
        if command.apply(&contexts, key.as_ref()).await? {
            return Ok(());
        }
    }
    let key = key.or_else(|| Some(edited?.1.key())).ok_or_else(|| match stored {
        Some((name, _)) if args.name.is_none() => LoginError::NotRecognized { name: name.clone() },
        _ => LoginError::Key { reason: "the key is empty".to_owned() },
    })?;
    let identity = tenant_of_key(&http.with_key(&key)?).await.map_err(explain)?;
    let mut context =
        Context::new(urls, identity.as_ref().map(|it| it.tenant_id.clone()), &key, ca);
    catch_up(&mut context).await;
    if !context.urls.others.is_empty() {
        check_each_address(&context, identity.as_ref()).await?;
    }
    store::store(args.name, context).await
}

fn trust(ca: Option<&str>) -> Trust {
    ca.map_or(Trust::System, |text| Trust::Pem { name: "--ca".to_owned(), text: text.to_owned() })
}

/// Asks once whose key a context has, at some of its own addresses.
async fn identify(context: &Context, urls: &str) -> Result<Option<TenantIdentity>, ClientError> {
    let http = Http::for_routers(urls, &trust(context.ca.as_deref()), Some(&context.key()))?;
    tenant_of_key(&http.with_idle_timeout(CHECK_TIMEOUT)).await
}

/// Updates a pinned context, because its login command may be old. After a failure, the next
/// command does that.
async fn catch_up(context: &mut Context) {
    if !context.is_pinned() {
        return;
    }
    let (key, trust) = (context.key(), trust(context.ca.as_deref()));
    for url in context.urls.clone().iter().map(Address::as_str) {
        let Ok(http) = Http::for_routers(url, &trust, Some(&key)) else { continue };
        let http = http.with_idle_timeout(CHECK_TIMEOUT);
        if let Ok(list) = http.ask_json(&api::list_routers(true)).await {
            return context.learn(&list, url, Some(&key));
        }
    }
}

fn is_rejection(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. })
}

/// Finds a mistyped address now, instead of during an outage.
async fn check_each_address(
    context: &Context,
    expected: Option<&TenantIdentity>,
) -> Result<(), CliError> {
    let answers = join_all(context.urls.iter().map(|url| identify(context, url.as_str()))).await;
    for (url, answer) in context.urls.iter().zip(answers) {
        match answer {
            Ok(found)
                if found.as_ref().map(|it| &it.instance) == expected.map(|it| &it.instance) => {}
            Err(ClientError::RateLimited { .. }) => {}
            Err(error) if error.is_transient() => {
                notice(&format!("warning: {url} is not answering; check this address"));
            }
            Err(error) if !is_rejection(&error) => return Err(error.into()),
            _ => return Err(LoginError::OtherRanch { url: url.clone() }.into()),
        }
    }
    Ok(())
}

/// Replaces the advice for other commands, which is to log in.
fn explain(error: ClientError) -> CliError {
    match error.last() {
        last if is_rejection(last) => LoginError::Rejected.into(),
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
    let text = text_file::read(path).map_err(|it| error(it.to_string()))?;
    Ok(to_pem(&certificates(path, text.as_bytes()).map_err(|it| error(it.to_string()))?))
}

fn parse_ca_id(text: &str) -> Result<CertificateId, &'static str> {
    CertificateId::parse(&text.to_lowercase()).ok_or("a CA id has 32 hexadecimal digits")
}

/// Takes the CA with this id from a router's certificate chain. Sends no key.
async fn fetch_ca(urls: &str, id: CertificateId, patience: Duration) -> Result<String, CliError> {
    let found = Arc::new(OnceLock::new());
    let http = Http::for_routers(urls, &Trust::CaId { id, found: Arc::clone(&found) }, None)?;
    let answer = tenant_of_key(&http.with_patience(patience)).await;
    match (found.get(), answer) {
        (Some(ca), _) => Ok(PINNED_MARK.to_owned() + &to_pem(std::slice::from_ref(ca))),
        (None, Ok(_) | Err(ClientError::NoKey)) => {
            Err(LoginError::Address { reason: "--ca-id needs HTTPS" }.into())
        }
        (None, Err(error)) => Err(explain(error)),
    }
}

/// The key in `RANCH_KEY`, unless `RANCH_URL` shows that it belongs to another ranch.
fn key_in_variable(urls: &Addresses) -> Result<Option<Secret>, LoginError> {
    let Ok(key) = std::env::var("RANCH_KEY") else { return Ok(None) };
    let own = std::env::var("RANCH_URL").ok().filter(|value| !value.is_empty());
    let own = own.map(|own| Addresses::parse(&own, parse_address));
    if own.is_some_and(|own| !own.is_ok_and(|own| urls.overlaps(&own.to_string()))) {
        notice("ignoring RANCH_KEY, because RANCH_URL names another address");
        return Ok(None);
    }
    notice("using the key in RANCH_KEY: unset it to enter another key");
    let invalid = |reason: &str| LoginError::Key { reason: format!("RANCH_KEY: {reason}") };
    parse_secret(&key).map(Some).map_err(invalid)
}

/// Returns `None` for an empty answer, which keeps the key that `kept` describes.
async fn ask_for_key(http: &Http, kept: Option<String>) -> Result<Option<Secret>, CliError> {
    let bytes = if io::stdin().is_terminal() {
        // The user learns of a wrong address or CA before looking for the key.
        match tenant_of_key(http).await {
            Ok(_) | Err(ClientError::NoKey | ClientError::Refused { .. }) => {}
            Err(error) => return Err(explain(error)),
        }
        let default = kept.map_or_default(|key| format!(" [Enter keeps {key}]"));
        prompt::hidden_line(&format!("Key for {}{default}: ", http.base())).await
    } else {
        prompt::first_line()
    };
    let bytes = bytes.map_err(|error| LoginError::Key { reason: error.to_string() })?;
    let text = text_file::decode_lossy(&bytes);
    if text.contains('\0') {
        return Err(LoginError::Key { reason: TextFileError::Nul.to_string() }.into());
    }
    // A line in UTF-16 ends after the first half of its line feed.
    let text = text.trim_end_matches(char::REPLACEMENT_CHARACTER);
    if text.trim_ascii().is_empty() {
        return Ok(None);
    }
    let key = parse_secret(text);
    Ok(key.map(Some).map_err(|reason| LoginError::Key { reason: reason.to_owned() })?)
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
