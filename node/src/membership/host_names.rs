//! Host names in `addr`: where the node listens, and the addresses that it remembers, so that it
//! can start during a DNS outage.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ranch_config::NodeConfig;
use ranch_net::link::host_names::{self, KnownHosts};
use ranch_net::link::{Listener, loopback_placeholder};
use ranch_net::tls::Security;
use ranch_platform::host;

use crate::error::NodeError;
use crate::options::NodeOptions;
use crate::storage::identity::replace_file;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two checks for changed addresses.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// A cache in the data directory. After the header, each line has a name and one of its addresses.
const FILE: &str = "known-hosts";
const HEADER: &str = "# Last known addresses, format 1\n";

/// Opens the listener for other nodes and routers.
pub(crate) async fn listen(options: &NodeOptions) -> Result<Listener, NodeError> {
    let (node, has_tls) = (&options.node, matches!(options.security, Security::Tls(_)));
    let saved = std::fs::read_to_string(node.data_dir.join(FILE)).unwrap_or_default();
    host_names::restore(parse(&saved));
    for peer in &options.config.nodes {
        check_reachable(node, has_tls, &peer.addr).await?;
    }
    let addr = node.bind_addr();
    let listener = Listener::bind_when_resolved(addr, has_tls && node.bind.is_none()).await;
    listener.map_err(|source| NodeError::Listen { addr: addr.to_owned(), source })
}

/// Fails if the node's name confines it to loopback, although the address `peer` is elsewhere.
pub async fn check_reachable(
    node: &NodeConfig,
    has_tls: bool,
    peer: &str,
) -> Result<(), NodeError> {
    if has_tls || node.bind.is_some() {
        return Ok(());
    }
    let Some(resolved) = loopback_placeholder(&node.addr).await else { return Ok(()) };
    let addresses = host_names::resolve(peer).await;
    if addresses.is_ok_and(|all| all.iter().any(|it| it.ip().is_loopback())) {
        return Ok(());
    }
    Err(NodeError::LoopbackName { addr: node.addr.clone(), resolved })
}

/// Saves the known addresses whenever they change.
pub(crate) struct SaveAddresses {
    path: PathBuf,
    saved: KnownHosts,
}

impl SaveAddresses {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { path: data_dir.join(FILE), saved: KnownHosts::new() }
    }
}

impl Task for SaveAddresses {
    async fn run(&mut self) -> Outcome {
        let known = host_names::known();
        if known == self.saved {
            return Ok(());
        }
        let (path, text) = (self.path.clone(), render(&known));
        let written = host::spawn_blocking(move || replace_file(&path, text.as_bytes())).await;
        if let Ok(Err(error)) = written {
            return Err(TaskError::Deferred(error.to_string()));
        }
        self.saved = known;
        Ok(())
    }
}

fn render(known: &KnownHosts) -> String {
    let lines = known
        .iter()
        .flat_map(|(name, all)| all.iter().map(move |address| format!("{name} {address}\n")));
    std::iter::once(HEADER.to_owned()).chain(lines).collect()
}

/// Skips whatever it cannot read, because DNS normally provides the same information.
fn parse(text: &str) -> KnownHosts {
    let mut known = KnownHosts::new();
    for line in text.strip_prefix(HEADER).unwrap_or_default().lines() {
        if let Some((name, address)) = line.split_once(' ')
            && let Ok(address) = address.parse()
        {
            known.entry(name.to_owned()).or_default().push(address);
        }
    }
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_lines_and_other_formats_are_ignored() {
        let text = "# Last known addresses, format 1\nbarn:1 127.0.0.2:1\nbarn:1 [fe80::1%2]:1\n";
        assert_eq!(render(&parse(&format!("{text}shed:1 127.0"))), text);
        assert!(parse(&text.replace("format 1", "format 2")).is_empty());
    }
}
