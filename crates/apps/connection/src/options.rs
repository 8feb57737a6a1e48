//! Arguments that several commands share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use ranch_http_client::{ClientError, Http, IDLE_TIMEOUT, PATIENCE, Trust};
use ranch_proto::api_key::Secret;
use ranch_terminal::{duration, notice};

use crate::ConnectionError;
use crate::access::{Access, Request, Role, is_listening};
use crate::contexts::Context;
use crate::local::{LocalConfig, is_url_of_this_machine};
use crate::pinned::Pinned;

/// Address of a router that has the default settings.
const DEFAULT_URL: &str = "http://127.0.0.1:1337";
/// Maximum value of `--idle-timeout-s`: a day.
const IDLE_TIMEOUT_S_MAX: u64 = 86_400;
/// Prefixes with which other backup programs name remote storage, also without `//`.
const REMOTE_PREFIXES: [&str; 7] = ["s3", "gs", "b2", "azure", "sftp", "rclone", "rest"];

/// Address of the ranch.
#[derive(Clone, Debug, Default, Args)]
pub struct UrlArgs {
    /// Router address, or several separated by commas [default: from the `ranch up` running in or
    /// above this directory, else the current context, else ranch.toml, else port 1337 on this
    /// machine].
    #[arg(long, env = "RANCH_URL", value_name = "URL")]
    url: Option<String>,
    /// File with CA certificates (PEM) to verify an https:// router, such as a ranch's ca.crt
    /// [default: the context's CA, else the system CAs].
    #[arg(long, env = "RANCH_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Login context that supplies the address, key and CA [default: the current one].
    #[arg(long, env = "RANCH_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
    /// How to verify the router without `--ca`, if not by the CAs of this system.
    #[arg(skip)]
    stored_trust: Option<Trust>,
    /// The context that has supplied `stored_trust`, if it follows its cluster.
    #[arg(skip)]
    pinned: Option<Box<Pinned>>,
    #[command(flatten)]
    pub deadlines: DeadlineArgs,
}

/// How long a command waits for a router or for S3.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct DeadlineArgs {
    /// Seconds to retry a request during an outage; 0 fails immediately [default: 60].
    #[arg(long, env = "RANCH_PATIENCE_S", value_name = "SECONDS")]
    #[arg(value_parser = duration::seconds(0..=u64::MAX))]
    patience_s: Option<u64>,
    /// Seconds before an idle connection times out [default: 60].
    #[arg(long, env = "RANCH_IDLE_TIMEOUT_S", value_name = "SECONDS")]
    #[arg(value_parser = duration::seconds(1..=IDLE_TIMEOUT_S_MAX))]
    idle_timeout_s: Option<u64>,
}

impl DeadlineArgs {
    pub fn patience(self) -> Duration {
        self.patience_or(PATIENCE)
    }

    pub fn patience_or(self, default: Duration) -> Duration {
        self.patience_s.map_or(default, Duration::from_secs)
    }

    pub fn idle_timeout(self) -> Duration {
        self.idle_timeout_s.map_or(IDLE_TIMEOUT, Duration::from_secs)
    }
}

impl UrlArgs {
    /// The CAs that may issue the router's certificate.
    pub fn trust(&self) -> Trust {
        self.ca.clone().map(Trust::Ca).or_else(|| self.stored_trust.clone()).unwrap_or_default()
    }

    /// The context that was named.
    pub fn context_name(&self) -> Option<&str> {
        self.context.as_deref()
    }

    /// Whether an address was given.
    pub fn is_given(&self) -> bool {
        self.url.is_some()
    }

    /// The comma-separated router addresses.
    pub fn url(&self) -> &str {
        self.url.as_deref().unwrap_or(DEFAULT_URL)
    }

    /// Returns these arguments with the address of the local ranch, unless an address was given.
    /// Another machine is never chosen implicitly, because it would receive the key.
    #[must_use]
    pub fn or_local(&self, local: &LocalConfig) -> Self {
        let url = local.router_url();
        if self.url.is_some() || !is_url_of_this_machine(&url) {
            return self.clone();
        }
        self.or_url(&url).or_trust(local.https_cert().map(|cert| Trust::Pinned(cert.to_owned())))
    }

    /// Returns these arguments with `url`, unless they have an address.
    #[must_use]
    pub fn or_url(&self, url: &str) -> Self {
        self.with_url(self.url.as_deref().unwrap_or(url))
    }

    pub(crate) fn with_url(&self, url: &str) -> Self {
        Self { url: Some(url.to_owned()), ..self.clone() }
    }

    /// Returns these arguments with `trust`, unless they already say how to verify the router.
    #[must_use]
    pub fn or_trust(self, trust: Option<Trust>) -> Self {
        Self { stored_trust: self.stored_trust.or(trust), ..self }
    }

    /// Returns these arguments with a context's CA. A pin never applies to another context's key.
    pub(crate) fn trusting(self, name: &str, context: &Context, is_url_given: bool) -> Self {
        let trust = |text| Trust::Pem { name: format!("the context {name}"), text };
        let stored_trust = context.ca.clone().map(trust);
        let is_decided = self.ca.is_some() || matches!(self.stored_trust, Some(Trust::Pinned(_)));
        if is_decided || (self.pinned.is_none() && !context.is_pinned()) {
            return self.or_trust(stored_trust);
        }
        let given_urls = is_url_given.then(|| self.url().to_owned());
        let pinned = Pinned { name: name.to_owned(), context: context.clone(), given_urls };
        Self { stored_trust, pinned: context.is_pinned().then(|| Box::new(pinned)), ..self }
    }

    /// Creates a client for the scrolls of a tenant.
    pub fn tenant_http(
        &self,
        key: Option<&Secret>,
        local: &LocalArgs,
    ) -> Result<Http, ConnectionError> {
        Ok(Request { args: self, key, role: Role::Tenant, local }.resolve()?.http()?)
    }

    /// Creates a client that presents a key, and that waits for the end of an outage.
    pub fn http(&self, key: Option<&Secret>) -> Result<Http, ClientError> {
        let http = Http::for_routers(self.url(), &self.trust(), key)?
            .with_patience(self.deadlines.patience())
            .with_idle_timeout(self.deadlines.idle_timeout())
            .with_notices(notice);
        match &self.pinned {
            Some(pinned) => http.following(pinned.login(key)),
            None => Ok(http),
        }
    }
}

/// Options to access the scrolls of a tenant.
#[derive(Clone, Debug, Args)]
pub struct ClientArgs {
    #[command(flatten)]
    pub url: UrlArgs,
    /// Tenant API key [default: the context's key, or the demo tenant's key under `ranch up`].
    #[arg(long, env = "RANCH_KEY", hide_env_values = true, value_parser = parse_secret)]
    pub key: Option<Secret>,
    /// Phext name [default: the tenant's default phext].
    #[arg(long, value_name = "NAME")]
    pub phext: Option<String>,
}

/// Locations of this machine's configuration and data.
#[derive(Clone, Debug, Default, Args)]
pub struct LocalArgs {
    /// Configuration file [default: ./ranch.toml or /etc/ranch/ranch.toml, whichever exists first,
    /// else built-in defaults].
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// This machine's data directory, with a subdirectory for each node [default: as configured].
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// Options to administrate a ranch.
#[derive(Clone, Debug, Args)]
pub struct AdminArgs {
    #[command(flatten)]
    pub url: UrlArgs,
    #[command(flatten)]
    pub key: AdminKeyArg,
    #[command(flatten)]
    pub local: LocalArgs,
}

/// The admin key, which may also be read from `admin.key`.
#[derive(Clone, Debug, Args)]
pub struct AdminKeyArg {
    /// Admin key [default: from admin.key in the data directory, or from the context].
    #[arg(
        long,
        env = "RANCH_ADMIN_KEY",
        hide_env_values = true,
        value_name = "KEY",
        value_parser = parse_secret
    )]
    pub admin_key: Option<Secret>,
}

impl AdminKeyArg {
    /// Corrects the help for a command that starts servers, which ignores contexts.
    pub fn of_server(key: clap::Arg) -> clap::Arg {
        key.help("Admin key [default: from admin.key in the data directory]")
    }
}

impl LocalArgs {
    pub fn is_given(&self) -> bool {
        self.config.is_some() || self.data_dir.is_some()
    }
}

impl ClientArgs {
    /// Decides on the address, the CA and the key.
    pub fn access(&self) -> Result<Access, ConnectionError> {
        let (key, local) = (self.key.as_ref(), &LocalArgs::default());
        Request { args: &self.url, key, role: Role::Tenant, local }.resolve()
    }

    /// Creates a client for the tenant's scrolls.
    pub fn http(&self) -> Result<Http, ConnectionError> {
        self.http_with(&LocalArgs::default())
    }

    /// Like [`Self::http`], with the configuration and data at these locations.
    pub fn http_with(&self, local: &LocalArgs) -> Result<Http, ConnectionError> {
        self.url.tenant_http(self.key.as_ref(), local)
    }
}

impl AdminArgs {
    /// Decides on the address, the CA and the admin key, and loads the configuration of this
    /// machine.
    pub fn access(&self) -> Result<(Access, LocalConfig), ConnectionError> {
        let (key, local) = (self.key.admin_key.as_ref(), LocalConfig::find(&self.local)?);
        let request = Request { args: &self.url, key, role: Role::Admin, local: &self.local };
        Ok((request.resolve()?, local))
    }

    /// Whether the arguments name only this machine's files, and no router is running here.
    pub fn lacks_local_router(&self) -> Result<bool, ConnectionError> {
        if !self.local.is_given() || self.url.is_given() || self.url.context.is_some() {
            return Ok(false);
        }
        Ok(!is_listening(self.url.or_local(&LocalConfig::find(&self.local)?).url()))
    }

    /// The routers' addresses and CA, wherever they are configured.
    pub fn routers(&self) -> Result<UrlArgs, ConnectionError> {
        Ok(self.access()?.0.router)
    }

    /// Creates a client that presents the admin key, and loads the configuration of this machine.
    pub fn http(&self) -> Result<(Http, LocalConfig), ConnectionError> {
        let (access, local) = self.access()?;
        Ok((access.http()?, local))
    }
}

/// Parses a key from the command line or the environment.
pub fn parse_secret(text: &str) -> Result<Secret, &'static str> {
    let text = text.trim();
    let sendable = text.bytes().all(|b| b.is_ascii_graphic());
    match (text.is_empty(), sendable) {
        (true, _) => Err("the key is empty"),
        (_, false) => Err("a key consists of ASCII characters without blanks"),
        _ => Ok(Secret::new(text)),
    }
}

/// Parser for the path of a file or directory. It rejects a URL, which would name a local folder
/// such as `s3:`.
pub fn local_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        if is_url(&path) {
            return Err(
                "URLs are not supported: mount the storage, or copy the files with another \
                        program. For a local path of this name, begin with ./",
            );
        }
        // Windows allows no quote in a name. PowerShell 5 passes 'My Notes\' as `My Notes"`.
        if cfg!(windows) && path.to_string_lossy().contains('"') {
            return Err("a \\ before the closing quote escapes it: use / instead");
        }
        Ok(path)
    })
}

/// Whether a path looks like a URL, or like remote storage in the notation of other programs.
pub fn is_url(path: &Path) -> bool {
    path.to_string_lossy().split_once(':').is_some_and(|(scheme, rest)| {
        // A single letter is a drive of Windows.
        let is_name = scheme.len() > 1 && !scheme.contains(['/', '\\']);
        is_name && rest.starts_with('/') || REMOTE_PREFIXES.contains(&scheme)
    })
}
