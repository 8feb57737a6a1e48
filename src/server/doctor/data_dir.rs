//! Checks the data directory: existence, owner, permissions, file system and free space.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ranch_cli::output::human_bytes;
use rustix::fs::{Access, access, statfs, statvfs};

use super::finding::Finding;

// `f_type` of file systems, from `linux/magic.h`.
const TMPFS: i64 = 0x0102_1994;
const RAMFS: i64 = 0x8584_58f6;
const OVERLAY: i64 = 0x794c_7630;
const NFS: i64 = 0x6969;
const SMB2: i64 = 0xfe53_4d42;
const CIFS: i64 = 0xff53_4d42;
const FUSE: i64 = 0x6573_5546;

/// Permission bits of other users.
const OTHERS: u32 = 0o007;
/// Maximum read-ahead in bytes. While a disk reads that much for a compaction or a snapshot, writes
/// of the log wait: 1 MiB takes a slow SSD 2 ms. The default of Linux is 128 KiB.
const READ_AHEAD_MAX: u64 = 1 << 20;
/// Block devices by number, see sysfs(5).
const DEVICES: &str = "/sys/dev/block";
/// File in a node's directory that occupies a part of its disk reserve.
const RESERVE_FILE: &str = "reserve";

/// Properties of a data directory and its disk.
#[derive(Debug)]
pub struct DirState {
    /// The configured directory.
    pub dir: PathBuf,
    /// The directory, or its nearest existing ancestor.
    pub existing: PathBuf,
    /// Mode and owner of the directory, or why they cannot be read.
    pub permissions: Result<(u32, u32), ErrorKind>,
    /// A file in the directory that belongs to another user, and that user.
    pub foreign_file: Option<(PathBuf, u32)>,
    /// Whether this user may write to `existing`.
    pub writable: bool,
    /// The user that runs this command.
    pub user: u32,
    /// `f_type` of its file system.
    pub file_system: i64,
    /// Whether its file system is in memory, as far as that can be determined.
    pub in_memory: bool,
    /// Whether its file system discards freed blocks immediately (`discard`).
    pub has_discard: bool,
    /// Read-ahead of its disk in bytes; `None` if unknown.
    pub read_ahead: Option<u64>,
    /// Free and total bytes; both 0 if unknown.
    pub space: (u64, u64),
}

impl DirState {
    /// A directory in which a file can be created, if there is one.
    pub fn writable_dir(&self) -> Option<&Path> {
        (self.writable && self.existing.is_dir()).then_some(&*self.existing)
    }
}

/// Judges a directory. `reserve_mb` is the configured disk reserve.
pub fn judge(state: &DirState, reserve_mb: u64) -> Vec<Finding> {
    let mut findings = vec![permissions(state), disk(state), space(state, reserve_mb << 20)];
    findings.extend(read_ahead(state));
    findings
}

fn permissions(state: &DirState) -> Finding {
    const CHECK: &str = "data";
    let dir = state.dir.display();
    match &state.permissions {
        Err(ErrorKind::NotFound) if state.writable => {
            Finding::ok(CHECK, format!("{dir} will be created at the first start"))
        }
        Err(ErrorKind::NotFound) => {
            let says = format!("{dir} does not exist, and user {} cannot create it", state.user);
            let remedy = format!(
                "create it: `install -d -m 700 -o USER {dir}`, where USER is the user of the node"
            );
            Finding::problem(CHECK, says, remedy)
        }
        Err(kind) => {
            let says = format!("cannot read {dir}: {}", io::Error::from(*kind));
            Finding::problem(CHECK, says, "run `ranch doctor` as root or as the user of the node")
        }
        Ok((_, owner)) if !state.writable => {
            let says =
                format!("{dir} belongs to user {owner}; user {} cannot write to it", state.user);
            let remedy = "run `ranch doctor` as root or as the user of the node; if this is that \
                          user, give it the directory with `chown -R`";
            Finding::problem(CHECK, says, remedy)
        }
        Ok((mode, owner)) => {
            if let Some((path, other)) = &state.foreign_file {
                let says = format!(
                    "{dir} belongs to user {owner}, but {} belongs to user {other}",
                    path.display()
                );
                let remedy = format!("`chown -R {owner} {dir}`, or the node cannot open its data");
                return Finding::problem(CHECK, says, remedy);
            }
            if mode & OTHERS != 0 {
                let says = format!("{dir} has mode {:03o}: all users can read it", mode & 0o777);
                return Finding::warning(CHECK, says, format!("`chmod 700 {dir}`"));
            }
            Finding::ok(CHECK, format!("{dir}, mode {:03o}, owned by user {owner}", mode & 0o777))
        }
    }
}

fn disk(state: &DirState) -> Finding {
    const CHECK: &str = "disk";
    let existing = state.existing.display();
    let memory = state.in_memory || matches!(state.file_system, TMPFS | RAMFS);
    match state.file_system {
        _ if memory => {
            let says = format!("{existing} is in memory: a restart of the machine deletes it");
            Finding::problem(CHECK, says, "put data_dir on a disk")
        }
        OVERLAY => {
            let says = format!(
                "{existing} is in a container's writable layer, which is deleted with the container"
            );
            Finding::warning(CHECK, says, "mount a volume there")
        }
        NFS | SMB2 | CIFS | FUSE => {
            let says = format!("{existing} is not on a local disk");
            let remedy = "put data_dir on a local disk: a network file system may break the \
                          guarantees of fsync, and its failure affects all machines";
            Finding::warning(CHECK, says, remedy)
        }
        _ if state.has_discard => {
            let says = format!("{existing} is mounted with `discard`");
            let remedy = "mount it without this option, and run `systemctl enable --now \
                          fstrim.timer`: compactions delete large files, and discarding their \
                          blocks delays writes by 40 ms and more";
            Finding::warning(CHECK, says, remedy)
        }
        _ => Finding::ok(CHECK, format!("{existing} is on a disk")),
    }
}

fn space(state: &DirState, reserve_max: u64) -> Finding {
    const CHECK: &str = "room";
    let (free, all) = state.space;
    // Like `node/src/storage/disk.rs`: never more than a tenth of the disk.
    let reserve = reserve_max.min(all / 10);
    let says = format!(
        "{} of {} free, {} of it reserved",
        human_bytes(free),
        human_bytes(all),
        human_bytes(reserve)
    );
    let remedy = "free disk space, or use a larger disk; when only the reserve ([storage] \
                  disk_reserve_mb) is left, writes are rejected with 507";
    if free < reserve + reserve / 4 {
        return Finding::problem(CHECK, says, remedy);
    }
    if free < reserve * 2 || free < all / 10 {
        return Finding::warning(CHECK, says, remedy);
    }
    Finding::ok(CHECK, says)
}

fn read_ahead(state: &DirState) -> Option<Finding> {
    const CHECK: &str = "read-ahead";
    let ahead = state.read_ahead?;
    let says =
        format!("the disk of {} reads {} ahead", state.existing.display(), human_bytes(ahead));
    if ahead <= READ_AHEAD_MAX {
        return Some(Finding::ok(CHECK, says));
    }
    let remedy = "run `blockdev --setra 1024 DISK`, which is 512 KiB, add a udev rule to make it \
                  permanent (docs/how-to/sizing.md), and restart the node, because open \
                  files keep the old value: such large reads of a compaction delay writes";
    Some(Finding::warning(CHECK, says, remedy))
}

/// Inspects a directory, which need not exist.
pub fn inspect(dir: &Path) -> DirState {
    let permissions = fs::metadata(dir);
    let existing = nearest(dir);
    let existing = fs::canonicalize(&existing).unwrap_or(existing);
    let stat = statfs(&existing).map_or(0, |stat| stat.f_type);
    let foreign_file =
        permissions.as_ref().ok().and_then(|permissions| foreign_file(dir, permissions));
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let mount = mount_of(&mounts, &existing);
    DirState {
        dir: dir.to_owned(),
        permissions: permissions.map(|dir| (dir.mode(), dir.uid())).map_err(|error| error.kind()),
        foreign_file,
        writable: access(&existing, Access::WRITE_OK | Access::EXEC_OK).is_ok(),
        user: rustix::process::geteuid().as_raw(),
        file_system: stat,
        in_memory: stat == OVERLAY && mount.is_some_and(upper_in_memory),
        has_discard: mount.is_some_and(|mount| options_of(mount).any(|option| option == "discard")),
        read_ahead: mount.and_then(|mount| read_ahead_of(Path::new(DEVICES), mount)),
        space: space_of(&existing, dir),
        existing,
    }
}

/// The directory, or its nearest existing ancestor.
fn nearest(dir: &Path) -> PathBuf {
    let found = dir.ancestors().find(|above| above.is_dir());
    found.filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_owned()
}

/// Free and total bytes. The space of a node's reserve file counts as free.
fn space_of(existing: &Path, dir: &Path) -> (u64, u64) {
    let held = fs::metadata(dir.join(RESERVE_FILE)).map_or(0, |file| file.blocks() * 512);
    statvfs(existing).map_or((0, 0), |disk| {
        (disk.f_bavail * disk.f_frsize + held, disk.f_blocks * disk.f_frsize)
    })
}

/// Finds a file that belongs to another user than the directory.
fn foreign_file(dir: &Path, permissions: &Metadata) -> Option<(PathBuf, u32)> {
    let below = ["log", "state"].map(|name| dir.join(name));
    let dirs = std::iter::once(dir).chain(below.iter().map(PathBuf::as_path));
    let entries = dirs.filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
    entries.map(|file| file.path()).find_map(|path| {
        let owner = fs::symlink_metadata(&path).ok()?.uid();
        (owner != permissions.uid()).then_some((path, owner))
    })
}

/// Finds the line of `/proc/self/mountinfo` for the file system of a directory.
fn mount_of<'a>(mounts: &'a str, existing: &Path) -> Option<&'a str> {
    let mounts = mounts.lines().filter_map(|line| {
        let at = line.split(' ').nth(4)?;
        existing.starts_with(at).then_some((at.len(), line))
    });
    mounts.max_by_key(|(length, _)| *length).map(|(_, line)| line)
}

/// Options of the file system, which are the last field of such a line.
fn options_of(mount: &str) -> impl Iterator<Item = &str> {
    mount.rsplit(' ').next().unwrap_or_default().split(',')
}

/// Read-ahead in bytes of the disk of a mount. `devices` is a directory with links to all disks and
/// partitions by number. A partition has the read-ahead of its disk.
fn read_ahead_of(devices: &Path, mount: &str) -> Option<u64> {
    let device = devices.join(mount.split(' ').nth(2)?);
    let queues = ["queue", "../queue"].map(|queue| device.join(queue).join("read_ahead_kb"));
    let kib = queues.iter().find_map(|file| fs::read_to_string(file).ok())?;
    kib.trim().parse::<u64>().ok().map(|kib| kib << 10)
}

/// Whether an overlay stores changes in memory, as far as that is visible here.
fn upper_in_memory(mount: &str) -> bool {
    upper_dir_of(mount)
        .and_then(|upper| statfs(upper).ok())
        .is_some_and(|stat| matches!(stat.f_type, TMPFS | RAMFS))
}

/// The directory in which an overlay stores changes.
fn upper_dir_of(mount: &str) -> Option<&str> {
    options_of(mount).find_map(|option| option.strip_prefix("upperdir="))
}

#[cfg(test)]
mod tests;
