//! Restores during outages, over slow links, and into tenants without room.

use std::time::{Duration, Instant};

use http::Method;
use indicatif::ProgressBar;
use ranch_backup::{
    Api, BackupChoice, BackupError, BackupOptions, Console, InPlaceOptions, Location,
    RepositoryOptions, RestoreOptions, Retention, TenantSelection, back_up, restore,
    restore_in_place,
};
use ranch_http_client::{Http, IDLE_TIMEOUT, Trust};
use ranch_proto::api_key::Secret;
use ranch_proto::schema::{meta_command::Action, request::Body};
use ranch_proto::{Directory, GroupId};
use ranch_sim::cluster::{ADMIN_KEY, Host};

use crate::ranch::{NODES, simulate, wait_until};
use crate::sites::simulate_sites;
use crate::transfers::{SLOW_BYTES_PER_S, noise};
use crate::uploads::{NEARBY, small_tenant, status};

const PATIENCE: Duration = Duration::from_secs(2);
const CONSOLE: Console = Console { print_notice: |_| {}, create_bar: |_, _| ProgressBar::hidden() };

fn api() -> Api {
    let url = format!("http://{}", Host::Router(1).http_addr());
    let http = Http::new(&url, &Trust::System, Some(&Secret::new(ADMIN_KEY))).unwrap();
    Api::new(http, PATIENCE, CONSOLE)
}

/// The options of a backup timer that keeps one backup.
fn timer() -> BackupOptions {
    let repository = RepositoryOptions {
        location: Location::Directory("backups".into()),
        key: None,
        patience: PATIENCE,
        idle_timeout: IDLE_TIMEOUT,
        console: CONSOLE,
    };
    let retention = Retention { last: Some(1), ..Retention::default() };
    BackupOptions { repository, retention, rate_mb_s: 0.0, accepts_new_repository: false }
}

/// The options that restore a tenant from the newest backup.
fn restore_of(id: &str) -> RestoreOptions {
    RestoreOptions {
        repository: timer().repository,
        backup: BackupChoice { name: None, accept_loss: false },
        include_expiring: false,
        selection: Some(TenantSelection { tenant: id.to_owned(), name: id.to_owned() }),
        rate_mb_s: 0.0,
    }
}

/// R2: the error that the tenant exists would advise a purge.
#[test]
fn a_restore_through_a_cut_off_router_does_not_say_that_a_purged_tenant_exists() {
    simulate(async |ranch| {
        let tenant = ranch.add_tenant("ann", GroupId(1), "the only copy").await;
        ranch.start_router().await;
        let api = api();
        back_up(&api, &timer()).await.unwrap();
        for node in NODES {
            ranch.cluster.cut(node.into(), Host::Router(1));
        }
        ranch.propose(Action::PurgeTenant(tenant.id.clone())).await;
        ranch.wait_for_directory(NODES[0], "the purge", |it| it.tenants.is_empty()).await;
        let error = restore(&api, &restore_of(&tenant.id)).await.unwrap_err();
        assert!(matches!(&error, BackupError::Client(it) if it.is_transient()), "{error}");

        ranch.cluster.heal();
        wait_until("the restore", async || restore(&api, &restore_of(&tenant.id)).await.is_ok())
            .await;
        assert_eq!(ranch.read(&tenant).await, "the only copy");
    });
}

/// R19: the backup timer runs on.
#[test]
fn pruning_keeps_the_backup_of_a_restore_that_an_outage_has_interrupted() {
    simulate(async |ranch| {
        let tenant = ranch.add_tenant("ann", GroupId(1), "the only copy").await;
        ranch.start_router().await;
        let (api, timer) = (api(), timer());
        let run_timer = async || back_up(&api, &timer).await.unwrap().pruned.unwrap().unwrap();
        run_timer().await;
        ranch.propose(Action::PurgeTenant(tenant.id.clone())).await;
        let is_purged = |it: &Directory| it.tenants.is_empty();
        ranch.wait_for_directory(NODES[0], "the purge", is_purged).await;
        ranch.wait_until_converged().await;

        let options = restore_of(&tenant.id);
        ranch.cluster.lose_requests(|_, _, request| matches!(request.body, Some(Body::Command(_))));
        restore(&api, &options).await.expect_err("no scroll reaches the shard");
        ranch.cluster.heal();
        assert!(ranch.directory(NODES[0]).tenants[&tenant.id].is_restoring());
        assert_eq!(run_timer().await.backups, 0, "the backup of an unfinished restore is gone");

        restore(&api, &options).await.unwrap();
        assert_eq!(ranch.read(&tenant).await, "the only copy");
        assert_eq!(run_timer().await.backups, 2);
    });
}

/// R21: no round trip shows that the link is slow.
#[test]
fn a_restore_passes_the_slow_uplink_of_its_leader() {
    simulate_sites(NEARBY, async |ranch| {
        let key = small_tenant(ranch).await;
        let sizes = [[2_000_000, 1_000_000].as_slice(), &[100_000; 20]].concat();
        for (number, size) in sizes.into_iter().enumerate() {
            let (path, bytes) = (format!("files/{number}.jpg"), noise(1 + (size >> 20)));
            assert_eq!(status(&key, Method::PUT, &path, &bytes[..size]).await, 200);
        }
        back_up(&api(), &timer()).await.unwrap();
        for node in NODES {
            ranch.cluster.set_uplink(node.into(), SLOW_BYTES_PER_S);
        }
        let selection = Some(TenantSelection { tenant: "ann".into(), name: "copy".into() });
        let began = Instant::now();
        restore(&api(), &RestoreOptions { selection, ..restore_of("ann") }).await.unwrap();
        let took = began.elapsed();
        assert!(took.as_secs() < 75, "the bytes alone take 40 s, the restore {took:?}");
    });
}

/// R19.
#[test]
fn an_in_place_restore_deletes_nothing_unless_it_can_finish() {
    simulate_sites(NEARBY, async |ranch| {
        let key = small_tenant(ranch).await;
        let send = async |method, path: &str| status(&key, method, path, b"").await;
        assert_eq!(status(&key, Method::PUT, "files/film.mp4", &noise(3)).await, 200);
        back_up(&api(), &timer()).await.unwrap();
        assert_eq!(send(Method::DELETE, "delete/film.mp4").await, 200);
        assert_eq!(status(&key, Method::PUT, "files/later.md", b"oats").await, 200);
        let RestoreOptions { repository, backup, selection, .. } = restore_of("ann");
        let options = InPlaceOptions {
            repository,
            backup,
            selection: selection.unwrap(),
            include_expiring: false,
            allow_other_origin: false,
            dry_run: false,
            archiver: None,
            rate_mb_s: 0.0,
        };
        let set_free_bytes = async |bytes| {
            for node in NODES {
                ranch.cluster.set_free_bytes(node.into(), bytes);
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
        };
        set_free_bytes(Some(1 << 20)).await;
        let error = restore_in_place(&api(), &options).await.unwrap_err();
        assert!(error.to_string().contains("507"), "{error}");
        // Here the meta group refuses too, but in a larger cluster it can be on other disks.
        assert!(error.to_string().contains("writing"), "the shard was not tried first: {error}");
        assert_eq!(send(Method::GET, "files/later.md").await, 200, "{error}");

        set_free_bytes(None).await;
        assert_eq!(send(Method::PUT, "uploads/other.mp4?upload=u&size=4000000").await, 200);
        restore_in_place(&api(), &options).await.unwrap();
        assert_eq!(send(Method::HEAD, "files/film.mp4").await, 200);
    });
}
