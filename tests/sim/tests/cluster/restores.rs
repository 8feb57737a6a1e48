//! Restores during outages.

use std::time::Duration;

use indicatif::ProgressBar;
use ranch_backup::{
    Api, BackupChoice, BackupError, BackupOptions, Console, Location, RepositoryOptions,
    RestoreOptions, Retention, TenantSelection, back_up, restore,
};
use ranch_http_client::{Http, IDLE_TIMEOUT, Trust};
use ranch_proto::api_key::Secret;
use ranch_proto::schema::{meta_command::Action, request::Body};
use ranch_proto::{Directory, GroupId};
use ranch_sim::cluster::{ADMIN_KEY, Host};

use crate::ranch::{NODES, simulate, wait_until};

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
    BackupOptions { repository, retention, rate_mb_s: 0.0 }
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
