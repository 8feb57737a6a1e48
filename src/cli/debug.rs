//! `ranch debug log` and `ranch debug rows` print the data of a stopped node.

use clap::{Args, Subcommand};
use ranch_node::{Dump, DumpFilter, NodeError};
use ranch_proto::GroupId;
use serde_json::Value;

use super::error::{CliError, CommandError};
use super::local::LocalConfig;
use super::options::LocalArgs;
use super::{node, output};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  ranch debug log --name node1 --shard 3 --from 1200
  ranch debug rows --name node1 --tenant will --texts

Both print one JSON object on each line, and change no file.")]
pub enum DebugCommand {
    /// Print the entries of the Raft logs.
    Log {
        /// Index of the first entry to print.
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        #[command(flatten)]
        args: DebugArgs,
    },
    /// Print the rows of the state database. After a crash, they lack the latest entries.
    Rows(DebugArgs),
}

#[derive(Debug, Args)]
pub struct DebugArgs {
    /// Name or id of the stopped [[node]] [default: the host name].
    #[arg(long)]
    name: Option<String>,
    /// Only this shard; 0 is the meta group.
    #[arg(long, value_name = "N")]
    shard: Option<u32>,
    /// Only what this tenant has in shards.
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    /// Also print texts, hashes of keys and all other stored bytes.
    #[arg(long)]
    texts: bool,
    #[command(flatten)]
    local: LocalArgs,
}

impl CommandError for NodeError {}

pub fn run(command: DebugCommand) -> Result<(), CliError> {
    let (args, first_entry) = match command {
        DebugCommand::Log { from, args } => (args, Some(from)),
        DebugCommand::Rows(args) => (args, None),
    };
    let node = node::select(&mut LocalConfig::load(&args.local)?, args.name)?;
    let group = args.shard.map(GroupId);
    let filter = DumpFilter { group, tenant: args.tenant, texts: args.texts };
    let mut printed = Ok(());
    let print = |line: &Value| {
        printed = output::json_line(line);
        printed.is_ok()
    };
    let dumped = Dump::open(&node, filter).and_then(|dump| match first_entry {
        Some(first) => dump.log(first, print),
        None => dump.rows(print),
    });
    dumped?;
    printed
}
