//! Ensures that no process outlives the harness, even if the harness is killed.
//!
//! A background shell reads from a pipe which process groups the harness starts and ends. When the
//! pipe closes, for whatever reason, the shell kills the remaining groups, thaws frozen file
//! systems, and removes a directory.
//!
//! A process that writes to a frozen file system cannot be killed, and its namespaces cannot end.
//! If the harness dies while it stalls a disk, a process outside must thaw it.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};

use parking_lot::Mutex;

use crate::error::HarnessError;

const SCRIPT: &str = r#"
alive=" "
dir=
watcher=
# Processes that see a file system below the directory.
seeing() { grep -lsF " $dir/" /proc/[0-9]*/mountinfo; }
# Thaws those file systems in their mount namespaces. Most are not frozen, which is harmless.
thaw() {
    for mounts in $(seeing); do
        while read -r _ _ _ _ mount _; do
            case "$mount" in
                "$dir"/*) nsenter --mount="${mounts%/*}/ns/mnt" fsfreeze --unfreeze "$mount" ;;
            esac
        done <"$mounts"
    done
}
while read -r verb pid; do
    case "$verb" in
        removes) dir=$pid ;;
        watches) (read -r _ <"$pid"; thaw) & watcher=$! ;;
        started) alive="$alive$pid " ;;
        ended)
            kept=" "
            for one in $alive; do [ "$one" = "$pid" ] || kept="$kept$one "; done
            alive=$kept ;;
    esac
done
for pid in $alive; do kill -s KILL -- "-$pid" 2>/dev/null; done
# Thawing needs the mount points in the directory, so it is removed last.
tries=100
while [ -n "$watcher" ] && [ -n "$(seeing)" ] && [ "$tries" -gt 0 ]; do
    thaw
    sleep 0.1
    tries=$((tries - 1))
done
[ -z "$watcher" ] || kill "$watcher"
# Processes that still write there are about to end.
tries=100
while [ -n "$dir" ] && [ -e "$dir" ] && [ "$tries" -gt 0 ]; do
    rm -rf -- "$dir" || sleep 0.1
    tries=$((tries - 1))
done
"#;

/// The background shell.
#[derive(Debug)]
pub struct Reaper {
    shell: Child,
    pipe: Mutex<Option<ChildStdin>>,
}

impl Reaper {
    /// Starts the shell in its own process group, so that Ctrl-C does not reach it.
    pub fn start() -> Result<Self, HarnessError> {
        let mut shell = Command::new("sh")
            .args(["-c", SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map_err(HarnessError::io("starting the shell that cleans up"))?;
        let pipe = Mutex::new(shell.stdin.take());
        Ok(Self { shell, pipe })
    }

    /// Registers a process group to kill at the end.
    pub fn started(&self, pid: u32) {
        self.send("started", &pid);
    }

    /// Unregisters a process group that has ended, because its number may be reused.
    pub fn ended(&self, pid: u32) {
        self.send("ended", &pid);
    }

    /// Registers the directory to remove at the end.
    pub fn removes(&self, dir: &Path) {
        self.send("removes", &dir.display());
    }

    /// Makes the shell thaw frozen file systems below the registered directory as soon as the
    /// process that holds this FIFO open has ended.
    pub fn watches(&self, fifo: &Path) {
        self.send("watches", &fifo.display());
    }

    fn send(&self, verb: &str, what: &dyn std::fmt::Display) {
        let mut pipe = self.pipe.lock();
        if let Some(pipe) = pipe.as_mut() {
            // If the shell is gone, the owner's Drop still ends its processes.
            let _ = writeln!(pipe, "{verb} {what}");
        }
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        let pipe = self.pipe.get_mut();
        drop(pipe.take());
        let _ = self.shell.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn sleeper() -> Child {
        Command::new("sleep").arg("600").process_group(0).spawn().unwrap()
    }

    #[tokio::test]
    async fn kills_running_groups_but_not_those_reported_as_ended() {
        let (mut kept, mut other, mut reported) = (sleeper(), sleeper(), sleeper());
        let reaper = Reaper::start().unwrap();
        for child in [&kept, &other, &reported] {
            reaper.started(child.id());
        }
        reaper.ended(reported.id());
        drop(reaper);
        for child in [&mut kept, &mut other] {
            let gone = async || child.try_wait().unwrap();
            let status = crate::wait::until("the kill", Duration::from_secs(5), gone).await;
            assert!(!status.unwrap().success());
        }
        assert!(reported.try_wait().unwrap().is_none(), "an unregistered group was killed");
        reported.kill().unwrap();
        reported.wait().unwrap();
    }
}
