//! The ranch with which a folder was last synced. The folder stores the name of a context, and
//! never a key, because people copy and share folders.

use std::fs;
use std::path::{Path, PathBuf};

use ranch_connection::access::Access;
use ranch_connection::address::{Address, Addresses};
use ranch_connection::contexts::Contexts;
use ranch_connection::local::LocalConfig;
use ranch_connection::options::{ClientArgs, LocalArgs};
use ranch_connection::ownership;
use ranch_http_client::{Trust, is_loopback_url};
use ranch_platform::atomic_file;
use ranch_platform::text_file;
use ranch_sync::names::STATE_FOLDER;
use serde::{Deserialize, Serialize};

use crate::error::{CliError, CommandError};

const FILE: &str = "origin.json";

#[derive(Deserialize, PartialEq, Eq, Serialize)]
struct Origin {
    #[serde(flatten)]
    urls: Addresses,
    context: Option<String>,
    /// Whether the key was that of the tenant demo of `ranch up`.
    #[serde(default)]
    is_demo: bool,
    /// The file that `--ca` has named.
    ca: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
enum OriginError {
    #[error(
        "{} is synced with {url}, but its context {name} was removed: run `ranch login {url} \
         --name {name}`, or name another context with --context",
        folder.display()
    )]
    RemovedContext { folder: PathBuf, url: String, name: String },
    #[error(
        "{} is damaged: name the ranch with --context or --url, and the folder remembers it again",
        path.display()
    )]
    Damaged { path: PathBuf },
}

impl CommandError for OriginError {}

/// Decides how to reach the ranch of a folder.
pub fn access(folder: &Path, client: &ClientArgs) -> Result<Access, CliError> {
    let origin = match Origin::read(folder) {
        _ if client.url.context_name().is_some() => None,
        origin if client.url.is_given() => {
            origin.unwrap_or(None).filter(|origin| origin.urls.overlaps(client.url.url()))
        }
        origin => origin?,
    };
    let Some(Origin { urls, context, is_demo, ca }) = origin else { return Ok(client.access()?) };
    let (mut client, url) = (client.clone(), urls.to_string());
    let is_local =
        urls.others.is_empty() && is_loopback_url(&url) && is_loopback_url(client.url.url());
    let demo_key = LocalConfig::find(&LocalArgs::default()).ok().and_then(|it| it.demo_key());
    // With an address and a key, a damaged file of contexts does not matter.
    let needs_context = !(client.url.is_given() && client.key.is_some());
    match context {
        Some(name) if needs_context && Contexts::load()?.by_name.contains_key(&name) => {
            client.url.context = Some(name);
        }
        Some(name) if client.key.is_none() => {
            return Err(OriginError::RemovedContext { folder: folder.to_owned(), url, name }.into());
        }
        // The `ranch up` in this directory may have another port than last time.
        None if demo_key.is_some() && is_local => {
            client.key = client.key.take().or(demo_key.filter(|_| is_demo));
        }
        _ => client.url = client.url.or_url(&url),
    }
    let access = client.access()?;
    let ca = ca.filter(|file| file.exists() && urls.overlaps(access.router.url()));
    Ok(Access { router: access.router.or_trust(ca.map(Trust::Ca)), ..access })
}

/// Stores how the folder has reached its ranch. The caller holds the lock of the folder, and has
/// completed a run: a failed attempt with the wrong ranch must not be remembered.
pub fn remember(folder: &Path, access: &Access) -> Result<(), CliError> {
    // Only `--url` accepts other addresses, such as one with a password.
    let Ok(urls) = Addresses::parse(access.router.url(), Address::parse) else { return Ok(()) };
    let last = Origin::read(folder).unwrap_or(None);
    // One run with a key from a variable does not change where the next run looks for the key.
    let is_given = access.context.is_none() && access.key_file.is_none();
    let (context, is_demo) = match &last {
        Some(last) if is_given && (last.urls.overlaps(access.router.url()) || last.is_demo) => {
            (last.context.clone(), last.is_demo)
        }
        _ => (access.context.clone(), access.key_file.is_some()),
    };
    let ca = match access.router.trust() {
        Trust::Ca(file) => std::path::absolute(file).ok().filter(|it| it.to_str().is_some()),
        _ => None,
    };
    let origin = Origin { urls, context, is_demo, ca };
    if last.as_ref() == Some(&origin) {
        return Ok(());
    }
    let path = path_in(folder);
    let json = serde_json::to_vec_pretty(&origin).map_err(std::io::Error::from);
    json.and_then(|json| atomic_file::write(&path, &json, atomic_file::PRIVATE))
        .map_err(CliError::file("write", &path))
}

fn path_in(folder: &Path) -> PathBuf {
    folder.join(STATE_FOLDER).join(FILE)
}

impl Origin {
    /// Ignores the file of another user, who could otherwise choose where a key is sent.
    fn read(folder: &Path) -> Result<Option<Self>, CliError> {
        let path = path_in(folder);
        if !ownership::is_own(&path) {
            return Ok(None);
        }
        let bytes = fs::read(&path).map_err(CliError::file("read", &path))?;
        let parsed = text_file::decode(&bytes).ok().and_then(|it| serde_json::from_str(&it).ok());
        Ok(Some(parsed.ok_or(OriginError::Damaged { path })?))
    }
}
