//! Every command under every condition of a bad network.
//!
//! A command must either do its job exactly once and exit with 0, or fail with an error that names
//! the cause and the effect, so that a repetition finishes the job. `commands.rs` has the rows of
//! the table, `conditions.rs` its columns, and `cell.rs` the rules for one cell. `output.rs` uses
//! the same rows to check what the commands print.

mod cell;
mod commands;
mod conditions;
mod output;
mod special;
mod state;
mod transfers;

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};

use crate::support::s3_server::{Kind, S3Server};
use crate::support::{self, LIMIT, empty, stdout};
use cell::{Cell, Servers};
use commands::Row;
use conditions::CONDITIONS;

/// Cells that run at the same time. Most of them wait.
const CONCURRENT_CELLS: usize = 40;

/// Runs these rows under all conditions, and reports all cells that fail.
async fn check(servers: Servers<'_>, rows: &[Row]) {
    let conditions = CONDITIONS.iter().filter(|it| servers.s3.is_none() || it.path.is_empty());
    let cells = conditions.flat_map(|condition| rows.iter().map(move |row| (row, condition)));
    let runs = stream::iter(cells).map(async |(row, condition)| {
        let result = Cell::prepare(servers, row).await.run(condition).await;
        let name = format!("`ranch {}` with {} {}", row.line, condition.rule, condition.path);
        result.err().map(|fault| format!("{name}: {fault}"))
    });
    let results: Vec<_> = runs.buffer_unordered(CONCURRENT_CELLS).collect().await;
    let faults: Vec<_> = results.iter().flatten().cloned().collect();
    println!("{} cells", results.len());
    assert!(faults.is_empty(), "{} cells fail:\n\n{}", faults.len(), faults.join("\n\n"));
}

#[tokio::test]
async fn commands_for_scrolls() {
    check(Servers { ranch: &empty(1, 1).await, s3: None }, commands::SCROLLS).await;
}

#[tokio::test]
async fn commands_for_tenants() {
    check(Servers { ranch: &empty(1, 2).await, s3: None }, commands::TENANTS).await;
}

#[tokio::test]
async fn commands_for_the_cluster() {
    let ranch = empty(3, 1).await;
    // Otherwise, `ranch status` could see the leaders move.
    stdout(&support::as_admin(&ranch, ["node", "drain", "node3"]).await);
    check(Servers { ranch: &ranch, s3: None }, commands::CLUSTER).await;
}

/// Backs up one tenant in each cell, and then restores it in each cell.
async fn check_backups(s3: Option<&S3Server>) {
    let ranch = empty(1, 1).await;
    let servers = Servers { ranch: &ranch, s3 };
    state::add_tenant(&ranch, "will", true).await;
    stdout(&servers.command(&["backup", &servers.location("will")]).output().await.unwrap());
    check(servers, commands::BACKUPS).await;
    if s3.is_some() {
        check(servers, commands::REPOSITORIES).await;
    }
    check(servers, commands::RESTORES).await;
}

#[tokio::test]
async fn backups_with_faults_on_the_way_to_the_router() {
    check_backups(None).await;
}

#[tokio::test]
async fn backups_with_faults_on_the_way_to_s3() {
    let Some(s3) = S3Server::launch(Kind::Minio).await else { return };
    check_backups(Some(&s3)).await;
}

/// Another test keeps the reference equal to the commands of the binary.
#[test]
fn every_command_is_in_the_table_or_has_a_reason() {
    let reference = include_str!("../../docs/reference/commands.md");
    let headings = reference.lines().filter(|it| it.starts_with('#'));
    let names: Vec<_> = headings.filter_map(|it| it.split('`').nth(1)?.get(6..)).collect();
    let is_below = |line: &str, name: &str| format!("{line} ").starts_with(&format!("{name} "));
    let is_group = |name: &str| names.iter().any(|other| *other != name && is_below(other, name));
    let is_tested = |name: &str| commands::all().any(|row| is_below(row.line, name));
    let untested = names.iter().copied().filter(|name| !is_group(name) && !is_tested(name));
    let excused = commands::OMITTED.iter().flat_map(|(names, _reason)| names.iter().copied());
    assert_eq!(untested.collect::<BTreeSet<_>>(), excused.collect());
}
