//! The endpoints that exchange a code or a refresh token for new tokens, and that revoke a grant.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::StatusCode;
use ranch_proto::api_key;
use ranch_proto::grant::{self, GrantError, ValidGrant};
use ranch_proto::schema::{KeyRecord, RenewGrant, Role, meta_command::Action};
use serde_json::json;

use super::error::OauthError;
use super::params::Params;
use super::{READ, Server, WRITE, sha256};
use crate::forwarding::auth::audit;
use crate::forwarding::auth::tokens::{Purpose, Seal, Token};
use crate::forwarding::{ApiError, Call};
use crate::http::date;
use crate::http::response::{self, Response};

const PARAMETERS: &[&str] = &[
    "client_id",
    "code",
    "code_verifier",
    "grant_type",
    "redirect_uri",
    "refresh_token",
    "resource",
];
/// Allowed lengths of a code verifier (RFC 7636, section 4.1).
const VERIFIER_BYTES: std::ops::RangeInclusive<usize> = 43..=128;

/// A grant and its current tokens.
struct Renewed {
    key: KeyRecord,
    refresh: Token,
    access: Token,
}

/// The token endpoint. A code or token counts as used only if all other parameters match, so
/// a code from a browser's history is not enough to end its grant.
pub async fn issue(server: &Server, call: &Call<'_>, body: &[u8]) -> Result<Response, OauthError> {
    let params = Params::parse(body, PARAMETERS)?;
    let (name, verifier) = match params.required("grant_type")? {
        "authorization_code" => ("code", Some(params.required("code_verifier")?)),
        "refresh_token" => ("refresh_token", None),
        _ => return Err(OauthError::GrantType),
    };
    let seal = server.issuer.seal(call.app).await?;
    let client_id = params.required("client_id")?;
    server.clients.find(&seal, client_id)?;
    server.check_resource(params.get("resource"))?;
    let challenge = verifier.map(|verifier| BASE64_URL_SAFE_NO_PAD.encode(sha256(verifier)));
    let refreshing = Purpose::Refresh { client_id };
    let purpose =
        challenge.as_deref().map_or(refreshing, |challenge| Purpose::Code { client_id, challenge });
    let presented: Token =
        seal.open(purpose, params.required(name)?).ok_or(OauthError::InvalidToken)?;
    if let Some(verifier) = verifier {
        let is_same = |uri| sha256(uri) == presented.redirect_hash;
        if !VERIFIER_BYTES.contains(&verifier.len())
            || !params.get("redirect_uri").is_none_or(is_same)
        {
            return Err(OauthError::InvalidToken);
        }
    }
    presented.wait_until_known(call.app).await?;

    let Renewed { key, refresh, access } =
        exchange(server, call, &seal, (purpose, &presented), refreshing).await?;
    let newest = key.grant.iter().flat_map(|grant| &grant.access_tokens).next();
    let left_ms = newest.map_or(0, |token| token.expires_ms.saturating_sub(date::now_ms()));
    let scopes = if key.role() == Role::ScopedReadWrite { &[READ, WRITE][..] } else { &[READ] };
    let tokens = json!({
        "access_token": seal.close(Purpose::Access, &access),
        "token_type": "Bearer",
        "expires_in": left_ms.min(grant::ACCESS_MS).div_ceil(1_000),
        "refresh_token": seal.close(refreshing, &refresh),
        "scope": scopes.join(" "),
    });
    Ok(response::json(StatusCode::OK, &tokens))
}

/// Exchanges a code or refresh token. During a grace period, the result is that of the last
/// refresh, whichever router made it.
async fn exchange(
    server: &Server,
    call: &Call<'_>,
    seal: &Seal<'_>,
    (purpose, presented): (Purpose<'_>, &Token),
    refreshing: Purpose<'_>,
) -> Result<Renewed, OauthError> {
    let own_seed = sha256(api_key::generate().map_err(|_| ApiError::NoRandomness)?.expose());
    let next = seal.derive(refreshing, presented, &own_seed);
    let presented_hash = seal.hash(purpose, presented);
    let request = RenewGrant {
        id: presented.grant.clone(),
        presented_hash: presented_hash.clone(),
        refresh_hash: seal.hash(refreshing, &next),
        access_hash: seal.hash(Purpose::Access, &seal.derive(Purpose::Access, &next, &own_seed)),
        seed: own_seed.clone(),
    };
    let (key, epoch) = renew(server, call, request).await?;
    if key.revoked {
        audit::grant(call, "revoke reused grant", &key);
        return Err(OauthError::Reused);
    }
    let grant = key.grant.as_ref().ok_or(ApiError::InvalidReply)?;
    let seed = grant.grace.as_ref().map_or(&own_seed, |grace| &grace.seed);
    let mut refresh = if grant.renewal_hash == presented_hash {
        presented.clone()
    } else {
        seal.derive(refreshing, presented, seed)
    };
    let mut access = seal.derive(Purpose::Access, &refresh, seed);
    (access.epoch, refresh.epoch) = (epoch, epoch);
    Ok(Renewed { key, refresh, access })
}

/// Ends the grant of a refresh token or of a valid access token. Any other token is no error
/// (RFC 7009, section 2.2).
pub async fn revoke(server: &Server, call: &Call<'_>, body: &[u8]) -> Result<Response, OauthError> {
    let params = Params::parse(body, &["client_id", "token"])?;
    let (text, client_id) = (params.required("token")?, params.required("client_id")?);
    let seal = server.issuer.seal(call.app).await?;
    let access: Option<Token> = seal.open(Purpose::Access, text);
    let done = response::empty(StatusCode::OK);
    let Some(token) = access.clone().or_else(|| seal.open(Purpose::Refresh { client_id }, text))
    else {
        return Ok(done);
    };
    token.wait_until_known(call.app).await?;
    if let Some(access) = access {
        let (directory, now_ms) = (call.app.directory().read(), date::now_ms());
        let hash = seal.hash(Purpose::Access, &access);
        let grant = ValidGrant::find(&directory, &access.grant, now_ms);
        if grant.and_then(|grant| grant.access_expires_ms(&hash, now_ms)).is_none() {
            return Ok(done);
        }
    }
    match renew(server, call, RenewGrant { id: token.grant, ..RenewGrant::default() }).await {
        Ok((key, _)) => audit::grant(call, "revoke grant", &key),
        Err(OauthError::Grant(GrantError::Ended) | OauthError::Refused { .. }) => {}
        Err(error) => return Err(error),
    }
    Ok(done)
}

async fn renew(
    server: &Server,
    call: &Call<'_>,
    request: RenewGrant,
) -> Result<(KeyRecord, u64), OauthError> {
    let action = Action::RenewGrant(request.clone());
    server
        .propose(call, action, |directory| grant::renew(directory, &request, date::now_ms()))
        .await
}
