//! Shows tenants and their usage.

use std::sync::Arc;

use futures_util::stream;
use http::StatusCode;
use ranch_api::admin::Loss;
use ranch_api::admin::ProfileName;
use ranch_api::keys::ScopeRule;
use ranch_proto::directory::{Directory, SharedDirectory};
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::TenantRecord;
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, BodyError, JSON, Pieces, Response};
use ranch_router::toolkit::{ApiError, Call, REVISION, date, scope};
use serde::Serialize;
use utoipa::ToSchema;

use super::input::mb;
use super::list::{LIMIT_MAX, PAGING, Page};
use super::{TENANT_ID, TenantStatus, status};
use crate::tenant_records::data_dir;

#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct List {
    tenants: Vec<TenantInfo>,
    /// The parameter `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    next: Option<String>,
}

/// A tenant as the list, GET and PATCH show it.
#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Tenant)]
pub(crate) struct TenantInfo {
    tenant_id: String,
    status: TenantStatus,
    #[schema(minimum = 1)]
    shard: u32,
    data_dir: String,
    #[schema(required)]
    quota_mb: Option<f64>,
    #[schema(required)]
    rate_per_s: Option<f64>,
    #[schema(required)]
    calls_per_day: Option<u64>,
    /// Child keys that the tenant may create in an hour.
    child_keys_per_hour: u32,
    /// Child keys that may be valid at the same time.
    child_keys_max: u32,
    profile: ProfileName,
    #[schema(required)]
    admin_email: Option<String>,
    #[schema(format = DateTime)]
    created: String,
    keys: usize,
    #[schema(minimum = 1)]
    weight: u32,
    language: &'static str,
    /// The zone from which the tenant's shard should be led.
    #[schema(required)]
    home_zone: Option<String>,
    /// Whether the tenant searches by meaning.
    embeddings: bool,
    /// The scrolls that the model never gets.
    embeddings_exclude: Vec<ScopeRule>,
    /// Seconds for which earlier versions are kept.
    history_s: u64,
    /// Present from a recovery until the tenant is restored or its loss is accepted.
    #[schema(required)]
    loss: Option<Loss>,
}

#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Stats<'a> {
    tenant_id: &'a str,
    #[schema(minimum = 0)]
    storage_used_mb: f64,
    storage_used_bytes: u64,
    #[schema(required)]
    quota_mb: Option<f64>,
    scrolls: u64,
    phexts: u64,
    api_calls_today: u64,
    #[schema(required, format = DateTime)]
    last_active: Option<String>,
    #[schema(minimum = 1)]
    shard: u32,
}

pub fn list(call: &Call<'_>) -> Result<Response, ApiError> {
    let (page, shared) = (Page::parse(call)?, call.app.directory());
    if page.limit.is_none() && shared.read().tenants.len() > LIMIT_MAX {
        return Ok(response::pieces(JSON, whole_list(Arc::clone(shared), page.after)));
    }
    let (tenants, next) = read_page(&shared.read(), &page);
    Ok(response::json(StatusCode::OK, &List { tenants, next }))
}

fn read_page(directory: &Directory, page: &Page) -> (Vec<TenantInfo>, Option<String>) {
    page.read(directory, |tenant| tenant_info(tenant, directory.keys_of(&tenant.id).count()))
}

/// Encodes a long [`List`] page by page, so that it needs little memory and blocks no change.
fn whole_list(shared: SharedDirectory, after: String) -> Pieces {
    let (mut after, mut is_first) = (Some(after), true);
    let pages = std::iter::from_fn(move || {
        let page = Page { after: after.take()?, limit: Some(LIMIT_MAX) };
        let (tenants, next) = read_page(&shared.read(), &page);
        after = next;
        let mut json = Vec::new();
        for tenant in &tenants {
            json.extend((!std::mem::take(&mut is_first)).then_some(b','));
            if let Err(error) = serde_json::to_writer(&mut json, tenant) {
                return Some(Err(BodyError { reason: error.to_string() }));
            }
        }
        Some(Ok(json.into()))
    });
    let [start, end] = [r#"{"tenants":["#, "]}"].map(|text| std::iter::once(Ok(text.into())));
    Box::pin(stream::iter(start.chain(pages).chain(end)))
}

pub fn one(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let tenant = call.app.tenant(id)?;
    let keys = call.app.directory().read().keys_of(id).count();
    Ok(response::json(StatusCode::OK, &tenant_info(&tenant, keys)))
}

pub(super) fn tenant_info(tenant: &TenantRecord, keys: usize) -> TenantInfo {
    TenantInfo {
        tenant_id: tenant.id.clone(),
        status: status(tenant),
        shard: tenant.shard,
        data_dir: data_dir(tenant),
        quota_mb: tenant.quota_bytes.map(mb),
        rate_per_s: tenant.rate_per_s,
        calls_per_day: tenant.calls_per_day,
        child_keys_per_hour: KeyLimit::PerHour.of(tenant),
        child_keys_max: KeyLimit::Valid.of(tenant),
        profile: tenant.profile().into(),
        admin_email: (!tenant.admin_email.is_empty()).then(|| tenant.admin_email.clone()),
        home_zone: (!tenant.home_zone.is_empty()).then(|| tenant.home_zone.clone()),
        created: date::rfc3339(tenant.created_ms),
        keys,
        loss: tenant.loss.map(Loss::from),
        embeddings: tenant.embeddings,
        embeddings_exclude: tenant.embeddings_exclude.iter().map(scope::show).collect(),
        weight: tenant.effective_weight(),
        history_s: tenant.history_s.unwrap_or(ranch_proto::history_retention::HISTORY_S_DEFAULT),
        language: ranch_search::Language::parse(&tenant.language).unwrap_or_default().name(),
    }
}

/// Storage and calls of a tenant, from its shard.
pub async fn stats(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let tenant = call.app.tenant(id)?;
    let usage = call.app.forward.usage((&tenant).into(), &tenant.id).await?;
    let last_active_ms = usage.last_active_ms.max(usage.last_write_ms);
    let stats = Stats {
        tenant_id: id,
        storage_used_mb: mb(usage.storage_bytes),
        storage_used_bytes: usage.storage_bytes,
        quota_mb: tenant.quota_bytes.map(mb),
        scrolls: usage.scrolls,
        phexts: usage.phexts,
        api_calls_today: usage.calls_today,
        last_active: (last_active_ms > 0).then(|| date::rfc3339(last_active_ms)),
        shard: tenant.shard,
    };
    let mut response = response::json(StatusCode::OK, &stats);
    response.headers_mut().insert(REVISION, usage.revision.into());
    Ok(response)
}

pub const LIST: Description =
    Description::new("List tenants", PAGING, &[json::<List>(200, "All tenants, or one page.")]);

pub const ONE: Description =
    Description::new("Show a tenant", &[TENANT_ID], &[json::<TenantInfo>(200, "The tenant.")]);

pub const STATS: Description = Description::new(
    "Show the storage and calls of a tenant",
    &[TENANT_ID],
    &[json::<Stats<'_>>(200, "Storage and calls. `X-Ranch-Revision` has its revision.")],
);
