//! Decides to which address a command connects, with which CA and which key.
//!
//! The first of these that has an address gives it:
//!
//! 1. `--url` or `RANCH_URL`
//! 2. the context that `--context` or `RANCH_CONTEXT` names
//! 3. the last sync of the folder, for `ranch sync`
//! 4. the ranch of this machine, if the command would have used it before there were contexts
//! 5. the current context
//! 6. the configured router of this machine
//!
//! A key from a flag or variable always applies. A stored key applies only to its own addresses.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ranch_http_client::{ClientError, Http, Trust, is_loopback_url, split_urls};
use ranch_proto::api_key::Secret;
use ranch_terminal::notice;

use crate::ConnectionError;
use crate::address::Address;
use crate::contexts::{Context, Contexts};
use crate::key_file;
use crate::local::{ADMIN_KEY_FILE, DEMO_KEY_FILE, LocalConfig};
use crate::options::{LocalArgs, UrlArgs};

/// Maximum time for a connection to a router on this machine.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The kind of key that a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Tenant,
    Admin,
}

/// What a command was told.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub args: &'a UrlArgs,
    /// The key from a flag or variable.
    pub key: Option<&'a Secret>,
    pub role: Role,
    pub local: &'a LocalArgs,
}

/// How a command reaches its ranch.
pub struct Access {
    /// The arguments, with the address and the CA filled in.
    pub router: UrlArgs,
    /// A ranch may also accept requests without a key.
    pub key: Option<Secret>,
    /// The context that has the key.
    pub context: Option<String>,
    /// The file of this machine's ranch that has the key.
    pub key_file: Option<PathBuf>,
}

impl Role {
    pub fn of_key(is_admin: bool) -> Self {
        if is_admin { Self::Admin } else { Self::Tenant }
    }

    fn key_file(self, local: &LocalConfig) -> PathBuf {
        local.root.join(if self == Self::Admin { ADMIN_KEY_FILE } else { DEMO_KEY_FILE })
    }
}

impl Access {
    pub fn http(&self) -> Result<Http, ClientError> {
        self.router.http(self.key.as_ref())
    }

    /// Adds a context's key, and drops the addresses for which it was not stored.
    fn with_context(self, name: &str, context: &Context, given: &UrlArgs) -> Self {
        let (own, new): (Vec<_>, Vec<_>) =
            split_urls(self.router.url()).into_iter().partition(|url| context.urls.contains(url));
        if !new.is_empty() {
            let (new, known) = (new.join(","), &context.urls);
            notice(&format!(
                "not using {new}, which the context {name} does not list: add it with `ranch login \
                 {known},{new} --name {name}`"
            ));
        }
        let router = self.router.with_url(&own.join(",")).trusting(name, context, given.is_given());
        Self { router, key: Some(context.key()), context: Some(name.to_owned()), ..self }
    }
}

impl Request<'_> {
    pub fn resolve(self) -> Result<Access, ConnectionError> {
        if let Some(name) = self.args.context_name() {
            return self.with_named_context(name);
        }
        if self.args.is_given() && self.key.is_some() {
            // A faulty ranch.toml or file of contexts does not matter.
            return Ok(self.at(self.args.clone(), &Contexts::load().unwrap_or_default()));
        }
        let (contexts, local) = (Contexts::load()?, LocalConfig::find(self.local)?);
        let (key_file, current) = (self.role.key_file(&local), contexts.selected(None));
        let router = match current {
            Some((_, context)) if !self.args.is_given() && !self.is_for(&local, &key_file) => {
                self.args.or_url(&context.urls.to_string())
            }
            _ => self.args.or_local(&local),
        };
        let access = self.at(router, &contexts);
        if access.key.is_some() {
            return Ok(access);
        }
        let fits = |(_, context): &(&String, &Context)| {
            context.urls.overlaps(access.router.url())
                && Role::of_key(context.is_admin) == self.role
        };
        if let Some((name, context)) = current.filter(fits).filter(|_| !self.local.is_given()) {
            return Ok(access.with_context(name, context, self.args));
        }
        let may_use_file = self.may_send_local_key(&local, access.router.url());
        let unreadable = match if may_use_file { key_file::read(&key_file) } else { Ok(None) } {
            Ok(Some(key)) => {
                return Ok(Access { key: Some(key), key_file: Some(key_file), ..access });
            }
            Err(empty @ ConnectionError::EmptyKeyFile { .. }) => return Err(empty),
            other => other.err(),
        };
        // Among several contexts, only the user can choose.
        let mut fitting: Vec<_> = contexts.by_name.iter().filter(fits).collect();
        if let (2.., Trust::Pem { text, .. }) = (fitting.len(), access.router.trust()) {
            // Another pin belongs to an earlier cluster at this address.
            fitting.retain(|(_, it)| !it.is_pinned() || it.ca.as_ref() == Some(&text));
        }
        match (&fitting[..], self.role) {
            ([(name, context)], _) => Ok(access.with_context(name, context, self.args)),
            (_, Role::Tenant) => Ok(access),
            (_, Role::Admin) => {
                Err(unreadable.unwrap_or(ConnectionError::NoAdminKey { looked_at: local.root }))
            }
        }
    }

    fn with_named_context(self, name: &str) -> Result<Access, ConnectionError> {
        let contexts = Contexts::load()?;
        let context = contexts.get(name)?;
        let access = self.at(self.args.or_url(&context.urls.to_string()), &contexts);
        if access.key.is_some() {
            return Ok(access);
        }
        let (name, url) = (name.to_owned(), context.urls.to_string());
        if !context.urls.overlaps(access.router.url()) {
            let given = access.router.url().to_owned();
            return Err(ConnectionError::OtherAddress { name, own: url, given });
        }
        if Role::of_key(context.is_admin) != self.role {
            let needed = if context.is_admin { "the key of a tenant" } else { "an admin key" };
            return Err(ConnectionError::OtherRole { name, needed, url });
        }
        Ok(access.with_context(&name, context, self.args))
    }

    /// Access to a router with the given key. A context for its address supplies the CA.
    fn at(self, router: UrlArgs, contexts: &Contexts) -> Access {
        let found = contexts.at(router.url(), router.context_name()).into_iter().next();
        let router = match found {
            Some((name, context)) => router.trusting(name, context, self.args.is_given()),
            None => router,
        };
        Access { router, key: self.key.cloned(), context: None, key_file: None }
    }

    /// Whether a command without an address is meant for the ranch of this machine. A script that
    /// uses this ranch must not reach another one because somebody has logged in there.
    fn is_for(self, local: &LocalConfig, key_file: &Path) -> bool {
        self.local.is_given()
            || matches!(
                key_file::read(key_file),
                Ok(Some(_)) | Err(ConnectionError::EmptyKeyFile { .. })
            )
            || (self.key.is_some() && is_listening(self.args.or_local(local).url()))
    }

    /// Whether the key in the data directory may be sent to `url`. The admin key is valid at every
    /// router of its ranch, so it goes to any address that the user gives in that directory.
    fn may_send_local_key(self, local: &LocalConfig, url: &str) -> bool {
        let own = Address::parse(UrlArgs::default().or_local(local).url());
        let is_trusted = self.args.is_given() && (self.role == Role::Admin || is_loopback_url(url));
        own.is_ok_and(|own| own.is(url)) || (is_trusted && !local.is_of_parent)
    }
}

pub(crate) fn is_listening(url: &str) -> bool {
    let addrs = url.split_once("://").and_then(|(_, addr)| addr.to_socket_addrs().ok());
    let connect = |addr| TcpStream::connect_timeout(&addr, LOCAL_CONNECT_TIMEOUT).is_ok();
    addrs.into_iter().flatten().any(connect)
}

/// Prints a notice if commands will not use the context that has just become the current one.
pub fn warn_if_overridden(name: &str, is_admin: bool) {
    let key = if is_admin { "RANCH_ADMIN_KEY" } else { "RANCH_KEY" };
    for variable in ["RANCH_CONTEXT", "RANCH_URL", "RANCH_CA", key] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            notice(&format!("{variable} overrides the context until you unset it"));
        }
    }
    let (args, local) = (&UrlArgs::default(), &LocalArgs::default());
    let access = Request { args, key: None, role: Role::of_key(is_admin), local }.resolve();
    if let Ok(Access { router, key_file: Some(_), .. }) = access {
        notice(&format!(
            "in this directory, commands use the ranch at {} unless you add --context {name}",
            router.url()
        ));
    }
}
