//! A world: namespaces for network, mounts, processes and shared memory, in which the harness runs
//! itself again.
//!
//! Everything that a run creates in them (bridges, cables, mounts, loop devices, processes) belongs
//! to these namespaces. The kernel removes all of it when their first process ends, so nothing is
//! left behind, however the harness ends. One directory remains outside. The shell of
//! [`crate::reaper`] removes it, and thaws a disk that was stalled when the harness was killed,
//! because until then the kernel cannot end the processes that write to it.

pub mod disk;
pub mod network;
pub mod relay;

use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::process::{ExitCode, ExitStatus};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use tokio::process::{Child, Command};
use tokio::signal::ctrl_c;

use crate::error::HarnessError;
use crate::layout::scratch_dir;
use crate::reaper::Reaper;
use crate::tool;

/// What the namespaces permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum World {
    /// Created by root: file systems can be mounted.
    Root,
    /// Created by another user, who is root only inside: no file system can be mounted from an
    /// image.
    User,
}

/// The namespaces of a world. Its first process is killed when `unshare` ends.
const NAMESPACES: [&str; 7] =
    ["--net", "--mount", "--pid", "--ipc", "--fork", "--kill-child", "--mount-proc"];
/// Name of a FIFO in the directory outside, which the harness inside holds open.
const ALIVE: &str = "alive";
/// Additional options if the caller is not root.
const AS_ROOT_INSIDE: [&str; 2] = ["--user", "--map-root-user"];

impl World {
    /// The most capable world that this machine permits.
    ///
    /// # Errors
    /// When it permits none.
    pub fn granted() -> Result<Self, HarnessError> {
        let try_one = |world: Self| {
            tool::run("unshare", &[&world.flags()[..], &["true"]].concat()).map(|_| world)
        };
        let loops = Path::new("/dev/loop-control").exists();
        let rooted = if loops { try_one(Self::Root).ok() } else { None };
        rooted
            .map_or_else(|| try_one(Self::User), Ok)
            .map_err(|error| HarnessError::NoWorld { reason: error.to_string() })
    }

    fn flags(self) -> Vec<&'static str> {
        match self {
            Self::Root => NAMESPACES.to_vec(),
            Self::User => [&AS_ROOT_INSIDE[..], &NAMESPACES].concat(),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::User => "user",
        }
    }

    /// A command that runs `program` as the first process of a new world. The world ends with the
    /// thread that starts it.
    pub fn command(self, program: &Path) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare"]).args(self.flags()).arg(program);
        command
    }

    /// Runs this program again in a new world, with the same arguments and `--world`, and waits for
    /// its exit. The new process handles Ctrl-C. If this process is killed, the new one and its
    /// world end, too.
    pub fn enter() -> Result<ExitCode, HarnessError> {
        let world = Self::granted()?;
        let scratch = scratch_dir()?;
        let reaper = Reaper::start()?;
        reaper.removes(scratch.path());
        let starting = "starting in a world of its own";
        let fifo = scratch.path().join(ALIVE);
        mknodat(CWD, &fifo, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)
            .map_err(|error| HarnessError::io(starting)(error.into()))?;
        reaper.watches(&fifo);
        let this = std::env::current_exe().map_err(HarnessError::io(starting))?;
        // Start the child on this thread, because the parent-death signal fires when the starting
        // thread ends.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let status = runtime.map_err(HarnessError::io(starting))?.block_on(async {
            let child = world
                .command(&this)
                .args(std::env::args_os().skip(1))
                .args([OsString::from("--world"), world.name().into()])
                .env("TMPDIR", scratch.path())
                .spawn();
            ended(child.map_err(HarnessError::io(starting))?).await
        })?;
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        Ok(ExitCode::from(code.unwrap_or(2)))
    }
}

/// Opens the FIFO that the harness in a world must hold as long as it lives, so that its end is
/// noticed outside.
///
/// # Errors
/// When this process was not started by [`World::enter`].
pub fn hold_alive_fifo() -> Result<File, HarnessError> {
    let fifo = std::env::temp_dir().join(ALIVE);
    // Opened for reading and writing, so that it does not wait for a reader.
    let opened = File::options().read(true).write(true).open(fifo);
    opened.map_err(HarnessError::io("finding the way into this world"))
}

/// Waits for a process that handles Ctrl-C itself.
async fn ended(mut child: Child) -> Result<ExitStatus, HarnessError> {
    loop {
        tokio::select! {
            status = child.wait() => {
                return status.map_err(HarnessError::io("waiting for the world to end"));
            }
            _ = ctrl_c() => {}
        }
    }
}
