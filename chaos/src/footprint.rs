//! Resource usage of processes before and after the faults, to find leaks (R10), and their peak
//! memory (R14).

use std::fmt;
use std::fs;

use crate::verdict::Verdict;

/// The maximum usage among several processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Resident memory in KiB.
    pub memory_kib: u64,
    pub threads: u64,
    /// Open files and sockets.
    pub files: u64,
}

/// Memory may double while caches fill, and grow by this much in addition (400 MiB).
const MEMORY_GROWTH_MAX_KIB: u64 = 400 << 10;
/// Permitted growth of the number of threads.
const THREADS_GROWTH_MAX: u64 = 32;
/// Permitted growth of the number of open files, for database tables and connections.
const FILES_GROWTH_MAX: u64 = 256;

impl Footprint {
    /// Measures these processes; those that have ended are ignored.
    pub fn of(pids: impl IntoIterator<Item = u32>) -> Self {
        let all = pids.into_iter().filter_map(Self::of_one);
        all.fold(Self::default(), |largest, one| Self {
            memory_kib: largest.memory_kib.max(one.memory_kib),
            threads: largest.threads.max(one.threads),
            files: largest.files.max(one.files),
        })
    }

    fn of_one(pid: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let value = |name| status_value(&status, name);
        let files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count() as u64;
        Some(Self { memory_kib: value("VmRSS:")?, threads: value("Threads:")?, files })
    }

    /// Describes the growth since `before` that exceeds these limits.
    pub fn leaks_since(&self, before: &Self) -> Vec<String> {
        let grown = [
            ("KiB of memory", before.memory_kib, self.memory_kib, MEMORY_GROWTH_MAX_KIB, 2),
            ("threads", before.threads, self.threads, THREADS_GROWTH_MAX, 1),
            ("open files", before.files, self.files, FILES_GROWTH_MAX, 1),
        ];
        let over = grown
            .into_iter()
            .filter(|(_, before, now, more, factor)| *now > before * factor + more);
        over.map(|(what, before, now, ..)| {
            format!("a leak: {now} {what}, {before} before the faults")
        })
        .collect()
    }

    /// Combines the verdict on R10 with the leaks since `before`, which was measured before the
    /// faults.
    pub fn judge(&self, before: &Self, verdict: Verdict) -> Verdict {
        let leaks = self.leaks_since(before);
        match verdict {
            Verdict::Broken(how) => Verdict::Broken([how, leaks].concat()),
            _ if !leaks.is_empty() => Verdict::Broken(leaks),
            Verdict::Kept(figure) => Verdict::Kept(format!("{figure}; {before}, then {self}")),
            not_shown @ Verdict::NotShown(_) => not_shown,
        }
    }
}

/// The highest resident memory of a process since [`reset_peak`]; `None` if it has ended.
pub(crate) fn peak_kib(pid: u32) -> Option<u64> {
    status_value(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmHWM:")
}

/// Lowers the peak of a process to its current resident memory, see `proc_pid_clear_refs(5)`.
pub(crate) fn reset_peak(pid: u32) {
    // After an error, the peak covers the whole lifetime of the process, which can only be higher.
    let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
}

pub(crate) fn status_value(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

impl fmt::Display for Footprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { memory_kib, threads, files } = self;
        write!(f, "{} MiB, {threads} threads, {files} files", memory_kib >> 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_a_footprint() {
        let this = Footprint::of([std::process::id()]);
        assert!(this.memory_kib > 100 && this.threads > 0 && this.files > 0, "{this:?}");
        let _more = std::fs::File::open("/proc/self/status").unwrap();
        assert!(Footprint::of([std::process::id()]).files > this.files);
    }

    #[test]
    fn the_peak_includes_freed_memory_until_it_is_reset() {
        let this = std::process::id();
        drop(std::hint::black_box(vec![1_u8; 64 << 20]));
        let peak = peak_kib(this).unwrap();
        reset_peak(this);
        assert!(peak > 60 << 10 && peak_kib(this).unwrap() < peak - (32 << 10), "{peak}");
    }

    #[test]
    fn growth_beyond_the_limits_is_a_leak() {
        let before = Footprint { memory_kib: 200 << 10, threads: 20, files: 100 };
        let kept = || Verdict::Kept("whole".to_owned());
        assert!(matches!(before.judge(&before, kept()), Verdict::Kept(_)));
        for after in [
            Footprint { memory_kib: 900 << 10, ..before },
            Footprint { threads: 60, ..before },
            Footprint { files: 400, ..before },
        ] {
            assert_eq!(after.leaks_since(&before).len(), 1, "{after}");
            assert!(matches!(after.judge(&before, kept()), Verdict::Broken(_)));
        }
    }
}
