//! Checks that the new binary accepts each machine's configuration, before any process is stopped.
//!
//! The new binary does the check when it prints its versions and [`CHECK_PIDS`] names running
//! servers. It takes their flags, working directory and variables from `/proc`, so it loads what
//! their restart will load. A binary without this check only prints its versions.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Output};
use std::{fs, io};

use clap::Args;
use ranch_api::admin::Node;
use ranch_cli::error::CliError;
use ranch_config::compat::REMOVED_KEYS;
use ranch_connection::local::{LocalConfig, is_this_machine};
use ranch_connection::options::LocalArgs;
use ranch_terminal::notice;

use super::UpgradeError;
use super::binary::{Binary, BinaryVersions};
use crate::server::join;

/// The environment variable with process ids, separated by spaces. `machine.sh` sets it, too.
const CHECK_PIDS: &str = "RANCH_CHECK_PIDS";
/// The flags of [`CheckConfigArgs`].
const FLAGS: [&str; 3] = ["--config", "--data-dir", "--name"];

/// Arguments of `ranch check-config`.
#[derive(Debug, Args)]
pub struct CheckConfigArgs {
    /// Name of the node.
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    local: LocalArgs,
}

/// Loads the configuration of a server with these flags.
pub fn load(args: &CheckConfigArgs) -> Result<(), CliError> {
    join::load_joined(&LocalConfig::load(&args.local)?, args.name.as_deref()).map(drop)
}

/// Checks the nodes that a restart command or `ranch up` restarts.
pub(super) async fn check_nodes(binary: &Binary, nodes: &[Node]) -> Result<(), UpgradeError> {
    for node in nodes {
        let name = node.name.clone();
        if let Some(pid) = node.pid.filter(|pid| is_this_machine(&node.addr) && is_node(*pid)) {
            let checked = binary.run_versions((CHECK_PIDS, pid.to_string())).await?;
            if let Some(reason) = refusal(&checked) {
                return Err(UpgradeError::Configuration { name, reason });
            }
            continue;
        }
        // Another machine or a container shows only the settings with which its node has started.
        let mut removed = REMOVED_KEYS.iter().map(|(at, key)| format!("[{at}] {key}"));
        if let Some(setting) = removed.find(|setting| node.settings.contains_key(setting))
            && binary.versions.formats == BinaryVersions::ours().formats
        {
            return Err(UpgradeError::RemovedSetting { name, setting });
        }
        notice(&format!(
            "{name}: cannot read its configuration from here; check it on its machine with the new \
             binary's `ranch doctor`"
        ));
    }
    Ok(())
}

/// Checks the processes in [`CHECK_PIDS`] with this binary.
pub(super) fn check_processes() -> Result<(), UpgradeError> {
    let pids = std::env::var(CHECK_PIDS).unwrap_or_default();
    // systemd reports 0 for a service that does not run.
    for pid in pids.split_whitespace().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid != 0) {
        let unreadable = |error| Some(format!("cannot inspect process {pid}: {error}"));
        if let Some(reason) = load_as(pid).map_or_else(unreadable, |ended| refusal(&ended)) {
            return Err(UpgradeError::Rejected { reason });
        }
    }
    Ok(())
}

/// Runs [`load`] with the flags, working directory and variables of a process.
fn load_as(pid: u32) -> io::Result<Output> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("check-config").current_dir(format!("/proc/{pid}/cwd")).env_clear();
    // Other variables could make this privileged process run the server's code.
    for variable in words(pid, "environ")?.iter().filter(|it| it.starts_with(b"RANCH_")) {
        let mut halves = variable.splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
        command.envs(halves.next().zip(halves.next()));
    }
    let mut arguments = words(pid, "cmdline")?.into_iter();
    while let Some(argument) = arguments.next() {
        let flag = argument.split(|byte| *byte == b'=').next().unwrap_or_default();
        if FLAGS.iter().any(|known| known.as_bytes() == flag) {
            let value = if flag == argument { arguments.next() } else { None };
            command.arg(OsStr::from_bytes(&argument)).args(value.as_deref().map(OsStr::from_bytes));
        }
    }
    command.output()
}

/// Whether this user can inspect the process, and it runs a node. A container has its own ids.
fn is_node(pid: u32) -> bool {
    let runs_node = |word: &Vec<u8>| word == b"node" || word == b"up";
    words(pid, "environ").is_ok()
        && words(pid, "cmdline").is_ok_and(|words| words.iter().skip(1).any(runs_node))
}

fn words(pid: u32, file: &str) -> io::Result<Vec<Vec<u8>>> {
    let bytes = fs::read(format!("/proc/{pid}/{file}"))?;
    Ok(bytes.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect())
}

/// The error message of a failed `ranch`.
fn refusal(ended: &Output) -> Option<String> {
    let printed = String::from_utf8_lossy(&ended.stderr);
    let last = printed.lines().last().unwrap_or_default();
    (!ended.status.success()).then(|| last.trim_start_matches("ranch: ").to_owned())
}
