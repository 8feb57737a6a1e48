//! Follows the deployment guides on several machines: runs their blocks of commands in order, each
//! on the machine that it names, and compares the output. A script in `stand-ins/` replaces
//! systemd. Another replaces ssh, unless a test starts the real one.
//!
//! The machines are namespaces, which only root can create as needed here.

mod addresses;
mod declarative;
mod drill;
mod household;
mod identity;
mod logins;
mod machines;
mod rebuilding;
mod reset;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Instant;

use machines::Machines;
use ranch_chaos::fault::clock;
use serde_json::Value;

use crate::support::{document, programs, this_test_args};

/// Set for the process inside the namespaces, to the directory that it may use.
const DIR_INSIDE: &str = "RANCH_TEST_DEPLOY";
/// The commands that set up a cluster with its own CA.
const OWN_CA: &str = "tests/deploy/own-ca.md";

#[test]
fn three_commands_deploy_a_cluster_that_is_drilled_upgraded_and_repaired() {
    after_init(|machines| {
        let user = "ps -o user= $(systemctl show --property=MainPID --value ranch-node)";
        assert_eq!(output_of(machines, "ranch2", user), "ranch\n");
        output_of(machines, "ranch3", "ranch doctor");
        with_a_client(machines, "desk", || {
            drill::passes(machines, &["ranch1"]);
            upgrade::goes_forward_and_back(machines);
            identity::replace_the_first_machine(machines);
            identity::replace_a_disk(machines);
        });
    });
}

#[test]
fn a_cluster_with_its_own_ca_is_healthy() {
    after_deployment(|machines| {
        // The doctor would mention that three shards cannot fill four nodes.
        let add_shard = "ranch cluster set --auto-shards off; ranch cluster set --shards 4
          until ranch status --json | jq -e '.notes == [] and .moves == null and .growth == null'
          do sleep 1; done";
        output_of(machines, "ranch1", add_shard);
        replicas_are_balanced(machines);
        doctor_finds_no_problem(machines);
        alerts_use_existing_metrics(machines);
        units_are_valid(machines);
        identity::doctor_finds_a_key_of_root(machines);
        a_removed_node_is_not_restarted(machines);
    });
}

#[test]
fn the_documented_steps_recover_from_each_disaster() {
    after_deployment(|machines| {
        follow(machines, "docs/how-to/recovery.md", 14);
    });
}

#[test]
fn one_server_gets_a_laptop_and_a_backup_and_grows() {
    with_machines(|machines| {
        output_of(machines, "desk", DISTRIBUTE_PACKAGE);
        follow(machines, "docs/how-to/single-server.md", 7);
        let added = output_of(machines, "ranch1", "ranch tenant key add will 2>&1");
        assert!(added.contains("https://10.77.0.13:1337' --ca-id "), "{added}");
        let status = json(machines, "ranch2", "ranch status --json");
        let mut shards = status["shards"].as_array().unwrap().iter();
        assert!(shards.all(|it| it["replicas"].as_array().unwrap().len() == 3), "{status:#}");
        // After any command, the laptop no longer needs the first machine.
        output_of(machines, "desk", "ranch whoami");
        output_of(
            machines,
            "ranch1",
            "systemctl stop ranch-node ranch-router; rm -r /var/lib/ranch/ranch1",
        );
        let sync = "cd ~; mkdir Copy; ranch sync Copy notes/ >&2; cat Copy/todo.md";
        assert_eq!(output_of(machines, "desk", sync), "Buy hay\n");
    });
}

/// Builds a package like that of a release, but for `/usr/local`: the machines share `/usr`.
const DISTRIBUTE_PACKAGE: &str = r"
cd ~/ranch
make install DESTDIR=/tmp/package
install -D deploy/deb/postinst /tmp/package/DEBIAN/postinst
printf '%s\n' 'Package: ranch' 'Version: 1' 'Architecture: all' 'Maintainer: Ranch' \
  'Description: Ranch' > /tmp/package/DEBIAN/control
dpkg-deb -Znone --build /tmp/package /tmp/ranch.deb
for machine in ranch1 ranch2 ranch3 ranch4; do
  ssh root@$machine 'mkdir -p /var/lib/dpkg; cat > ~/ranch_1.deb' < /tmp/ranch.deb
done
ln -s /tmp/package/usr/local/bin /usr/local/bin";

/// Starts sshd on the servers, and makes the administrator use it.
const START_SSHD: &str = r#"
ssh-keygen -q -t ed25519 -N '' -f /tmp/key
install -D -m 600 /tmp/key ~/.ssh/id_ed25519
printf '%s\n' 'StrictHostKeyChecking accept-new' 'BatchMode yes' 'LogLevel ERROR' > ~/.ssh/config
# These take a fraction of the defaults' CPU time.
printf '%s\n' 'KexAlgorithms ecdh-sha2-nistp256' 'Ciphers aes128-gcm@openssh.com' >> ~/.ssh/config
for machine in $(cd /run/machines; echo ranch*); do
  ssh root@$machine 'mkdir -p ~/.ssh /run/sshd; cat > ~/.ssh/authorized_keys
    sed -i "s/^root:[^:]*/root:*/" /etc/shadow
    ssh-keygen -q -t ed25519 -N "" -f /etc/host_key
    printf "%s\n" "HostKey /etc/host_key" "SetEnv PATH=$PATH" > /etc/sshd_config
    /usr/sbin/sshd -f /etc/sshd_config
    until ss -Hltn | grep -q :22; do sleep 0.1; done' < /tmp/key.pub
done
rm /stand-ins/ssh"#;

const WAIT_UNTIL_HEALTHY: &str = "for _ in $(seq 180); do
  ranch status --json | jq -e '.checks == [] and .moves == null' && exit; sleep 1
done; ranch status; false";

/// Appends 1, 2, 3 and so on to a scroll while `change` runs. No call may fail.
fn with_a_client(machines: &Machines, machine: &str, change: impl FnOnce()) {
    let start = r#"rm -f /tmp/stop /tmp/calls; (n=0; until [ -e /tmp/stop ]; do
      n=$((n + 1)); echo $n | ranch append numbers.txt >/dev/null || echo "FAILED $n"; sleep 0.3
    done; echo $n > /tmp/calls) > /tmp/client.log 2>&1 &"#;
    output_of(machines, machine, start);
    change();
    let check = "touch /tmp/stop; until [ -s /tmp/calls ]; do sleep 0.1; done
      ranch read numbers.txt | diff - <(seq $(cat /tmp/calls)); cat /tmp/client.log";
    let log = output_of(machines, machine, check);
    assert!(!log.contains("FAILED"), "{log}");
}

/// Deploys a cluster with `ranch init` and a real sshd, and calls `test`.
fn after_init(test: fn(&Machines)) {
    with_sshd(|machines| {
        follow(machines, "docs/how-to/deploy.md", 6);
        // No timer runs here, so the status would soon report the guide's schedule as stalled.
        output_of(machines, "ranch1", "ranch backup --forget /mnt/backups");
        test(machines);
    });
}

/// Calls `test` with servers that run a real sshd, and have a copy of the package.
fn with_sshd(test: impl Fn(&Machines)) {
    with_bare_servers(&[], |machines| {
        output_of(machines, "desk", DISTRIBUTE_PACKAGE);
        test(machines);
    });
}

/// Calls `test` with servers that run a real sshd, and have nothing of Ranch.
fn with_bare_servers(more: &[&'static str], test: impl Fn(&Machines)) {
    if !Path::new("/usr/sbin/sshd").exists() {
        return programs::skip("sshd is missing; `scripts/deps ssh` installs it");
    }
    with_more_machines(more, |machines| {
        output_of(machines, "desk", START_SSHD);
        test(machines);
    });
}

/// Sets up a cluster with its own CA on new machines, and calls `test`.
fn after_deployment(test: fn(&Machines)) {
    with_machines(|machines| {
        follow(machines, OWN_CA, 13);
        test(machines);
    });
}

/// Runs the calling test again in new namespaces. There it creates the machines, and calls `test`.
fn with_machines(test: impl Fn(&Machines)) {
    with_more_machines(&[], test);
}

fn with_more_machines(more: &[&'static str], test: impl Fn(&Machines)) {
    if let Some(dir) = std::env::var_os(DIR_INSIDE) {
        return test(&Machines::build(Path::new(&dir), more));
    }
    let dir = ranch_chaos::layout::scratch_dir().unwrap();
    if !rustix::process::geteuid().is_root() {
        return programs::skip("only root can create the machines");
    }
    // The first process is a shell, because it reaps orphaned processes.
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare"])
        .args(["--net", "--mount", "--pid", "--ipc", "--uts", "--fork", "--kill-child"])
        .args(["--mount-proc", "sh", "-c", "\"$@\"; exit $?", "sh"])
        .arg(std::env::current_exe().unwrap())
        .args(this_test_args())
        .env(DIR_INSIDE, dir.path())
        .status()
        .unwrap();
    assert!(status.success(), "the test in the namespaces failed: {status}");
}

fn follow(machines: &Machines, page: &str, blocks_min: usize) {
    let blocks = document::blocks(page);
    assert!(blocks.len() >= blocks_min, "{}", blocks.len());
    let mut printed = String::new();
    for block in &blocks {
        // The first line of each block is a comment with the machines that run it.
        for machine in block.script.lines().next().unwrap().trim_start_matches("# ").split(", ") {
            assert!(machines::NAMES.contains(&machine), "{page}: no machine {machine:?}");
            let began = Instant::now();
            let output = machines.run(machine, &paste(&block.script, &printed));
            let what = format!("on {machine}:\n{}", block.script);
            let output = successful_output(machines, &output, &what);
            block.assert_printed(&output);
            printed += &output;
            println!("{:6.1} s on {machine}", began.elapsed().as_secs_f64());
        }
    }
}

/// Replaces abbreviated commands with those that were printed last, as a reader would.
fn paste(script: &str, printed: &str) -> String {
    ["RANCH_JOIN_TOKEN=", "ranch login "].iter().fold(script.to_owned(), |script, start| {
        let command = printed.lines().map(str::trim).rfind(|line| line.starts_with(start));
        script.replace(&format!("{start}…"), command.unwrap_or("false"))
    })
}

/// Makes `ranch` and its services use the clock offset in `/etc/faketimerc` when they next start.
fn use_fake_clock(machines: &Machines, machine: &str) {
    let library = clock::library().expect("`scripts/deps chaos` installs it").display();
    let script = format!(
        r#"mkdir -p /etc/ranch; printf '%s\n' LD_PRELOAD={library} \
          FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_CACHE_DURATION=1 > /etc/ranch/ranch.env
        echo 'exec env $(cat /etc/ranch/ranch.env) /usr/local/bin/ranch "$@"' |
          install /dev/stdin /stand-ins/ranch"#
    );
    output_of(machines, machine, &script);
}

/// Runs a command that must fail, and checks its output.
fn assert_fails(machines: &Machines, machine: &str, command: &str, says: &str) {
    let output = machines.run(machine, &format!("exec 2>&1; {command}"));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        !output.status.success() && text.contains(says),
        "{command}\n{text}{}",
        machines.logs()
    );
}

/// Standard output of a command that must have succeeded.
fn successful_output(machines: &Machines, output: &Output, what: &str) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (out, error) = (text(&output.stdout), text(&output.stderr));
    let logs = || machines.logs();
    assert!(output.status.success(), "{what}\n{}\n{out}\n{error}\n{}", output.status, logs());
    out
}

fn output_of(machines: &Machines, machine: &str, command: &str) -> String {
    successful_output(machines, &machines.run(machine, command), command)
}

fn json(machines: &Machines, machine: &str, command: &str) -> Value {
    serde_json::from_str(&output_of(machines, machine, command)).unwrap()
}

/// All machines have equal numbers of replicas, plus or minus one.
fn replicas_are_balanced(machines: &Machines) {
    let status = json(machines, "ranch3", "ranch status --json");
    let mut replicas = BTreeMap::<u64, usize>::new();
    for shard in status["shards"].as_array().unwrap() {
        for node in shard["replicas"].as_array().unwrap() {
            *replicas.entry(node.as_u64().unwrap()).or_default() += 1;
        }
    }
    let (least, most) = (replicas.values().min().unwrap(), replicas.values().max().unwrap());
    assert!(replicas.len() == 4 && most - least <= 1, "{replicas:?}");
}

/// `ranch doctor` finds on every machine that its node and router run and that all others are
/// reachable.
fn doctor_finds_no_problem(machines: &Machines) {
    for machine in ["ranch1", "ranch2", "ranch3", "ranch4"] {
        let report = json(machines, machine, "ranch doctor --json");
        let findings = report["findings"].as_array().unwrap();
        let healthy = |check: &str| {
            let found = findings.iter().filter(|finding| finding["check"] == check);
            found.filter(|finding| finding["level"] == "ok").count()
        };
        for (check, count) in [
            ("config", 1),
            ("node", 1),
            ("address", 1),
            ("data", 1),
            ("peer", 3),
            ("open files", 1),
            ("admin key", 1),
            ("router", 1),
            ("ranch", 1),
        ] {
            assert_eq!(healthy(check), count, "{check} on {machine}: {report:#}");
        }
    }
    // Another process at the node's address, here a router, is reported as a problem.
    let stopped = "\
set +e
systemctl stop ranch-node
export RANCH_NODE_4_ADDR=10.77.0.14:7199 RANCH_TLS_ALLOW_PLAINTEXT=true
ranch router --listen 10.77.0.14:7100 >/tmp/router.log 2>&1 &
router=$!
until curl -s -o /dev/null http://10.77.0.14:7100/; do
  kill -0 $router || { cat /tmp/router.log; exit 3; }
  sleep 0.1
done
unset RANCH_NODE_4_ADDR RANCH_TLS_ALLOW_PLAINTEXT
ranch doctor
status=$?
kill $router
wait $router
systemctl start ranch-node
exit $status";
    let output = machines.run("ranch4", stopped);
    let out = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{out}");
    assert!(out.contains("the process at 10.77.0.14:7100 is not ranch4"), "{out}");
}

/// The alerting rules use only existing metrics.
fn alerts_use_existing_metrics(machines: &Machines) {
    // The router must have answered requests, because metrics appear with their first value.
    let metrics = "curl -sf -H \"Authorization: Bearer $(cat /var/lib/ranch/admin.key)\" \
                   http://127.0.0.1:1337/api/v2/metrics";
    let metrics = output_of(machines, "ranch2", metrics);
    let known = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let known: BTreeSet<_> = known.collect();
    let rules = output_of(machines, "ranch3", "cat /usr/local/share/ranch/ranch-alerts.yml");
    let exprs = rules.lines().map(str::trim).filter(|line| {
        !line.starts_with('#') && !line.starts_with("summary") && !line.starts_with("remedy")
    });
    let words = exprs.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let named: BTreeSet<_> =
        words.filter(|word| word.starts_with("ranch_") || word.starts_with("sq_")).collect();
    assert!(named.len() >= 10, "{named:?}");
    let base = |name: &str| {
        let base = name.strip_suffix("_bucket").or_else(|| name.strip_suffix("_count"));
        base.unwrap_or(name).to_owned()
    };
    // These exist only while a tenant is near its quota, and after an error.
    let conditional = ["ranch_tenant_quota_ratio", "ranch_http_errors_total"];
    let unknown = named.iter().filter(|name| {
        !known.contains(**name) && !known.contains(&*base(name)) && !conditional.contains(*name)
    });
    assert_eq!(unknown.collect::<Vec<_>>(), Vec::<&&str>::new(), "known: {known:?}");
}

/// Nodes may lower the priority of compactions, and systemd accepts the units, if it is installed.
fn units_are_valid(machines: &Machines) {
    let unit =
        output_of(machines, "ranch1", "cat /usr/local/lib/systemd/system/ranch-node.service");
    let at = |line: &str| unit.lines().position(|other| other == line);
    let (denied, allowed) =
        (at("SystemCallFilter=~@privileged @resources"), at("SystemCallFilter=setpriority"));
    assert!(denied.is_some() && denied < allowed, "the last filter applies: {unit}");
    if programs::find_or_skip("systemd-analyze").is_none() {
        return;
    }
    let units = "/usr/local/lib/systemd/system/ranch-*.service";
    output_of(machines, "ranch1", &format!("systemd-analyze verify --man=no {units}"));
    let timer = "/usr/local/lib/systemd/system/ranch-backup*.timer";
    output_of(machines, "ranch1", &format!("systemd-analyze verify --man=no {timer}"));
    let security = format!("systemd-analyze security --offline=true --threshold=20 {units}");
    output_of(machines, "ranch1", &security);
}

/// A removed node exits with the status after which its unit does not restart it.
fn a_removed_node_is_not_restarted(machines: &Machines) {
    output_of(machines, "ranch1", "ranch node remove ranch4 --wait");
    let status = output_of(machines, "ranch4", "systemctl --exit-status ranch-node");
    let unit =
        output_of(machines, "ranch4", "cat /usr/local/lib/systemd/system/ranch-node.service");
    let mut settings =
        unit.lines().filter_map(|line| line.strip_prefix("RestartPreventExitStatus="));
    let finals: Vec<_> = settings.next_back().unwrap_or_default().split_whitespace().collect();
    assert!(finals.contains(&status.trim()), "{finals:?}: {status} {}", machines.logs());
}

#[test]
fn stand_ins_are_programs() {
    for name in ["ssh", "systemctl"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/deploy/stand-ins").join(name);
        let checked = Command::new("bash").args([OsStr::new("-n"), path.as_os_str()]).status();
        assert!(checked.unwrap().success(), "{name}");
    }
}
