//! `ranch key` creates, lists and revokes the descendants of the key in use.

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use ranch_api::keys::{CreatedKey, Key, KeyStatus, Keys, RevokedKey};
use ranch_connection::options::ClientArgs;
use ranch_http_client::{Call, percent_encode};
use ranch_terminal::notice;
use serde_json::json;

use crate::admin::tenant::keys::{key_table, name_keys};
use crate::admin::tenant::scope;
use crate::error::{CliError, CommandError};
use crate::{output, time};

const KEYS: &str = "/api/v2/keys";

/// Subcommands of `ranch key`.
#[derive(Debug, Subcommand)]
pub enum ChildKeyCommand {
    /// Create and print a key that has at most the access and lifetime of yours.
    Add(AddArgs),
    /// List the keys and OAuth grants that descend from your key.
    List(ListArgs),
    /// Revoke one of these keys, and all keys that descend from it.
    Revoke(RevokeArgs),
}

/// Arguments of `ranch key add`.
#[derive(Debug, Args)]
#[command(mut_arg("phext", |phext| phext.help("Limit the key to this phext [default: all]")))]
#[command(after_help = "Examples:
  ranch key add claude --in notes/
  ranch key add anna --in agents/anna/ --in shared/:ro --expires-at 30d
  ranch key add laptop --manage-keys on

The key is shown only once. It stops working when your key expires or is revoked.")]
pub struct AddArgs {
    /// Name of the agent or device, which the history shows.
    label: String,
    /// Limit the key to some scrolls: `[PHEXT:]PATTERN[:ro]`, or JSON. May be repeated [default:
    /// the scope of your key].
    #[arg(long = "in", visible_alias = "scope", value_name = "RULE", value_parser = scope::parse)]
    scope: Vec<scope::Rules>,
    /// Key permissions: read and write, or read only.
    #[arg(long, value_parser = ["rw", "ro"], default_value = "rw")]
    role: String,
    /// Expiry as a date, a time, or a period from now such as `30d` [default: with your key].
    #[arg(long, value_name = "TIME|PERIOD")]
    expires_at: Option<String>,
    /// Let the new key create keys: on or off [default: off].
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    manage_keys: Option<bool>,
    /// Let the new key erase history, even that of its own changes: on or off [default: off].
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    erase_history: Option<bool>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `ranch key list`.
#[derive(Debug, Args)]
#[command(mut_arg("phext", |phext| phext.hide(true)))]
pub struct ListArgs {
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `ranch key revoke`.
#[derive(Debug, Args)]
#[command(mut_arg("phext", |phext| phext.hide(true)))]
#[command(after_help = "Example:
  ranch key revoke claude")]
pub struct RevokeArgs {
    /// Key id or label, as listed.
    #[arg(value_name = "KEY_ID|LABEL")]
    name: String,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, thiserror::Error)]
enum KeyError {
    #[error("no key that descends from yours has this id or label; `ranch key list` shows them")]
    Unknown,
    #[error("several keys have this label, and none was revoked; name one of {ids}")]
    Ambiguous { ids: String },
    #[error("a rule names another phext than --phext; omit one of them")]
    OtherPhext,
}

impl CommandError for KeyError {}

pub async fn run(command: ChildKeyCommand) -> Result<(), CliError> {
    match command {
        ChildKeyCommand::Add(args) => add(args).await,
        ChildKeyCommand::List(args) => {
            let keys = json!(args.client.http()?.ask_json::<Keys>(&list_call()).await?);
            output::report(&keys, &key_table(&keys))
        }
        ChildKeyCommand::Revoke(args) => revoke(args).await,
    }
}

fn list_call() -> Call {
    Call::get(KEYS, "listing keys")
}

async fn add(args: AddArgs) -> Result<(), CliError> {
    let mut rules: Vec<_> = args.scope.into_iter().flat_map(|rules| rules.0).collect();
    if let Some(phext) = &args.client.phext {
        rules.resize_with(rules.len().max(1), Default::default);
        for rule in &mut rules {
            if rule.p.get_or_insert_with(|| phext.clone()) != phext {
                return Err(KeyError::OtherPhext.into());
            }
        }
    }
    let http = args.client.http()?;
    let expires_at = time::future_moment(&http, args.expires_at).await?;
    let mut body = json!({
        "label": args.label,
        "role": args.role,
        "expires_at": expires_at,
        "manages_keys": args.manage_keys == Some(true),
    });
    if args.erase_history == Some(true) {
        body["erases_history"] = true.into();
    }
    if !rules.is_empty() {
        body["scope"] = json!(rules);
    }
    let call = Call::post(KEYS, "creating a key").with_json(&body);
    let Keys { keys, .. } = http.ask_json(&list_call()).await?;
    let created: CreatedKey = http.ask_json(&call).await?;
    let valid = keys.iter().filter(|key| key.status == KeyStatus::Active);
    for Key { key_id, .. } in valid.filter(|key| key.label.as_ref() == Some(&args.label)) {
        notice(&format!(
            "warning: {key_id} has the same label, and stays valid; to replace it, run \
             `ranch key revoke {key_id}`"
        ));
    }
    // The key may have got less than was asked for.
    let CreatedKey { tenant_id, api_key, key: Key { key_id, scope, expires_at, .. } } = &created;
    let limit = scope.as_ref().map(|rules| format!(" with the scope {}", scope::show(rules)));
    let end = expires_at.as_ref().map(|time| format!(" until {time}"));
    let limits = limit.unwrap_or_default() + &end.unwrap_or_default();
    let about = format!("{key_id} is a key of tenant {tenant_id}{limits}; it is shown only once");
    output::secret(&created, api_key, &about)
}

async fn revoke(args: RevokeArgs) -> Result<(), CliError> {
    let http = args.client.http()?;
    let Keys { keys, .. } = http.ask_json(&list_call()).await?;
    let is_named = |key: &&Key| key.key_id == args.name || key.label.as_ref() == Some(&args.name);
    // Expired keys stay listed beside the key that has replaced them.
    let has_valid = keys.iter().filter(is_named).any(|key| key.status == KeyStatus::Active);
    let named = keys.iter().filter(is_named);
    let named = named.filter(|key| !has_valid || key.status == KeyStatus::Active);
    let ids: Vec<_> = named.map(|key| key.key_id.as_str()).collect();
    let id = match ids[..] {
        [id] => id,
        [] => return Err(KeyError::Unknown.into()),
        _ => return Err(KeyError::Ambiguous { ids: ids.join(", ") }.into()),
    };
    let call = Call::delete(format!("{KEYS}/{}", percent_encode(id)), format!("revoking {id}"));
    let revoked: RevokedKey = http.ask_json(&call).await?;
    let text = match &revoked.descendants[..] {
        [] => format!("revoked {id}"),
        ended => format!("revoked {id} and its descendants {}", name_keys(ended)),
    };
    output::report(&revoked, &text)
}
