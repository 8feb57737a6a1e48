//! The drill's faults: shell scripts that define `check`, `inject` and `undo`.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use ranch_api::admin::Node;
use ranch_machines::ssh::{Ssh, SshError, host_and_port};
use ranch_platform::text_file;

use crate::error::HarnessError;
use crate::fault::FaultKind;

/// Maximum time for a script, excluding the fault's duration. Stopping a node can take a minute.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(2);
/// Checks that a fault can be injected and undone.
const CHECK: &str = r#"
eval "$FAULT"
for name in setsid check inject undo; do command -v $name || fail "$name is missing"; done
check >&2 || fail "the $FAULT_NAME fault cannot run here: adapt it with --scripts, or use --only"
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    Restart,
    Kill,
    Pause,
    Partition,
}

pub(super) struct Script {
    pub kind: FaultKind,
    pub name: &'static str,
    pub is_adapted: bool,
    text: String,
}

impl Script {
    /// Reads the fault's script from `dir` if it has one, and otherwise uses the built-in script.
    pub fn load(fault: Fault, dir: Option<&Path>) -> Result<Self, HarnessError> {
        use FaultKind::{Kill, Partition, Pause, Restart};
        let (kind, name, built_in) = match fault {
            Fault::Restart => (Restart, "restart", include_str!("../../faults/restart.sh")),
            Fault::Kill => (Kill, "kill", include_str!("../../faults/kill.sh")),
            Fault::Pause => (Pause, "pause", include_str!("../../faults/pause.sh")),
            Fault::Partition => (Partition, "partition", include_str!("../../faults/partition.sh")),
        };
        let path = dir.map(|dir| dir.join(format!("{name}.sh"))).filter(|path| path.exists());
        let Some(path) = path else {
            return Ok(Self { kind, name, is_adapted: false, text: built_in.to_owned() });
        };
        let text = std::fs::read(&path).and_then(|bytes| {
            Ok(text_file::decode(&bytes).map_err(io::Error::other)?.replace("\r\n", "\n"))
        });
        let text = text.map_err(HarnessError::io(format!("reading {}", path.display())))?;
        Ok(Self { kind, name, is_adapted: true, text })
    }
}

/// Runs fault scripts on the nodes' machines.
pub(super) struct Injector {
    pub ssh: Ssh,
    pub scripts: Vec<Script>,
    pub hold: Duration,
    node_ports: String,
}

impl Injector {
    pub fn new(ssh: Ssh, scripts: Vec<Script>, hold: Duration, nodes: &[Node]) -> Self {
        let ports: BTreeSet<_> = nodes.iter().map(|node| host_and_port(node).1).collect();
        Self { ssh, scripts, hold, node_ports: Vec::from_iter(ports).join(", ") }
    }

    /// Checks that all faults can run on the node's machine, without changing anything.
    pub async fn check(&self, node: &Node) -> Result<(), SshError> {
        for script in &self.scripts {
            self.run(CHECK, script, node).await?;
        }
        Ok(())
    }

    /// Injects a fault, and returns when it has been undone.
    pub async fn inject(&self, script: &Script, node: &Node) -> Result<(), SshError> {
        self.run(include_str!("inject.sh"), script, node).await
    }

    async fn run(&self, runner: &str, script: &Script, node: &Node) -> Result<(), SshError> {
        let variables = [
            ("FAULT", script.text.as_str()),
            ("FAULT_NAME", script.name),
            ("HOLD_S", &self.hold.as_secs().to_string()),
            ("NODE_PORTS", &self.node_ports),
        ];
        self.ssh.run(node, runner, &variables, self.hold + SCRIPT_TIMEOUT).await.map(drop)
    }
}
