//! `admin/usage`: finds and sorts tenants, and returns one page of them with their usage. Only
//! sorting by usage reads the usage of all tenants.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use ranch_platform::shares::Owner;
use ranch_proto::calls::DAY_MS;
use ranch_proto::schema::{TenantRecord, Usage};
use ranch_proto::{Directory, GroupId};
use ranch_router::toolkit::describe::{self, Description, json, query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, App, Call, date};
use serde::Serialize;
use utoipa::ToSchema;

use crate::admin::metrics;

const LIMIT_DEFAULT: u64 = 50;
const LIMIT_MAX: u64 = 200;
/// Maximum wait for a shard. After it, the usage of its tenants is unknown.
const SHARD_TIMEOUT: Duration = Duration::from_secs(3);
/// Memory to sort one tenant by its usage, in bytes.
const TENANT_MEMORY_BYTES: u64 = 400;

/// The value by which tenants are sorted. Tenants with equal values are sorted by id.
#[derive(Clone, Copy)]
enum Sort {
    Id,
    Record(fn(&TenantRecord) -> u64),
    Usage(fn(&Usage) -> u64),
}

struct Selection {
    /// A part of the id or the e-mail address, in lowercase.
    find: String,
    shard: Option<u64>,
    sort: Sort,
    descending: bool,
    offset: usize,
    limit: usize,
}

/// The value by which each tenant is sorted, by shard and id. A tenant that moves is on two shards.
type SortValues = HashMap<u32, HashMap<String, u64>>;

#[derive(Serialize, ToSchema)]
struct Page {
    /// Tenants that match, on all pages.
    total: usize,
    /// Shards that did not respond.
    shards_missing: BTreeSet<u32>,
    tenants: Vec<Row>,
}

#[derive(Serialize, ToSchema)]
struct Row {
    tenant_id: String,
    status: super::TenantStatus,
    shard: u32,
    #[schema(required)]
    quota_bytes: Option<u64>,
    created: String,
    #[schema(required)]
    storage_bytes: Option<u64>,
    #[schema(required)]
    scrolls: Option<u64>,
    #[schema(required)]
    calls_today: Option<u64>,
    #[schema(required)]
    last_active: Option<String>,
}

pub async fn respond(call: &Call<'_>) -> Result<Response, ApiError> {
    let (app, selection) = (call.app, Selection::parse(call)?);
    let count = app.directory().read().tenants.len() as u64;
    let memory = app.budget.text(Owner::Admin, count * TENANT_MEMORY_BYTES).await?;
    let (values, mut shards_missing) = match selection.sort {
        Sort::Usage(value) => sort_values(app, value).await,
        Sort::Id | Sort::Record(_) => <_>::default(),
    };
    let directory = Arc::clone(app.directory());
    let select = move || {
        let _memory = memory;
        selection.select(&directory.read(), &values)
    };
    let (total, tenants) = app.budget.on_thread(Owner::Admin, select).await?;
    let usages = join_all(tenants.iter().map(|tenant| usage_of(app, tenant))).await;
    let mut rows = Vec::new();
    for (tenant, usage) in tenants.into_iter().zip(usages) {
        if usage.is_none() && !tenant.purging {
            shards_missing.insert(tenant.shard);
        }
        rows.push(row(tenant, usage.as_ref()));
    }
    Ok(response::json(StatusCode::OK, &Page { total, shards_missing, tenants: rows }))
}

impl Selection {
    fn parse(call: &Call<'_>) -> Result<Self, ApiError> {
        let sort = match call.query.get("sort") {
            None | Some("id") => Sort::Id,
            Some("shard") => Sort::Record(|tenant| tenant.shard.into()),
            Some("quota") => Sort::Record(|tenant| tenant.quota_bytes.unwrap_or(u64::MAX)),
            Some("created") => Sort::Record(|tenant| tenant.created_ms),
            Some("status") => Sort::Record(|tenant| (!tenant.enabled).into()),
            Some("storage") => Sort::Usage(|usage| usage.storage_bytes),
            Some("scrolls") => Sort::Usage(|usage| usage.scrolls),
            Some("calls") => Sort::Usage(calls_today),
            Some("active") => Sort::Usage(last_active_ms),
            Some(_) => {
                let expected =
                    "id, status, shard, quota, created, storage, scrolls, calls or active";
                return Err(ApiError::BadParameter { field: "sort", expected });
            }
        };
        let limit = call.query.number("limit")?.unwrap_or(LIMIT_DEFAULT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            let expected = "a number from 1 to 200";
            return Err(ApiError::BadParameter { field: "limit", expected });
        }
        Ok(Self {
            find: call.query.get("find").unwrap_or_default().trim().to_lowercase(),
            shard: call.query.number("shard")?,
            sort,
            descending: call.query.flag("descending")?,
            offset: call.query.number("offset")?.unwrap_or(0) as usize,
            limit: limit as usize,
        })
    }

    fn matches(&self, tenant: &TenantRecord) -> bool {
        self.shard.is_none_or(|shard| shard == u64::from(tenant.shard))
            && (tenant.id.contains(&self.find)
                || tenant.admin_email.to_lowercase().contains(&self.find))
    }

    /// The number of matching tenants, and those of the page.
    fn select(&self, directory: &Directory, values: &SortValues) -> (usize, Vec<TenantRecord>) {
        let value = |tenant: &TenantRecord| match self.sort {
            Sort::Id => 0,
            Sort::Record(value) => value(tenant),
            Sort::Usage(_) => {
                let of_shard = values.get(&tenant.shard);
                of_shard.and_then(|all| all.get(&tenant.id)).copied().unwrap_or(0)
            }
        };
        let matching = directory.tenants.values().filter(|tenant| self.matches(tenant));
        let mut sorted: Vec<_> = matching.map(|tenant| (value(tenant), tenant)).collect();
        // The directory is ordered by id, and the sort is stable.
        sorted.sort_by_key(|(value, _)| if self.descending { u64::MAX - value } else { *value });
        if self.descending && matches!(self.sort, Sort::Id) {
            sorted.reverse();
        }
        let page = sorted.iter().skip(self.offset).take(self.limit);
        (sorted.len(), page.map(|(_, tenant)| (*tenant).clone()).collect())
    }
}

/// The values of all tenants, and the shards that did not respond.
async fn sort_values(app: &App, value: fn(&Usage) -> u64) -> (SortValues, BTreeSet<u32>) {
    let shards: Vec<GroupId> = app.directory().read().shards.keys().copied().collect();
    let replies = join_all(shards.iter().map(|shard| async move {
        let usages = metrics::tenants::usages(app, *shard).await.ok()?.into_iter();
        Some(usages.map(|(id, usage)| (id, value(&usage))).collect::<HashMap<_, _>>())
    }));
    let (mut values, mut missing) = (SortValues::new(), BTreeSet::new());
    for (shard, reply) in shards.iter().zip(replies.await) {
        if let Some(reply) = reply {
            values.insert(shard.0, reply);
        } else {
            missing.insert(shard.0);
        }
    }
    (values, missing)
}

async fn usage_of(app: &App, tenant: &TenantRecord) -> Option<Usage> {
    tokio::time::timeout(SHARD_TIMEOUT, app.forward.usage(tenant.into(), &tenant.id))
        .await
        .ok()?
        .ok()
}

fn calls_today(usage: &Usage) -> u64 {
    if usage.calls_day < date::now_ms() / DAY_MS { 0 } else { usage.calls_today }
}

fn last_active_ms(usage: &Usage) -> u64 {
    usage.last_active_ms.max(usage.last_write_ms)
}

fn row(tenant: TenantRecord, usage: Option<&Usage>) -> Row {
    Row {
        status: super::status(&tenant),
        shard: tenant.shard,
        quota_bytes: tenant.quota_bytes,
        created: date::rfc3339(tenant.created_ms),
        storage_bytes: usage.map(|usage| usage.storage_bytes),
        scrolls: usage.map(|usage| usage.scrolls),
        calls_today: usage.map(calls_today),
        last_active: usage.map(last_active_ms).filter(|ms| *ms > 0).map(date::rfc3339),
        tenant_id: tenant.id,
    }
}

const SORT: &str = r#"{"type":"string",
    "enum":["id","status","shard","quota","created","storage","scrolls","calls","active"]}"#;

pub const FIND: Description = Description::new(
    "Find and sort tenants, and show their usage",
    &[
        query("find", describe::STRING, "A part of the id or of the e-mail address."),
        query("shard", describe::NUMBER, "Only tenants on this shard."),
        query("sort", SORT, "The order; by id if absent."),
        query("descending", describe::FLAG, "Largest values first."),
        query("offset", describe::NUMBER, "Tenants to skip."),
        query("limit", describe::NUMBER, "Maximum tenants, up to 200; 50 if absent."),
    ],
    &[json::<Page>(200, "The number of matches, and one page.")],
);
