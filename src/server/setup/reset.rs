//! `ranch reset` undoes `ranch init`, a join or a deployment, so that the machine can join again.
//!
//! It deletes only what those commands and the services have created. The removal marker is written
//! first and deleted last. After an interruption, no service starts, and a repetition can finish
//! without the cluster.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use clap::Args;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::{output, prompt};
use ranch_config::Config;
use ranch_config::members::{Members, REMOVED_FILE};
use ranch_connection::local::{ADMIN_KEY_FILE, JOIN_SECRET_FILE};
use ranch_connection::options::LocalArgs;
use ranch_platform::atomic_file;
use ranch_terminal::notice;
use serde_json::json;

use super::machine::{CONFIG_FILE, DATA_ROOT, IDENTITY_DIR, has_data};
use super::{keys, services};
use crate::server::memberships;
use crate::server::node::find_node;
use crate::server::standing::{self, Standing};

/// Arguments of `ranch reset`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch reset

Run it as root, on a removed machine, on a clone, or after a failed join. It stops the services, and
deletes the node's data, the machine's keys and ranch.toml. Other files stay, such as backups.")]
pub struct ResetArgs {
    /// Delete without asking.
    #[arg(long)]
    yes: bool,
    /// Delete the data even if a cluster may still need it.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    local: LocalArgs,
}

#[derive(Debug, thiserror::Error)]
enum ResetError {
    #[error("resetting this machine requires root: use sudo")]
    NotRoot,
    #[error(
        "{} does not describe a node with machine keys in this data directory: pass the \
         directory with admin.key as --data-dir, or delete its files yourself",
        path.display()
    )]
    OtherLayout { path: PathBuf },
    #[error(
        "the cluster still needs this machine's data: first run `ranch node remove {node} --wait` \
         on a member. But if this is a clone, start the original; and after an interrupted join, \
         repeat that. To give up the whole cluster, pass --force"
    )]
    Needed { node: String },
    #[error("this machine has the only copy of its cluster's data: to delete it, pass --force")]
    OnlyCopy,
    #[error(
        "cannot ask the cluster whether it still needs this machine's data: start another member. \
         If the cluster is gone, or `ranch status` there does not list this machine, pass --force"
    )]
    Unknown,
    #[error(
        "this machine was declared lost, and may have writes that the cluster lacks: save them \
         with `ranch debug export`, and then pass --force"
    )]
    Lost,
    #[error("nothing was deleted: to confirm, repeat the command with --yes")]
    NotConfirmed,
    #[error("a node is running in {}: stop it, and repeat this command", dir.display())]
    Running { dir: PathBuf },
}

impl CommandError for ResetError {}

pub async fn run(args: ResetArgs) -> Result<(), CliError> {
    let has_services = args.local.config.as_deref().is_none_or(|it| it == Path::new(CONFIG_FILE));
    if has_services && !rustix::process::geteuid().is_root() {
        return Err(ResetError::NotRoot.into());
    }
    let found = Installation::find(&args.local)?;
    let paths = found.paths()?;
    if !paths.is_empty() {
        if !args.force {
            found.check_unneeded().await?;
        }
        let list: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
        notice(&format!("A reset stops Ranch here, and deletes:\n  {}", list.join("\n  ")));
        if !args.yes && !prompt::confirm("Reset this machine?").await {
            return Err(ResetError::NotConfirmed.into());
        }
        if has_services {
            services::disable()?;
        }
        found.delete()?;
    }
    output::report(&json!({"deleted": paths}), "This machine is ready to join a cluster.")?;
    output::advice("`ranch node token` on a member prints the command");
    Ok(())
}

/// What a set-up has left on this machine. Any part may be missing.
struct Installation {
    config_file: PathBuf,
    config: Option<Config>,
    root: PathBuf,
    node_dirs: Vec<PathBuf>,
}

impl Installation {
    fn find(args: &LocalArgs) -> Result<Self, CliError> {
        let config_file = args.config.clone().unwrap_or_else(|| CONFIG_FILE.into());
        let root = args.data_dir.as_deref().unwrap_or(Path::new(DATA_ROOT));
        let root = std::path::absolute(root).map_err(CliError::file("find", root))?;
        if !config_file.exists() {
            let node_dirs = unconfigured_node_dirs(&root)?;
            return Ok(Self { config_file, config: None, root, node_dirs });
        }
        let mut config = Config::load(Some(&config_file))?;
        config.place_keys(&root);
        // A file for all machines describes this one like the file of a join.
        if config.uses_machine_keys()
            && let Ok(own) = find_node(&config, None)
        {
            config.nodes = vec![own.clone()];
        }
        let has_own_keys = config.tls.identity_dir == Some(root.join(IDENTITY_DIR));
        // A directory that the operator has chosen may contain other files.
        let node = config.own_node().filter(|it| it.data_dir.parent() == Some(root.as_path()));
        let Some(dir) = node.filter(|_| has_own_keys).map(|node| node.data_dir.clone()) else {
            return Err(ResetError::OtherLayout { path: config_file }.into());
        };
        Ok(Self { config_file, config: Some(config), root, node_dirs: vec![dir] })
    }

    /// What a reset deletes, in order.
    fn paths(&self) -> Result<Vec<PathBuf>, CliError> {
        let identity = self.root.join(IDENTITY_DIR);
        if self.config.is_none() && !identity.exists() {
            return Ok(Vec::new());
        }
        let is_router_state = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let rest = name.strip_prefix("notifications-").and_then(|it| it.split_once('.'));
            matches!(rest, Some((port, "json" | "settings")) if port.parse::<u16>().is_ok())
        };
        let mut paths = self.node_dirs.clone();
        paths.extend(entries(&self.root)?.into_iter().filter(is_router_state));
        paths.extend([ADMIN_KEY_FILE, JOIN_SECRET_FILE].map(|name| self.root.join(name)));
        paths.extend([self.config_file.clone(), identity]);
        paths.retain(|path| path.exists());
        Ok(paths)
    }

    async fn check_unneeded(&self) -> Result<(), ResetError> {
        if self.root.join(IDENTITY_DIR).join(REMOVED_FILE).exists() {
            return Ok(());
        }
        if !self.node_dirs.iter().any(|dir| has_data(dir)) {
            output::advice("If `ranch status` lists this machine, join again with --replace.");
            return Ok(());
        }
        let config = self.config.as_ref().ok_or(ResetError::Unknown)?;
        let node = &config.nodes[0];
        match standing::ask(config, node, &[]).await {
            Standing::Removed | Standing::Cloned => Ok(()),
            Standing::Member => Err(ResetError::Needed { node: node.name.clone() }),
            // Its replacement may have taken its name.
            Standing::Revoked => Err(ResetError::Needed { node: node.id.to_string() }),
            Standing::Alone => Err(ResetError::OnlyCopy),
            Standing::Unknown => Err(ResetError::Unknown),
            Standing::Lost => Err(ResetError::Lost),
        }
    }

    fn delete(&self) -> Result<(), CliError> {
        if let Some(dir) = self.node_dirs.iter().find(|dir| standing::is_running(dir)) {
            return Err(ResetError::Running { dir: dir.clone() }.into());
        }
        let (identity, mut paths) = (self.root.join(IDENTITY_DIR), self.paths()?);
        // The service user could have replaced it with a link to somebody else's files.
        if identity.exists() && !identity.is_symlink() {
            standing::mark_removed(&identity)?;
            paths.pop();
            paths.extend(entries(&identity)?.into_iter().filter(|it| !it.ends_with(REMOVED_FILE)));
            paths.push(identity);
        }
        for dir in &self.node_dirs {
            memberships::find(Some(&self.config_file), dir).forget().map_err(CliError::failure)?;
        }
        paths.iter().try_for_each(|path| remove(path).map_err(CliError::file("delete", path)))
    }
}

/// Without `ranch.toml`: the directories of unfinished joins, and the machine key's own node.
fn unconfigured_node_dirs(root: &Path) -> Result<Vec<PathBuf>, CliError> {
    let identity = root.join(IDENTITY_DIR);
    let key = keys::load(&identity, None).ok().map(|key| key.id.to_string());
    let own = Members::read(&identity).all.into_iter().find(|it| Some(&it.key) == key.as_ref());
    let mut dirs = entries(root)?;
    dirs.retain(|dir| {
        if has_data(dir) {
            return own.as_ref().is_some_and(|own| *dir == root.join(&own.name));
        }
        ranch_node::has_identity(dir)
    });
    Ok(dirs)
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, CliError> {
    let list = || -> io::Result<_> { fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect() };
    match list() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(CliError::file("read", dir)),
    }
}

/// Deletes durably, and follows no link.
fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        // A mount point stays.
        Err(_) if fs::read_dir(path).is_ok_and(|mut rest| rest.next().is_none()) => {
            atomic_file::sync_dir(path)
        }
        removed => removed.and_then(|()| atomic_file::sync_dir(atomic_file::parent(path))),
    }
}
