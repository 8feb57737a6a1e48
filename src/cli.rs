//! Command line arguments, and the module that executes each command.

mod access;
mod address;
mod admin_key;
mod arguments;
mod backup;
mod bench;
mod build;
#[cfg(feature = "server")]
mod certs;
mod cluster;
mod completions;
mod contexts;
#[cfg(feature = "server")]
mod copies;
#[cfg(feature = "server")]
mod debug;
mod diff;
#[cfg(feature = "server")]
mod doctor;
mod download;
mod edit;
mod error;
mod export;
mod export_record;
mod file_name;
mod fingerprint;
mod help;
mod history;
mod import;
mod ineffective;
#[cfg(feature = "server")]
mod join;
mod jsonl;
mod key_file;
mod lifecycle;
mod listing;
mod local;
mod lock;
#[cfg(feature = "server")]
mod logging;
mod login;
mod mcp;
#[cfg(feature = "server")]
mod node;
mod operations;
mod options;
mod output;
mod parallel;
mod payload;
mod platform;
mod ranges;
mod recover;
mod restart;
#[cfg(feature = "server")]
mod router;
mod scroll;
mod search;
mod secrets;
mod server;
mod shutdown;
#[cfg(feature = "server")]
mod socket_passing;
mod status;
mod sync;
#[cfg(feature = "server")]
mod system_limits;
mod tenant;
mod text_folder;
mod time;
#[cfg(feature = "server")]
mod tls;
mod undo;
#[cfg(feature = "server")]
mod up;
#[cfg(feature = "server")]
mod upgrade;
mod usage;
mod verify_state;
mod watch;
mod whoami;
mod windows_paths;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
#[cfg(test)]
use ranch_http_client::test_server;
use ranch_http_client::{self as http, api};

use error::CliError;

/// A replicated store for the notes, files and memories of people and AI agents.
#[derive(Debug, Parser)]
#[command(name = "ranch", version = build::name())]
#[command(after_help = help::examples(), max_term_width = help::WIDTH)]
#[command(mut_subcommands = arguments::with_json)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

// `help::GROUPS` decides under which heading the help lists a command.
#[derive(Debug, Subcommand)]
enum Command {
    /// Start this machine's nodes and a router.
    #[cfg(feature = "server")]
    Up(up::UpArgs),
    /// Run one node, or manage the nodes of a running ranch.
    #[cfg(feature = "server")]
    Node(node::NodeArgs),
    /// Manage the nodes of a running ranch.
    #[cfg(not(feature = "server"))]
    #[command(subcommand)]
    Node(lifecycle::NodeAction),
    /// Commands for the machine of a node or router.
    #[cfg(not(feature = "server"))]
    #[command(name = "up", hide = true)]
    #[command(aliases = ["router", "upgrade", "certs", "doctor", "debug"])]
    ServerOnly {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
    /// Run a router: the HTTP server, without a node.
    #[cfg(feature = "server")]
    Router(router::RouterArgs),
    /// Upgrade all nodes to a new binary, one after the other.
    #[cfg(feature = "server")]
    Upgrade(upgrade::UpgradeArgs),
    /// Print the versions that this binary supports, for `ranch upgrade`.
    #[cfg(feature = "server")]
    #[command(hide = true)]
    Versions,
    /// Show nodes, shards and problems.
    Status(status::StatusArgs),
    /// Add shards, change the number of replicas, and show what would move.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create, renew, revoke and show the certificates of nodes and routers.
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Certs(certs::CertsCommand),
    /// Compare the replicas of every shard, row by row.
    VerifyState(verify_state::VerifyStateArgs),
    /// Check this machine: clock, disk, addresses and limits.
    #[cfg(feature = "server")]
    Doctor(doctor::DoctorArgs),
    /// Continue after the loss of a majority of nodes.
    Recover(recover::RecoverArgs),
    /// Print the log entries or rows of a stopped node as JSON.
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Manage tenants: keys, limits, state and data.
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// List, create and revoke admin keys.
    #[command(subcommand)]
    AdminKey(admin_key::AdminKeyCommand),
    /// Store the address of a ranch and your key, for all later commands.
    Login(login::LoginArgs),
    /// Show which ranch and which key the commands use here.
    Whoami(whoami::WhoamiArgs),
    /// Show the storage in use, and how far back the history is complete.
    Usage(usage::UsageArgs),
    /// List, switch and remove the contexts of `ranch login`.
    #[command(subcommand)]
    Context(contexts::command::ContextCommand),
    /// Print the scroll at a path.
    #[command(visible_alias = "cat")]
    Read(scroll::read::ReadArgs),
    /// Create or replace the scroll at a path.
    Write(scroll::WriteArgs),
    /// Change a scroll in your editor.
    Edit(edit::EditArgs),
    /// Append to a scroll.
    Append(scroll::AppendArgs),
    /// Set the time after which a scroll expires.
    Touch(scroll::TouchArgs),
    /// Run a command while holding a lock.
    Lock(lock::LockArgs),
    /// Delete a scroll or a folder.
    #[command(visible_alias = "rm")]
    Delete(scroll::DeleteArgs),
    /// Move or rename a scroll, a folder or a phext.
    #[command(visible_alias = "move")]
    Mv(ranges::MoveArgs),
    /// Copy a scroll, a folder or a phext.
    #[command(visible_alias = "copy", after_help = ranges::COPY_EXAMPLES)]
    Cp(ranges::TransferArgs),
    /// List the paths in a folder, or those that match a pattern.
    #[command(visible_alias = "ls")]
    List(scroll::ListArgs),
    /// List the phexts, which are the collections of scrolls.
    Phexts(listing::PhextsArgs),
    /// Serve the Model Context Protocol to an agent on standard input and output.
    Mcp(mcp::McpArgs),
    /// Find scrolls by their text.
    Search(search::SearchArgs),
    /// List or erase the versions of a scroll.
    History(history::HistoryArgs),
    /// Put a scroll, a folder or the whole tenant back as it was.
    Revert(history::RevertArgs),
    /// List, await or cancel large moves, copies, deletions and reverts.
    Operations(operations::OperationsArgs),
    /// Show what has changed since a revision or time.
    Diff(diff::DiffArgs),
    /// Print changes of scrolls as they happen.
    Watch(watch::WatchArgs),
    /// Keep a folder in step with a folder of scrolls, in both directions.
    Sync(sync::SyncArgs),
    /// Run the sync of a launchd agent or a scheduled task.
    #[command(name = sync::supervisor::COMMAND, hide = true)]
    SuperviseSync(sync::supervisor::SupervisorArgs),
    /// Upload a folder, a file, an archive or phext files.
    Import(import::ImportArgs),
    /// Download scrolls to a folder, a file or standard output.
    Export(export::ExportArgs),
    /// Back up all tenants to a directory or to S3, while the ranch serves.
    Backup(backup::BackupArgs),
    /// Check the integrity of backups.
    Verify(backup::VerifyArgs),
    /// Restore a backup into an empty ranch, or one tenant into any ranch.
    Restore(backup::RestoreArgs),
    /// Measure throughput and latency under load.
    Bench(bench::BenchArgs),
    /// Print a script that completes commands in a shell.
    #[command(alias = "completion")]
    Completions(completions::CompletionsArgs),
}

/// Parses the arguments, executes the command and reports an error. `commit` is the one that the
/// binary was built from.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    build::set_commit(commit);
    let parser = Cli::command();
    if !lock::is_guard() {
        ineffective::warn_of_variables(&parser);
    }
    let words: Vec<_> = std::env::args_os().collect();
    let arguments =
        arguments::parse(help::grouped(parser), &words).unwrap_or_else(|error| error.exit());
    output::set_json(arguments::asks_for_json(&arguments));
    let command = Cli::from_arg_matches(&arguments).unwrap_or_else(|error| error.exit()).command;
    let needs_output = command.needs_output();
    match command.run() {
        Ok(()) => ExitCode::SUCCESS,
        // The reader of the output, such as `head`, has closed it.
        Err(error) if error.is_broken_pipe() && !needs_output => ExitCode::SUCCESS,
        Err(error @ CliError::Reported { .. }) => error.exit_code(),
        Err(error) => {
            output::notice(&format!("ranch: {error}"));
            error.exit_code()
        }
    }
}

/// Maximum time for the databases of a node to close. Deleting large files takes long.
const CLOSE_LIMIT: std::time::Duration = std::time::Duration::from_secs(20);

impl Command {
    /// Whether the command prints before its work is done or its result is known, in which case a
    /// closed standard output must not count as success.
    fn needs_output(&self) -> bool {
        match self {
            #[cfg(feature = "server")]
            Self::Upgrade(_) | Self::Doctor(_) => true,
            Self::Node(node) => node.needs_output(),
            Self::Import(_)
            | Self::Backup(_)
            | Self::Verify(_)
            | Self::Restore(_)
            | Self::Recover(_)
            | Self::VerifyState(_) => true,
            _ => false,
        }
    }

    fn run(self) -> Result<(), CliError> {
        // A node and a router use every core, also within `ranch up --nodes 1`. Most clients do
        // one thing at a time.
        #[cfg(feature = "server")]
        let (opens_databases, is_router) = (
            matches!(&self, Self::Node(args) if args.runs_node()) || matches!(self, Self::Up(_)),
            matches!(self, Self::Router(_)),
        );
        #[cfg(not(feature = "server"))]
        let (opens_databases, is_router) = (false, false);
        let blocks_on_files = matches!(self, Self::Import(_) | Self::Export(_));
        let mut builder = if opens_databases || is_router || blocks_on_files {
            tokio::runtime::Builder::new_multi_thread()
        } else {
            tokio::runtime::Builder::new_current_thread()
        };
        #[cfg(feature = "server")]
        if opens_databases || is_router {
            system_limits::prepare(&mut builder);
        }
        if blocks_on_files {
            // This thread serves the connections meanwhile.
            builder.worker_threads(1);
        }
        let runtime =
            builder.enable_all().build().map_err(|source| CliError::Runtime { source })?;
        let result = runtime.block_on(self.execute());
        if opens_databases {
            // The databases must be closed before the process exits, or their threads abort it.
            runtime.shutdown_timeout(CLOSE_LIMIT);
        } else {
            // Does not wait for a blocked read of standard input.
            runtime.shutdown_background();
        }
        // A thread that takes longer is waiting for something, and must not delay a restart.
        #[cfg(feature = "server")]
        ranch_node::wait_for_threads(std::time::Duration::from_secs(2));
        result
    }

    async fn execute(self) -> Result<(), CliError> {
        match self {
            #[cfg(feature = "server")]
            Self::Up(args) => up::run(args).await,
            #[cfg(feature = "server")]
            Self::Node(args) => node::run(args).await,
            #[cfg(not(feature = "server"))]
            Self::Node(action) => lifecycle::run(action).await,
            #[cfg(not(feature = "server"))]
            Self::ServerOnly { .. } => Err(CliError::ServerOnly),
            #[cfg(feature = "server")]
            Self::Router(args) => router::run(args).await,
            #[cfg(feature = "server")]
            Self::Upgrade(args) => upgrade::run(args).await,
            #[cfg(feature = "server")]
            Self::Versions => upgrade::print_versions(),
            Self::Status(args) => status::run(args).await,
            Self::Cluster(command) => cluster::run(command).await,
            #[cfg(feature = "server")]
            Self::Certs(command) => certs::run(&command).await,
            Self::VerifyState(args) => verify_state::run(args).await,
            #[cfg(feature = "server")]
            Self::Doctor(args) => doctor::run(args).await,
            Self::Recover(args) => recover::run(args).await,
            #[cfg(feature = "server")]
            Self::Debug(command) => debug::run(command).await,
            Self::Tenant(command) => tenant::run(command).await,
            Self::AdminKey(command) => admin_key::run(command).await,
            Self::Login(args) => login::run(args).await,
            Self::Whoami(args) => whoami::run(args).await,
            Self::Usage(args) => usage::run(args).await,
            Self::Context(command) => contexts::command::run(command).await,
            Self::Read(args) => scroll::read::run(args).await,
            Self::Write(args) => scroll::write(args).await,
            Self::Edit(args) => edit::run(args).await,
            Self::Append(args) => scroll::append(args).await,
            Self::Touch(args) => scroll::touch(args).await,
            Self::Lock(args) => lock::run(args).await,
            Self::Delete(args) => scroll::delete(args).await,
            Self::Mv(args) => ranges::move_scrolls(args).await,
            Self::Cp(args) => ranges::copy(args).await,
            Self::List(args) => scroll::list(args).await,
            Self::Phexts(args) => listing::phexts(args).await,
            Self::Mcp(args) => mcp::run(args).await,
            Self::Search(args) => search::run(args).await,
            Self::History(args) => history::history(args).await,
            Self::Revert(args) => history::revert(args).await,
            Self::Operations(args) => operations::run(args).await,
            Self::Diff(args) => diff::run(args).await,
            Self::Watch(args) => watch::run(args).await,
            Self::Sync(args) => Box::pin(sync::run(args)).await,
            Self::SuperviseSync(args) => sync::supervisor::run(args).await,
            Self::Import(args) => import::run(args).await,
            Self::Export(args) => export::run(args).await,
            Self::Backup(args) => backup::backup(args).await,
            Self::Verify(args) => backup::verify(args).await,
            Self::Restore(args) => backup::restore(args).await,
            Self::Bench(args) => bench::run(args).await,
            Self::Completions(args) => completions::run(&args, Cli::command()),
        }
    }
}

#[cfg(test)]
mod tests;
