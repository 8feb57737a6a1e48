//! The OAuth authorization server, through which clients of the Model Context Protocol get a grant:
//! a scoped key that never exceeds the key that a person enters on the consent page.
//!
//! Everything that a later request needs is in the directory or in a sealed text
//! ([`crate::forwarding::auth::tokens`]), so each step may reach another router. A request reaches
//! the meta group only with a valid key, code or token.

mod authorize;
mod clients;
mod documents;
mod error;
mod page;
mod params;
mod token;

use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCESS_CONTROL_EXPOSE_HEADERS, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use ranch_config::OauthConfig;
use ranch_config::web_url::WebUrl;
use ranch_proto::api_key::KeyHash;
use ranch_proto::grant::GrantError;
use ranch_proto::schema::{
    KeyRecord, MetaCommand, MetaStatus, meta_command::Action, record::Entity,
};
use ranch_proto::{Directory, RequestId};
use serde_json::json;
use tokio::sync::Semaphore;

use crate::forwarding::auth;
use crate::forwarding::auth::tokens::Issuer;
use crate::forwarding::forward::{DIRECTORY_TIMEOUT, ForwardError};
use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::{ApiError, Call};
use crate::http::body::Incoming;
use crate::http::response::{self, Response};
use crate::paths::MCP;

use clients::Clients;
use error::OauthError;

// The paths of the routes that this server advertises.
const RESOURCE_METADATA: &str = "/.well-known/oauth-protected-resource";
const AUTHORIZE: &str = "/oauth/authorize";
const REGISTER: &str = "/oauth/register";
const REVOKE: &str = "/oauth/revoke";
const TOKEN: &str = "/oauth/token";

/// The scopes of OAuth, which correspond to the roles of keys.
const READ: &str = "read";
const WRITE: &str = "write";
const GRANT_TYPES: [&str; 2] = ["authorization_code", "refresh_token"];
/// The only method of client authentication. PKCE and the redirect URI protect public clients.
const NO_SECRET: &str = "none";

/// Maximum size of a query or body, in bytes.
const INPUT_BYTES_MAX: usize = 8 << 10;
/// Maximum time for receiving a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum commands that this router has in progress at the meta group.
const COMMANDS_MAX: usize = 8;

pub struct Server {
    issuer: Issuer,
    clients: Clients,
    commands: Semaphore,
}

impl Server {
    /// `None` if OAuth is off.
    pub fn from_config(config: &OauthConfig) -> Option<Self> {
        let issuer = Issuer::from_config(config)?;
        Some(Self { issuer, clients: Clients::new(config), commands: Semaphore::new(COMMANDS_MAX) })
    }

    /// Whether clients may register themselves.
    pub fn has_registration(&self) -> bool {
        self.clients.may_register
    }

    pub async fn authorize(&self, call: &Call<'_>, query: &str, body: &[u8]) -> Response {
        authorize::respond(self, call, query, body).await
    }

    pub async fn register(&self, call: &Call<'_>, body: &[u8]) -> Response {
        clients::register(self, call, body).await.unwrap_or_else(|error| error.respond())
    }

    pub async fn issue_token(&self, call: &Call<'_>, body: &[u8]) -> Response {
        token::issue(self, call, body).await.unwrap_or_else(|error| error.respond())
    }

    pub async fn revoke_token(&self, call: &Call<'_>, body: &[u8]) -> Response {
        token::revoke(self, call, body).await.unwrap_or_else(|error| error.respond())
    }

    /// Tells a client that got a 401 where to sign in (RFC 9728, section 5.1).
    pub fn add_challenge(&self, request: &HeaderMap, response: &mut HeaderMap) {
        let error = if auth::has_key(request) { r#"error="invalid_token", "# } else { "" };
        let metadata = format!("{}{RESOURCE_METADATA}{MCP}", self.issuer.url());
        let challenge =
            format!(r#"Bearer {error}resource_metadata="{metadata}", scope="{READ} {WRITE}""#);
        if let Ok(challenge) = HeaderValue::try_from(challenge) {
            response.insert(WWW_AUTHENTICATE, challenge);
            response.append(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from(WWW_AUTHENTICATE));
        }
    }

    /// RFC 9728.
    pub fn resource_metadata(&self) -> Response {
        let metadata = json!({
            "resource": self.issuer.resource(),
            "resource_name": "Ranch",
            "authorization_servers": [self.issuer.url()],
            "scopes_supported": [READ, WRITE],
            "bearer_methods_supported": ["header"],
        });
        response::json(StatusCode::OK, &metadata)
    }

    /// RFC 8414.
    pub fn server_metadata(&self) -> Response {
        let url = self.issuer.url();
        let mut metadata = json!({
            "issuer": url,
            "authorization_endpoint": format!("{url}{AUTHORIZE}"),
            "token_endpoint": format!("{url}{TOKEN}"),
            "revocation_endpoint": format!("{url}{REVOKE}"),
            "scopes_supported": [READ, WRITE],
            "response_types_supported": ["code"],
            "response_modes_supported": ["query"],
            "grant_types_supported": GRANT_TYPES,
            "code_challenge_methods_supported": ["S256"],
            "token_endpoint_auth_methods_supported": [NO_SECRET],
            "revocation_endpoint_auth_methods_supported": [NO_SECRET],
            "authorization_response_iss_parameter_supported": true,
            "client_id_metadata_document_supported": self.clients.has_documents(),
        });
        if self.clients.may_register {
            metadata["registration_endpoint"] = format!("{url}{REGISTER}").into();
        }
        response::json(StatusCode::OK, &metadata)
    }

    /// Checks the parameter `resource` (RFC 8707). Clients of protocol versions before 2025-06-18
    /// omit it, and some clients name the server without the path. All tokens are for `/mcp`.
    fn check_resource(&self, resource: Option<&str>) -> Result<(), OauthError> {
        let is_own = |url: WebUrl<'_>| {
            let path = url.target.strip_suffix('/').unwrap_or(url.target);
            url.origin() == self.issuer.url() && matches!(path, "" | MCP)
        };
        if resource.is_none_or(|resource| WebUrl::parse(resource).is_some_and(is_own)) {
            return Ok(());
        }
        Err(OauthError::OtherResource { own: self.issuer.resource() })
    }

    /// Proposes a command about a grant, unless `check` predicts that it is refused or changes
    /// nothing. Returns the record of the grant, and an epoch of the directory that has it.
    async fn propose(
        &self,
        call: &Call<'_>,
        action: Action,
        check: impl FnOnce(&Directory) -> Result<KeyRecord, GrantError>,
    ) -> Result<(KeyRecord, u64), OauthError> {
        let app = call.app;
        // The check follows the wait, so that it sees the effects of most requests of a flood.
        let turn = tokio::time::timeout(app.options.request_deadline, self.commands.acquire());
        let Ok(Ok(_turn)) = turn.await else { return Err(ForwardError::Overloaded.into()) };
        {
            let directory = app.directory().read();
            let key = check(&directory)?;
            if KeyHash::from_slice(&key.hash).and_then(|id| directory.key_by_hash(&id))
                == Some(&key)
            {
                return Ok((key, directory.epoch));
            }
        }
        let request_id = RequestId::random_bytes();
        let result = call
            .app
            .forward
            .meta(MetaCommand { request_id, action: Some(action), ..<_>::default() })
            .await?;
        let (status, epoch) = (result.status(), result.epoch);
        match (status, result.record.and_then(|record| record.entity)) {
            (MetaStatus::MetaOk, Some(Entity::Grant(key))) => {
                app.wait_for_directory(DIRECTORY_TIMEOUT, |now| now.epoch >= epoch).await;
                Ok((key, epoch))
            }
            (MetaStatus::MetaInvalid, _) => Err(OauthError::Refused { reason: result.reason }),
            (MetaStatus::MetaExists, _) => Err(ForwardError::Overloaded.into()),
            _ => Err(ApiError::InvalidReply.into()),
        }
    }
}

/// Reads a request's body. Its sender has no key, so it gets little time and memory.
pub async fn read_body(call: &Call<'_>, body: Incoming) -> Result<Bytes, ApiError> {
    let body = body::read(call, None, body, BodyLimit::plain(INPUT_BYTES_MAX as u64));
    let body = tokio::time::timeout(BODY_TIMEOUT, body).await;
    Ok(body.map_err(|_| ApiError::SlowBody)??.into_bytes())
}

fn sha256(text: &str) -> Bytes {
    Bytes::copy_from_slice(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref())
}
