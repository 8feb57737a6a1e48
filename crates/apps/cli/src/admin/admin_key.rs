//! `ranch admin-key` lists, creates and revokes admin keys.

use clap::{Args, Subcommand};
use ranch_connection::access::Role;
use ranch_connection::options::{AdminArgs, parse_secret};
use ranch_http_client::Call;
use ranch_http_client::api::admin;
use ranch_proto::api_key::Secret;
use serde_json::{Value, json};

use super::tenant::{cell, key_table, print};
use crate::account::login::invitation;
use crate::error::CliError;
use crate::{output, time};

/// Subcommands of `ranch admin-key`.
#[derive(Debug, Subcommand)]
pub enum AdminKeyCommand {
    /// List the admin keys by id.
    List(AdminArgs),
    /// Create and print an admin key, which is shown only once.
    Add(AddArgs),
    /// Revoke an admin key permanently, unless it is the last valid one.
    Revoke(RevokeArgs),
}

/// Arguments of `ranch admin-key add`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  (umask 077; ranch admin-key add --label 'rotation of May' > new.key)

To replace a key without interruption: add a new one, distribute it, then revoke the old one.")]
pub struct AddArgs {
    /// Label to show in the list of keys.
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Expiry as a date, a time, or a period from now such as `30d` [default: never].
    #[arg(long, value_name = "TIME|PERIOD")]
    expires_at: Option<String>,
    /// Key to use instead of a generated one; at least 16 characters.
    #[arg(long, value_name = "KEY", value_parser = parse_secret)]
    new_key: Option<Secret>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `ranch admin-key revoke`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch admin-key list
  ranch admin-key revoke first")]
pub struct RevokeArgs {
    /// Key id, as listed.
    key_id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

pub async fn run(command: AdminKeyCommand) -> Result<(), CliError> {
    match command {
        AdminKeyCommand::List(access) => {
            let call = Call::get(admin::keys_path(None), "listing the admin keys");
            let answer: Value = access.http()?.0.ask_json(&call).await?;
            output::report(&answer, &key_table(&answer))
        }
        AdminKeyCommand::Add(args) => add(args).await,
        AdminKeyCommand::Revoke(RevokeArgs { key_id, admin: access }) => {
            print(&admin::revoke_key(&access.http()?.0, None, &key_id).await?)
        }
    }
}

async fn add(args: AddArgs) -> Result<(), CliError> {
    let key = args.new_key.as_ref().map(Secret::expose);
    let http = args.admin.http()?.0;
    let expires_at = time::future_moment(&http, args.expires_at).await?;
    let body = json!({"label": args.label, "expires_at": expires_at, "key": key});
    let made = admin::add_key(&http, None, body).await?;
    let name = cell(made.get("key_id"));
    let explanation = format!("{name} is an admin key; it is shown only once");
    output::secret(&made, &cell(made.get("api_key")), &explanation)?;
    invitation::print(&args.admin, Role::Admin);
    Ok(())
}
