//! The parameters that keep lists of tenants short. Without them, a response has all tenants, as
//! released clients expect.

use ranch_api::admin::{TenantCount, TenantShard};
use ranch_proto::Directory;
use ranch_proto::schema::TenantRecord;
use ranch_router::toolkit::describe::{NUMBER, Parameter, STRING, query};
use ranch_router::toolkit::{ApiError, Call};

/// Maximum number of tenants on a page.
pub(super) const LIMIT_MAX: usize = 1_000;

pub(super) const PAGING: &[Parameter] = &[
    query("limit", NUMBER, "Maximum tenants, up to 1000; all if absent."),
    query("after", STRING, "Only tenants with a greater id: `next` of the previous page."),
];

/// The requested part of a list.
pub(super) struct Page {
    pub(super) after: String,
    /// `None` for all further tenants.
    pub(super) limit: Option<usize>,
}

impl Page {
    pub(super) fn parse(call: &Call<'_>) -> Result<Self, ApiError> {
        let limit = call.query.number("limit")?.map(|limit| limit as usize);
        if limit.is_some_and(|limit| !(1..=LIMIT_MAX).contains(&limit)) {
            let expected = "a number from 1 to 1000";
            return Err(ApiError::BadParameter { field: "limit", expected });
        }
        Ok(Self { after: call.query.get("after").unwrap_or_default().to_owned(), limit })
    }

    /// Describes the page's tenants. Also returns the last one's id if more follow.
    pub(super) fn read<T>(
        &self,
        directory: &Directory,
        describe: impl Fn(&TenantRecord) -> T,
    ) -> (Vec<T>, Option<String>) {
        let mut rest = directory.tenants.after(&self.after);
        let page: Vec<_> = rest.by_ref().take(self.limit.unwrap_or(usize::MAX)).collect();
        let next = rest.next().and(page.last()).map(|last| last.id.clone());
        (page.into_iter().map(describe).collect(), next)
    }
}

/// For the status: either the shard of each tenant, or the number of tenants on each shard.
pub fn places(call: &Call<'_>) -> Result<(Vec<TenantShard>, Vec<TenantCount>), ApiError> {
    let directory = call.app.directory().read();
    if call.query.flag("count_tenants")? {
        let count = |shard| TenantCount { shard, tenants: directory.tenants.count_on(shard) };
        return Ok((Vec::new(), directory.shards.keys().map(|shard| count(shard.0)).collect()));
    }
    let place = |tenant: &TenantRecord| TenantShard { id: tenant.id.clone(), shard: tenant.shard };
    Ok((directory.tenants.values().map(place).collect(), Vec::new()))
}
