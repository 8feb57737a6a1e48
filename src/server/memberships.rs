//! Where a machine keeps its [`MembershipRecord`]s, and `ranch node forget-cluster`.
//!
//! The first choice is beside `ranch.toml`, because no node starts without that file's disk.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_config::{Config, NodeConfig};
use ranch_connection::contexts;
use ranch_connection::local::LocalConfig;
use ranch_connection::options::LocalArgs;
use ranch_node::MembershipRecord;
use ranch_terminal::text;
use serde_json::json;

use super::certs::join_secret;
use super::process::ServerError;

/// The records' directory within each place.
const DIR: &str = "memberships";
/// The units' places. Units from 0.8.0, which the upgrade of a bare binary leaves installed, can
/// write only to the second.
const OF_UNITS: [&str; 2] = ["/etc/ranch/memberships", "/var/lib/ranch/.config/ranch/memberships"];
/// Tells `ranch deploy` that the records are gone on purpose.
const FORGOTTEN_FILE: &str = "forgotten";
/// Interval between two checks while a node lacks its data.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `ranch node forget-cluster`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch node forget-cluster --config /etc/ranch/ranch.toml

Run it on every machine, after deleting the nodes' data. It deletes the machine's records, and its
member list if it has the join secret.")]
pub struct ForgetArgs {
    /// Empty data directories [default: those in ranch.toml].
    #[arg(value_name = "DIR")]
    dirs: Vec<PathBuf>,
    #[command(flatten)]
    local: LocalArgs,
}

pub fn forget_cluster(args: ForgetArgs) -> Result<(), CliError> {
    let (local, mut dirs) = (LocalConfig::load(&args.local)?, args.dirs);
    if dirs.is_empty() {
        dirs.extend(local.config.nodes.iter().map(|node| node.data_dir.clone()));
    }
    let file = local.config_file.as_deref();
    let mut records: Vec<_> = dirs.iter().map(|dir| find(file, dir)).collect();
    records.retain(MembershipRecord::misses_data);
    let is_member = local.config.nodes.iter().any(|node| find(file, &node.data_dir).has_data());
    // The list goes first, because a waiting node may found a cluster once its record is gone.
    if !records.is_empty() && !is_member {
        join_secret::unregister(&local.config)?;
        // Without the file, `ranch deploy` only refuses.
        let _ = file.map(|it| File::create_new(it.with_file_name(DIR).join(FORGOTTEN_FILE)));
    }
    records.iter().try_for_each(MembershipRecord::forget).map_err(ServerError::from)?;
    // Machines often use the same path.
    let forgotten: BTreeSet<_> = records.iter().map(|it| it.data_dir().to_string_lossy()).collect();
    let text = if forgotten.is_empty() {
        "Nothing was changed: this user finds no record of an empty data directory.".to_owned()
    } else {
        format!("A new cluster may now start in {}.", Vec::from_iter(forgotten.clone()).join(", "))
    };
    output::report(&json!({"forgotten": forgotten}), &text)
}

/// The record of a data directory.
pub fn find(config_file: Option<&Path>, data_dir: &Path) -> MembershipRecord {
    let beside_config = config_file.map(|file| file.with_file_name(DIR));
    let of_units = OF_UNITS.map(PathBuf::from).into_iter().filter(|dir| dir.exists());
    let of_user = contexts::directory().map(|dir| dir.join(DIR));
    let places: Vec<_> = beside_config.into_iter().chain(of_units).chain(of_user).collect();
    MembershipRecord::new(data_dir, &places)
}

/// The record of a node that is about to start, alone or within `ranch up`.
pub fn of_node(
    local: &LocalConfig,
    node: &NodeConfig,
    is_in_up: bool,
) -> Result<MembershipRecord, ServerError> {
    let file = local.config_file.as_deref();
    let record = find(file, &node.data_dir);
    let mut record = if is_in_up { record.only_for_volumes()? } else { record };
    let word = |path: &Path| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        format!(" {}", text::quoted_if_needed(&path.to_string_lossy()))
    };
    let dirs = local.config.nodes.iter().map(|node| &node.data_dir);
    let dirs = dirs.filter(|dir| find(file, dir).misses_data()).map(|dir| word(dir));
    let words = dirs.chain(file.map(|file| format!(" --config{}", word(file))));
    let mut words: Vec<_> = words.collect();
    // Machines often use the same path.
    words.dedup();
    let command = format!("ranch node forget-cluster{}", words.concat());
    record.advice = format!(
        "{} has belonged to a cluster, but is empty now: mount its volume. To start afresh \
         without that data, run `{command}`; a new cluster needs this on every machine",
        record.data_dir().display()
    );
    Ok(record)
}

/// Returns when another directory hides `dir`. A process that has opened the hidden one must end
/// before it mixes its files with those on the volume.
pub async fn until_mounted_over(dir: &Path) -> ServerError {
    let id = || dir.metadata().ok().map(|it| (it.dev(), it.ino()));
    let opened = id();
    while id().is_none_or(|now| Some(now) == opened) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    ServerError::Mounted { dir: dir.to_owned() }
}

/// Starts this process again if its member list is deleted while its node waits for a cluster. The
/// links and the configuration of the process have the old members. Returns only if that fails.
pub async fn restart_once_forgotten(config: &Config, record: &MembershipRecord) -> ServerError {
    let was_registered = !join_secret::is_unregistered(config);
    while was_registered && !record.has_data() {
        if join_secret::is_unregistered(config) {
            let mut args = std::env::args_os();
            let mut command = Command::new(std::env::current_exe().unwrap_or_default());
            command.arg0(args.next().unwrap_or_default()).args(args).env_remove("LISTEN_FDS");
            return ServerError::Forgotten { source: command.exec() };
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    std::future::pending().await
}
