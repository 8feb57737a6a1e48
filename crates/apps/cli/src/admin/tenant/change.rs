//! Changes the limits and other settings of a tenant.

use std::str::FromStr;

use clap::Args;
use clap::builder::BoolishValueParser;
use http::Method;
use ranch_api::admin::ProfileName;
use ranch_api::keys::ScopeRule;
use ranch_connection::options::AdminArgs;
use ranch_http_client::Call;
use ranch_http_client::api::admin;
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

use super::{Profile, parse_retention, parse_tenant_id, print, scope};
use crate::error::CliError;

/// The field of a tenant with the rules that exclude scrolls from the model.
pub(super) const EXCLUDED: &str = "embeddings_exclude";

/// Arguments of `ranch tenant set`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant set will --rate-per-s 50 --calls-per-day 100000
  ranch tenant set will --calls-per-day none --email will@example.org
  ranch tenant set will --profile memory --weight 4
  ranch tenant set will --child-keys-per-hour 3000 --child-keys-max 1000
  ranch tenant set will --home-zone house
  ranch tenant set will --embeddings on --embeddings-exclude private/")]
pub struct SetArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Storage quota in MB (2^20 bytes), or `none` for no limit.
    #[arg(long, value_name = "MB|none")]
    quota_mb: Option<Limit<f64>>,
    /// Maximum requests per second, or `none` for no limit.
    #[arg(long, value_name = "N|none")]
    rate_per_s: Option<Limit<f64>>,
    /// Maximum requests per day, or `none` for no limit.
    #[arg(long, value_name = "N|none")]
    calls_per_day: Option<Limit<u64>>,
    /// Maximum new child keys per hour, from 1 to 3000. A new tenant has 100.
    #[arg(long, value_name = "N")]
    child_keys_per_hour: Option<u64>,
    /// Maximum valid child keys, from 1 to 1000. A new tenant has 100.
    #[arg(long, value_name = "N")]
    child_keys_max: Option<u64>,
    /// Share of a busy node relative to other tenants, from 1 to 1000.
    #[arg(long, value_name = "N")]
    weight: Option<u32>,
    /// Default search language, such as `german` or `de`.
    #[arg(long, value_name = "NAME")]
    language: Option<String>,
    /// Zone whose nodes lead the tenant's shard, or `none`. The tenant may move to another shard.
    #[arg(long, value_name = "ZONE|none")]
    home_zone: Option<Limit<String>>,
    /// Semantic search. With `on`, nodes send the tenant's content and queries to the model in
    /// `[embeddings]`. `off` deletes the vectors.
    #[arg(long, value_name = "on|off", hide_possible_values = true)]
    #[arg(value_parser = BoolishValueParser::new())]
    embeddings: Option<bool>,
    /// Add a rule for scrolls that are never sent to the embedding model: `[PHEXT:]PATTERN`. May be
    /// repeated.
    #[arg(long, value_name = "RULE", value_parser = scope::parse)]
    embeddings_exclude: Vec<scope::Rules>,
    /// Remove such a rule. May be repeated.
    #[arg(long, value_name = "RULE", value_parser = scope::parse)]
    #[arg(conflicts_with = "embeddings_exclude")]
    embeddings_include: Vec<scope::Rules>,
    /// Retention period for earlier versions, such as `12h` or `30d`.
    #[arg(long, value_name = "PERIOD", value_parser = parse_retention)]
    history: Option<u64>,
    /// Behaviour of `insert` and `select`.
    #[arg(long, value_enum)]
    profile: Option<Profile>,
    /// Contact e-mail address, or `none`.
    #[arg(long, value_name = "ADDRESS|none")]
    email: Option<Limit<String>>,
    /// Lower the quota even if the tenant then loses earlier versions.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `ranch tenant quota`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant quota will 512
  ranch tenant quota will none")]
pub struct QuotaArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Storage quota in MB (2^20 bytes), or `none` for no limit.
    #[arg(value_name = "MB|none")]
    quota_mb: Limit<f64>,
    /// Lower the quota even if the tenant then loses earlier versions.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// A value, or `none`.
#[derive(Clone, Debug, PartialEq)]
enum Limit<T> {
    None,
    Some(T),
}

impl<T: FromStr> FromStr for Limit<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        if text == "none" { Ok(Self::None) } else { text.parse().map(Self::Some) }
    }
}

impl<T: Into<Value>> From<Limit<T>> for Value {
    fn from(limit: Limit<T>) -> Self {
        match limit {
            Limit::None => Self::Null,
            Limit::Some(value) => value.into(),
        }
    }
}

/// Changes the given settings and prints the tenant.
pub async fn set(args: SetArgs) -> Result<(), CliError> {
    let list = |given: &[scope::Rules]| {
        let rules: Vec<_> = given.iter().flat_map(|rules| &rules.0).collect();
        (!rules.is_empty()).then(|| json!(rules))
    };
    let mut body = Map::new();
    let mut put = |name: &str, value: Option<Value>| {
        body.extend(value.map(|value| (name.to_owned(), value)));
    };
    put("quota_mb", args.quota_mb.map(Value::from));
    put("rate_per_s", args.rate_per_s.map(Value::from));
    put("calls_per_day", args.calls_per_day.map(Value::from));
    put("child_keys_per_hour", args.child_keys_per_hour.map(Value::from));
    put("child_keys_max", args.child_keys_max.map(Value::from));
    put("weight", args.weight.map(Value::from));
    put("language", args.language.map(Value::from));
    put("home_zone", args.home_zone.map(Value::from));
    put("embeddings", args.embeddings.map(Value::from));
    put(EXCLUDED, list(&args.embeddings_exclude));
    put("embeddings_include", list(&args.embeddings_include));
    put("history_s", args.history.map(Value::from));
    put("profile", args.profile.map(|profile| json!(ProfileName::from(profile))));
    put("admin_email", args.email.map(Value::from));
    patch(&args.id, &Value::Object(body), &args.admin, args.force).await
}

/// The rules in the JSON of a tenant.
pub(super) fn excluded(tenant: &Value) -> Vec<ScopeRule> {
    Vec::deserialize(&tenant[EXCLUDED]).unwrap_or_default()
}

/// Sets the quota and prints the tenant.
pub async fn quota(args: QuotaArgs) -> Result<(), CliError> {
    let body = json!({ "quota_mb": Value::from(args.quota_mb) });
    patch(&args.id, &body, &args.admin, args.force).await
}

async fn patch(id: &str, body: &Value, access: &AdminArgs, force: bool) -> Result<(), CliError> {
    let call = Call::new(Method::PATCH, admin::tenant_path(id), format!("changing tenant {id}"));
    let call = call.with_some("force", force.then_some(true)).with_json(body);
    print(&access.http()?.0.ask_json(&call).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_numbers_or_none() {
        assert_eq!("none".parse(), Ok(Limit::<u64>::None));
        assert_eq!("1.5".parse(), Ok(Limit::Some(1.5)));
        assert!("many".parse::<Limit<u64>>().is_err());
        assert_eq!(Value::from("none".parse::<Limit<f64>>().unwrap()), Value::Null);
        assert_eq!(Value::from(Limit::Some(7_u64)), json!(7));
    }
}
