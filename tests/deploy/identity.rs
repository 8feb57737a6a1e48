//! Machine keys: joining, leaving, and years without upkeep.

use super::{
    DISTRIBUTE_PACKAGE, Machines, WAIT_UNTIL_HEALTHY, after_deployment, after_init, assert_fails,
    follow, json, output_of, use_fake_clock, with_a_client, with_machines,
};

/// Creates a token, and returns the command that joins through `member`.
pub fn join_command(machines: &Machines, member: &str) -> String {
    let token = output_of(machines, member, "ranch node token");
    format!("echo {} | ranch node join {member}", token.trim())
}

pub fn replace_the_first_machine(machines: &Machines) {
    let admin_key = output_of(machines, "ranch1", "cat /var/lib/ranch/admin.key");
    output_of(machines, "ranch1", "systemctl kill --signal=KILL ranch-node");
    let join = join_command(machines, "ranch2").replace("join ranch2", "join ranch1,ranch2");
    output_of(machines, "ranch4", &format!("dpkg -i ~/ranch_*.deb; {join}"));
    output_of(machines, "desk", "ranch node remove ranch1 --wait");
    output_of(machines, "ranch4", WAIT_UNTIL_HEALTHY);

    // Neither its admin key, its running router nor its node has access any more.
    let with_old_key = format!("ranch tenant list --admin-key {admin_key}");
    assert_fails(machines, "ranch2", &with_old_key, "401");
    assert_eq!(output_of(machines, "ranch1", "systemctl --exit-status ranch-router"), "78\n");
    let restart = "systemctl start ranch-node; systemctl --exit-status ranch-node";
    assert_eq!(output_of(machines, "ranch1", restart), "79\n");
    assert_fails(machines, "ranch1", USE_HTTPS_CA_FOR_LINKS, "PROBLEM  peer");
}

pub fn replace_a_disk(machines: &Machines) {
    let lose = "systemctl stop ranch-node ranch-router; rm -r /var/lib/ranch /etc/ranch/ranch.toml";
    let admin_key = output_of(machines, "ranch3", "cat /var/lib/ranch/admin.key");
    output_of(machines, "ranch3", lose);
    let join = join_command(machines, "ranch2");
    assert_fails(machines, "ranch3", &join, "pass --replace");
    output_of(machines, "ranch3", &format!("{join} --replace"));
    assert_fails(machines, "ranch2", &format!("ranch tenant list --admin-key {admin_key}"), "401");
    assert!(
        json(machines, "ranch3", "ranch status --json || true")["revoked_certificates"][0]
            .is_string()
    );
    output_of(machines, "ranch3", WAIT_UNTIL_HEALTHY);
    output_of(machines, "ranch3", "systemctl stop ranch-node");
    assert_fails(machines, "ranch2", "ranch certs revoke ranch3", "the name of two machines");
    output_of(machines, "ranch3", "systemctl start ranch-node");
    output_of(machines, "ranch3", WAIT_UNTIL_HEALTHY);
    // Leaderships may still be moving to the new node.
    let nodes = r#"(ranch status --json || true) | jq -j '.nodes[] | "\(.id) \(.name), "'"#;
    assert_eq!(output_of(machines, "ranch3", nodes), "2 ranch2, 4 ranch4, 5 ranch3, ");
}

/// Issues link certificates with the HTTPS CA, and contacts a member with them.
const USE_HTTPS_CA_FOR_LINKS: &str = r#"
mkdir /tmp/own; cd /tmp/own; cp /var/lib/ranch/identity/ca.* .
printf '[tls]\ndir = "."\n' > ranch.toml
printf '[[node]]\nid = %s\nname = "%s"\naddr = "%s:7100"\ndata_dir = "%s"\n' \
  9 ranch1 ranch1 a 2 ranch2 ranch2 b >> ranch.toml
ranch certs issue --all
ranch doctor"#;

pub fn doctor_finds_a_key_of_root(machines: &Machines) {
    let key = "/etc/ranch/certs/router.key";
    let doctor = format!("chown root {key}; trap 'chown ranch {key}' EXIT; ranch doctor");
    assert_fails(machines, "ranch1", &doctor, &format!("cannot read {key}"));
    let renew = "cd ~; chown 321:322 certs/router.key; chmod 640 certs/router.key
      ./ranch-binary certs rotate router --dir certs >&2; stat -c '%u %g %a' certs/router.key";
    assert_eq!(output_of(machines, "desk", renew), "321 322 640\n");
}

/// Interrupts `ranch certs replace-ca` once this machine's router presents the new CA.
const INTERRUPT_CA_REPLACEMENT: &str = "cd /var/lib/ranch/identity; cp ca.crt /tmp/old.crt
ranch certs replace-ca 2>&1 &
while cmp -s ca.crt /tmp/old.crt; do kill -0 $!; sleep 0.1; done
until ranch tenant list > /dev/null; do sleep 0.1; done
kill $!";

fn a_repeated_ca_replacement_waits_for_a_late_router(machines: &Machines) {
    let run = |machine, command: &str| output_of(machines, machine, command);
    run("ranch2", "chmod u-w /var/lib/ranch/identity");
    for _ in 0..2 {
        let printed = run("ranch1", INTERRUPT_CA_REPLACEMENT);
        assert!(!printed.contains("is not serving"), "{printed}");
    }
    run("ranch2", "chmod u+w /var/lib/ranch/identity");
    run("ranch1", "ranch certs replace-ca");
    let ca = "cat /var/lib/ranch/identity/ca.crt";
    assert_eq!(run("ranch1", ca), run("ranch2", ca));
}

#[test]
fn mistakes_change_nothing_and_two_machines_shrink_to_one() {
    with_machines(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        let fails = |machine, command: &str, says| assert_fails(machines, machine, command, says);
        run("desk", DISTRIBUTE_PACKAGE);
        for machine in ["ranch1", "ranch2", "ranch3"] {
            run(machine, "dpkg -i ~/ranch_*.deb");
        }
        run("ranch1", "umask 077; ranch init --no-start; ranch init");
        let key = run("ranch1", "ranch tenant add will").trim().to_owned();
        run("ranch1", &format!("ranch write note.txt kept --key {key}"));
        let login = format!("ranch login ranch1:1337 --key {key} --ca-id {}", "0".repeat(32));
        fails("desk", &login, "its CA has another id");

        let join = join_command(machines, "ranch1");
        let zeroed = |part: usize, len| {
            join.replace(&join.split('-').nth(part).unwrap()[..len], &"0".repeat(len))
        };
        fails("ranch2", &zeroed(3, 40), "the token is wrong");
        fails("ranch2", &zeroed(4, 32), "the token was not sent");
        fails(
            "ranch2",
            &format!("{join} --name ranch1 --replace"),
            "has the name ranch1, and is running",
        );
        let firewall = "nft 'table inet f { chain c { type filter hook input priority 0;
          tcp dport 7100 drop; }; }'; trap 'nft flush ruleset' EXIT";
        fails("ranch2", &format!("{firewall}; {join}"), "open that port");
        assert_eq!(json(machines, "ranch1", "ranch status --json")["nodes"].get(1), None);

        assert!(run("ranch2", &format!("{join} --no-start; {join}; {join}")).contains("BOTH"));
        fails("ranch3", &join, "used up");
        fails("ranch3", "mkdir -p /var/lib/ranch/old/state; ranch init", "nothing was changed");
        run("ranch2", "until ranch status --json | jq -e '.moves == null'; do sleep 1; done");
        assert!(run("ranch2", "ranch status || true").contains("both must be up"));

        a_repeated_ca_replacement_waits_for_a_late_router(machines);

        run("ranch2", "ranch node remove ranch1 --wait");
        assert_eq!(run("ranch1", "systemctl --exit-status ranch-node"), "79\n");
        run("ranch2", "systemctl restart ranch-node ranch-router");
        assert_eq!(run("ranch2", &format!("ranch read note.txt --key {key}")), "kept");
    });
}

/// Makes a data directory that looks as if this machine had not received the reply to its join.
const FORGET_THE_JOIN: &str = "systemctl stop ranch-node ranch-router
mkdir -p /var/lib/copy/ranch2; cd /var/lib/copy; cp -r ../ranch/identity .; rm -f identity/*.txt
sed 's/^node = .*/node = 0/' ../ranch/ranch2/identity.toml > ranch2/identity.toml";

#[test]
fn a_stolen_machine_loses_its_keys_and_gets_no_new_secret_or_write() {
    after_init(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        let fails = |command: &str, says| assert_fails(machines, "ranch1", command, says);
        fails(&format!("ranch certs revoke {}", "0".repeat(32)), "nothing was revoked");
        fails("ranch certs revoke ranch1 --stolen", "is this machine");
        let schedule = "ranch backup --every 1h --encryption-key-file";
        run("ranch1", &format!("ranch backup --new-key ~/old.key; {schedule} ~/old.key /tmp/a"));
        let admin_key = run("ranch2", "cat /var/lib/ranch/admin.key");
        let join = join_command(machines, "ranch1");
        assert!(run("ranch1", "ranch certs revoke ranch2 2>&1").contains("ranch2 --stolen"));
        fails("ranch status", "(ranch2) is revoked");
        fails("ranch certs revoke ranch3", "because ranch2 is revoked");
        fails("ranch node restart --command false", "because ranch2 is revoked");
        let upgrade = "ranch upgrade --binary $(command -v ranch) --skip ranch1,ranch3";
        fails(&format!("{upgrade} --ssh 'false {{}}'"), "because ranch2 is revoked");

        // The command fails at its last step, which needs the CA.
        let hide_ca = "cd /var/lib/ranch/identity; mv ca.key hidden; trap 'mv hidden ca.key' EXIT";
        fails(&format!("{hide_ca}; ranch certs revoke ranch2 --stolen"), "ca.key");
        fails("ranch status", "has not finished");
        let printed = run("ranch1", "ranch certs revoke ranch2 --stolen");
        assert!(printed.contains("CA is now") && printed.contains("--forget /tmp/a"), "{printed}");
        fails(&format!("ranch tenant list --admin-key {admin_key}"), "401");
        assert_fails(machines, "ranch4", &format!("dpkg -i ~/ranch_*.deb; {join}"), "token");

        run("ranch1", "while grep -q 12:1337 /var/lib/ranch/*/members.toml; do sleep 0.2; done");
        let printed = run("ranch1", "ranch node token 2>&1; ranch tenant add x 2>&1");
        assert!(printed.contains("10.77.0.13:") && !printed.contains("10.77.0.12:"), "{printed}");

        // A new repository needs a new key, and a repetition does not take that for a stolen one.
        run("ranch1", &format!("{schedule} ~/old.key /tmp/b; ranch backup --forget /tmp/a"));
        fails("ranch status", "the key of all backups to /tmp/b");
        run("ranch1", &format!("ranch backup --new-key ~/new.key; {schedule} ~/new.key /tmp/c"));
        let printed =
            run("ranch1", "ranch backup --forget /tmp/b; ranch certs revoke ranch2 --stolen");
        assert!(!printed.contains("was stolen") && !printed.contains("CA is now"), "{printed}");

        run("desk", "ranch write later.txt written-after-the-theft");
        // The revoked machine's address book says that ranch1 has moved, so it would be a copy.
        let book = "/var/lib/ranch/identity/addresses.toml";
        let entry = r#"'[[node]]' 'id = 1' 'generation = 99' 'addr = "10.77.0.12:7100"'"#;
        run("ranch2", &format!(r"systemctl stop ranch-node; printf '%s\n' {entry} >> {book}"));
        // Nothing shows when a node has stopped trying to catch up.
        run("ranch2", "systemctl start ranch-node; sleep 10");
        run("ranch1", &format!("grep 'is_copy = false' {book}"));
        let key = run("ranch1", "grep -v -e ----- /var/lib/ranch/identity/ca.key | tail -n 1");
        for secret in [key.trim(), "written-after-the-theft"] {
            let search = format!("grep -rlaF -e {secret} /var/lib/ranch/$HOSTNAME || true");
            assert_eq!(run("ranch2", &search), "");
            assert_ne!(run("ranch3", &search), "");
        }

        // An interrupted join can be repeated without a valid token, and gets the CA's key.
        let repeat =
            format!("{FORGET_THE_JOIN}; {join} --no-start --config ranch.toml --data-dir .");
        assert_fails(machines, "ranch2", &repeat, "has the key of node");

        // A join names no revoked router, and gets a CA that its member has yet to install.
        run("ranch3", "systemctl stop ranch-router");
        run("ranch1", "ranch certs replace-ca");
        let join = join_command(machines, "ranch1").replace("join ranch1", "join ranch3");
        let printed = run("ranch4", &format!("{join} --no-start 2>&1"));
        assert!(printed.contains("13:1337") && !printed.contains("12:1337"), "{printed}");
        let ca = "cat /var/lib/ranch/identity/ca.crt";
        assert_eq!(run("ranch1", ca), run("ranch4", ca));
    });
}

#[test]
fn a_stolen_machine_that_still_runs_does_not_block_a_recovery() {
    after_init(|machines| {
        let run = |command: &str| output_of(machines, "ranch1", command);
        run("ranch certs revoke ranch2; ranch certs revoke ranch3 --force");
        run("systemctl stop ranch-node; ranch recover --name ranch1 --yes");
        run("systemctl start ranch-node; ranch certs revoke ranch3 --stolen");
    });
}

#[test]
fn a_cluster_with_a_ca_switches_to_machine_keys() {
    after_deployment(|machines| {
        output_of(machines, "ranch2", "jq -r .api_key ~/will.json | ranch login 127.0.0.1:1337");
        with_a_client(machines, "ranch2", || follow(machines, "docs/how-to/tls.md", 3));
        let keys = output_of(machines, "ranch4", "ranch admin-key list");
        assert!(keys.matches("from ranch").count() == 4 && !keys.contains("first"), "{keys}");
        let restart = "rm -r /etc/ranch/certs; systemctl restart ranch-node ranch-router";
        output_of(machines, "ranch1", restart);
        output_of(machines, "ranch1", WAIT_UNTIL_HEALTHY);
    });
}

/// R27.
#[test]
fn a_wrong_clock_changes_neither_keys_nor_the_certificate() {
    after_init(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        let [expired, valid] = ["2s", "1d"]
            .map(|life| run("ranch1", &format!("ranch tenant key add will --expires-at {life}")));
        let whoami = |key: &str| {
            let options = "--url https://10.77.0.12:1337 --ca /var/lib/ranch/identity/ca.crt";
            format!("RANCH_KEY={} ranch whoami {options}", key.trim())
        };
        let read_certificate = "cat /var/lib/ranch/identity/https.crt";
        let certificate = run("ranch2", read_certificate);
        use_fake_clock(machines, "ranch2");
        for (days, words) in [("+730", "ahead of"), ("-$(($(date +%s) / 86400))", "behind")] {
            run("ranch2", &format!("echo {days}d > /etc/faketimerc"));
            run("ranch2", "systemctl restart ranch-node ranch-router");
            let is_reported = format!("(ranch status || true) | grep 'ranch2) is .* {words}'");
            run("ranch1", &format!("until {is_reported} && {}; do sleep 1; done", whoami(&valid)));
            assert_eq!(run("ranch2", read_certificate), certificate);
        }
        // The restarts can take less time than this key's life.
        assert_fails(machines, "ranch1", &format!("sleep 2; {}", whoami(&expired)), "key");
    });
}

#[test]
fn two_years_pass_and_a_machine_returns_after_thirteen_months() {
    after_init(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        let set_clocks = |days: u32| {
            for machine in super::machines::NAMES {
                run(machine, &format!("echo +{days}d > /etc/faketimerc"));
            }
        };
        run("ranch4", "dpkg -i ~/ranch_*.deb");
        run("ranch3", "systemctl stop ranch-node ranch-router");
        set_clocks(396);
        for machine in super::machines::NAMES {
            use_fake_clock(machines, machine);
        }
        for machine in ["ranch1", "ranch2"] {
            run(machine, "systemctl restart ranch-node ranch-router");
        }
        // The expired certificates are renewed once two nodes agree on the time.
        run("ranch2", "until ranch tenant list; do sleep 1; done");
        // A machine that the absent one has never met comes to lead the meta group.
        run("ranch4", &join_command(machines, "ranch2"));
        let hand_over = "until (ranch status --json || true) | jq -e '.meta.leader == 4'; do
          ranch node drain ranch1 --force || true; ranch node drain ranch2 --force || true; done";
        run("ranch4", hand_over);
        run("ranch3", "systemctl start ranch-node ranch-router");
        let wait_for_no_problem =
            "for _ in $(seq 90); do ranch status && exit; sleep 1; done; false";
        run("ranch4", "until (ranch status || true) | grep backup_missing; do sleep 1; done");
        assert_fails(machines, "ranch4", "ranch status", "no backup exists");
        run("ranch4", "ranch backup /tmp/backups");
        run("ranch3", wait_for_no_problem);
        run("ranch3", "ranch node undrain ranch2; ranch node remove ranch1 --wait");
        assert_eq!(run("desk", "ranch read hello.txt"), "Hello");

        // The routers renew their certificates while they run.
        set_clocks(730);
        for machine in ["ranch2", "ranch3", "ranch4"] {
            let is_renewed = "openssl x509 -checkend $((1000 * 86400)) -in https.crt";
            run(
                machine,
                &format!("cd /var/lib/ranch/identity; until {is_renewed}; do sleep 1; done"),
            );
        }
        set_clocks(800);
        // A backup before the cluster's time has followed the clocks would be 70 days old.
        let is_months_old = "(ranch status --json || true) | jq -e '.backup.age_s > 400 * 86400'";
        run("ranch4", &format!("until {is_months_old}; do sleep 1; done"));
        assert_fails(machines, "ranch4", "ranch status", "backup_missing");
        run("ranch4", "ranch backup /tmp/backups");
        run("ranch3", wait_for_no_problem);
        run("desk", "until ranch write hello.txt again; do sleep 1; done");
    });
}
