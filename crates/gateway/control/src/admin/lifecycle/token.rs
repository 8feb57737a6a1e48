//! Join tokens, for nodes that `ranch.toml` does not list.

use bytes::Bytes;
use http::StatusCode;
use ranch_api::admin::{RevokedTokens, TokenRequest, TokenResponse};
use ranch_api::keys::Revoked;
use ranch_platform::host;
use ranch_proto::join_token;
use ranch_proto::schema::{JoinToken, MetaStatus, meta_command::Action, record::Entity};
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, ForwardError, date};

use super::propose;
use crate::admin::change::{Change, change_directory};
use crate::admin::tenants::input;

/// Maximum lifetime of a token, in seconds.
const LIFETIME_MAX_S: u64 = 30 * 86_400;
/// Maximum nodes that join with one token.
const USES_MAX: u32 = 1_000;
/// Maximum nodes whose machine keys a token names. Two of them may be down.
const PINNED_NODES_MAX: usize = 3;

pub async fn make(call: &Call<'_>, body: &Bytes) -> Result<Response, ApiError> {
    let request: TokenRequest = input::json(body)?;
    if !(1..=LIFETIME_MAX_S).contains(&request.lifetime_s) {
        let expected = "a number of seconds from 1 to 2592000 (30 days)";
        return Err(ApiError::BadParameter { field: "lifetime_s", expected });
    }
    if !(1..=USES_MAX).contains(&request.uses) {
        return Err(ApiError::BadParameter { field: "uses", expected: "a number from 1 to 1000" });
    }
    let (mut token, hash, nodes) = {
        let directory = call.app.directory().read();
        let cluster = directory.cluster.as_ref().ok_or(ForwardError::Unavailable)?;
        let token = join_token::generate(&cluster.cluster_id);
        let mut token = token.map_err(|_| ApiError::NoRandomness)?;
        let mut nodes: Vec<_> = directory.nodes.values().collect();
        if nodes.iter().all(|node| !node.machine_key.is_empty()) {
            nodes.retain(|node| !directory.is_revoked_machine(&node.machine_key));
            nodes.sort_by_key(|node| node.leaving || node.lost);
            nodes.truncate(PINNED_NODES_MAX);
            let keys: Vec<_> = nodes.iter().map(|node| node.machine_key.as_str()).collect();
            token = join_token::pin(&token, &keys);
        }
        let hash = directory.hash_key(token.expose()).ok_or(ForwardError::Unavailable)?;
        let nodes = nodes.iter().map(|node| node.addr.clone()).collect();
        (token, hash, nodes)
    };
    let now_ms = host::unix_time().as_millis() as u64;
    let expires_ms = now_ms + request.lifetime_s * 1_000;
    let record = JoinToken {
        hash: hash.0.to_vec().into(),
        expires_ms,
        uses: request.uses,
        ..JoinToken::default()
    };
    let change = Change::with_secret(Ok(Action::AddToken(record)), &mut token);
    let Entity::Token(added) = propose(call, change, "make a join token", "").await? else {
        return Err(ApiError::InvalidReply);
    };
    let expires_at = date::rfc3339(added.expires_ms);
    let token = token.expose().to_owned();
    let response = TokenResponse { token, expires_at, uses: request.uses, nodes };
    Ok(response::json(StatusCode::CREATED, &response))
}

pub async fn revoke_all(call: &Call<'_>) -> Result<Response, ApiError> {
    let result =
        change_directory(call, Action::RevokeTokens(true).into(), "revoke join tokens", "").await?;
    if result.status() != MetaStatus::MetaOk {
        return Err(ApiError::Refused { reason: result.reason });
    }
    Ok(response::json(StatusCode::OK, &RevokedTokens { status: Revoked::Revoked }))
}

pub const MAKE: Description = Description::new(
    "Create a token with which nodes join; `uses` and `lifetime_s` limit it",
    &[],
    &[json::<TokenResponse>(201, "The token, which is shown only once.")],
)
.with_json::<TokenRequest>();

pub const REVOKE_ALL: Description =
    Description::new("Revoke all tokens", &[], &[json::<RevokedTokens>(200, "The new state.")]);
