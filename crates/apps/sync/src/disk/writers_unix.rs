//! Finds the files that programs have open for writing: in `/proc`, or else with `lsof`.
//!
//! Both show only this user's processes. Other processes are noticed if they lock the file, as
//! databases do.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{FlockType, fcntl_getlk, getuid};

use super::{Dir, Mode, stamp};
use crate::names;

/// A snapshot of the open files. Each part is taken when it is first needed.
#[derive(Default)]
pub struct Writers {
    /// The links in `/proc/PID/fd`, by their targets' names. Whole paths differ in a container.
    descriptors: OnceCell<HashMap<OsString, Vec<PathBuf>>>,
    /// The inodes and names of writable shared mappings, which outlive their descriptors.
    mappings: OnceCell<HashSet<(u64, String)>>,
    /// The devices and inodes that `lsof` has listed.
    listed: OnceCell<HashSet<(u64, u64)>>,
}

impl Writers {
    pub fn has(&self, dir: &Dir, name: &str) -> bool {
        let Ok(file) = dir.open_file(name, Mode::Read) else { return false };
        let Ok(identity) = file.metadata().map(|it| stamp::identity(&it)) else { return false };
        if fcntl_getlk(&file, &FlockType::WriteLock.into()).is_ok_and(|lock| lock.is_some()) {
            return true;
        }
        if !Path::new("/proc/self/fd").exists() {
            return self.listed.get_or_init(run_lsof).contains(&identity);
        }
        // A link's own mode is the access mode of its descriptor.
        let writes = |link: &PathBuf| {
            link.symlink_metadata().is_ok_and(|it| it.mode() & 0o200 != 0)
                && link.metadata().is_ok_and(|it| stamp::identity(&it) == identity)
        };
        let links = self.descriptors.get_or_init(descriptors).get(OsStr::new(name));
        // Mappings take long to list, and editors do not write notes through them.
        let may_be_mapped = !names::is_document(name) && name != super::swap::DISPLACED;
        links.is_some_and(|links| links.iter().any(writes))
            || (may_be_mapped
                && self.mappings.get_or_init(mappings).contains(&(identity.1, name.to_owned())))
    }
}

/// The entries of a folder. Its process may have ended, or may belong to another user.
fn entries(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn processes() -> impl Iterator<Item = PathBuf> {
    let is_number = |name: &OsStr| name.as_encoded_bytes().iter().all(u8::is_ascii_digit);
    entries("/proc".into()).filter(move |path| path.file_name().is_some_and(is_number))
}

fn descriptors() -> HashMap<OsString, Vec<PathBuf>> {
    let mut links = HashMap::<_, Vec<_>>::new();
    for link in processes().flat_map(|process| entries(process.join("fd"))) {
        if let Some(name) = link.read_link().unwrap_or_default().file_name() {
            links.entry(name.to_owned()).or_default().push(link);
        }
    }
    links
}

fn mappings() -> HashSet<(u64, String)> {
    let mut files = HashSet::new();
    for process in processes() {
        let maps = fs::read(process.join("maps")).unwrap_or_default();
        // Each line has the addresses, permissions, offset, device, inode and path.
        for line in String::from_utf8_lossy(&maps).lines().filter(|it| it.contains(" rw-s ")) {
            let inode = line.split(' ').nth(4).and_then(|it| it.parse::<u64>().ok());
            files.extend(inode.map(|inode| (inode, names::file_name(line).to_owned())));
        }
    }
    files
}

fn run_lsof() -> HashSet<(u64, u64)> {
    let mut lsof = Command::new(if cfg!(target_os = "macos") { "/usr/sbin/lsof" } else { "lsof" });
    lsof.args(["-lnPw", "-S2", "-FaDi", "-u", &getuid().as_raw().to_string()]);
    let output = lsof.stdin(Stdio::null()).output().map_or_default(|it| it.stdout);
    let (mut files, mut writes, mut device) = (HashSet::new(), false, None);
    // A file's access mode, device and inode are on separate lines, each after a letter.
    for line in String::from_utf8_lossy(&output).lines() {
        match line.split_at_checked(1) {
            Some(("a", mode)) => (writes, device) = (matches!(mode, "w" | "u"), None),
            Some(("D", hex)) => device = u64::from_str_radix(hex.trim_start_matches("0x"), 16).ok(),
            Some(("i", inode)) if writes => files.extend(device.zip(inode.parse::<u64>().ok())),
            _ => {}
        }
    }
    files
}
