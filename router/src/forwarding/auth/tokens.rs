//! The codes, tokens and client ids of OAuth, and authentication by access tokens.
//!
//! Each of these texts has a seal: a hash that is keyed with the cluster's salt, and that covers
//! the kind of the text and the public address of the cluster. So any router recognizes a forged or
//! foreign text without waiting and without state. A seal alone allows nothing. A token also
//! contains a secret, whose hash must be in the record of its grant. The secret of a code is
//! random. Each later secret is derived from the one before it and a random seed.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use http::HeaderMap;
use prost::Message;
use ranch_config::OauthConfig;
use ranch_config::web_url::WebUrl;
use ranch_proto::Directory;
use ranch_proto::api_key::{self, KeyHash};
use ranch_proto::grant::ValidGrant;

use crate::forwarding::auth::{self, Identity};
use crate::forwarding::forward::{DIRECTORY_TIMEOUT, ForwardError};
use crate::forwarding::{ApiError, App};
use crate::http::date;
use crate::paths::MCP;

/// The public address of the routers, which is also the name of their authorization server.
#[derive(Clone, Debug)]
pub struct Issuer(String);

/// The purpose of a sealed text, with the values that must accompany the text when it is used.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    ClientId,
    Code { client_id: &'a str, challenge: &'a str },
    Refresh { client_id: &'a str },
    Access,
}

/// The contents of a code, a refresh token or an access token.
#[derive(Clone, Message)]
#[prost(skip_debug)]
pub struct Token {
    #[prost(bytes = "bytes", tag = "1")]
    pub grant: Bytes,
    #[prost(string, tag = "2")]
    secret: String,
    /// The first epoch of the directory that has the hash of the secret.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// The hash of the redirect URI of a code.
    #[prost(bytes = "bytes", tag = "4")]
    pub redirect_hash: Bytes,
}

/// Makes and checks the texts of one cluster and issuer.
pub struct Seal<'a> {
    issuer: &'a Issuer,
    salt: [u8; 32],
}

impl Issuer {
    /// `None` if OAuth is off.
    pub fn from_config(config: &OauthConfig) -> Option<Self> {
        Some(Self(WebUrl::parse(config.url.as_deref()?)?.origin()))
    }

    pub fn url(&self) -> &str {
        &self.0
    }

    /// The audience of all tokens.
    pub fn resource(&self) -> String {
        format!("{}{MCP}", self.0)
    }

    /// A router that has just started waits for its directory.
    pub async fn seal(&self, app: &App) -> Result<Seal<'_>, ApiError> {
        app.wait_for_directory(DIRECTORY_TIMEOUT, Directory::is_usable).await;
        self.seal_of(&app.directory().read())
    }

    fn seal_of(&self, directory: &Directory) -> Result<Seal<'_>, ApiError> {
        let cluster = directory.cluster.as_ref().filter(|_| directory.is_usable());
        let salt = cluster.and_then(|cluster| cluster.key_salt[..].try_into().ok());
        Ok(Seal { issuer: self, salt: salt.ok_or(ForwardError::Unavailable)? })
    }

    /// Identifies the owner of an access token, and returns the time at which the token expires.
    pub fn identify(
        &self,
        directory: &Directory,
        token: &str,
    ) -> Result<(Identity, u64), ApiError> {
        let (seal, now_ms) = (self.seal_of(directory)?, date::now_ms());
        let token: Token = seal.open(Purpose::Access, token).ok_or(ApiError::Unauthorized)?;
        let grant = ValidGrant::find(directory, &token.grant, now_ms);
        let grant = grant.ok_or(ApiError::Unauthorized)?;
        let hash = seal.hash(Purpose::Access, &token);
        let expires_ms = grant.access_expires_ms(&hash, now_ms).ok_or(ApiError::Unauthorized)?;
        if directory.suspensions.has_key(&hash) {
            return Err(ForwardError::Unavailable.into());
        }
        Ok((auth::identify_tenant(directory, grant.key)?, expires_ms))
    }
}

impl Purpose<'_> {
    /// Secrets begin like API keys, so that the request log hides them, too.
    fn prefix(self) -> &'static str {
        match self {
            Self::ClientId => "client~",
            Self::Code { .. } => "pmb-code~",
            Self::Refresh { .. } => "pmb-refresh~",
            Self::Access => "pmb-access~",
        }
    }
}

impl Token {
    /// A code with a new secret. The caller sets its epoch after the meta group has its hash.
    pub fn new(grant: Bytes) -> Result<Self, ApiError> {
        let secret = api_key::generate().map_err(|_| ApiError::NoRandomness)?;
        Ok(Self { grant, secret: secret.expose().to_owned(), ..Self::default() })
    }

    /// Waits until the directory knows this token, which another router may have just issued.
    pub async fn wait_until_known(&self, app: &App) -> Result<(), ApiError> {
        let knows = |directory: &Directory| directory.epoch >= self.epoch;
        let is_known = app.wait_for_directory(DIRECTORY_TIMEOUT, knows).await;
        if is_known { Ok(()) } else { Err(ForwardError::Unavailable.into()) }
    }
}

impl Seal<'_> {
    pub fn close(&self, purpose: Purpose<'_>, contents: &impl Message) -> String {
        let contents = BASE64.encode(contents.encode_to_vec());
        let seal = BASE64.encode(self.keyed_hash("seal", purpose, &contents).0);
        format!("{}{contents}.{seal}", purpose.prefix())
    }

    /// `None` unless the text was sealed for this purpose.
    pub fn open<T: Message + Default>(&self, purpose: Purpose<'_>, text: &str) -> Option<T> {
        let (contents, seal) = text.strip_prefix(purpose.prefix())?.split_once('.')?;
        let seal = KeyHash::from_slice(&BASE64.decode(seal).ok()?)?;
        if seal != self.keyed_hash("seal", purpose, contents) {
            return None;
        }
        T::decode(&BASE64.decode(contents).ok()?[..]).ok()
    }

    /// The hash that the record of a grant has of a token. It covers the purpose, so that even the
    /// reader of a backup, who knows the salt, cannot use a stolen token for another purpose.
    pub fn hash(&self, purpose: Purpose<'_>, token: &Token) -> Bytes {
        Bytes::copy_from_slice(&self.keyed_hash("secret", purpose, &token.secret).0)
    }

    /// The token that follows `previous`. Every router derives the same one, but only with both the
    /// secret of `previous` and the seed, which neither a client nor a backup contains.
    pub fn derive(&self, purpose: Purpose<'_>, previous: &Token, seed: &[u8]) -> Token {
        let source = format!("{}.{}", BASE64.encode(seed), previous.secret);
        let secret = BASE64.encode(self.keyed_hash("successor", purpose, &source).0);
        Token { grant: previous.grant.clone(), secret, ..Token::default() }
    }

    fn keyed_hash(&self, domain: &str, purpose: Purpose<'_>, text: &str) -> KeyHash {
        let (client_id, challenge) = match purpose {
            Purpose::Code { client_id, challenge } => (client_id, challenge),
            Purpose::Refresh { client_id } => (client_id, ""),
            Purpose::ClientId | Purpose::Access => ("", ""),
        };
        // The lengths make the input unambiguous. No API key that a header can carry has line
        // feeds, so no seal equals the hash of a key.
        let parts = [domain, purpose.prefix(), self.issuer.url(), client_id, challenge, text];
        KeyHash::of(&self.salt, &parts.map(|part| format!("{}\n{part}", part.len())).concat())
    }
}

/// Identifies the owner of the access token in a request. `None` if OAuth is off, or if the request
/// has no token of this issuer. Only the route of [`Issuer::resource`] may call this.
pub async fn identify(app: &App, headers: &HeaderMap) -> Result<Option<Identity>, ApiError> {
    let (Some(issuer), Some(text)) = (&app.issuer, presented(headers)) else { return Ok(None) };
    let Some(token) = issuer.seal(app).await?.open::<Token>(Purpose::Access, text) else {
        return Ok(None);
    };
    token.wait_until_known(app).await?;
    Ok(Some(issuer.identify(&app.directory().read(), text)?.0))
}

/// The access token in a request, valid or not.
pub fn presented(headers: &HeaderMap) -> Option<&str> {
    auth::bearer(headers).filter(|text| text.starts_with(Purpose::Access.prefix()))
}
