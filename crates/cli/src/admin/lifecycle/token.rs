//! `ranch node token` creates a token for machines that are not in `ranch.toml`, or revokes all.

use std::io::{self, IsTerminal as _};

use clap::Args;
use ranch_api::admin::{TokenRequest, TokenResponse};
use ranch_http_client::{Call, Http};
use ranch_platform::plural::counted;
use serde_json::Value;

use crate::connection::options::AdminArgs;
use crate::error::CliError;
use crate::{output, time};

/// Arguments of `ranch node token`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch node token --uses 3 --lifetime-s 86400")]
pub struct TokenArgs {
    /// Number of machines that may join with the token.
    #[arg(long, default_value_t = 1)]
    uses: u32,
    /// Token lifetime in seconds.
    #[arg(long, default_value_t = 3600, value_parser = time::seconds(0..=u64::MAX))]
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
        return revoke_all(&http).await;
    }
    let request = TokenRequest { lifetime_s: args.lifetime_s, uses: args.uses };
    let call =
        Call::post("/api/v2/admin/cluster/tokens", "creating a join token").with_json(&request);
    let answer: Value = http.ask_json(&call).await?;
    let made: TokenResponse = http.parse_json(&call.what, answer.clone())?;
    let at = made.nodes.first().map_or("HOST:PORT", String::as_str);
    // A token that a script captures must appear neither on the screen nor in a log.
    let is_shown = io::stdout().is_terminal() && io::stderr().is_terminal();
    let explanation = format!(
        "The token admits {} until {} and is shown only once. On the new machine, run:\n\
         \n\
         \x20 RANCH_JOIN_TOKEN={} ranch node join {at} --addr ITS-HOST:PORT --data-dir DIR\n\
         \n\
         If the ranch uses TLS, the machine first needs a certificate, and --tls-dir: see `ranch \
         node join --help`.",
        counted(made.uses, "machine"),
        made.expires_at,
        if is_shown { &made.token } else { "TOKEN" },
    );
    output::secret(&answer, &made.token, &explanation)
}

async fn revoke_all(http: &Http) -> Result<(), CliError> {
    let call = Call::post("/api/v2/admin/cluster/tokens/revoke", "revoking the join tokens");
    let answer: Value = http.ask_json(&call).await?;
    output::report(&answer, "all join tokens are revoked")
}
