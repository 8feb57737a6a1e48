//! `ranch debug` prints the data of a stopped node, or data that a recovery has set aside.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_connection::local::LocalConfig;
use ranch_connection::options::LocalArgs;
use ranch_node::{Dump, DumpFilter, SalvageError, salvage, write_import_line};
use ranch_proto::GroupId;
use serde_json::Value;

use super::node;

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  ranch debug log --name node1 --shard 3 --from 1200
  ranch debug rows --name node1 --tenant will --texts
  ranch debug export --dir /var/lib/ranch/lost --tenant will > will.jsonl

All of them print one JSON object on each line, and change no file.")]
pub enum DebugCommand {
    /// Print Raft log entries.
    Log {
        /// Index of the first entry to print.
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        #[command(flatten)]
        args: DebugArgs,
    },
    /// Print the rows of the state database. After a crash, they lack the latest entries.
    Rows(DebugArgs),
    /// Print a tenant's scrolls for `ranch import`, including all writes in the log.
    Export(ExportArgs),
}

#[derive(Debug, Args)]
pub struct DebugArgs {
    #[command(flatten)]
    source: Source,
    /// Only this shard; 0 is the meta group.
    #[arg(long, value_name = "N")]
    shard: Option<u32>,
    /// Only this tenant's data in the shards.
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    /// Also print scroll content, key hashes and all other stored bytes.
    #[arg(long)]
    texts: bool,
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    #[command(flatten)]
    source: Source,
    /// Tenant id.
    #[arg(long, value_name = "ID")]
    tenant: String,
    /// Shard to read [default: the tenant's shard according to this data].
    #[arg(long, value_name = "N")]
    shard: Option<u32>,
}

#[derive(Debug, Args)]
struct Source {
    /// Name or id of the stopped [[node]] [default: the host name].
    #[arg(long)]
    name: Option<String>,
    /// A node's data directory, such as a copy that a recovery has kept.
    #[arg(long, value_name = "DIR", conflicts_with = "name")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    local: LocalArgs,
}

impl Source {
    /// The folder, and the name of its node for error messages.
    fn find(self) -> Result<(PathBuf, String), CliError> {
        if let Some(dir) = self.dir {
            let name = format!("the node in {}", dir.display());
            return Ok((dir, name));
        }
        let node = node::select(&mut LocalConfig::load(&self.local)?, self.name)?;
        Ok((node.data_dir, node.name))
    }
}

pub async fn run(command: DebugCommand) -> Result<(), CliError> {
    let (args, first_entry) = match command {
        DebugCommand::Log { from, args } => (args, Some(from)),
        DebugCommand::Rows(args) => (args, None),
        DebugCommand::Export(args) => return export(args).await,
    };
    let (dir, name) = args.source.find()?;
    let group = args.shard.map(GroupId);
    let filter = DumpFilter { group, tenant: args.tenant, texts: args.texts };
    let mut printed = Ok(());
    let print = |line: &Value| {
        printed = output::json_line(line);
        printed.is_ok()
    };
    let dumped = Dump::open(&dir, &name, filter).and_then(|dump| match first_entry {
        Some(first) => dump.log(first, print),
        None => dump.rows(print),
    });
    dumped.map_err(CliError::failure)?;
    printed
}

/// Why a scroll was not printed: it is damaged, or writing failed.
struct PrintError(CliError);

impl From<SalvageError> for PrintError {
    fn from(error: SalvageError) -> Self {
        Self(CliError::failure(error))
    }
}

async fn export(args: ExportArgs) -> Result<(), CliError> {
    let (dir, name) = args.source.find()?;
    let mut printed = Ok(());
    salvage(&dir, &name, &args.tenant, args.shard.map(GroupId), &mut |scroll| {
        let print = |piece: &str| output::raw(piece.as_bytes()).map_err(PrintError);
        printed = write_import_line(scroll, print).map_err(|error| error.0);
        printed.is_ok()
    })
    .await
    .map_err(CliError::failure)?;
    printed
}
