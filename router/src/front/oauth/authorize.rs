//! The authorization endpoint: shows the consent page, and turns a person's answer into a grant.
//!
//! The form is sent to the URL of the page, so both steps check the same parameters and need no
//! session. Nobody vouches for the redirect URI of a client that has registered itself, so a
//! browser goes there only after a valid key or a click (RFC 9700, section 4.11.2).

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::header::{HeaderValue, LOCATION, ORIGIN};
use http::{HeaderMap, Method, StatusCode};
use ranch_config::redirect_uri::RedirectUri;
use ranch_http_client::percent_encode;
use ranch_proto::api_key::{self, KeyHash};
use ranch_proto::grant::{self, GrantError};
use ranch_proto::schema::{AddGrant, KeyRecord, Role, meta_command::Action};

use super::clients::Source;
use super::error::OauthError;
use super::page::{self, Answer, Applicant, Voucher};
use super::params::Params;
use super::{READ, Server, WRITE, sha256};
use crate::forwarding::auth::audit;
use crate::forwarding::auth::confirmations;
use crate::forwarding::auth::tokens::{Purpose, Token};
use crate::forwarding::key_record::key_record;
use crate::forwarding::{ApiError, Call, ForwardError};
use crate::http::date;
use crate::http::response::{self, Response};

const PARAMETERS: &[&str] = &[
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "redirect_uri",
    "resource",
    "response_type",
    "scope",
    "state",
];
const FIELDS: &[&str] = &["key", "phext", "folder", "access"];
/// Maximum length of the label of a key, in characters.
const LABEL_MAX: usize = 100;

/// A request whose client and redirect URI are valid.
struct Request {
    params: Params,
    applicant: Applicant,
    redirect_uri: String,
}

pub async fn respond(server: &Server, call: &Call<'_>, query: &str, body: &[u8]) -> Response {
    let request = match Request::new(server, call, query).await {
        Ok(request) => request,
        Err(error) => return page::error(&error, None),
    };
    let back = |name, value: &str| request.response_uri(server, &[(name, value)]);
    if let Err(error) = request.check(server) {
        let members = [("error", error.code()), ("error_description", &error.to_string())];
        let uri = request.response_uri(server, &members);
        return match request.applicant.voucher {
            Voucher::Nobody => page::error(&error, Some((&request.applicant, &uri))),
            Voucher::Operator | Voucher::Host(_) => redirect(&uri),
        };
    }
    let consent = |answer: &Answer<'_>, error: Option<&OauthError>| {
        let cancel_uri = back("error", "access_denied");
        page::consent(server.issuer.url(), &request.applicant, &cancel_uri, answer, error)
    };
    if call.method != Method::POST {
        return consent(&Answer::default(), None);
    }
    let form = match check_origin(server, call.headers).and_then(|()| Params::parse(body, FIELDS)) {
        Ok(form) => form,
        Err(error) => return page::error(&error, None),
    };
    let field = |name| form.get(name).unwrap_or_default().trim();
    let may_write = request.applicant.asks_to_write && field("access") == WRITE;
    let answer = Answer { phext: field("phext"), folder: field("folder"), may_write };
    match add_grant(server, call, &request, field("key"), &answer).await {
        Ok(code) => redirect(&back("code", &code)),
        Err(error) => consent(&answer, Some(&error)),
    }
}

impl Request {
    async fn new(server: &Server, call: &Call<'_>, query: &str) -> Result<Self, OauthError> {
        let params = Params::parse(query.as_bytes(), PARAMETERS)?;
        let id = params.required("client_id")?;
        let seal = server.issuer.seal(call.app).await?;
        let (client, voucher) = match server.clients.find(&seal, id)? {
            Source::Predefined(client) => (client, Voucher::Operator),
            Source::Document(host) => (host.client(id).await?, Voucher::Host(host.origin.clone())),
            Source::Registered(client) => (client, Voucher::Nobody),
        };
        let redirect_uri = client.redirect_uri(params.get("redirect_uri"))?.to_owned();
        let redirect = RedirectUri::parse(&redirect_uri).ok_or(OauthError::UnknownRedirect)?;
        // Clients also ask for scopes that Ranch does not have, such as `offline_access`.
        let asks = |scope| params.get("scope").unwrap_or_default().split(' ').any(|it| it == scope);
        let applicant = Applicant {
            name: client.name,
            voucher,
            redirect,
            asks_to_write: asks(WRITE) || !asks(READ),
        };
        Ok(Self { params, applicant, redirect_uri })
    }

    /// Checks the parameters whose errors the client may be told.
    fn check(&self, server: &Server) -> Result<(), OauthError> {
        if self.params.required("response_type")? != "code" {
            return Err(OauthError::ResponseType);
        }
        let challenge = self.params.get("code_challenge").unwrap_or_default();
        let is_hash = BASE64_URL_SAFE_NO_PAD.decode(challenge).is_ok_and(|hash| hash.len() == 32);
        if !is_hash || self.params.get("code_challenge_method") != Some("S256") {
            return Err(OauthError::NoChallenge);
        }
        server.check_resource(self.params.get("resource"))
    }

    /// The redirect URI with the members of a response, `state` and `iss` (RFC 9207).
    fn response_uri(&self, server: &Server, members: &[(&str, &str)]) -> String {
        let state = self.params.get("state").map(|state| ("state", state));
        let mut uri = self.redirect_uri.clone();
        for (name, value) in
            members.iter().copied().chain(state).chain([("iss", server.issuer.url())])
        {
            let separator = if uri.contains('?') { '&' } else { '?' };
            let _ = write!(uri, "{separator}{name}={}", percent_encode(value));
        }
        uri
    }
}

/// Rejects a form of another site, which could otherwise redirect the browser with a key of its
/// own. Programs other than browsers send neither header.
fn check_origin(server: &Server, headers: &HeaderMap) -> Result<(), OauthError> {
    let is_own = match headers.get("sec-fetch-site") {
        Some(site) => site == "same-origin",
        None => headers.get(ORIGIN).is_none_or(|origin| origin == server.issuer.url()),
    };
    if is_own { Ok(()) } else { Err(OauthError::CrossSite) }
}

/// Adds a grant of `key`, and returns its code.
async fn add_grant(
    server: &Server,
    call: &Call<'_>,
    request: &Request,
    key: &str,
    answer: &Answer<'_>,
) -> Result<String, OauthError> {
    let seal = server.issuer.seal(call.app).await?;
    if call.app.directory().read().find_key(key).is_none() {
        confirmations::confirm(call.app).await?;
    }
    let (parent, id) = find_parent(call, key)?;
    let KeyRecord { hash: id, key_id, .. } = key_record(id, &parent.tenant, Role::Unspecified);
    let purpose = Purpose::Code {
        client_id: request.params.required("client_id")?,
        challenge: request.params.required("code_challenge")?,
    };
    let mut code = Token::new(id.clone())?;
    code.redirect_hash = sha256(&request.redirect_uri);
    let Applicant { name, redirect, .. } = &request.applicant;
    // The name comes last, because the client has chosen it.
    let label = format!("OAuth by {} for {} {name}", parent.key_id, redirect.name);
    let add = AddGrant {
        id,
        key_id,
        label: label.trim_end().chars().take(LABEL_MAX).collect(),
        parent: parent.hash,
        phext: answer.phext.to_owned(),
        folder: answer.folder.to_owned(),
        may_write: answer.may_write,
        code_hash: seal.hash(purpose, &code),
    };
    let action = Action::AddGrant(add.clone());
    let (added, epoch) = server
        .propose(call, action, |directory| grant::add(directory, &add, date::now_ms()))
        .await?;
    audit::grant(call, "add grant", &added);
    code.epoch = epoch;
    Ok(seal.close(purpose, &code))
}

/// The record of the key that a person has entered, and a random id for its new grant.
fn find_parent(call: &Call<'_>, key: &str) -> Result<(KeyRecord, KeyHash), OauthError> {
    let random = api_key::generate().map_err(|_| ApiError::NoRandomness)?;
    let directory = call.app.directory().read();
    let id = directory.hash_key(random.expose()).ok_or(ForwardError::Unavailable)?;
    Ok((directory.find_key(key).ok_or(GrantError::InvalidKey)?.clone(), id))
}

/// After the status 303, a browser does not send the form with the key again.
fn redirect(uri: &str) -> Response {
    let mut response = response::empty(StatusCode::SEE_OTHER);
    // A redirect URI and percent-encoded values have only characters that a header allows.
    response.headers_mut().extend(HeaderValue::try_from(uri.as_bytes()).map(|uri| (LOCATION, uri)));
    page::protect(response)
}
