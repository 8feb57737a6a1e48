//! A context with a pinned CA, which follows its cluster's routers and CA.

mod addresses;

use std::fmt;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use ranch_api::logins::RouterList;
use ranch_http_client::{Endpoints, Login};
use ranch_net::tls::{CA_STEM, Certificate, certificates};
use ranch_proto::api_key::Secret;
use ranch_terminal::notice;

use crate::contexts::{Context, Contexts};

/// Bytes of a certificate in one line of a PEM text.
const PEM_LINE_BYTES: usize = 48;
/// Precedes a stored CA that the routers present, so that others can log in by its id too.
pub const PINNED_MARK: &str = "Pinned with --ca-id\n";

/// The pinned context that a command uses.
#[derive(Clone)]
pub struct Pinned {
    pub name: String,
    pub context: Context,
    /// The addresses from `--url`, which never change.
    pub given_urls: Option<String>,
}

impl fmt::Debug for Pinned {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Pinned {
    /// The login for a client that presents `key`.
    pub fn login(&self, key: Option<&Secret>) -> Box<dyn Login> {
        let Self { name, context, given_urls } = self.clone();
        let copies = Mutex::new(Copies { stored: context.clone(), live: context });
        Box::new(StoredLogin { name, given_urls, key: key.cloned(), copies })
    }
}

/// The first certificate in a PEM text.
fn first_ca(pem: &str) -> Option<Certificate> {
    certificates(Path::new(CA_STEM), pem.as_bytes()).ok()?.into_iter().next()
}

pub fn to_pem(certificates: &[Certificate]) -> String {
    let mut lines = Vec::new();
    for certificate in certificates {
        lines.push("-----BEGIN CERTIFICATE-----".to_owned());
        lines.extend(certificate.der.chunks(PEM_LINE_BYTES).map(|it| BASE64_STANDARD.encode(it)));
        lines.push("-----END CERTIFICATE-----".to_owned());
    }
    lines.join("\n") + "\n"
}

pub fn ca_id(pem: Option<&str>) -> Option<String> {
    Some(first_ca(pem?)?.id.to_string())
}

impl Context {
    pub fn is_pinned(&self) -> bool {
        self.ca.as_ref().is_some_and(|ca| ca.starts_with(PINNED_MARK))
    }

    /// Applies a list that the router at `from` has sent for `key`, verified by this context's CA.
    pub fn learn(&mut self, list: &RouterList, from: &str, key: Option<&Secret>) {
        let der = BASE64_STANDARD.decode(&list.ca).unwrap_or_default();
        let pin = self.ca.as_deref().and_then(first_ca);
        let (Ok(ca), Some(pin)) = (Certificate::parse(der.into()), pin) else { return };
        // A new CA keeps the subject. Another subject means that a proxy's CA is pinned.
        if ca.subject != pin.subject || !from.starts_with("https://") {
            return;
        }
        self.ca = Some(PINNED_MARK.to_owned() + &to_pem(&[ca]));
        if key == Some(&self.key()) {
            self.proof_secret = Some(list.proof_secret.clone());
        }
        if let Some(updated) = addresses::updated(&self.urls, &self.listed_urls, list, from) {
            (self.urls, self.listed_urls) = updated;
        }
    }
}

struct StoredLogin {
    name: String,
    given_urls: Option<String>,
    key: Option<Secret>,
    copies: Mutex<Copies>,
}

struct Copies {
    /// The context as last read from the file.
    stored: Context,
    /// Is ahead of `stored` if the file cannot be written.
    live: Context,
}

impl StoredLogin {
    fn endpoints_of(&self, context: &Context) -> Endpoints {
        let urls = self.given_urls.clone().unwrap_or_else(|| context.urls.to_string());
        Endpoints { urls, ca: context.ca.clone().unwrap_or_default() }
    }

    fn updated(&self, context: &Context, list: &RouterList, from: &str) -> Context {
        let mut updated = context.clone();
        updated.learn(list, from, self.key.as_ref());
        if self.given_urls.is_some() {
            (updated.urls, updated.listed_urls) =
                (context.urls.clone(), context.listed_urls.clone());
        }
        updated
    }

    async fn store(&self, asked: &Endpoints, list: &RouterList, from: &str) {
        let (stored, old, new) = {
            let mut copies = self.copies.lock();
            let new = self.updated(&copies.live, list, from);
            if self.endpoints_of(&copies.live) != *asked || new == copies.live {
                return;
            }
            (copies.stored.clone(), std::mem::replace(&mut copies.live, new.clone()), new)
        };
        let name = &self.name;
        let result = Contexts::change(|contexts| {
            // Another process may have stored a later answer.
            if contexts.by_name.get(name) == Some(&stored) {
                // A context that is rarely used, such as an administrator's, must not fall behind.
                for context in contexts.by_name.values_mut() {
                    if context.ca == stored.ca && context.urls.overlaps(&stored.urls.to_string()) {
                        *context = self.updated(context, list, from);
                    }
                }
            }
            Ok(())
        });
        let result = result.await;
        if new.urls != old.urls {
            notice(&format!("the context {name} now uses {}", new.urls));
        }
        if new.ca != old.ca {
            notice(&format!("the context {name} now trusts only its cluster's new CA"));
        }
        if let Some(error) = result.err().filter(|_| self.endpoints_of(&new) != *asked) {
            notice(&format!("warning: this holds only for this command: {error}"));
        }
    }
}

impl Login for StoredLogin {
    fn endpoints(&self) -> Endpoints {
        let mut copies = self.copies.lock();
        // With another key, the name may now stand for another cluster.
        if let Some(stored) = Contexts::load().ok().and_then(|mut it| it.by_name.remove(&self.name))
            && stored != copies.stored
            && stored.key() == copies.stored.key()
            && stored.is_pinned()
        {
            *copies = Copies { live: stored.clone(), stored };
        }
        self.endpoints_of(&copies.live)
    }

    fn changes_addresses(&self, list: &RouterList, from: &str) -> bool {
        let live = &self.copies.lock().live;
        let new = self.updated(live, list, from);
        new.urls != live.urls || new.listed_urls != live.listed_urls
    }

    fn learn<'a>(
        &'a self,
        asked: &'a Endpoints,
        list: &'a RouterList,
        from: &'a str,
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.store(asked, list, from))
    }
}
