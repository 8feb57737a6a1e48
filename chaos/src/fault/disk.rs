//! Disk faults of a running node: full, stalled, slow, failing calls, or a power cut.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use fastrand::Rng;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tokio::task::JoinHandle;

use super::{FaultKind, Injection};
use crate::error::HarnessError;
use crate::ranch::Ranch;
use crate::tool;

/// Name of the file that fills a disk.
const FILLER: &str = "filler";
/// Name of a file that is written but not synced just before a power cut. Its loss shows that
/// unsynced data is lost.
const UNSYNCED: &str = "unsynced";
/// Minimum and maximum time for which a slow disk stalls, in milliseconds.
const STALL_MS: [u64; 2] = [40, 200];
/// Time for which a slow disk works between two stalls.
const STALL_PAUSE: Duration = Duration::from_millis(25);
/// Maximum number of calls until the first one fails.
const CALLS_MAX: u32 = 60;

/// A fault of one or more disks.
#[derive(Debug)]
pub enum DiskFault {
    Full(Vec<PathBuf>),
    /// Stalled disks, on which writes wait.
    Stalled(Vec<FrozenMount>),
    /// Disks that stall repeatedly.
    Slow(Vec<IntermittentStall>),
    /// Processes whose disk calls fail.
    Failing(Vec<FailingCalls>),
    /// Nodes without power, and how many of them lost unsynced data.
    Off(Vec<u32>, u64),
}

impl DiskFault {
    /// Injects a fault into the disks of the nodes.
    pub fn begin(
        injection: Injection<'_>,
        ranch: &mut Ranch,
        rng: &mut Rng,
    ) -> Result<Self, HarnessError> {
        let Injection { spec, nodes, .. } = injection;
        let mounts = nodes.iter().map(|node| mount_of(ranch, *node)).collect::<Result<Vec<_>, _>>();
        let mounts = mounts?;
        match spec.kind {
            FaultKind::DiskFull => {
                mounts.iter().try_for_each(|mount| fill(mount))?;
                Ok(Self::Full(mounts))
            }
            FaultKind::DiskStall => {
                let frozen = mounts.into_iter().map(FrozenMount::begin);
                frozen.collect::<Result<_, _>>().map(Self::Stalled)
            }
            FaultKind::DiskSlow => Ok(Self::Slow(
                mounts.into_iter().map(|m| IntermittentStall::begin(m, rng)).collect(),
            )),
            FaultKind::PowerCut => cut_power(nodes, &mounts, ranch),
            _ => {
                let failing = nodes.iter().map(|node| FailingCalls::begin(*node, ranch, rng));
                failing.collect::<Result<_, _>>().map(Self::Failing)
            }
        }
    }

    /// Heals the disks. Returns the number of effects.
    pub fn heal(self, ranch: &mut Ranch) -> Result<u64, HarnessError> {
        match self {
            Self::Full(mounts) => {
                let full = mounts.iter().filter(|mount| is_nearly_full(mount)).count();
                for mount in mounts {
                    // Without the sync, a power cut right afterwards would bring the file back.
                    let emptied = std::fs::remove_file(mount.join(FILLER))
                        .and_then(|()| std::fs::File::open(&mount)?.sync_all());
                    emptied.map_err(HarnessError::io("emptying a full disk"))?;
                }
                Ok(full as u64)
            }
            Self::Stalled(frozen) => {
                let count = frozen.len() as u64;
                frozen.into_iter().try_for_each(FrozenMount::end).map(|()| count)
            }
            Self::Slow(slow) => Ok(slow.iter().map(IntermittentStall::times).sum()),
            Self::Failing(failing) => {
                let failed = failing.into_iter().map(|one| one.end(ranch));
                failed.sum::<Result<u64, _>>()
            }
            Self::Off(nodes, lost) => {
                for node in nodes {
                    if let Some(disk) = ranch.disk(node) {
                        disk.mount()?;
                    }
                    ranch.node(node)?.start()?;
                }
                Ok(lost)
            }
        }
    }
}

fn mount_of(ranch: &Ranch, node: u32) -> Result<PathBuf, HarnessError> {
    let reason = || format!("node {node} has no disk of its own; set disk_mib in [ranch]");
    let disk = ranch.disk(node).ok_or_else(|| HarnessError::NoWorld { reason: reason() })?;
    Ok(disk.mount.clone())
}

/// Fills a disk until only a few blocks are free.
fn fill(mount: &Path) -> Result<(), HarnessError> {
    let filling = "filling a disk";
    let stat = statvfs(mount).map_err(|error| HarnessError::io(filling)(error.into()))?;
    let filler = std::fs::File::create(mount.join(FILLER)).map_err(HarnessError::io(filling))?;
    let free_bytes = stat.f_bavail * stat.f_frsize;
    // The metadata of the file and concurrent writes take some of the space.
    let mut less = (0..400).map(|steps| free_bytes.saturating_sub(steps << 16));
    let flags = FallocateFlags::empty();
    if less.any(|bytes| bytes > 0 && fallocate(&filler, flags, 0, bytes).is_ok()) {
        return Ok(());
    }
    Err(HarnessError::NoWorld { reason: "a disk could not be filled".to_owned() })
}

/// Whether less than a tenth is free. The node must have noticed by then, because it has released
/// its own reserve.
fn is_nearly_full(mount: &Path) -> bool {
    statvfs(mount).is_ok_and(|stat| stat.f_bavail < stat.f_blocks / 10)
}

/// A file system that stays frozen until this value is dropped.
#[derive(Debug)]
pub struct FrozenMount {
    mount: Option<PathBuf>,
}

impl FrozenMount {
    fn begin(mount: PathBuf) -> Result<Self, HarnessError> {
        tool::run("fsfreeze", &["--freeze", &mount.to_string_lossy()])?;
        Ok(Self { mount: Some(mount) })
    }

    fn end(mut self) -> Result<(), HarnessError> {
        self.mount.take().map_or(Ok(()), |mount| thaw(&mount))
    }
}

impl Drop for FrozenMount {
    fn drop(&mut self) {
        if let Some(mount) = self.mount.take() {
            // A file system that cannot be thawed cannot be unmounted either, and that is reported.
            let _ = thaw(&mount);
        }
    }
}

fn thaw(mount: &Path) -> Result<(), HarnessError> {
    tool::run("fsfreeze", &["--unfreeze", &mount.to_string_lossy()]).map(drop)
}

/// A disk that stalls repeatedly until this value is dropped, so that every `fsync` is slow.
#[derive(Debug)]
pub struct IntermittentStall {
    times: Arc<AtomicU64>,
    ended: Arc<AtomicBool>,
    task: Option<JoinHandle<()>>,
}

impl IntermittentStall {
    fn begin(mount: PathBuf, rng: &mut Rng) -> Self {
        let (times, ended) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (counter, stop, mut rng) = (Arc::clone(&times), Arc::clone(&ended), rng.fork());
        let task = tokio::task::spawn_blocking(move || {
            while !stop.load(Relaxed) {
                let stall = Duration::from_millis(rng.u64(STALL_MS[0]..=STALL_MS[1]));
                let Ok(frozen) = FrozenMount::begin(mount.clone()) else { return };
                std::thread::park_timeout(stall);
                drop(frozen);
                counter.fetch_add(1, Relaxed);
                std::thread::park_timeout(STALL_PAUSE);
            }
        });
        Self { times, ended, task: Some(task) }
    }

    fn times(&self) -> u64 {
        self.times.load(Relaxed)
    }
}

impl Drop for IntermittentStall {
    fn drop(&mut self) {
        self.ended.store(true, Relaxed);
        // The task thaws the disk soon, and the runtime waits for the task when it shuts down.
        drop(self.task.take());
    }
}

/// A process in which one of the next disk calls fails, and all later ones.
#[derive(Debug)]
pub struct FailingCalls {
    node: u32,
    starts: u64,
    tracer: Child,
}

impl FailingCalls {
    fn begin(node: u32, ranch: &mut Ranch, rng: &mut Rng) -> Result<Self, HarnessError> {
        let process = ranch.node(node)?;
        let starts = process.starts();
        let not_running = || HarnessError::NotRunning { name: format!("node {node}") };
        let pid = process.pid().ok_or_else(not_running)?.to_string();
        let (calls, error) = *rng
            .choice(&[
                ("fsync,fdatasync,sync_file_range", "EIO"),
                ("fdatasync", "EIO"),
                ("write,pwrite64", "ENOSPC"),
                ("write,pwrite64", "EIO"),
            ])
            .unwrap_or(&("fdatasync", "EIO"));
        let when = rng.u32(1..=CALLS_MAX);
        // Writes to sockets use other system calls, so they still succeed. Writes to the process's
        // log may fail.
        let inject = format!("inject={calls}:error={error}:when={when}+");
        let tracer = Command::new("strace")
            .args(["-f", "-qq", "-o", "/dev/null", "-p", &pid, "-e"])
            .arg(format!("trace={calls}"))
            .args(["-e", &inject])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(HarnessError::io("starting strace; `scripts/deps chaos` installs it"))?;
        Ok(Self { node, starts, tracer })
    }

    /// Ends the fault. Returns how often the process ended because of it.
    fn end(mut self, ranch: &mut Ranch) -> Result<u64, HarnessError> {
        let _ = self.tracer.kill();
        let _ = self.tracer.wait();
        ranch.revive()?;
        Ok(ranch.node(self.node)?.starts() - self.starts)
    }
}

/// Cuts the power of nodes at one instant, so that unsynced data is lost.
fn cut_power(
    nodes: &[u32],
    mounts: &[PathBuf],
    ranch: &mut Ranch,
) -> Result<DiskFault, HarnessError> {
    // A node that is still recovering from another fault would have nothing to lose.
    ranch.revive()?;
    ranch.pause_nodes(nodes)?;
    for mount in mounts {
        // One process writes the file and cuts the power, because the kernel may flush unsynced
        // data at any moment.
        let (write, file) = ("pwrite -q -S 7 0 4096", mount.join(UNSYNCED));
        let file = file.to_string_lossy();
        tool::run("xfs_io", &["-x", "-f", "-c", write, "-c", "shutdown", &file])?;
    }
    for node in nodes {
        ranch.node(*node)?.kill()?;
    }
    let mut lost = 0;
    for (node, mount) in nodes.iter().zip(mounts) {
        let Some(disk) = ranch.disk(*node) else { continue };
        disk.unmount()?;
        disk.mount()?;
        let kept = std::fs::read(mount.join(UNSYNCED)).unwrap_or_default();
        lost += u64::from(kept != [7; 4096]);
        if !kept.is_empty() {
            // If the file reached the disk after all, it must not be mistaken for the file of the
            // next power cut.
            let removed = std::fs::remove_file(mount.join(UNSYNCED));
            removed.map_err(HarnessError::io("removing a file that was not lost"))?;
        }
        disk.unmount()?;
    }
    Ok(DiskFault::Off(nodes.to_vec(), lost))
}
