//! What a node does when tenants or another process fill its disk.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use ranch_config::Config;
use ranch_proto::schema::{
    PutTenant, Request, TenantRecord, meta_command::Action, op, request::Body,
};
use ranch_proto::{GroupId, ShardError};
use tokio::time::sleep;

use crate::ranch::{
    BRIEFLY, NODES, Ranch, findings, meta_request, others_than, simulate, simulate_with, wait_until,
};
use crate::tenant::{Tenant, usage_of};

const MIB: u64 = 1 << 20;
const RESERVE_MB: u64 = 16;
/// Bytes of a flooding tenant's writes.
const PIECE: u64 = 64 << 10;

/// R8: a flush that loses the race for the last bytes would stop the state database.
#[test]
fn a_full_disk_causes_a_flush_only_after_it_has_stopped_filling() {
    let flush_rarely = |config: &mut Config| config.storage.flush_interval_ms = 600_000;
    simulate_with(flush_rarely, async |ranch| {
        ranch.first_tenant().await;
        ranch.wait_until_converged().await;
        let node = NODES[0].into();
        let tables = || {
            let files = std::fs::read_dir(ranch.cluster.data_dir(node).join("state/db")).unwrap();
            files.flatten().filter(|file| file.path().extension() == Some("sst".as_ref())).count()
        };
        let before = tables();
        ranch.cluster.set_free_bytes(node, Some(1 << 20));
        sleep(Duration::from_millis(1_400)).await;
        assert_eq!(tables(), before);
        wait_until("the state is flushed", async || tables() > before).await;
    });
}

/// R8: the next leader knows that the disks are full from its first write on.
#[test]
fn a_new_leader_accepts_no_write_on_full_disks() {
    simulate(async |ranch| {
        let (tenant, _) = ranch.first_tenant().await;
        for node in NODES {
            let free_bytes = ranch.config.storage.disk_reserve_mb << 18;
            ranch.cluster.set_free_bytes(node.into(), Some(free_bytes));
        }
        // A shard also checks the tenant's share of the disks. The meta group has only one check.
        let record = Some(TenantRecord { id: "ann".into(), ..TenantRecord::default() });
        let addition = Action::AddTenant(PutTenant { tenant: record, ..PutTenant::default() });
        for write in [tenant.append("second;"), meta_request(addition)].iter().cycle().take(6) {
            sleep(BRIEFLY).await;
            let leader = ranch.wait_for_leader(&NODES, GroupId(write.group)).await;
            ranch.kill(leader);
            for node in others_than(leader).into_iter().cycle() {
                match ranch.ask(node, write.clone()).await {
                    // Full followers refuse an accepted write, which leaves its outcome unknown.
                    Ok(_) | Err(ShardError::Unknown { .. }) => {
                        panic!("a new leader has accepted a write on full disks")
                    }
                    Err(ShardError::DiskFull { .. }) => break,
                    Err(_) => sleep(Duration::from_millis(1)).await,
                }
            }
            ranch.start(leader).await;
        }
    });
}

/// R14, R15: two tenants flood the disks from different shards. Ann is larger than both, and idle.
#[test]
fn flooding_tenants_leave_others_their_room_and_history() {
    let tune = |config: &mut Config| config.storage.disk_reserve_mb = RESERVE_MB;
    simulate_with(tune, async |ranch| {
        let add = async |name, group| ranch.add_tenant(name, GroupId(group), "first;").await;
        let (ann, bob, cat) = (add("ann", 1).await, add("bob", 2).await, add("cat", 2).await);
        let (dan, mut admin) = (add("dan", 3).await, ranch.start_router().await);
        for _ in 0..8 * MIB / PIECE {
            ranch.call(ann.append(&"a".repeat(PIECE as usize))).await;
        }
        // The reserve file counts as free, and takes half of the reserve.
        let free = Cell::new((RESERVE_MB / 2 + 12) * MIB);
        take_space(ranch, &free, 0);
        // Until a flush, leaders also expect the accepted bytes to take more space.
        for _ in 0..4 {
            sleep(BRIEFLY).await;
            join_all([&bob, &dan].repeat(32).into_iter().map(|it| flood(ranch, it, &free))).await;
        }
        sleep(BRIEFLY).await;
        let room = free.get().saturating_sub(RESERVE_MB / 2 * MIB);
        // Beside their margins, they leave up to 4 MiB for the log's next segment.
        assert!((MIB..8 * MIB).contains(&room), "the floods have left {room} bytes");
        flood(ranch, &ann, &free).await;
        ranch.call(cat.append("second;")).await;

        assert_eq!(findings(&mut admin, "disk_full").await, [""; 0]);
        let refused = findings(&mut admin, "disk_share_used").await.concat();
        assert!(refused.contains(&bob.id) && !refused.contains(&cat.id), "{refused}");
        let low = findings(&mut admin, "disk_low").await.concat();
        assert!(low.contains(&format!("largest tenants are {} (8 MiB)", ann.id)), "{low}");

        let history_after_deletion = async |tenant: &Tenant| {
            ranch.call(deletion(tenant)).await;
            usage_of(ranch.call(tenant.usage(false)).await).history_bytes
        };
        assert!(history_after_deletion(&ann).await >= 8 * MIB, "others have cost Ann her history");
        assert!(history_after_deletion(&bob).await > MIB, "his flood has cost Bob his history");

        // Another program takes the rest, and a part of the reserve.
        take_space(ranch, &free, room + 4 * MIB);
        sleep(BRIEFLY).await;
        assert_eq!(findings(&mut admin, "disk_full").await.len(), NODES.len());
        assert!(history_after_deletion(&cat).await > 0, "others have cost Cat her history");
        let target = format!("/api/v2/admin/tenants/{}?force=true", bob.id);
        for patch in [r#"{"quota_mb": 1}"#, r#"{"enabled": false}"#] {
            let patched = admin.send(Method::PATCH, &target, &[], patch).await.unwrap();
            assert_eq!(patched.status, 200, "{}", patched.text());
        }
    });
}

fn take_space(ranch: &Ranch, free: &Cell<u64>, bytes: u64) {
    free.set(free.get().saturating_sub(bytes));
    for node in NODES {
        ranch.cluster.set_free_bytes(node.into(), Some(free.get()));
    }
}

/// Writes without a pause until the tenant has used its share. Each write takes disk space.
async fn flood(ranch: &Ranch, tenant: &Tenant, free: &Cell<u64>) {
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    loop {
        match ranch.ask(leader, tenant.append(&"x".repeat(PIECE as usize))).await {
            Ok(_) => take_space(ranch, free, PIECE),
            Err(ShardError::Overloaded { .. }) => sleep(Duration::from_millis(50)).await,
            Err(ShardError::DiskShareUsed { .. }) => return,
            Err(error) => panic!("a flood has filled the disks: {error}"),
        }
    }
}

fn deletion(tenant: &Tenant) -> Request {
    let mut request = tenant.append("");
    let Some(Body::Command(command)) = &mut request.body else { panic!("not a command") };
    command.ops_mut()[0].set_kind(op::Kind::Delete);
    request
}
