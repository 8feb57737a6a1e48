//! `ranch phexts`, and lists in JSON, which are printed page by page.

use clap::Args;
use ranch_connection::options::{LocalArgs, UrlArgs, parse_secret};
use ranch_http_client::api::PAGE;
use ranch_http_client::{Call, ClientError};
use ranch_proto::api_key::Secret;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::admin::tenant::cell;
use crate::error::CliError;
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch phexts
  ranch phexts --long")]
pub struct PhextsArgs {
    /// Show the number of scrolls, their size and the last modification time.
    #[arg(long)]
    long: bool,
    /// Maximum number of phexts [default: all].
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// List only what follows this name.
    #[arg(long, value_name = "NAME")]
    after: Option<String>,
    #[command(flatten)]
    url: UrlArgs,
    /// Tenant API key [default: the context's key, or the demo tenant's key under `ranch up`].
    #[arg(long, env = "RANCH_KEY", hide_env_values = true, value_parser = parse_secret)]
    key: Option<Secret>,
}

/// One page of a list. Its elements are printed with all members that the router has sent.
#[derive(Deserialize)]
pub struct JsonPage {
    results: Vec<Value>,
    /// The `after` of the next page, if any.
    next: Option<String>,
}

pub async fn phexts(args: PhextsArgs) -> Result<(), CliError> {
    let http = args.url.tenant_http(args.key.as_ref(), &LocalArgs::default())?;
    let fetch = async |limit: u64, after: Option<String>| {
        let call = Call::get("/api/v2/phexts", "listing phexts").with("limit", limit);
        http.ask_json::<JsonPage>(&call.with_some("after", after)).await
    };
    if output::is_json() {
        return print_json(fetch, args.limit, args.after).await;
    }
    let columns = if args.long { &["p", "scrolls", "bytes", "modified"][..] } else { &["p"] };
    let print = |phexts: &[Value]| {
        let line = |phext: &Value| {
            columns.iter().map(|name| cell(phext.get(name))).collect::<Vec<_>>().join("\t") + "\n"
        };
        output::raw(phexts.iter().map(line).collect::<String>().as_bytes())
    };
    for_each_page(fetch, args.limit, args.after, print).await.map(drop)
}

/// Prints `{"results":[…],"next":…}`. `fetch` receives the limit and the `after` parameter of each
/// page.
pub async fn print_json(
    fetch: impl AsyncFn(u64, Option<String>) -> Result<JsonPage, ClientError>,
    limit: Option<u64>,
    after: Option<String>,
) -> Result<(), CliError> {
    const START: &str = "{\"results\":[";
    // Print nothing until the first page has arrived, because its request may fail.
    let mut separator = START;
    let print = |results: &[Value]| {
        let mut text = String::new();
        for result in results {
            text.extend([std::mem::replace(&mut separator, ","), "\n", &result.to_string()]);
        }
        output::raw(text.as_bytes())
    };
    let next = for_each_page(fetch, limit, after, print).await?;
    let start = if separator == START { START } else { "\n" };
    output::json_text(&format!("{start}],\"next\":{}}}", json!(next)))
}

/// Returns the position from which to continue if `limit` has cut the list off.
async fn for_each_page(
    fetch: impl AsyncFn(u64, Option<String>) -> Result<JsonPage, ClientError>,
    limit: Option<u64>,
    mut after: Option<String>,
    mut visit: impl FnMut(&[Value]) -> Result<(), CliError>,
) -> Result<Option<String>, CliError> {
    let mut left = limit.unwrap_or(u64::MAX);
    while left > 0 {
        let page = fetch(left.min(PAGE), after).await?;
        visit(&page.results)?;
        left = left.saturating_sub(page.results.len() as u64);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    Ok(after)
}
