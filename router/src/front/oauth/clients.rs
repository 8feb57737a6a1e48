//! The clients of OAuth: predefined ones, those with a metadata document, and those that register
//! themselves. A registration stores nothing, because the client id contains the metadata.

use std::collections::BTreeMap;

use http::StatusCode;
use prost::Message;
use ranch_config::OauthConfig;
use ranch_config::redirect_uri::RedirectUri;
use ranch_config::web_url::WebUrl;
use serde::Deserialize;
use serde_json::json;

use super::documents::Host;
use super::error::OauthError;
use super::{GRANT_TYPES, NO_SECRET, Server};
use crate::forwarding::Call;
use crate::forwarding::auth::tokens::{Purpose, Seal};
use crate::http::response::{self, Response};

/// Maximum length of the name of a client, in characters.
const NAME_MAX: usize = 60;
/// Maximum size of the metadata in a client id, in bytes. The id must fit into a URL.
const REGISTERED_BYTES_MAX: usize = 1_500;

/// What Ranch keeps of a client's metadata.
#[derive(Clone, Message)]
pub struct Client {
    /// May be empty.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "2")]
    redirect_uris: Vec<String>,
}

/// The members of a registration (RFC 7591) or a metadata document that Ranch reads.
#[derive(Deserialize)]
pub struct Metadata {
    pub client_id: Option<String>,
    client_name: Option<String>,
    #[serde(default)]
    redirect_uris: Vec<String>,
    token_endpoint_auth_method: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// Where the metadata of a client is.
pub enum Source<'a> {
    Predefined(Client),
    Document(&'a Host),
    /// Nobody vouches for this metadata.
    Registered(Client),
}

pub struct Clients {
    pub may_register: bool,
    predefined: BTreeMap<String, Vec<String>>,
    hosts: Vec<Host>,
}

impl Clients {
    pub fn new(config: &OauthConfig) -> Self {
        let hosts = config.client_hosts.iter().filter_map(|host| Host::new(host)).collect();
        Self { may_register: config.registration, predefined: config.clients.clone(), hosts }
    }

    pub fn has_documents(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Finds a client that the configuration allows, without fetching anything.
    pub fn find(&self, seal: &Seal<'_>, id: &str) -> Result<Source<'_>, OauthError> {
        if let Some(redirect_uris) = self.predefined.get(id).cloned() {
            return Ok(Source::Predefined(Client { name: id.to_owned(), redirect_uris }));
        }
        if let Some(url) = WebUrl::parse(id) {
            let host = self.hosts.iter().find(|host| host.origin == url.origin());
            return host.map(Source::Document).ok_or(OauthError::UnlistedHost);
        }
        let registered = seal.open(Purpose::ClientId, id).filter(|_| self.may_register);
        registered.map(Source::Registered).ok_or(OauthError::UnknownClient)
    }
}

impl Metadata {
    /// Whether the client can work without authenticating itself.
    pub fn is_public(&self) -> bool {
        let mut others = self.token_endpoint_auth_methods_supported.iter().flatten();
        self.token_endpoint_auth_method.as_ref().is_none_or(|method| method == NO_SECRET)
            || others.any(|method| method == NO_SECRET)
    }

    /// Omits unsupported redirect URIs, because a client may work with its other ones.
    pub fn into_client(self) -> Result<Client, OauthError> {
        let supported = self.redirect_uris.iter().filter(|uri| RedirectUri::parse(uri).is_some());
        let redirect_uris: Vec<String> = supported.cloned().collect();
        if redirect_uris.is_empty() {
            return Err(OauthError::NoRedirect);
        }
        let name = self.client_name.unwrap_or_default();
        let name = name.trim().chars().filter(|character| is_visible(*character));
        Ok(Client { name: name.take(NAME_MAX).collect(), redirect_uris })
    }
}

/// Excludes the characters that could hide or reorder text on the page or in a terminal.
fn is_visible(character: char) -> bool {
    let is_format = matches!(
        character,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
    );
    !is_format && !character.is_control()
}

impl Client {
    /// The redirect URI of a request. It must be a registered one, except that a program on the
    /// person's computer may choose its port (RFC 9700, section 2.1).
    pub fn redirect_uri<'a>(&'a self, given: Option<&'a str>) -> Result<&'a str, OauthError> {
        let given = match (given, &self.redirect_uris[..]) {
            (Some(given), _) => given,
            (None, [only]) => only.as_str(),
            (None, _) => return Err(OauthError::Missing { name: "redirect_uri" }),
        };
        let local = |uri: &'a str| {
            let url = WebUrl::parse(uri).filter(|url| !url.is_https)?;
            Some((url.host, url.target))
        };
        let matches =
            |uri: &'a String| uri == given || local(uri).is_some_and(|it| local(given) == Some(it));
        self.redirect_uris.iter().any(matches).then_some(given).ok_or(OauthError::UnknownRedirect)
    }
}

/// Registers a client (RFC 7591). The response says what was accepted of its metadata.
pub async fn register(
    server: &Server,
    call: &Call<'_>,
    body: &[u8],
) -> Result<Response, OauthError> {
    let seal = server.issuer.seal(call.app).await?;
    let metadata: Metadata = serde_json::from_slice(body).map_err(|_| OauthError::Metadata)?;
    let client = metadata.into_client()?;
    if client.encoded_len() > REGISTERED_BYTES_MAX {
        return Err(OauthError::Metadata);
    }
    let mut registered = json!({
        "client_id": seal.close(Purpose::ClientId, &client),
        "redirect_uris": client.redirect_uris,
        "token_endpoint_auth_method": NO_SECRET,
        "grant_types": GRANT_TYPES,
        "response_types": ["code"],
    });
    if !client.name.is_empty() {
        registered["client_name"] = client.name.into();
    }
    Ok(response::json(StatusCode::CREATED, &registered))
}
