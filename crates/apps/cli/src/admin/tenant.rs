//! `ranch tenant` manages tenants through the admin endpoints.

pub mod archive;
mod change;
mod erase;
pub mod keys;
mod loss;
mod move_to_shard;
mod purge;
pub mod scope;
mod top;

use clap::{Args, Subcommand, ValueEnum};
use http::Method;
pub use keys::key_table;
use ranch_api::admin::ProfileName;
use ranch_connection::access::Role;
use ranch_connection::options::{AdminArgs, parse_secret};
use ranch_http_client::Call;
use ranch_http_client::api::{NewTenant, admin};
use ranch_proto::api_key::Secret;
use ranch_proto::ids::{RESERVED_TENANT_ID, is_tenant_id};
use ranch_terminal::text;
use serde_json::Value;

use crate::account::login::invitation;
use crate::error::CliError;
use crate::output;

/// Subcommands of `ranch tenant`.
#[derive(Debug, Subcommand)]
pub enum TenantCommand {
    /// Add a tenant and print its key, which is shown only once.
    Add(AddArgs),
    /// List the tenants.
    List(AdminArgs),
    /// Show a tenant's state, limits, profile and key count.
    Show(TenantArgs),
    /// Change a tenant's limits, weight, language, home zone, retention, profile or contact.
    Set(change::SetArgs),
    /// Set a tenant's storage quota.
    Quota(change::QuotaArgs),
    /// Disable a tenant immediately; its data and keys are kept.
    Disable(TenantArgs),
    /// Enable a disabled tenant, with the keys it had.
    #[command(visible_alias = "restore")]
    Enable(TenantArgs),
    /// Permanently delete a tenant, its keys and all its data.
    Purge(purge::PurgeArgs),
    /// Permanently delete a tenant's folder and its history, even on a full disk.
    Erase(erase::EraseArgs),
    /// Accept that a recovery has left tenants empty or incomplete, and clear their marks.
    AcceptLoss(loss::AcceptLossArgs),
    /// Create, list and revoke a tenant's keys.
    #[command(subcommand)]
    Key(keys::KeyCommand),
    /// Move a tenant to another shard while it is in use, or cancel its move.
    Move(move_to_shard::MoveArgs),
    /// Show a tenant's storage and usage.
    Stats(TenantArgs),
    /// Show the current load per tenant, busiest first.
    Top(top::TopArgs),
    /// Download all of a tenant's data as a tar file.
    Archive(archive::ArchiveArgs),
}

/// Arguments of `ranch tenant add`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch tenant add will --quota-mb 100 --email will@example.org")]
pub struct AddArgs {
    /// Tenant id: 1 to 63 characters of a-z 0-9 _ -, beginning with a letter or digit.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Storage quota in MB (2^20 bytes) [default: unlimited].
    #[arg(long, value_name = "MB")]
    quota_mb: Option<f64>,
    /// Contact e-mail address.
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Key to use instead of a generated one; at least 16 characters.
    #[arg(long, value_name = "KEY", value_parser = parse_secret)]
    tenant_key: Option<Secret>,
    /// Maximum requests per second [default: unlimited].
    #[arg(long, value_name = "N")]
    rate_per_s: Option<f64>,
    /// Maximum requests per day [default: unlimited].
    #[arg(long, value_name = "N")]
    calls_per_day: Option<u64>,
    /// Maximum new child keys per hour, up to 3000 [default: 100].
    #[arg(long, value_name = "N")]
    child_keys_per_hour: Option<u64>,
    /// Maximum valid child keys, up to 1000 [default: 100].
    #[arg(long, value_name = "N")]
    child_keys_max: Option<u64>,
    /// Share of a busy node relative to other tenants, from 1 to 1000 [default: 1].
    #[arg(long, value_name = "N")]
    weight: Option<u32>,
    /// Default search language, such as `german` or `de` [default: english].
    #[arg(long, value_name = "NAME")]
    language: Option<String>,
    /// Zone whose nodes lead the tenant's shard [default: wherever the clients are].
    #[arg(long, value_name = "ZONE")]
    home_zone: Option<String>,
    /// Retention period for earlier versions, such as `12h` or `30d` [default: 7d].
    #[arg(long, value_name = "PERIOD", value_parser = parse_retention)]
    history: Option<u64>,
    /// Behaviour of `insert` and `select`.
    #[arg(long, value_enum)]
    profile: Option<Profile>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Behaviour of a tenant's `insert` and `select`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Profile {
    /// As in SQ: `insert` appends, `select` of a missing scroll returns an empty value.
    Sq,
    /// As in a key-value store: `insert` replaces, `select` of a missing scroll returns 404.
    Memory,
}

impl From<Profile> for ProfileName {
    fn from(profile: Profile) -> Self {
        match profile {
            Profile::Sq => Self::Sq,
            Profile::Memory => Self::Memory,
        }
    }
}

/// Arguments of commands for one tenant.
#[derive(Debug, Args)]
pub struct TenantArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Executes a subcommand.
pub async fn run(command: TenantCommand) -> Result<(), CliError> {
    match command {
        TenantCommand::Add(args) => add(args).await,
        TenantCommand::List(admin) => list(&admin).await,
        TenantCommand::Disable(args) => execute_simple(args, Method::DELETE, "", "disabling").await,
        TenantCommand::Enable(args) => {
            execute_simple(args, Method::POST, "/restore", "restoring").await
        }
        TenantCommand::Show(args) => execute_simple(args, Method::GET, "", "showing").await,
        TenantCommand::Set(args) => change::set(args).await,
        TenantCommand::Quota(args) => change::quota(args).await,
        TenantCommand::Purge(args) => purge::run(args).await,
        TenantCommand::Erase(args) => erase::run(args).await,
        TenantCommand::AcceptLoss(args) => loss::accept(args).await,
        TenantCommand::Key(command) => keys::run(command).await,
        TenantCommand::Stats(args) => {
            execute_simple(args, Method::GET, "/stats", "measuring").await
        }
        TenantCommand::Move(args) => move_to_shard::run(args).await,
        TenantCommand::Top(args) => top::run(args).await,
        TenantCommand::Archive(args) => archive::run(args).await,
    }
}

/// Sends a request without a body for one tenant, and prints the response.
async fn execute_simple(
    args: TenantArgs,
    method: Method,
    subpath: &str,
    doing: &str,
) -> Result<(), CliError> {
    let path = admin::tenant_path(&args.id) + subpath;
    let call = Call::new(method, path, format!("{doing} tenant {}", args.id));
    print(&args.admin.http()?.0.ask_json(&call).await?)
}

/// Prints an object, with one field per line.
pub fn print(answer: &Value) -> Result<(), CliError> {
    let fields = answer.as_object().into_iter().flatten();
    let text = |name: &str, value: &Value| match loss::loss_of(answer) {
        Some(loss) if name == "loss" => loss::describe(loss),
        _ if name == change::EXCLUDED => cell(Some(&scope::show(&change::excluded(answer)).into())),
        _ if name == "descendants" => {
            keys::name_keys(&serde_json::from_value::<Vec<_>>(value.clone()).unwrap_or_default())
        }
        _ => cell(Some(value)),
    };
    let rows: Vec<_> = fields.map(|(name, value)| vec![name.clone(), text(name, value)]).collect();
    output::report(answer, &text::table(&rows))
}

async fn add(args: AddArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    let tenant = NewTenant {
        tenant_id: args.id,
        quota_mb: args.quota_mb,
        admin_email: args.email,
        key: args.tenant_key.map(|key| key.expose().to_owned()),
        rate_per_s: args.rate_per_s,
        calls_per_day: args.calls_per_day,
        child_keys_per_hour: args.child_keys_per_hour,
        child_keys_max: args.child_keys_max,
        weight: args.weight.map(u64::from),
        language: args.language,
        home_zone: args.home_zone,
        history_s: args.history,
        embeddings_exclude: Vec::new(),
        profile: args.profile.map(ProfileName::from),
    };
    let added = admin::add_tenant(&http, &tenant).await?;
    let (id, status) = (&tenant.tenant_id, cell(added.get("status")));
    let explanation = format!("tenant {id} is {status}; its key is shown only once");
    output::secret(&added, &cell(added.get("api_key")), &explanation)?;
    invitation::print(&args.admin, Role::Tenant);
    Ok(())
}

async fn list(access: &AdminArgs) -> Result<(), CliError> {
    let answer = admin::tenants(&access.http()?.0).await?;
    let tenants = answer.get("tenants").and_then(Value::as_array);
    output::report(&answer, &text::table(&rows(&COLUMNS, tenants.map_or(&[], Vec::as_slice))))
}

/// Columns of the list of tenants.
const COLUMNS: [&str; 11] = [
    "tenant_id",
    "status",
    "shard",
    "quota_mb",
    "rate_per_s",
    "calls_per_day",
    "profile",
    "keys",
    "created",
    "weight",
    "home_zone",
];

fn parse_retention(text: &str) -> Result<u64, &'static str> {
    ranch_proto::history_retention::parse_period(text)
        .or((text == "0").then_some(0))
        .ok_or("expected a period such as 90m, 12h or 30d")
}

/// Builds a table of some fields of objects, with a heading.
fn rows(columns: &[&str], objects: &[Value]) -> Vec<Vec<String>> {
    let heading = columns.iter().map(|column| column.to_uppercase().replace('_', " ")).collect();
    let row = |object: &Value| columns.iter().map(|column| cell(object.get(*column))).collect();
    std::iter::once(heading).chain(objects.iter().map(row)).collect()
}

pub fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) if text.is_empty() => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

/// Parses a tenant's id on the command line.
pub fn parse_tenant_id(text: &str) -> Result<String, &'static str> {
    let rule = "a tenant's id has 1 to 63 characters of a-z 0-9 _ -, and begins with a letter or \
                digit";
    is_tenant_id(text).then(|| text.to_owned()).ok_or(rule)
}

/// Parses the id of a tenant that a command creates.
pub fn parse_new_id(text: &str) -> Result<String, &'static str> {
    if text == RESERVED_TENANT_ID {
        return Err("this id is reserved, because it is part of an API path; choose another");
    }
    parse_tenant_id(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_fields_are_dashes() {
        let tenant = serde_json::json!({"tenant_id": "a", "quota_mb": 1.5, "shard": null});
        let rows = rows(&COLUMNS, &[tenant]);
        assert_eq!(rows[0][..2], ["TENANT ID", "STATUS"]);
        assert_eq!(rows[1][..4], ["a", "-", "-", "1.5"]);
    }

    #[test]
    fn checks_the_ids_of_tenants() {
        assert!(parse_tenant_id("will").is_ok());
        assert!(parse_tenant_id("Will").is_err() && parse_tenant_id("").is_err());
    }
}
