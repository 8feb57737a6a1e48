//! `ranch whoami` shows which ranch and which key the commands use here, and whose key it is.

use clap::Args;
use ranch_api::identity::TenantIdentity;
use ranch_connection::access::{Access, Request, Role};
use ranch_connection::contexts::Contexts;
use ranch_connection::options::{AdminKeyArg, LocalArgs, UrlArgs, parse_secret};
use ranch_http_client::{ClientError, Http, api};
use ranch_proto::api_key::Secret;
use ranch_terminal::text;
use serde_json::json;

use crate::error::CliError;
use crate::output;

/// Arguments of `ranch whoami`.
#[derive(Debug, Args)]
pub struct WhoamiArgs {
    #[command(flatten)]
    url: UrlArgs,
    /// Tenant API key [default: the context's key, or the demo tenant's key under `ranch up`].
    #[arg(long, env = "RANCH_KEY", hide_env_values = true, value_parser = parse_secret)]
    key: Option<Secret>,
    #[command(flatten)]
    admin: AdminKeyArg,
}

pub async fn run(args: WhoamiArgs) -> Result<(), CliError> {
    let access = access(&args)?;
    let http = access.http()?;
    let tenant = tenant_of_key(&http).await?;
    let source = match &access {
        Access { context: Some(name), .. } => format!("the context {name}"),
        Access { key_file: Some(file), .. } => file.display().to_string(),
        Access { key: Some(_), .. } => "a flag or environment variable".to_owned(),
        Access { .. } => "nowhere: this tenant needs no key".to_owned(),
    };
    let key_id = tenant.as_ref().and_then(|tenant| tenant.key_id.as_deref());
    let tenant_id = tenant.as_ref().map(|tenant| tenant.tenant_id.as_str());
    let rights = match &tenant {
        Some(tenant) if tenant.may_write => "read and write",
        Some(_) => "read only",
        None => "administration",
    };
    let fields = [
        ("tenant", tenant_id),
        ("address", Some(http.base())),
        ("access", Some(rights)),
        ("key id", key_id),
        ("key from", Some(source.as_str())),
    ];
    let row = |(name, value): (&str, Option<&str>)| Some(vec![name.to_owned(), value?.to_owned()]);
    let rows: Vec<_> = fields.into_iter().filter_map(row).collect();
    let json = json!({
        "tenant_id": tenant_id,
        "admin": tenant.is_none(),
        "url": http.base(),
        "may_write": tenant.as_ref().is_none_or(|tenant| tenant.may_write),
        "key_id": key_id,
        "context": access.context,
    });
    output::report(&json, &text::table(&rows))
}

/// The access of the commands for scrolls, or that of an administrator who has no tenant's key.
fn access(args: &WhoamiArgs) -> Result<Access, CliError> {
    let local = &LocalArgs::default();
    let resolve = |role, key| Request { args: &args.url, key, role, local }.resolve();
    let as_admin = || resolve(Role::Admin, args.admin.admin_key.as_ref());
    let contexts = Contexts::load().unwrap_or_default();
    let selected = contexts.selected(args.url.context_name());
    if args.key.is_none()
        && selected.is_some_and(|(_, context)| context.is_admin)
        && let Ok(access) = as_admin()
    {
        return Ok(access);
    }
    let access = resolve(Role::Tenant, args.key.as_ref())?;
    Ok(if access.key.is_some() { access } else { as_admin().unwrap_or(access) })
}

/// Checks the key of a client. Returns its tenant, or `None` for an admin key.
pub async fn tenant_of_key(http: &Http) -> Result<Option<TenantIdentity>, ClientError> {
    match api::identity(http).await {
        // A router asks for the tenant only after it has accepted an admin key.
        Err(error) if error.has_code("tenant-needed") => Ok(None),
        identity => identity.map(Some),
    }
}
