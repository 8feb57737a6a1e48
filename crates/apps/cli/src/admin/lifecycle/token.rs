//! `ranch node token` creates a token for machines that are not in `ranch.toml`, or revokes all.
//! `ranch node secret` replaces the join secret of those that are.

use std::io::{self, IsTerminal as _};

use clap::Args;
use ranch_api::admin::{SecretChange, TokenRequest, TokenResponse};
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::admin;
use ranch_http_client::{Call, Http};
use ranch_platform::plural::counted;
use ranch_proto::join_secret::{self, JoinKey};
use ranch_proto::join_token;
use ranch_terminal::{duration, text};
use serde_json::{Value, json};

use crate::error::{CliError, CommandError};
use crate::output;

/// Arguments of `ranch node token`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch node token --uses 3 --lifetime-s 86400")]
pub struct TokenArgs {
    /// Number of machines that may join with the token.
    #[arg(long, default_value_t = 1)]
    uses: u32,
    /// Token lifetime in seconds.
    #[arg(long, default_value_t = 3600, value_parser = duration::seconds(0..=u64::MAX))]
    lifetime_s: u64,
    /// Revoke all tokens instead of creating one.
    #[arg(long, conflicts_with_all = ["uses", "lifetime_s"])]
    revoke_all: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Creates a token and prints how to use it.
pub async fn token(args: TokenArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    if args.revoke_all {
        return output::report(&revoke_all(&http).await?, "all join tokens are revoked");
    }
    let request = TokenRequest { lifetime_s: args.lifetime_s, uses: args.uses };
    let (answer, made) = create(&http, &request).await?;
    // A token that a script captures must appear neither on the screen nor in a log.
    let is_shown = io::stdout().is_terminal() && io::stderr().is_terminal();
    let certificates = if has_machine_keys(&made) {
        ""
    } else {
        "\n\nIf the ranch uses TLS, the machine first needs a certificate, and --tls-dir: see \
         `ranch node join --help`."
    };
    let explanation = format!(
        "The token admits {} until {} and is shown only once. On the new machine, run:\n\
         \n  {}{certificates}",
        counted(made.uses, "machine"),
        made.expires_at,
        join_command(&made, if is_shown { &made.token } else { "TOKEN" }),
    );
    output::secret(&answer, &made.token, &explanation)
}

#[derive(Debug, thiserror::Error)]
#[error("cannot generate a join secret: {reason}")]
struct NoRandomness {
    reason: String,
}

impl CommandError for NoRandomness {}

/// Replaces the join secret, and prints the new one.
pub async fn replace_secret(args: &AdminArgs) -> Result<(), CliError> {
    let (http, _) = args.http()?;
    let secret =
        join_secret::generate().map_err(|error| NoRandomness { reason: error.to_string() })?;
    set_secret(&http, JoinKey::of(&secret).to_setting()).await?;
    let explanation = "The previous join secret has ended, and this one is shown only once. Give \
                       it to new machines as RANCH_JOIN_SECRET, or in join.secret.";
    output::secret(&json!({"secret": secret.expose()}), secret.expose(), explanation)
}

/// Stores the cluster's setting for the join secret.
pub async fn set_secret(http: &Http, value: String) -> Result<(), CliError> {
    let change = SecretChange { value, if_revision: None };
    Ok(admin::set_secret(http, join_secret::SETTING, &change).await.map(drop)?)
}

/// Creates a token. Returns the response as it came, and parsed.
pub async fn create(
    http: &Http,
    request: &TokenRequest,
) -> Result<(Value, TokenResponse), CliError> {
    let call =
        Call::post("/api/v2/admin/cluster/tokens", "creating a join token").with_json(request);
    let answer: Value = http.ask_json(&call).await?;
    let made = http.parse_json(&call.what, answer.clone())?;
    Ok((answer, made))
}

/// The command for a new machine. A variable does not appear in the process list.
pub fn join_command(made: &TokenResponse, token: &str) -> String {
    let arguments = if has_machine_keys(made) {
        text::quoted_if_needed(&made.nodes.join(","))
    } else {
        let at = made.nodes.first().map_or("HOST:PORT", String::as_str);
        format!("{at} --addr ITS-HOST:PORT --data-dir DIR")
    };
    format!("RANCH_JOIN_TOKEN={token} ranch node join {arguments}")
}

fn has_machine_keys(made: &TokenResponse) -> bool {
    join_token::pinned_keys(&made.token).next().is_some()
}

/// Revokes all tokens, and returns the response.
pub async fn revoke_all(http: &Http) -> Result<Value, CliError> {
    let call = Call::post("/api/v2/admin/cluster/tokens/revoke", "revoking the join tokens");
    Ok(http.ask_json(&call).await?)
}
