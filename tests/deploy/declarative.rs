//! `ranch deploy`.

use std::time::Instant;

use super::upgrade::some_run;
use super::{
    Machines, after_deployment, after_init, assert_fails, follow, json, output_of, with_a_client,
    with_bare_servers,
};

const DEPLOY: &str = "cd; ranch deploy ranch.toml";
const INSTALL: &str = "install -D ~/ranch-binary /usr/local/bin/ranch";
/// Gives the administrator a binary that differs only in its bytes.
const NEW_BINARY: &str = "cd /usr/local/bin; cp ranch new; echo new >> new; mv new ranch";
/// Prints what any change of a server would alter.
const FINGERPRINT: &str = "cd /run/machines; cat ranch*/run/units/*.pid 2>/dev/null || true
  find ranch*/etc/ranch ranch*/usr-local -type f -printf '%p %i %C@\n' 2>/dev/null || true";

/// Writes the file for these servers. The address between ranch4 and ranch5 is that of `desk`.
fn write_file(machines: &Machines, servers: &[u32], settings: &str) {
    let node = |n: &u32| {
        let host = n + if *n < 5 { 10 } else { 11 };
        // The last machine has neither its node's name, nor the usual directory.
        let (name, root) = if *n < 6 { ("ranch", "/var/lib/ranch") } else { ("node", "/srv/hay") };
        format!(
            "[[node]]\nid = {n}\nname = '{name}{n}'\naddr = '10.77.0.{host}:7100'\n\
             data_dir = '{root}/{name}{n}'\n"
        )
    };
    let nodes: String = servers.iter().map(node).collect();
    let text = format!("{settings}\n[router]\nlisten = '0.0.0.0:1337'\n{nodes}");
    output_of(machines, "desk", &format!("cat > ~/ranch.toml <<'END'\n{text}END"));
}

fn deploy(machines: &Machines, flags: &str) -> String {
    let began = Instant::now();
    let printed = output_of(machines, "desk", &format!("{DEPLOY} {flags}"));
    println!("{printed}{:.1} s", began.elapsed().as_secs_f64());
    printed
}

/// Pastes the printed command, and then becomes a tenant too.
fn log_in(machines: &Machines, printed: &str) {
    let command = printed.rsplit_once("as an admin:\n").unwrap().1;
    let login = command.split_once('|').unwrap().1;
    output_of(machines, "desk", &format!("{command}ranch tenant add will | {login}"));
}

fn changes_nothing(machines: &Machines, command: impl FnOnce()) {
    let before = output_of(machines, "desk", FINGERPRINT);
    command();
    assert_eq!(output_of(machines, "desk", FINGERPRINT), before);
}

fn refuses(machines: &Machines, flags: &str, says: &str) {
    let command = format!("{DEPLOY} {flags}");
    changes_nothing(machines, || assert_fails(machines, "desk", &command, says));
}

/// The cluster has these nodes, all with this `log_keep_mb`, and nothing is left to do.
fn assert_finished(machines: &Machines, ids: &[u32], log_keep_mb: &str) {
    changes_nothing(machines, || assert!(deploy(machines, "").contains("nothing to change")));
    let status = json(machines, "ranch2", "ranch status --json");
    let nodes = status["nodes"].as_array().unwrap();
    assert_eq!(
        nodes.iter().map(|node| node["id"].as_u64().unwrap() as u32).collect::<Vec<_>>(),
        ids
    );
    for node in nodes {
        assert_eq!(node["settings"]["[storage] log_keep_mb"], log_keep_mb, "{status:#}");
        assert_eq!(node["duty"], "serving", "{status:#}");
    }
    let secrets =
        "find /run/machines/ranch*/{var,etc,srv} -name 'join.secret*' 2>/dev/null || true";
    assert_eq!(output_of(machines, "desk", secrets), "");
}

#[test]
fn five_machines_are_deployed_grown_changed_upgraded_and_shrunk() {
    with_bare_servers(&["ranch5", "ranch6"], |machines| {
        output_of(machines, "desk", INSTALL);
        write_file(machines, &[1, 2, 3, 4, 5], "");
        changes_nothing(machines, || {
            assert!(deploy(machines, "--dry-run").contains("ranch5: install and start"));
        });
        log_in(machines, &deploy(machines, ""));
        assert_finished(machines, &[1, 2, 3, 4, 5], "64");
        with_a_client(machines, "desk", || {
            write_file(machines, &[1, 2, 3, 4, 5, 6], "");
            assert!(!deploy(machines, "").contains("restarting"));
            let setting = "[storage]\nlog_keep_mb = 48";
            write_file(machines, &[1, 2, 3, 4, 5, 6], setting);
            deploy(machines, "");
            assert_finished(machines, &[1, 2, 3, 4, 5, 6], "48");

            output_of(machines, "desk", NEW_BINARY);
            deploy(machines, "");
            let all = "ranch1 ranch2 ranch3 ranch4 ranch5 ranch6";
            some_run(machines, all, "node router", "/usr/local/bin/ranch");

            write_file(machines, &[2, 3, 4, 5, 6], setting);
            refuses(machines, "", "pass --remove ranch1");
            deploy(machines, "--remove ranch1");
            output_of(machines, "ranch1", "ranch reset --yes; test ! -e /var/lib/ranch/ranch1");
            assert_finished(machines, &[2, 3, 4, 5, 6], "48");
        });
    });
}

/// Kills the command after each step that has not been its last one yet, until it succeeds. Steps
/// that all machines take concurrently count once.
const INTERRUPT: &str = r#"cd; : > /tmp/seen
cat > /tmp/fatal-ssh <<'END'
if [ "$3" != -s ]; then step=upload; ssh "$@" || exit; else
  script=$(cat)
  step=$(printf '%s\n' "$script" | grep -E '^export (STEP|COMMAND|ARGUMENT)=' | paste -s)
  printf '%s\n' "$script" | ssh "$@" || exit
fi
case $step in *deploy_start* | *rewrite* | *secret* | *upgrade* | *_drain*) step="$1 $step" ;; esac
grep -qxF "$step" /tmp/seen || { echo "$step" >> /tmp/seen; kill -KILL 0; }
END
for _ in $(seq 100); do
  status=0
  setsid ranch deploy ranch.toml --ssh 'sh /tmp/fatal-ssh {host}' $FLAGS > /tmp/out &
  wait $! || status=$?
  [ $status = 137 ] || break
done
cat /tmp/seen /tmp/out; exit $status"#;

/// R24.
#[test]
fn an_interrupted_command_is_finished_by_its_repetition() {
    with_bare_servers(&[], |machines| {
        let interrupted = |flags: &str, steps: &[&str]| {
            let printed = output_of(machines, "desk", &format!("FLAGS='{flags}'; {INTERRUPT}"));
            println!("{printed}");
            assert!(steps.iter().all(|step| printed.contains(step)), "{printed}");
            printed
        };
        output_of(machines, "desk", INSTALL);
        write_file(machines, &[1, 2, 3], "");
        log_in(machines, &interrupted("", &["upload", "deploy_start", "forget_secret"]));
        assert_finished(machines, &[1, 2, 3], "64");
        with_a_client(machines, "desk", || {
            output_of(machines, "desk", NEW_BINARY);
            write_file(machines, &[1, 2, 3], "[storage]\nlog_keep_mb = 48");
            interrupted("", &["claim_drain", "node drain", "'upgrade'"]);
            some_run(machines, "ranch1 ranch2 ranch3", "node router", "/usr/local/bin/ranch");
            write_file(machines, &[2, 3, 4], "[storage]\nlog_keep_mb = 48");
            interrupted("--remove ranch1", &["deploy_rewrite", "node secret", "node remove"]);
            assert_finished(machines, &[2, 3, 4], "48");
        });
    });
}

/// The part of a test that follows the guide.
type Continuation = fn(&Machines, &dyn Fn(&str));

/// Follows the guide. `test` gets a function that applies a sed script to the guide's file.
fn after_the_guide(test: Continuation) {
    with_bare_servers(&[], |machines| {
        output_of(machines, "desk", INSTALL);
        follow(machines, "docs/how-to/declarative.md", 2);
        output_of(machines, "desk", "cp ~/ranch.toml ~/good");
        test(machines, &|script| {
            output_of(machines, "desk", &format!("sed '{script}' ~/good > ~/ranch.toml"));
        });
    });
}

#[test]
fn the_guide_deploys_a_cluster_and_unsuitable_machines_are_named() {
    after_the_guide(|machines, edit| {
        let short_path = "--ssh 'ssh {host} env PATH=/stand-ins:/usr/bin:/bin'";
        // Each login leaves a line, and the settings of interactive logins do not apply.
        let settings = r"cp ~/.ssh/config /tmp/config; printf '%s\n' 'PermitLocalCommand yes' \
            'LocalCommand echo %h >> /tmp/logins' 'RequestTTY force' 'RemoteCommand false' \
            >> ~/.ssh/config";
        output_of(machines, "desk", settings);
        assert!(deploy(machines, short_path).contains(" /usr/local/bin/ranch admin-key add"));
        let logins = output_of(machines, "desk", "cp /tmp/config ~/.ssh/config; cat /tmp/logins");
        assert_eq!(logins.lines().count(), 3, "{logins}");
        edit(concat!(
            r#"$a [[node]]\nid = 4\nname = "ranch4"\naddr = "10.77.0.14:7100"\n"#,
            r#"data_dir = "/var/lib/ranch/ranch4""#
        ));
        let banner = "--dry-run --ssh 'echo cluster of hay; printf Welcome; ssh {host}'";
        assert!(deploy(machines, banner).contains("ranch4: install and start"));
        let closed_port = "--ssh 'ssh -p $([ {} = ranch4 ] && echo 23 || echo 22) {host}'";
        refuses(machines, closed_port, "cannot use ranch4: `ssh");
        output_of(machines, "ranch4", "echo 'echo riscv64' | install /dev/stdin /stand-ins/uname");
        refuses(machines, "", "ranch4: its architecture is riscv64");
        output_of(machines, "ranch4", "rm /stand-ins/uname");
        output_of(machines, "desk", "sed -i 's|/var/lib/ranch/ranch4|/run/hay|' ~/ranch.toml");
        refuses(machines, "", "the services cannot keep data in /run/hay");
        output_of(machines, "desk", "sed -i 's|/run/hay|/var/lib/ranch/ranch4|' ~/ranch.toml");
        // The other cluster has the same name, and this node.
        let other = "cd; (sed '/^..node/,$d' ranch.toml; tail -n 5 ranch.toml) > other.toml";
        output_of(machines, "desk", &format!("{other}; ranch deploy other.toml"));
        refuses(machines, "", "ranch4: this machine belongs to another cluster");
    });
}

#[test]
fn mistakes_leave_the_cluster_serving() {
    after_the_guide(|machines, edit| {
        edit("s|ranch/ranch2|ranch/elsewhere|");
        refuses(machines, "", "ranch2: its data is in /var/lib/ranch/ranch2");
        edit("s/0.12:/0.99:/; s/0.13:/0.12:/; s/0.99:/0.13:/");
        refuses(machines, "", "ranch2: this machine has a node's data in /var/lib/ranch/ranch3");
        edit("/^data_dir.*ranch2/q");
        refuses(machines, "--remove ranch3", "ranch3: without it, too few nodes");
        // Only a start shows that the port is in use.
        edit("s/:1337/:22/");
        with_a_client(machines, "desk", || {
            let command = format!("{DEPLOY} --accept-lost-address");
            assert_fails(machines, "desk", &command, "stopped after 0 of 3");
        });
        edit("");
        output_of(
            machines,
            "ranch1",
            "systemctl stop ranch-node ranch-router; rm -r /var/lib/ranch",
        );
        refuses(machines, "", "ranch1: it is a member, but has lost its key");
        output_of(machines, "ranch2", "ranch node readmit ranch1");
        deploy(machines, "");
        assert_finished(machines, &[1, 2, 3], "64");

        // R26: while a node hangs, no other one restarts.
        output_of(machines, "ranch3", "kill -STOP $(cat /run/units/ranch-node.pid)");
        edit(r"$a [storage]\nlog_keep_mb = 48");
        output_of(machines, "desk", "cp ~/ranch.toml /run/machines/ranch3/etc/ranch/ranch.toml");
        output_of(machines, "ranch3", "touch -d yesterday /etc/ranch/ranch.toml");
        refuses(machines, "", "no node was stopped");
    });
}

/// R30.
#[test]
fn harm_needs_a_confirmation_and_every_router_is_checked() {
    after_the_guide(|machines, edit| {
        edit("/^.router/,/^listen/d");
        let plan = deploy(machines, "--dry-run");
        assert!(plan.contains(r#"[router] listen: "0.0.0.0:1337" -> "127.0.0.1:1337""#), "{plan}");
        assert!(plan.contains("https://10.77.0.12:1337 -> http://127.0.0.1:1337"), "{plan}");
        assert!(plan.contains(" % of ") && plan.contains("tolerance: 1 node"), "{plan}");
        refuses(machines, "", "pass --accept-lost-address");
        edit("s/north/nroth/");
        refuses(machines, "", "its cluster is named north: correct [cluster] name");
        edit("");
        refuses(machines, "--remove ranch9", "ranch9: it has never been a member");
        edit("s/id = /id = 1/; s/ranch1/ranch4/; s/0.11:/0.14:/; /^data_dir/q");
        refuses(machines, "--remove ranch1,ranch2,ranch3", "first deploy a file with the old and");

        // The new port works on each machine, but not from the others.
        edit("s/:1337/:8443/");
        for machine in ["ranch1", "ranch2", "ranch3"] {
            output_of(machines, machine, "ip rule add to 10.77.0.0/24 dport 8443 prohibit");
        }
        let command = format!("{DEPLOY} --accept-lost-address");
        assert_fails(machines, "desk", &command, "does not serve at https://10.77.0.11:8443");

        // That machine has its old file back. The file also beats a command's override.
        edit("");
        assert_finished(machines, &[1, 2, 3], "64");
        output_of(machines, "ranch1", "ranch cluster set --replace-dead-after off");
        assert!(deploy(machines, "").contains("replace_dead_after_s stays 0"));
        edit(r"$a [placement]\nreplace_dead_after_s = 600");
        assert!(deploy(machines, "").contains("replace_dead_after_s: 0 (set by a command) -> 600"));
        assert_eq!(json(machines, "ranch1", "ranch status --json")["healing"]["delay_s"], 600);
    });
}

/// Starts a deployment that holds its leases, and hangs in its survey until `/tmp/go` exists.
const HANG: &str = r#"cd; rm -f /tmp/hangs /tmp/go
cat > /tmp/slow-ssh <<'END'
script=$(cat)
case $script in *"STEP='deploy_survey'"*)
  touch /tmp/hangs; until [ -e /tmp/go ]; do sleep 0.1; done
esac
printf '%s\n' "$script" | ssh "$@"
END
setsid ranch deploy ranch.toml --ssh 'sh /tmp/slow-ssh {host}' > /tmp/first 2>&1 &
echo $! > /tmp/pid
until [ -e /tmp/hangs ]; do sleep 0.1; done"#;

#[test]
fn a_dead_machine_is_skipped_and_deployments_exclude_each_other() {
    with_bare_servers(&[], |machines| {
        // All machines have the same directory.
        let write = |servers: &[u32], settings: &str| {
            write_file(machines, servers, settings);
            output_of(machines, "desk", "sed -i 's|ranch/ranch.|ranch/node|' ~/ranch.toml");
        };
        output_of(machines, "desk", INSTALL);
        write(&[1, 2, 3], "");
        assert!(deploy(machines, "").contains("found a NEW, EMPTY cluster"));

        output_of(machines, "desk", HANG);
        refuses(machines, "", "another deployment is changing ranch1");
        // It now seems to have lost its network. Its leases expire, and it cannot go on afterwards.
        output_of(machines, "desk", "kill -STOP $(cat /tmp/pid)");
        assert!(deploy(machines, "").contains("is healthy, with 3 nodes"));
        let resume = "touch /tmp/go; kill -CONT $(cat /tmp/pid)
          until grep -q 'another deployment' /tmp/first; do sleep 0.1; done";
        output_of(machines, "desk", resume);

        output_of(machines, "ranch3", "systemctl stop ranch-node ranch-router");
        let ssh = "--ssh 'ssh -p $([ {} = ranch3 ] && echo 23 || echo 22) {host}'";
        write(&[1, 2, 3], "[storage]\nlog_keep_mb = 48");
        refuses(machines, ssh, "add --skip ranch3");
        refuses(machines, &format!("{ssh} --skip ranch3"), "cannot spare another one");
        write(&[1, 2, 3, 4], "");
        assert!(deploy(machines, &format!("{ssh} --skip ranch3")).contains("has 4 nodes"));
        assert!(deploy(machines, "").contains("is healthy, with 4 nodes"));
        assert_finished(machines, &[1, 2, 3, 4], "64");
    });
}

#[test]
fn a_corrected_file_reaches_routers_that_cannot_start() {
    with_bare_servers(&[], |machines| {
        output_of(machines, "desk", INSTALL);
        let certificate = "cd /etc; openssl req -x509 -newkey ec -nodes -subj /CN=ranch \
            -pkeyopt ec_paramgen_curve:P-256 -config /dev/null -keyout site.key -out site.crt";
        for machine in ["ranch1", "ranch2", "ranch3"] {
            output_of(machines, machine, certificate);
        }
        write_file(machines, &[1, 2, 3], "");
        let keys = r"/^listen/a tls_cert = '/etc/site.crt'\ntls_key = '/etc/site.key'";
        output_of(machines, "desk", &format!("sed -i \"{keys}\" ~/ranch.toml"));
        assert_fails(machines, "desk", &format!("{DEPLOY} --wait-s 10"), "is not healthy");
        write_file(machines, &[1, 2, 3], "");
        deploy(machines, "");
        assert_finished(machines, &[1, 2, 3], "64");

        // A stopped machine that fails with a new file gets its old one back.
        output_of(machines, "ranch3", "systemctl stop ranch-node ranch-router");
        output_of(machines, "desk", "sed -i s/:1337/:22/ ~/ranch.toml");
        let command = format!("{DEPLOY} --accept-lost-address --wait-s 10");
        assert_fails(machines, "desk", &command, "ranch3: returning to its previous file");
        output_of(machines, "ranch3", "grep :1337 /etc/ranch/ranch.toml");
    });
}

#[test]
fn a_cluster_from_init_is_adopted_repaired_and_started_afresh() {
    const LOSE_DATA: &str = "systemctl stop ranch-node ranch-router; rm -r /var/lib/ranch/ranch?";
    after_init(|machines| {
        let status = json(machines, "ranch1", "ranch status --json");
        let name = format!("[cluster]\nname = {}\n", status["name"]);
        let setting = format!("{name}[storage]\nlog_keep_mb = 48");
        with_a_client(machines, "desk", || {
            write_file(machines, &[1, 2, 3], &name);
            deploy(machines, "");
            assert_finished(machines, &[1, 2, 3], "64");

            // No node may restart before the dead one is replaced.
            output_of(machines, "ranch1", "systemctl stop ranch-node ranch-router");
            write_file(machines, &[2, 3, 4], &setting);
            deploy(machines, "--remove ranch1");
            assert_finished(machines, &[2, 3, 4], "48");
        });

        // The founder has lost its key too.
        output_of(machines, "ranch2", &format!("{LOSE_DATA} /var/lib/ranch/identity"));
        output_of(machines, "ranch3", LOSE_DATA);
        output_of(machines, "ranch4", LOSE_DATA);
        for machine in ["ranch2", "ranch3", "ranch4"] {
            refuses(machines, "", "run `ranch node forget-cluster` on each");
            output_of(machines, machine, "ranch node forget-cluster");
        }
        deploy(machines, "");
        assert_finished(machines, &[2, 3, 4], "48");
    });
}

#[test]
fn a_cluster_with_its_own_ca_is_managed_too() {
    const SSH: &str = "--ssh 'ssh root@{}'";
    after_deployment(|machines| {
        output_of(machines, "desk", INSTALL);
        output_of(machines, "desk", r"printf '[storage]\nlog_keep_mb = 48\n' >> ~/ranch.toml");
        output_of(machines, "desk", NEW_BINARY);
        deploy(machines, SSH);
        some_run(machines, "ranch1 ranch2 ranch3 ranch4", "node router", "/usr/local/bin/ranch");
        output_of(machines, "ranch1", "ranch node restart ranch1 --ssh 'env NODE={}'");
        let status = json(machines, "ranch1", "ranch status --json");
        assert_eq!(status["nodes"][3]["settings"]["[storage] log_keep_mb"], "48");
        changes_nothing(machines, || assert!(deploy(machines, SSH).contains("nothing to change")));
        output_of(machines, "desk", "sed -i '/^dir = /d' ~/ranch.toml");
        refuses(machines, SSH, "ranch1: this change of [tls]");
    });
}
