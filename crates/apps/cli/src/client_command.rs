//! The commands that are the same in every build, and the function that executes each.

use std::time::Duration;

use clap::Subcommand;
use tokio::runtime::Builder;

use crate::account::{child_keys, context, login, whoami};
use crate::admin::{admin_key, backup, tenant};
use crate::bench;
use crate::error::CliError;
use crate::process::runtime::{self, CommandFuture};
use crate::scrolls::{
    diff, edit, history, listing, lock, mcp, operations, ranges, scroll, search, usage, watch,
};
use crate::transfer::{export, import, sync};

// `GROUPS` in `src/cli/help.rs` decides under which heading the help lists a command.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Manage tenants: keys, limits, state and data.
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// List, create and revoke admin keys.
    #[command(subcommand)]
    AdminKey(admin_key::AdminKeyCommand),
    /// Save a ranch's address and your key for later commands.
    Login(login::LoginArgs),
    /// Remove the saved key from this machine, and stop its syncs; the key stays valid.
    Logout(context::LogoutArgs),
    /// Show which ranch and which key the commands use here.
    Whoami(whoami::WhoamiArgs),
    /// Create, list and revoke keys for your agents and devices.
    #[command(subcommand)]
    Key(child_keys::ChildKeyCommand),
    /// Show storage usage, and how far back the history is complete.
    Usage(usage::UsageArgs),
    /// List, switch and remove login contexts.
    #[command(subcommand)]
    Context(context::ContextCommand),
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
    /// Search the content of scrolls.
    Search(search::SearchArgs),
    /// List or erase a scroll's versions.
    History(history::HistoryArgs),
    /// Revert a scroll, a folder or the whole tenant to an earlier state.
    Revert(history::RevertArgs),
    /// List, await or cancel large moves, copies, deletions and reverts.
    Operations(operations::OperationsArgs),
    /// Show what has changed since a revision or time.
    Diff(diff::DiffArgs),
    /// Print changes to scrolls as they happen.
    Watch(watch::WatchArgs),
    /// Sync a local folder with a folder of scrolls, in both directions.
    Sync(sync::SyncArgs),
    /// Run the sync of a launchd agent or a scheduled task.
    #[command(name = sync::supervisor::COMMAND, hide = true)]
    SuperviseSync(sync::supervisor::SupervisorArgs),
    /// Upload a folder, a file, an archive or phext files.
    Import(import::ImportArgs),
    /// Download scrolls to a folder, a file or standard output.
    Export(export::ExportArgs),
    /// Back up all tenants to a directory or to S3 while the ranch stays online.
    Backup(backup::BackupArgs),
    /// Check the integrity of backups.
    Verify(backup::VerifyArgs),
    /// Restore a backup into an empty ranch, or one tenant into any ranch.
    Restore(backup::RestoreArgs),
    /// Measure throughput and latency under load.
    Bench(bench::BenchArgs),
}

impl ClientCommand {
    /// Whether the command prints before its work is done or its result is known.
    pub fn needs_output(&self) -> bool {
        matches!(self, Self::Import(_) | Self::Backup(_) | Self::Verify(_) | Self::Restore(_))
    }

    pub fn run(self) -> Result<(), CliError> {
        #[cfg(unix)]
        if matches!(self, Self::Write(_) | Self::Append(_) | Self::Touch(_) | Self::Delete(_))
            || matches!(self, Self::Revert(_) | Self::Key(_) | Self::Tenant(_) | Self::AdminKey(_))
        {
            let listening = crate::process::interrupt::report_outcome();
            listening.map_err(|source| CliError::Signals { source })?;
        }
        if matches!(self, Self::Import(_) | Self::Export(_)) {
            // These commands block on files, so another thread serves their connections.
            let mut builder = Builder::new_multi_thread();
            return runtime::run_on(builder.worker_threads(1), self.start(), Duration::ZERO);
        }
        runtime::run(self.start())
    }

    #[inline(never)]
    fn start(self) -> CommandFuture {
        match self {
            Self::Tenant(command) => Box::pin(tenant::run(command)),
            Self::AdminKey(command) => Box::pin(admin_key::run(command)),
            Self::Login(args) => Box::pin(login::run(args)),
            Self::Logout(args) => Box::pin(context::logout(args)),
            Self::Whoami(args) => Box::pin(whoami::run(args)),
            Self::Key(command) => Box::pin(child_keys::run(command)),
            Self::Usage(args) => Box::pin(usage::run(args)),
            Self::Context(command) => Box::pin(context::run(command)),
            Self::Read(args) => Box::pin(scroll::read::run(args)),
            Self::Write(args) => Box::pin(scroll::write(args)),
            Self::Edit(args) => Box::pin(edit::run(args)),
            Self::Append(args) => Box::pin(scroll::append(args)),
            Self::Touch(args) => Box::pin(scroll::touch(args)),
            Self::Lock(args) => Box::pin(lock::run(args)),
            Self::Delete(args) => Box::pin(scroll::delete(args)),
            Self::Mv(args) => Box::pin(ranges::move_scrolls(args)),
            Self::Cp(args) => Box::pin(ranges::copy(args)),
            Self::List(args) => Box::pin(scroll::list(args)),
            Self::Phexts(args) => Box::pin(listing::phexts(args)),
            Self::Mcp(args) => Box::pin(mcp::run(args)),
            Self::Search(args) => Box::pin(search::run(args)),
            Self::History(args) => Box::pin(history::history(args)),
            Self::Revert(args) => Box::pin(history::revert(args)),
            Self::Operations(args) => Box::pin(operations::run(args)),
            Self::Diff(args) => Box::pin(diff::run(args)),
            Self::Watch(args) => Box::pin(watch::run(args)),
            Self::Sync(args) => Box::pin(sync::run(args)),
            Self::SuperviseSync(args) => Box::pin(sync::supervisor::run(args)),
            Self::Import(args) => Box::pin(import::run(args)),
            Self::Export(args) => Box::pin(export::run(args)),
            Self::Backup(args) => Box::pin(backup::backup(args)),
            Self::Verify(args) => Box::pin(backup::verify(args)),
            Self::Restore(args) => Box::pin(backup::restore(args)),
            Self::Bench(args) => Box::pin(bench::run(args)),
        }
    }
}
