//! Finds the processes that descend from this one, in the process table of the system.

use std::collections::HashSet;

use rustix::process::{Pid, getpid};

/// A row of the process table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pub pid: Pid,
    parent: Option<Pid>,
    pub group: Option<Pid>,
    /// Its start time, which distinguishes it from a later process with the same id.
    started: String,
}

/// The descendants of this process, except those that it had when this value was created. A shell
/// can leave such children, as in `ranch lock … > >(tee log)`.
#[derive(Debug, Default)]
pub struct Descendants {
    earlier: Vec<Process>,
    /// The result of the last search. On macOS, an orphan can be recognized only by this.
    known: Vec<Process>,
}

impl Descendants {
    pub fn except_present() -> Self {
        Self { earlier: Self::default().find(None).to_vec(), known: Vec::new() }
    }

    /// Lists the descendants. The members of `group` count as such.
    pub fn find(&mut self, group: Option<Pid>) -> &[Process] {
        self.select(table(), getpid(), group)
    }

    fn select(&mut self, mut rest: Vec<Process>, root: Pid, group: Option<Pid>) -> &[Process] {
        let identity = |process: &Process| (process.pid, process.started.clone());
        let earlier: HashSet<_> = self.earlier.iter().map(identity).collect();
        let known: HashSet<_> = self.known.drain(..).map(|process| identity(&process)).collect();
        rest.retain(|process| !earlier.contains(&identity(process)));
        let mut parents = HashSet::from([root]);
        loop {
            let found = rest.extract_if(.., |process| {
                process.parent.is_some_and(|parent| parents.contains(&parent))
                    || group.is_some() && process.group == group
                    || known.contains(&identity(process))
            });
            let found: Vec<_> = found.collect();
            if found.is_empty() {
                return &self.known;
            }
            parents.extend(found.iter().map(|process| process.pid));
            self.known.extend(found);
        }
    }
}

fn table() -> Vec<Process> {
    if cfg!(target_os = "linux") { table_of_proc() } else { table_of_ps() }.unwrap_or_default()
}

fn table_of_proc() -> Option<Vec<Process>> {
    // In the `/proc` of another namespace, the same ids mean other processes.
    if parse_pid(std::fs::read_link("/proc/self").ok()?.to_str()?) != Some(getpid()) {
        return None;
    }
    // Processes may end while they are listed.
    let rows = std::fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| {
        let pid = parse_pid(entry.file_name().to_str()?)?;
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The fields of proc_pid_stat(5) after the name, which may contain any character.
        let fields: Vec<_> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let (parent, group) = (parse_pid(fields.get(1)?), parse_pid(fields.get(2)?));
        Some(Process { pid, parent, group, started: (*fields.get(19)?).to_owned() })
    });
    Some(rows.collect())
}

fn table_of_ps() -> Option<Vec<Process>> {
    let mut ps = std::process::Command::new("/bin/ps");
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "lstart="]);
    let ps = ps.stdout(std::process::Stdio::piped()).spawn().ok()?;
    let own = ps.id().to_string();
    let output = ps.wait_with_output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let rows = text.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let pid = parse_pid(fields.next().filter(|pid| *pid != own)?)?;
        let (parent, group) = (parse_pid(fields.next()?), parse_pid(fields.next()?));
        Some(Process { pid, parent, group, started: fields.collect() })
    });
    Some(rows.collect())
}

pub fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|pid| *pid > 0)?)
}

#[cfg(test)]
mod tests {
    use rustix::process::{getpgrp, getppid};

    use super::*;

    fn process(pid: i32, parent: i32, group: i32, started: &str) -> Process {
        let (parent, group) = (Pid::from_raw(parent), Pid::from_raw(group));
        Process { pid: Pid::from_raw(pid).unwrap(), parent, group, started: started.to_owned() }
    }

    #[test]
    fn orphans_are_remembered_and_other_processes_are_left_alone() {
        let tee = process(11, 10, 10, "a");
        let mut descendants = Descendants { earlier: vec![tee.clone()], known: Vec::new() };
        let mut select = |table: &[Process]| {
            let (root, group) = (Pid::from_raw(10).unwrap(), Pid::from_raw(20));
            let found = descendants.select(table.to_vec(), root, group);
            found.iter().map(|process| process.pid.as_raw_pid()).collect::<Vec<_>>()
        };
        let (of_tee, command) = (process(12, 11, 10, "a"), process(20, 10, 20, "a"));
        let (worker, other) = (process(5, 20, 5, "a"), process(30, 1, 30, "a"));
        assert_eq!(select(&[worker, tee, of_tee, command, other]), [20, 5]);
        assert_eq!(select(&[process(5, 1, 5, "a"), process(21, 1, 20, "a")]), [5, 21]);
        assert!(select(&[process(5, 1, 5, "later")]).is_empty());
    }

    #[test]
    fn both_tables_list_this_process() {
        let of_ps = std::path::Path::new("/bin/ps").exists().then(table_of_ps).flatten();
        for table in [table()].into_iter().chain(of_ps) {
            let own = table.iter().find(|process| process.pid == getpid()).unwrap();
            assert_eq!((own.parent, own.group), (getppid(), Some(getpgrp())));
            assert!(!own.started.is_empty());
        }
    }
}
