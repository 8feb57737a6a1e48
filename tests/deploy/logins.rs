//! A laptop's login follows its cluster through new machines, new CAs and a restore.

use super::{DISTRIBUTE_PACKAGE, Machines, assert_fails, output_of, paste, with_machines};
use crate::support::programs::find_or_skip;

const STOP: &str = "systemctl stop ranch-node ranch-router";

/// Sets up a cluster on a machine, and returns its login command.
fn init(machines: &Machines, machine: &str) -> String {
    paste("ranch login …", &output_of(machines, machine, "dpkg -i ~/ranch_*.deb; ranch init"))
}

/// Logs the laptop in to a new cluster on ranch1, and keeps a folder in sync.
fn set_up(machines: &Machines) {
    output_of(machines, "desk", DISTRIBUTE_PACKAGE);
    let login = init(machines, "ranch1");
    let start = "mkdir ~/Notes; echo hay > ~/Notes/first.md; ranch sync ~/Notes /
      ranch sync ~/Notes --watch > /tmp/sync.log 2>&1 &";
    let login = format!("ssh root@ranch1 ranch tenant add will | {login} --name home; {start}");
    output_of(machines, "desk", &login);
}

fn eventually(machines: &Machines, command: &str) {
    let retry = format!("for _ in $(seq 90); do {command} && exit; sleep 1; done");
    output_of(machines, "desk", &format!("{retry}; cat /tmp/sync.log; false"));
}

fn assert_syncs(machines: &Machines, file: &str) {
    output_of(machines, "desk", &format!("echo oats > ~/Notes/{file}"));
    eventually(machines, &format!("ranch read {file} --patience-s 0"));
}

#[test]
fn a_login_follows_new_cas_and_new_machines() {
    with_machines(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        set_up(machines);
        let join = paste("RANCH_JOIN_TOKEN=…", &run("ranch1", "ranch init"));
        run("ranch2", &format!("dpkg -i ~/ranch_*.deb; {join}; systemctl stop ranch-router"));
        run("desk", "ssh root@ranch1 cat /var/lib/ranch/identity/ca.crt > /tmp/first.crt");
        let mut replaced = String::new();
        for missed in (1..=6).rev() {
            run("desk", &format!("ranch whoami; cp -r ~/.config/ranch /tmp/missed{missed}"));
            replaced = run("ranch1", "ranch certs replace-ca 2>&1");
        }
        assert!(replaced.contains("ranch2 is not serving"), "{replaced}");
        let newest = run("ranch1", "cat /var/lib/ranch/identity/ca.crt");
        for missed in [1, 2, 6] {
            let pin = "RANCH_CONFIG_DIR=$PWD ranch whoami >&2; jq -j .contexts.home.ca *.json";
            let pin = run("desk", &format!("cd /tmp/missed{missed}; {pin}"));
            assert_eq!(pin, format!("Pinned with --ca-id\n{newest}"), "the old CA is trusted");
        }
        let setting = r#"cd /var/lib/ranch; curl -f --cacert identity/ca.crt \
          -H "Authorization: $(cat admin.key)" https://ranch1:1337/api/v2/admin/secrets/https-ca"#;
        assert!(!run("ranch1", setting).contains("PRIVATE KEY"));
        run("desk", "curl -f --cacert /tmp/first.crt https://ranch1:1337/health/live");

        run("ranch2", "systemctl start ranch-router");
        eventually(machines, "ranch whoami --url https://10.77.0.12:1337");
        run("ranch2", "until ranch node remove ranch1 --wait; do sleep 1; done");
        // The idle sync learns of the removal by itself.
        eventually(machines, "! grep -q 10.77.0.11 ~/.config/ranch/contexts.json");
        assert_syncs(machines, "moved.md");
    });
}

/// Asks ranch1 with OpenSSL, GnuTLS and Go, which trust only the CA in `$ca`.
const ASK_WITH_EACH_LIBRARY: &str = r#"router=https://10.77.0.11:1337
curl -f --cacert $ca $router/health/live
wget -O- --ca-certificate $ca $router/health/live
printf '%s\n' '{' 'admin off' '}' 'http://127.0.0.1:8099 {' "reverse_proxy $router {" \
  'transport http {' "tls_trusted_ca_certs $ca" '}' '}' '}' > Caddyfile
caddy run >&2 & trap "kill $!; wait" EXIT
until curl -s http://127.0.0.1:8099; do kill -0 $!; sleep 0.1; done
curl -f http://127.0.0.1:8099/health/live"#;

#[test]
fn copies_of_earlier_cas_work_with_other_tls_libraries() {
    let Some(_) = find_or_skip("caddy").and(find_or_skip("wget")) else { return };
    with_machines(|machines| {
        let run = |command: &str| output_of(machines, "ranch1", command);
        let replace = |copy: &str| {
            run(&format!("cp /var/lib/ranch/identity/ca.crt {copy}; ranch certs replace-ca 2>&1"))
        };
        output_of(machines, "desk", DISTRIBUTE_PACKAGE);
        init(machines, "ranch1");
        for number in 0..6 {
            assert!(!replace(&format!("{number}.crt")).contains("GnuTLS"));
        }
        for ca in ["0.crt", "1.crt", "5.crt", "/var/lib/ranch/identity/ca.crt"] {
            run(&format!("ca={ca}; {ASK_WITH_EACH_LIBRARY}"));
        }
    });
}

#[test]
fn only_a_restored_cluster_gets_the_stored_key() {
    with_machines(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        set_up(machines);
        run("ranch1", "ranch backup /tmp/backups");
        run("desk", "ssh root@ranch1 tar cC /tmp backups | ssh root@ranch2 tar xC /tmp");
        assert_syncs(machines, "after-backup.md");
        init(machines, "ranch2");
        let restored = paste("ranch login …", &run("ranch2", "ranch restore /tmp/backups 2>&1"));
        assert_fails(machines, "desk", &restored, "the context home stays");

        run("ranch1", &format!("{STOP}; rm -r /var/lib/ranch /etc/ranch/ranch.toml"));
        let unrelated = init(machines, "ranch1");
        let said = run("desk", &format!("{unrelated} 2>&1 || true"));
        let is_refused = said.contains("--name home") && !said.contains("rejects");
        assert!(is_refused, "an unrelated cluster got the key: {said}");

        run("desk", &format!("{restored}; {restored}; ranch read first.md"));
        eventually(machines, "ranch read after-backup.md");

        // The login command also repairs a login whose addresses have all changed.
        let strand = "sed -i s/10.77.0.12/10.77.0.13/ ~/.config/ranch/contexts.json";
        run("desk", &format!("{strand}; {restored}"));
        assert_syncs(machines, "last.md");
    });
}
