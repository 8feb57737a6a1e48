//! A machine leaves, is reset, and joins again.

use super::identity::join_command;
use super::{DISTRIBUTE_PACKAGE, assert_fails, output_of, with_machines};

const SETTINGS: &str = r#"cat >> /etc/ranch/ranch.toml <<END
[limits]
max_queue = 777
memory_mb = 999
[oauth]
url = "https://ranch.example.org"
clients."my.app" = ["https://ranch.example.org/back"]
END"#;

#[test]
fn a_removed_machine_stops_and_joins_again_after_a_reset() {
    with_machines(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        let fails = |machine, command: &str, says| assert_fails(machines, machine, command, says);
        run("desk", DISTRIBUTE_PACKAGE);
        for machine in ["ranch1", "ranch2"] {
            run(machine, "dpkg -i ~/ranch_*.deb; ranch reset");
        }
        run("ranch1", &format!("ranch init --san ranch.example.org; {SETTINGS}"));
        fails("ranch1", "ranch reset --yes", "the only copy");
        fails("ranch1", "ranch certs revoke ranch1", "would have no majority");
        let with_slower_clock = "cd /var/lib/ranch/identity
          openssl verify -attime $(date -d '1 year ago' +%s) -CAfile ca.crt https.crt";
        run("ranch1", with_slower_clock);

        // A half-joined machine leaves a dead node at its address.
        let join = join_command(machines, "ranch1");
        run("ranch2", &format!("{join} --name first --no-start; ranch reset --yes"));
        let join = join_command(machines, "ranch1");
        fails("ranch2", &join, "pass --replace");
        run("ranch2", &format!("{join} --replace; {join} --replace"));
        run("ranch1", "timeout 120 ranch node remove 2 --wait");
        let config = run("ranch2", "cat /etc/ranch/ranch.toml");
        assert!(config.contains("= 777") && config.contains("my.app"), "{config}");
        assert!(!config.contains("memory_mb"), "{config}");
        let names = run("ranch2", "openssl x509 -text -in /var/lib/ranch/identity/https.crt");
        assert!(names.contains("ranch.example.org") && !names.contains("DNS:ranch1"), "{names}");

        let reset = machines.run("ranch2", "ranch reset --yes");
        assert!(!reset.status.success(), "a member's data was deleted");
        for machine in ["ranch2", "ranch2", "ranch1"] {
            run(machine, "ranch node remove ranch2 --wait");
        }
        // Without the marker, it is like a machine that was off during its removal.
        let forget = "rm /var/lib/ranch/identity/removed.txt; systemctl start ranch-router";
        assert_eq!(run("ranch2", "systemctl --exit-status ranch-node"), "79\n");
        for before in ["true", "systemctl start ranch-router", forget] {
            let wait = format!("{before}; systemctl --exit-status ranch-router || true");
            assert_eq!(run("ranch2", &wait), "78\n", "a removed machine's router runs");
        }

        let join = join_command(machines, "ranch1");
        fails("ranch2", &join, "`ranch reset`");
        fails("ranch2", "ranch reset", "nothing was deleted");
        // A file that cannot be deleted interrupts the reset.
        let interrupt = "cd /var/lib/ranch; mkdir backups; touch backups/1
          mount --bind admin.key admin.key; trap 'umount admin.key' EXIT; ranch reset --yes";
        fails("ranch2", interrupt, "cannot delete");
        fails("ranch2", "ranch init", "`ranch reset`");
        let finish = "ranch reset --yes >&2; find /etc/ranch /var/lib/ranch -type f";
        assert_eq!(run("ranch2", finish), "/var/lib/ranch/backups/1\n");
        assert!(run("ranch2", &join).contains("ranch2 is node 4"));
    });
}
