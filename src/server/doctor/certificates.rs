//! Checks the encryption of connections between machines: whether this machine has valid
//! certificates.

use ranch_config::{Config, NodeConfig, is_loopback};

use super::finding::Finding;
use crate::server::certs::join_secret;
use crate::server::tls;

const CHECK: &str = "links";

/// Judges the configured encryption, for the node `me` or for a router.
pub fn judge(config: &Config, me: Option<&NodeConfig>) -> Vec<Finding> {
    if join_secret::is_unregistered(config) {
        let says = "this machine has not registered a key yet";
        let remedy = "give it the join secret as join.secret or RANCH_JOIN_SECRET, start the node, \
                      and see its log";
        return vec![Finding::warning(CHECK, says, remedy)];
    }
    if config.uses_loopback_key() {
        return vec![match tls::load(config, me) {
            Ok(_) => Finding::ok(CHECK, "on this machine only, with this account's key"),
            Err(error) => Finding::problem(CHECK, error.to_string(), "run as the cluster's owner"),
        }];
    }
    if config.encrypts_links() {
        return certificates(config, me);
    }
    let outside: Vec<_> = config
        .nodes
        .iter()
        .filter(|node| !is_loopback(&node.addr))
        .map(|node| &*node.name)
        .collect();
    if outside.is_empty() {
        return vec![Finding::ok(CHECK, "unencrypted, on this machine only")];
    }
    let says = format!("unencrypted connections leave this machine: {}", outside.join(", "));
    let remedy = "encrypt them (`ranch certs init`), or let only the machines of the ranch reach \
                  each other's addr, by a VPN, a VLAN or firewall rules";
    vec![Finding::warning(CHECK, says, remedy)]
}

fn certificates(config: &Config, me: Option<&NodeConfig>) -> Vec<Finding> {
    let remedy = "`ranch certs show` lists the certificates, `ranch certs --help` explains how to \
                  create or renew them";
    let security = match tls::load(config, me) {
        Ok(security) => security,
        Err(error) => return vec![Finding::problem(CHECK, error.to_string(), remedy)],
    };
    let near = security.problems().into_iter();
    let near: Vec<_> = near.map(|says| Finding::warning(CHECK, says, remedy)).collect();
    if near.is_empty() {
        vec![Finding::ok(CHECK, "encrypted with TLS, all certificates are valid")]
    } else {
        near
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn unencrypted_connections_to_other_machines_are_a_warning() {
        let mut config = Config::default();
        config.tls.allow_plaintext = true;
        assert_eq!(judge(&config, None)[0].level, Level::Ok);
        config.nodes[1].addr = "192.0.2.7:7100".to_owned();
        let finding = &judge(&config, None)[0];
        assert_eq!(finding.level, Level::Warning);
        assert!(finding.says.contains("node2") && !finding.says.contains("node1"));
    }
}
