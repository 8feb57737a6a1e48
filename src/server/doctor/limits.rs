//! Checks the limits for open files and address space. If the node is running, checks the limits of
//! its process, which a service manager may have set. Otherwise checks the limits of this shell.

use std::fs;

use ranch_config::open_files::{FileBudget, Role};
use ranch_config::{Config, NodeConfig};
use ranch_platform::plural::counted;

use super::finding::Finding;
use crate::server::system_limits::{MORE_FILES, effect_of_file_limit};

/// Limits of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Description of the process.
    pub whose: String,
    /// Maximum open files; `None` for no limit.
    pub open_files: Option<u64>,
    /// Maximum bytes of address space; `None` for no limit.
    pub address_space: Option<u64>,
}

/// Judges the limits of a process with this role.
pub fn judge(limits: &Limits, config: &Config, role: Role) -> Vec<Finding> {
    let Limits { whose, open_files, address_space } = limits;
    let open = match *open_files {
        Some(limit) if let Some(effect) = effect_of_file_limit(config, role, limit) => {
            let says = format!("{whose} {effect}");
            if FileBudget::wanted(config, role).within(limit).total() > limit {
                Finding::problem("open files", says, MORE_FILES)
            } else {
                Finding::warning("open files", says, MORE_FILES)
            }
        }
        Some(limit) => {
            Finding::ok("open files", format!("{whose} may open {}", counted(limit, "file")))
        }
        None => Finding::ok("open files", format!("{whose} may open any number of files")),
    };
    let space = address_space.map(|bytes| {
        let says = format!("{whose} may use only {} MiB of address space", bytes >> 20);
        let remedy = "set LimitAS=infinity in the unit, or run `ulimit -v unlimited`: the \
                      databases map files and reserve memory before they use it";
        Finding::warning("addresses", says, remedy)
    });
    std::iter::once(open).chain(space).collect()
}

/// Reads the limits of a running node's process, otherwise those of this process.
pub fn inspect(node: &NodeConfig, pid: Option<u32>) -> Limits {
    let running = pid.and_then(|pid| {
        let text = fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
        Some(parse(&text, format!("the running {}", node.name)))
    });
    running.unwrap_or_else(|| {
        let text = fs::read_to_string("/proc/self/limits").unwrap_or_default();
        parse(&text, "a process started from this shell".to_owned())
    })
}

/// Parses `/proc/PID/limits`. A node raises its soft limit of open files to the hard one.
fn parse(text: &str, whose: String) -> Limits {
    const SOFT: usize = 0;
    const HARD: usize = 1;
    let limit = |name: &str, column: usize| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().nth(column)?.parse().ok()
    };
    let open_files = limit("Max open files", HARD);
    Limits { whose, open_files, address_space: limit("Max address space", SOFT) }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    const TEXT: &str = "\
Limit                     Soft Limit           Hard Limit           Units     
Max cpu time              unlimited            unlimited            seconds   
Max open files            1024                 1048576              files     
Max address space         unlimited            unlimited            bytes     
";

    fn level(open_files: Option<u64>, role: Role) -> Level {
        let limits = Limits { whose: String::new(), open_files, address_space: None };
        judge(&limits, &Config::default(), role)[0].level
    }

    #[test]
    fn parses_the_limits_that_a_node_would_have() {
        let limits = parse(TEXT, "x".to_owned());
        assert_eq!((limits.open_files, limits.address_space), (Some(1 << 20), None));
        let less = TEXT.replace("space         unlimited", "space         1073741824");
        assert_eq!(parse(&less, "x".to_owned()).address_space, Some(1 << 30));
    }

    #[test]
    fn too_few_files_are_reported() {
        assert_eq!(level(Some(2_048), Role::Node), Level::Ok);
        assert_eq!(level(None, Role::NodeWithRouter), Level::Ok);
        assert_eq!(level(Some(2_048), Role::NodeWithRouter), Level::Warning);
        assert_eq!(level(Some(256), Role::Node), Level::Problem);
    }

    #[test]
    fn limited_address_space_is_a_warning() {
        let limits =
            Limits { whose: "x".to_owned(), open_files: None, address_space: Some(1 << 30) };
        let findings = judge(&limits, &Config::default(), Role::Node);
        assert_eq!(findings.last().unwrap().level, Level::Warning);
    }
}
