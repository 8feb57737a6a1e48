//! `ranch tenant key` creates, lists and revokes keys of a tenant.

use std::collections::BTreeSet;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, ValueEnum};
use ranch_api::keys::{EndedKey, ScopeRule};
use ranch_connection::access;
use ranch_connection::options::{AdminArgs, parse_secret};
use ranch_http_client::Call;
use ranch_http_client::api::{PhextClient, admin};
use ranch_proto::api_key::Secret;
use ranch_terminal::{notice, text};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{TenantArgs, cell, parse_tenant_id, print, rows, scope};
use crate::account::login::invitation;
use crate::error::CliError;
use crate::scrolls::scroll::check_phext;
use crate::{output, time};

/// Subcommands of `ranch tenant key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create and print a tenant key, which is shown only once.
    Add(AddArgs),
    /// List a tenant's keys by id.
    List(TenantArgs),
    /// Revoke a key and its descendants; every router rejects them within a second.
    Revoke(RevokeArgs),
}

/// Arguments of `ranch tenant key add`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant key add will --label laptop
  ranch tenant key add will --role ro --expires-at 2030-01-31T00:00:00Z
  ranch tenant key add will --scope index:agents/anna/ --scope shared/:ro
  ranch tenant key add will --scope '[{\"p\":\"index\",\"in\":\"agents/anna/\"}]'

To replace a key without interruption: add a new one, distribute it, then revoke the old one with
the new one as its successor.")]
pub struct AddArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Key permissions.
    #[arg(long, value_enum, default_value = "rw")]
    role: Role,
    /// Limit the key to some scrolls: `[PHEXT:]PATTERN[:ro]`, or JSON. May be repeated. Without a
    /// phext, a rule applies to all phexts [default: all scrolls].
    #[arg(long, value_name = "RULE", value_parser = scope::parse)]
    scope: Vec<scope::Rules>,
    /// Label to show in the list of keys.
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Expiry as a date, a time, or a period from now such as `30d` [default: never].
    #[arg(long, value_name = "TIME|PERIOD")]
    expires_at: Option<String>,
    /// Key to use instead of a generated one; at least 16 characters.
    #[arg(long, value_name = "KEY", value_parser = parse_secret)]
    tenant_key: Option<Secret>,
    /// Let the key create keys: on or off [default: on for an rw key without a scope].
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    manage_keys: Option<bool>,
    /// Let the key erase history: on or off [default: on for an rw key without a scope].
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    erase_history: Option<bool>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Permissions of a key.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    /// Read and write.
    Rw,
    /// Read only.
    Ro,
    /// Read cluster-wide metrics and nothing else.
    Metrics,
}

/// Arguments of `ranch tenant key revoke`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant key list will
  ranch tenant key revoke will k-1a2b3c4d
  ranch tenant key revoke will k-1a2b3c4d --successor k-5e6f7a8b")]
pub struct RevokeArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Key id, as listed.
    key_id: String,
    /// Keep the descendants working, below this key. Omit it if the revoked key was stolen.
    #[arg(long, value_name = "KEY_ID")]
    successor: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Executes a subcommand.
pub async fn run(command: KeyCommand) -> Result<(), CliError> {
    match command {
        KeyCommand::Add(args) => add(args).await,
        KeyCommand::List(args) => list(args).await,
        KeyCommand::Revoke(args) => revoke(args).await,
    }
}

async fn add(args: AddArgs) -> Result<(), CliError> {
    let role = match args.role {
        Role::Rw => "rw",
        Role::Ro => "ro",
        Role::Metrics => "metrics",
    };
    let key = args.tenant_key.as_ref().map(Secret::expose);
    let http = args.admin.http()?.0;
    let expires_at = time::future_moment(&http, args.expires_at).await?;
    let mut body = json!({"role": role, "label": args.label, "expires_at": expires_at, "key": key});
    if let Some(is_on) = args.manage_keys {
        body["manages_keys"] = is_on.into();
    }
    if let Some(is_on) = args.erase_history {
        body["erases_history"] = is_on.into();
    }
    let rules: Vec<_> = args.scope.into_iter().flat_map(|rules| rules.0).collect();
    let mut limit = String::new();
    if !rules.is_empty() {
        body["scope"] = json!(rules);
        limit = format!(" with the scope {}", scope::show(&rules));
    }
    warn_of_missing_phexts(&args.admin, &args.id, &rules).await?;
    let id = args.id.as_str();
    let made = admin::add_key(&http, Some(id), body).await?;
    let name = cell(made.get("key_id"));
    let explanation = format!("{name} is a key of tenant {id}{limit}; it is shown only once");
    output::secret(&made, &cell(made.get("api_key")), &explanation)?;
    if !matches!(args.role, Role::Metrics) {
        invitation::print(&args.admin, access::Role::Tenant);
    }
    Ok(())
}

/// A phext may be created later, but its name may also have a typo.
async fn warn_of_missing_phexts(
    admin: &AdminArgs,
    tenant: &str,
    rules: &[ScopeRule],
) -> Result<(), CliError> {
    for phext in rules.iter().filter_map(|rule| rule.p.clone()).collect::<BTreeSet<_>>() {
        let (http, tenant) = (admin.http()?.0, Some(tenant.to_owned()));
        let checked = check_phext(&PhextClient { http, phext: Some(phext), tenant }).await;
        if let Err(missing @ CliError::NoPhext { .. }) = checked {
            notice(&format!("warning: a rule of the scope selects nothing yet: {missing}"));
        }
    }
    Ok(())
}

async fn list(args: TenantArgs) -> Result<(), CliError> {
    let what = format!("listing the keys of tenant {}", args.id);
    let call = Call::get(admin::keys_path(Some(&args.id)), what);
    let answer: Value = args.admin.http()?.0.ask_json(&call).await?;
    output::report(&answer, &key_table(&answer))
}

/// A table of the keys in a response.
pub fn key_table(answer: &Value) -> String {
    const COLUMNS: [&str; 6] = ["key_id", "role", "status", "expires_at", "created", "label"];
    let keys = answer.get("keys").and_then(Value::as_array);
    let keys = keys.map_or(&[][..], Vec::as_slice);
    let mut table = rows(&COLUMNS, keys);
    let scope_of = |key: &Value| Vec::<ScopeRule>::deserialize(key.get("scope")?).ok();
    if keys.iter().any(|key| key.get("scope").is_some()) {
        let shown = |key| scope_of(key).map_or_else(|| "-".to_owned(), |rules| scope::show(&rules));
        let cells = std::iter::once("SCOPE".to_owned()).chain(keys.iter().map(shown));
        for (row, cell) in table.iter_mut().zip(cells) {
            row.push(cell);
        }
    }
    // Admin keys have none of these, and only child keys have a parent.
    let optional = ["parent", "manages_keys", "erases_history"].into_iter();
    let present: Vec<_> =
        optional.filter(|&name| keys.iter().any(|key| key.get(name).is_some())).collect();
    for (row, cells) in table.iter_mut().zip(rows(&present, keys)) {
        row.extend(cells);
    }
    text::table(&table)
}

async fn revoke(args: RevokeArgs) -> Result<(), CliError> {
    let (http, RevokeArgs { id, key_id, successor, .. }) = (args.admin.http()?.0, &args);
    let Some(successor) = successor else {
        return print(&admin::revoke_key(&http, Some(id), key_id).await?);
    };
    let call = Call::get(admin::keys_path(Some(id)), format!("listing the keys of tenant {id}"));
    let before: Value = http.ask_json(&call).await?;
    print(&admin::replace_key(&http, id, key_id, successor).await?)?;
    let after: Value = http.ask_json(&call).await?;
    let keys = |listed: &Value| listed["keys"].as_array().cloned().unwrap_or_default();
    let old = keys(&before).into_iter().find(|key| key["key_id"] == **key_id).unwrap_or_default();
    let Some(end) = old["expires_at"].as_str() else { return Ok(()) };
    for key in keys(&after) {
        if key["parent"].is_string() && key["expires_at"] == end && key["status"] == "active" {
            let (name, label) = (cell(key.get("key_id")), cell(key.get("label")));
            notice(&format!(
                "warning: the child key {name} ({label}) still expires at {end}, like the revoked \
                 key; its holder needs a new key by then"
            ));
        }
    }
    Ok(())
}

/// The ids and labels of keys, on one line.
pub fn name_keys(keys: &[EndedKey]) -> String {
    let name = |EndedKey { key_id, label }: &EndedKey| match label {
        Some(label) => format!("{key_id} ({label})"),
        None => key_id.clone(),
    };
    keys.iter().map(name).collect::<Vec<_>>().join(", ")
}
