//! Lists the tenants of an export, without downloading those that the previous backup describes.
//!
//! A large export first gives a digest for each group of tenants. If the previous backup's tenants
//! in the same range of ids have this digest, they are the group. Only the digest proves that, so a
//! wrong guess about the range costs a request, and never a tenant.

use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use ranch_api::admin::{ExportedTenant, ShardExport, TenantGroup};
use ranch_http_client::ClientError;
use ranch_proto::hex;
use ranch_proto::schema::{self, Usage};

use crate::api::Api;
use crate::manifest::StoredTenant;

/// Maximum concurrent requests for the tenants of changed groups.
const CONCURRENT_REQUESTS: usize = 8;

#[derive(Default)]
pub struct Listing {
    /// The tenants of unchanged groups, with their current expiry clocks.
    pub unchanged: Vec<StoredTenant>,
    /// All other tenants, with their positions in the export.
    pub listed: Vec<(usize, ExportedTenant)>,
}

/// `previous` has the reusable copies of the shard's tenants, in the order of their ids.
pub async fn list(
    api: &Api,
    export: &ShardExport,
    previous: &[&StoredTenant],
) -> Result<Listing, ClientError> {
    let (tenants, groups) = api.exported_groups(export).await?;
    let (unchanged, changed) = compare(&groups, previous);
    let mut listed: Vec<_> = tenants.into_iter().enumerate().collect();
    let requests = stream::iter(changed).map(|positions| async move {
        let tenants = api.exported_tenants(export, positions.clone()).await?;
        Ok::<_, ClientError>(positions.zip(tenants))
    });
    let mut responses = requests.buffered(CONCURRENT_REQUESTS);
    while let Some(tenants) = responses.try_next().await? {
        listed.extend(tenants);
    }
    Ok(Listing { unchanged, listed })
}

/// The tenants of the unchanged groups, and the positions of all others.
fn compare(
    groups: &[TenantGroup],
    mut previous: &[&StoredTenant],
) -> (Vec<StoredTenant>, Vec<Range<usize>>) {
    let (mut unchanged, mut changed, mut start) = (Vec::new(), Vec::<Range<usize>>::new(), 0);
    for group in groups {
        let end = start + group.tenants as usize;
        let (candidates, rest) =
            previous.split_at(previous.partition_point(|it| *it.id() <= *group.last));
        if digest_of(candidates) == group.digest {
            let mut readings = group.expiry_clocks_ms.iter().copied();
            for mut tenant in candidates.iter().copied().cloned() {
                let clock_ms = &mut tenant.exported.expiry_clock_ms;
                *clock_ms = clock_ms.and_then(|_| readings.next());
                unchanged.push(tenant);
            }
        } else if let Some(run) = changed.last_mut().filter(|run| run.end == start) {
            run.end = end;
        } else {
            changed.push(start..end);
        }
        (previous, start) = (rest, end);
    }
    (unchanged, changed)
}

fn digest_of(tenants: &[&StoredTenant]) -> String {
    let tenants: Vec<_> = tenants.iter().map(|tenant| to_wire(tenant.exported.clone())).collect();
    hex::encode(&schema::TenantGroup::of(&tenants).digest)
}

fn to_wire(tenant: ExportedTenant) -> schema::ExportedTenant {
    // Names every field, so that the digest cannot miss a new one.
    let ExportedTenant {
        tenant_id,
        generation,
        scrolls,
        storage_bytes,
        phexts,
        revision,
        last_write_ms,
        expiry_clock_ms,
        expiry_changes,
    } = tenant;
    let totals = Usage {
        scrolls,
        storage_bytes,
        phexts,
        revision,
        last_write_ms,
        expiry_clock_ms,
        expiry_changes,
        ..Usage::default()
    };
    schema::ExportedTenant { tenant: tenant_id, generation, totals: Some(totals) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn tenant(id: &str) -> StoredTenant {
        let json = json!({
            "tenant_id": id, "life": 1, "scrolls": 1, "storage_bytes": 1, "phexts": 1,
            "revision": 1, "last_write_ms": 1, "expiry_clock_ms": 1, "expiry_changes": 1,
        });
        serde_json::from_value(json).unwrap()
    }

    fn group(tenants: &[StoredTenant]) -> TenantGroup {
        let tenants: Vec<_> = tenants.iter().map(|it| to_wire(it.exported.clone())).collect();
        let schema::TenantGroup { tenants, last, digest, expiry_clocks_ms } =
            schema::TenantGroup::of(&tenants);
        TenantGroup { tenants, last, digest: hex::encode(&digest), expiry_clocks_ms }
    }

    #[test]
    fn every_total_except_the_expiry_clock_changes_a_group() {
        let before = tenant("ann");
        let json = serde_json::to_value(&before.exported).unwrap();
        for field in json.as_object().unwrap().keys() {
            let mut changed = json.clone();
            changed[field] = if field == "tenant_id" { json!("bob") } else { json!(2) };
            let now: StoredTenant = serde_json::from_value(changed).unwrap();
            let (unchanged, _) = compare(&[group(std::slice::from_ref(&now))], &[&before]);
            let expected = if field == "expiry_clock_ms" { vec![now] } else { Vec::new() };
            assert_eq!(unchanged, expected, "{field}");
        }
    }

    #[test]
    fn only_groups_with_new_or_missing_tenants_are_listed() {
        let before = ["a", "b", "d", "f", "g", "h", "i"].map(tenant);
        let now = [&["a", "b"][..], &["c", "d"], &["g"], &["h", "i"], &["j"]];
        let groups = now.map(|ids| group(&ids.iter().map(|id| tenant(id)).collect::<Vec<_>>()));
        let (unchanged, changed) = compare(&groups, &before.each_ref());
        assert_eq!(unchanged, ["a", "b", "h", "i"].map(tenant));
        assert_eq!(changed, [2..5, 7..8]);
    }
}
