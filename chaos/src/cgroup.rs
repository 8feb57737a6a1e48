//! A control group with a memory limit for one process, see `cgroups(7)`. Unlike resident memory,
//! the limit also covers sockets and the page cache, as in a container.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::HarnessError;

/// A control group, which is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Cgroup {
    dir: PathBuf,
}

impl Cgroup {
    /// Creates a group below `parent`, which may be of version 1 or 2.
    pub(crate) fn create(parent: &Path, name: &str, mib: u64) -> Result<Self, HarnessError> {
        let bytes = mib << 20;
        let controllers = fs::read_to_string(parent.join("cgroup.subtree_control"));
        let (limit, swap) = if parent.join("memory.limit_in_bytes").exists() {
            ("memory.limit_in_bytes", ("memory.memsw.limit_in_bytes", bytes))
        } else if controllers.is_ok_and(|all| all.split_whitespace().any(|it| it == "memory")) {
            ("memory.max", ("memory.swap.max", 0))
        } else {
            let reason = format!(
                "{} is not a control group whose children have the memory controller",
                parent.display()
            );
            return Err(HarnessError::Scenario { name: "--cgroup".to_owned(), reason });
        };
        let dir = parent.join(format!("ranch-chaos-{}-{name}", std::process::id()));
        let doing = format!("creating the control group {}", dir.display());
        fs::create_dir(&dir).map_err(HarnessError::io(doing.clone()))?;
        let group = Self { dir };
        let set = |(file, bytes): (&str, u64)| fs::write(group.dir.join(file), bytes.to_string());
        set((limit, bytes)).map_err(HarnessError::io(doing.clone()))?;
        // A kernel without swap has no such file.
        if group.dir.join(swap.0).exists() {
            set(swap).map_err(HarnessError::io(doing))?;
        }
        Ok(group)
    }

    /// A command that joins the group, and then runs its arguments in the same process.
    pub(crate) fn wrapper(&self) -> [String; 4] {
        let members = self.dir.join("cgroup.procs");
        ["sh", "-c", r#"echo $$ > "$0" && exec "$@""#, &members.to_string_lossy()].map(Into::into)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // After an error, an empty group remains, which limits nothing.
        let _ = fs::remove_dir(&self.dir);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Ordinary directories stand in for the file system of the kernel.
    #[test]
    fn a_process_joins_a_group_with_the_limit_of_either_version() {
        for (marker, limit) in [
            ("memory.limit_in_bytes", "memory.limit_in_bytes"),
            ("cgroup.subtree_control", "memory.max"),
        ] {
            let parent = tempfile::tempdir().unwrap();
            let error = Cgroup::create(parent.path(), "node", 1).unwrap_err().to_string();
            assert!(error.contains("memory controller"), "{error}");
            fs::write(parent.path().join(marker), "cpu memory\n").unwrap();
            let group = Cgroup::create(parent.path(), "node", 1).unwrap();
            let [shell, arguments @ ..] = group.wrapper();
            let mut child = Command::new(shell).args(arguments).arg("true").spawn().unwrap();
            assert!(child.wait().unwrap().success());
            let read = |file| fs::read_to_string(group.dir.join(file)).unwrap();
            assert_eq!(read(limit), "1048576");
            assert_eq!(read("cgroup.procs").trim(), child.id().to_string());
        }
    }
}
