//! The entry points of this crate. They return boxed futures, because each crate that awaits an
//! unboxed one would compile its own copy of the whole operation.

use futures_util::future::LocalBoxFuture;

use crate::{
    Abandoned, Api, BackupError, BackupOptions, InPlaceOptions, InPlaceSummary, Origin,
    PruneResult, RepositoryOptions, RestoreOptions, RestoreSummary, RunResult, Runner,
    VerifiedBackup,
};

type Operation<'a, T> = LocalBoxFuture<'a, Result<T, BackupError>>;

/// Takes a backup, and prunes old ones if the options say so.
#[inline(never)]
pub fn back_up<'a>(api: &'a Api, options: &'a BackupOptions) -> Operation<'a, RunResult> {
    Box::pin(crate::run::back_up(api, options))
}

/// Checks or creates a repository, and makes the ranch's machines back up into it regularly.
#[inline(never)]
pub fn schedule<'a>(
    api: &'a Api,
    options: &'a BackupOptions,
    machine: &'a str,
    every_s: u64,
) -> Operation<'a, ()> {
    Box::pin(crate::schedule::schedule(api, options, machine, every_s))
}

/// Takes the scheduled backups that are due.
#[inline(never)]
pub fn run_due<'a>(runner: &'a Runner<'a>) -> Operation<'a, ()> {
    Box::pin(runner.run())
}

/// Removes a repository's schedule and health from the ranch.
#[inline(never)]
pub fn forget<'a>(api: &'a Api, name: &'a str) -> Operation<'a, ()> {
    Box::pin(crate::schedule::forget(api, name))
}

/// Prunes old backups without taking a new one.
#[inline(never)]
pub fn prune_only(options: &BackupOptions) -> Operation<'_, PruneResult> {
    Box::pin(crate::prune::prune_only(options))
}

/// Lists the backups, oldest first, each with its contents or the reason why it cannot be read.
#[inline(never)]
pub fn list(
    options: &RepositoryOptions,
) -> Operation<'_, Vec<(String, Result<Origin, BackupError>)>> {
    Box::pin(crate::list::list(options))
}

/// Verifies one backup or all, and calls `report` after each until it returns false.
#[inline(never)]
pub fn verify<'a>(
    options: &'a RepositoryOptions,
    only: Option<&'a str>,
    report: &'a mut dyn FnMut(VerifiedBackup) -> bool,
) -> Operation<'a, ()> {
    Box::pin(crate::verify::verify(options, only, report))
}

/// Restores all tenants into an empty cluster, or one tenant into any cluster.
#[inline(never)]
pub fn restore<'a>(api: &'a Api, options: &'a RestoreOptions) -> Operation<'a, RestoreSummary> {
    Box::pin(crate::restore::restore(api, options))
}

/// Restores an existing tenant's scrolls.
#[inline(never)]
pub fn restore_in_place<'a>(
    api: &'a Api,
    options: &'a InPlaceOptions,
) -> Operation<'a, InPlaceSummary> {
    Box::pin(crate::in_place::restore_in_place(api, options))
}

/// Gives up the unfinished restores into one tenant, or into all tenants.
#[inline(never)]
pub fn abandon_restore<'a>(
    api: &'a Api,
    options: &'a RepositoryOptions,
    target: Option<&'a str>,
) -> Operation<'a, Abandoned> {
    Box::pin(crate::restores::abandon_restore(api, options, target))
}
