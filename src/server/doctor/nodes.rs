//! Checks the configuration, and determines which of its nodes run on this machine.

use ranch_config::{Config, NodeConfig};
use ranch_connection::ConnectionError;
use ranch_connection::local::LocalConfig;
use ranch_platform::plural::counted;

use super::finding::Finding;

/// What identifies this machine.
pub struct ThisMachine {
    /// The name or id given with `--name`.
    pub requested: Option<String>,
    /// The host's name.
    pub host: String,
    /// Nodes that have an address of this machine.
    pub by_addr: Vec<NodeConfig>,
}

/// Finding for an invalid configuration.
pub fn bad_configuration(error: &ConnectionError) -> Finding {
    let remedy = "correct it; the ranch.toml shipped with Ranch documents every key";
    Finding::problem("config", error.to_string(), remedy)
}

/// Finding for a valid configuration.
pub fn configuration(local: &LocalConfig) -> Finding {
    let nodes = counted(local.config.nodes.len(), "node");
    match &local.config_file {
        Some(file) => Finding::ok("config", format!("{} is valid, {nodes}", file.display())),
        None => Finding::ok("config", format!("no ranch.toml found: built-in defaults, {nodes}")),
    }
}

/// Determines the nodes of this machine. There are several only if no node is named after the host,
/// as in a ranch on a single machine.
pub fn local_nodes(config: &Config, machine: &ThisMachine) -> (Vec<NodeConfig>, Finding) {
    let known: Vec<_> = config.nodes.iter().map(|node| node.name.as_str()).collect();
    let known = known.join(", ");
    if let Some(requested) = &machine.requested
        && config.node(requested).is_none()
    {
        let says = format!("no [[node]] is named {requested}");
        let remedy = format!("choose one of {known}, or add it to ranch.toml");
        return (Vec::new(), Finding::problem("node", says, remedy));
    }
    let requested = machine.requested.as_ref().and_then(|name| config.node(name));
    if let Some(node) = requested.or_else(|| config.node_of_host(&machine.host)) {
        return (vec![node.clone()], Finding::ok("node", described(node)));
    }
    match &machine.by_addr[..] {
        [] => {
            let says = format!(
                "no [[node]] is named {} like this host, or has an address of it: it can only run \
                 a router",
                machine.host
            );
            let remedy = format!(
                "to run a node here, add it to ranch.toml, or select one of {known} with --name"
            );
            (Vec::new(), Finding::warning("node", says, remedy))
        }
        [node] => {
            let says = format!("{}, found by its address: start it with --name", described(node));
            (vec![node.clone()], Finding::ok("node", says))
        }
        nodes => {
            let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
            let says = format!("{} have addresses of this machine", names.join(", "));
            (nodes.to_vec(), Finding::ok("node", says))
        }
    }
}

fn described(node: &NodeConfig) -> String {
    format!("this is node {} ({}) at {}", node.id, node.name, node.addr)
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn machine(requested: Option<&str>, host: &str, by_addr: &[u32]) -> ThisMachine {
        let by_addr = by_addr.iter().map(|id| NodeConfig::local(*id)).collect();
        ThisMachine { requested: requested.map(str::to_owned), host: host.to_owned(), by_addr }
    }

    fn ids(machine: &ThisMachine) -> (Vec<u32>, Level) {
        let (nodes, finding) = local_nodes(&Config::default(), machine);
        (nodes.iter().map(|node| node.id).collect(), finding.level)
    }

    #[test]
    fn nodes_are_found_by_flag_then_host_name_then_address() {
        assert_eq!(ids(&machine(Some("3"), "node2", &[1])), (vec![3], Level::Ok));
        assert_eq!(ids(&machine(None, "node2", &[1])), (vec![2], Level::Ok));
        assert_eq!(ids(&machine(None, "node2.example.org", &[1])), (vec![2], Level::Ok));
        assert_eq!(ids(&machine(None, "elsewhere", &[1])), (vec![1], Level::Ok));
        assert_eq!(ids(&machine(None, "elsewhere", &[1, 2, 3])), (vec![1, 2, 3], Level::Ok));
    }

    #[test]
    fn an_unlisted_machine_gets_the_list_of_nodes() {
        let requested = machine(Some("node9"), "node2", &[]);
        assert_eq!(ids(&requested), (Vec::new(), Level::Problem));
        let (_, finding) = local_nodes(&Config::default(), &requested);
        assert!(finding.remedy.unwrap().contains("node1, node2, node3"));
        assert_eq!(ids(&machine(None, "elsewhere", &[])), (Vec::new(), Level::Warning));
    }
}
