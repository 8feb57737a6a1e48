//! The limits of control groups, of version 1 or 2. See cgroups(7).

use std::fs;
use std::path::Path;

/// The file with a limit.
#[derive(Clone, Copy)]
struct LimitFile {
    /// Version 1 has a hierarchy for each controller.
    controller: &'static str,
    name_v1: &'static str,
    names_v2: &'static [&'static str],
}

/// Above `memory.high`, the kernel stalls a process, so that a node appears dead.
const MEMORY: LimitFile = LimitFile {
    controller: "memory",
    name_v1: "memory.limit_in_bytes",
    names_v2: &["memory.max", "memory.high"],
};
const THREADS: LimitFile =
    LimitFile { controller: "pids", name_v1: "pids.max", names_v2: &["pids.max"] };

/// The smallest memory limit of a process's control group and its ancestors, in bytes.
pub fn memory_limit(pid: u32) -> Option<u64> {
    MEMORY.of_process(pid)
}

/// The smallest limit on threads of a process's control group and its ancestors.
pub fn thread_limit(pid: u32) -> Option<u64> {
    THREADS.of_process(pid)
}

impl LimitFile {
    fn of_process(self, pid: u32) -> Option<u64> {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        self.smallest(Path::new("/sys/fs/cgroup"), &groups)
    }

    /// `groups` is the text of `/proc/PID/cgroup`.
    fn smallest(self, root: &Path, groups: &str) -> Option<u64> {
        let limits = groups.lines().filter_map(|line| {
            let (controller, group) = line.split_once(':')?.1.split_once(":/")?;
            let (root, files) = match controller {
                "" => (root.to_owned(), self.names_v2),
                _ if controller == self.controller => (root.join(controller), &[self.name_v1][..]),
                _ => return None,
            };
            let limit = |group: &Path| -> Option<u64> {
                let read = |file| fs::read_to_string(root.join(group).join(file)).ok();
                files.iter().filter_map(|file| read(file)?.trim().parse().ok()).min()
            };
            Path::new(group).ancestors().filter_map(limit).min()
        });
        limits.min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_ancestors_apply() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text| {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("a/b/memory.max", "max\n");
        assert_eq!(MEMORY.smallest(root.path(), "0::/a/b\n"), None);
        write("a/memory.max", "700\n");
        assert_eq!(MEMORY.smallest(root.path(), "0::/a/b\n"), Some(700));
        write("a/b/memory.high", "600\n");
        assert_eq!(MEMORY.smallest(root.path(), "0::/a/b\n"), Some(600));
        write("memory/memory.limit_in_bytes", "900\n");
        write("pids/docker/pids.max", "80\n");
        let groups = "5:cpu:/a\n4:memory:/docker/1\n3:pids:/docker/1\n";
        assert_eq!(MEMORY.smallest(root.path(), groups), Some(900));
        assert_eq!(THREADS.smallest(root.path(), groups), Some(80));
    }
}
