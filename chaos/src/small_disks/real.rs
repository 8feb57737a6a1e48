//! Real processes, each with a small file system on a loop device. Only root can mount these.

use std::cell::RefCell;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Instant;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tempfile::TempDir;

use super::{DISK_MIB, FLUSH_INTERVAL_MS, MIB, Machines, Plan, REPLACE_DEAD_AFTER_S, RESERVE_MIB};
use crate::error::HarnessError;
use crate::layout::{Layout, scratch_dir};
use crate::process::Process;
use crate::ranch::{ADMIN_KEY, Ranch};
use crate::tool;
use crate::world::disk::Disk;

/// Bytes that a file system allocates at least.
const BLOCK_BYTES: u64 = 4 << 10;

/// A running ranch and its disks.
#[derive(Debug)]
pub struct RealMachines {
    // In this order, the processes end before their disks are unmounted and removed.
    ranch: RefCell<Ranch>,
    /// Each disk with the other program's file.
    disks: Vec<(File, Disk)>,
    _images: TempDir,
    may_be_old: bool,
    began: Instant,
    notes: RefCell<Vec<String>>,
}

impl RealMachines {
    /// Starts the cluster of a plan. `file_system` is `ext4` or `xfs`.
    pub fn launch(
        plan: &Plan,
        binary: &Path,
        may_be_old: bool,
        file_system: &str,
    ) -> Result<Self, HarnessError> {
        let layout = Layout {
            nodes: plan.nodes,
            shards: plan.shards,
            replicas: plan.replicas(),
            flush_interval_ms: FLUSH_INTERVAL_MS,
            replace_dead_after_s: REPLACE_DEAD_AFTER_S,
            ..Layout::default()
        };
        let (images, mut disks) = (scratch_dir()?, Vec::new());
        let mut ranch = Ranch::prepare(binary, &layout)?;
        for node in ranch.node_ids() {
            let (foreign, disk) = make_disk(images.path(), node, file_system)?;
            let linked = symlink(disk.data_dir(), &ranch.node_config(node)?.data_dir);
            linked.map_err(HarnessError::io("linking a data directory"))?;
            disks.push((foreign, disk));
        }
        // A fixed number of log entries could outgrow the disks.
        let fixed_log = format!("log_keep_entries = {}", layout.log_keep_entries);
        let reserve = format!("disk_reserve_mb = {RESERVE_MIB}");
        fs::read_to_string(ranch.config())
            .and_then(|text| fs::write(ranch.config(), text.replace(&fixed_log, &reserve)))
            .map_err(HarnessError::io("changing ranch.toml"))?;
        ranch.router().set_env("RANCH_ROUTER_LOG_REQUESTS", Some("false"));
        ranch.start_all()?;
        let (ranch, began, notes) = (RefCell::new(ranch), Instant::now(), RefCell::default());
        Ok(Self { ranch, disks, _images: images, may_be_old, began, notes })
    }

    /// The history so far, and the last `lines` of each process's log.
    pub fn describe(&self, lines: usize) -> String {
        let mut parts = self.notes.borrow().clone();
        for (name, log) in self.ranch.borrow().logs() {
            let skipped = log.lines().count().saturating_sub(lines);
            parts.push(format!("--- end of {name}.log ---"));
            parts.extend(log.lines().skip(skipped).map(str::to_owned));
        }
        parts.join("\n")
    }

    fn disk(&self, node: u32) -> &(File, Disk) {
        &self.disks[node as usize - 1]
    }
}

/// Mounts a new file system, and creates the data directory and the other program's file.
fn make_disk(dir: &Path, node: u32, file_system: &str) -> Result<(File, Disk), HarnessError> {
    let failed = || HarnessError::io(format!("making the disk of node {node}"));
    let (image, mount) = (dir.join(format!("disk{node}.img")), dir.join(format!("disk{node}")));
    fs::create_dir(&mount).map_err(failed())?;
    File::create_new(&image).and_then(|file| file.set_len(DISK_MIB * MIB)).map_err(failed())?;
    let disk = Disk { node, image, mount };
    let image = disk.image.to_string_lossy().into_owned();
    // On such a small disk, ext4 would otherwise choose smaller blocks than on a real one.
    let options: &[&str] = if file_system == "ext4" { &["-m", "0", "-b", "4096"] } else { &[] };
    tool::run(&format!("mkfs.{file_system}"), &[options, &["-q", image.as_str()]].concat())?;
    disk.mount()?;
    fs::create_dir(disk.data_dir()).map_err(failed())?;
    Ok((File::create_new(disk.mount.join("foreign")).map_err(failed())?, disk))
}

impl Machines for RealMachines {
    fn router(&self) -> SocketAddr {
        self.ranch.borrow().addr()
    }

    fn admin_key(&self) -> &str {
        ADMIN_KEY
    }

    /// For test builds on a busy machine.
    fn slack(&self) -> u32 {
        2
    }

    fn may_be_old(&self) -> bool {
        self.may_be_old
    }

    fn start(&self, node: u32) -> Result<(), HarnessError> {
        self.ranch.borrow_mut().start_nodes(&[node])
    }

    fn kill(&self, node: u32) -> Result<(), HarnessError> {
        self.ranch.borrow_mut().kill_nodes(&[node])
    }

    fn is_running(&self, node: u32) -> bool {
        self.ranch.borrow_mut().node(node).is_ok_and(Process::is_running)
    }

    fn wipe(&self, node: u32) -> Result<(), HarnessError> {
        let dir = self.data_dir(node);
        let emptied = fs::read_dir(&dir).and_then(|entries| {
            entries.flatten().map(|entry| entry.path()).try_for_each(|path| {
                if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
            })
        });
        emptied.map_err(HarnessError::io(format!("emptying {}", dir.display())))
    }

    fn data_dir(&self, node: u32) -> PathBuf {
        self.disk(node).1.data_dir()
    }

    fn free_bytes(&self, node: u32) -> u64 {
        statvfs(&self.disk(node).1.mount).map_or(0, |disk| disk.f_bavail * disk.f_frsize)
    }

    fn foreign_bytes(&self, node: u32) -> u64 {
        self.disk(node).0.metadata().map_or(0, |file| file.len())
    }

    fn set_foreign_bytes(&self, node: u32, bytes: u64) -> Result<(), HarnessError> {
        let (file, mut size) = (&self.disk(node).0, self.foreign_bytes(node));
        if bytes < size {
            return file.set_len(bytes).map_err(HarnessError::io("freeing disk space"));
        }
        for step in [MIB, BLOCK_BYTES] {
            while size + step <= bytes
                && fallocate(file, FallocateFlags::empty(), size, step).is_ok()
            {
                size += step;
            }
        }
        Ok(())
    }

    fn note(&self, line: &str) {
        self.notes
            .borrow_mut()
            .push(format!("{:6.1} s  {line}", self.began.elapsed().as_secs_f64()));
    }
}
