//! Where a machine keeps its [`MembershipRecord`]s, and `ranch node forget-cluster`.
//!
//! The first choice is beside `ranch.toml`, because no node starts without that file's disk.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use ranch_cli::error::CliError;
use ranch_cli::local::LocalConfig;
use ranch_cli::options::LocalArgs;
use ranch_cli::{output, user_directory};
use ranch_config::NodeConfig;
use ranch_node::MembershipRecord;
use serde_json::json;

use super::process::ServerError;

/// The records' directory within each place.
const DIR: &str = "memberships";
/// The units' places. Those of 0.8.0 can write only to the second, in their home directory.
const OF_UNITS: [&str; 2] = ["/etc/ranch/memberships", "/var/lib/ranch/.config/ranch/memberships"];
/// Interval between checks whether a volume has been mounted.
const MOUNT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `ranch node forget-cluster`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch node forget-cluster --config /etc/ranch/ranch.toml

Run it on every machine, after deleting the nodes' data. It deletes only the machine's records.")]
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
    let mut forgotten = Vec::new();
    for record in dirs.iter().map(|dir| find(local.config_file.as_deref(), dir)) {
        if record.misses_data() {
            record.forget().map_err(ServerError::from)?;
            forgotten.push(record.data_dir().display().to_string());
        }
    }
    let text = if forgotten.is_empty() {
        "Nothing was changed: this user finds no record of an empty data directory.".to_owned()
    } else {
        let keys = local.config.tls.identity_dir.as_deref().filter(|dir| dir.exists());
        let keys = keys.map(|dir| {
            format!(
                "\nIf its machines differ from the old cluster's, also delete {} on each, and give \
                 them a new join secret.",
                dir.display()
            )
        });
        let (dirs, keys) = (forgotten.join(", "), keys.unwrap_or_default());
        format!("A new cluster may now start in {dirs}.{keys}")
    };
    output::report(&json!({"forgotten": forgotten}), &text)
}

/// The record of a data directory.
pub fn find(config_file: Option<&Path>, data_dir: &Path) -> MembershipRecord {
    let beside_config = config_file.map(|file| file.with_file_name(DIR));
    let of_units = OF_UNITS.map(PathBuf::from).into_iter().filter(|dir| dir.exists());
    let of_user = user_directory().map(|dir| dir.join(DIR));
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
        format!(" {}", output::quoted_if_needed(&path.to_string_lossy()))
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
        tokio::time::sleep(MOUNT_CHECK_INTERVAL).await;
    }
    ServerError::Mounted { dir: dir.to_owned() }
}
