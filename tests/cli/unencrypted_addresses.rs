//! Unencrypted addresses that are reachable from a network: refused unless they are allowed, and
//! then each start warns of them.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use ranch_chaos::layout::Layout;
use ranch_chaos::ranch::ADMIN_KEY;
use tokio::process::Command;

use crate::support::{binary, refusal, run_until_logged};

/// Commands that listen only on loopback, each with its message after the start.
const ROLES: [(&[&str], &str); 2] = [
    (&["node", "--name", "node1"], "the node has started"),
    (&["router"], "the router is listening"),
];

fn command(role: &[&str], config: &Path) -> Command {
    let mut command = Command::from(binary());
    command.args(role).arg("--config").arg(config).env("RANCH_ADMIN_KEY", ADMIN_KEY);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

#[tokio::test]
async fn unencrypted_network_addresses_are_refused_or_cause_a_warning() {
    let place = Layout::default().prepare().unwrap();
    let log = place.config.with_extension("log");
    let on_loopback = fs::read_to_string(&place.config).unwrap();
    // Processes connect to the `addr` of a node, so it stays on loopback. Only node 2 would use its
    // `bind`, and it never starts.
    let name = "name = \"node2\"\n";
    let on_network = on_loopback.replace(name, &format!("{name}bind = \"192.0.2.7:7102\"\n"));
    assert_ne!(on_network, on_loopback);
    let allowed = |text: &str| text.replace("allow_plaintext = false", "allow_plaintext = true");
    assert_ne!(allowed(&on_network), on_network);

    for (role, started) in ROLES {
        fs::write(&place.config, &on_network).unwrap();
        let refused = command(role, &place.config).output().await.unwrap();
        let message = refusal(&refused);
        assert!(message.contains("[[node]] node2 bind is `192.0.2.7:7102`"), "{message}");
        assert!(message.contains("`ranch certs init` makes certificates"), "{message}");
        assert!(message.contains("`allow_plaintext = true` in [tls]"), "{message}");

        fs::write(&place.config, allowed(&on_network)).unwrap();
        let message = run_until_logged(command(role, &place.config), &log, started).await;
        let warning = message.lines().find(|line| line.contains("UNPROTECTED")).expect("a warning");
        assert!(warning.contains("WARN"), "{warning}");
        let open = "because of [tls] allow_plaintext: [[node]] node2 bind (192.0.2.7:7102). \
                    Anybody";
        assert!(warning.contains(open), "it names only this address: {warning}");
        assert!(warning.contains("`ranch certs init` creates certificates"), "{warning}");

        // Loopback addresses cause no warning.
        fs::write(&place.config, allowed(&on_loopback)).unwrap();
        let message = run_until_logged(command(role, &place.config), &log, started).await;
        assert!(!message.contains("UNPROTECTED"), "{message}");
    }
}
