//! `ranch-chaos drill` against a deployed cluster, through a real sshd.

use super::{Machines, WAIT_UNTIL_HEALTHY, after_init, assert_fails, output_of};
use crate::support::assert_contains;

const DRILL: &str = "ranch-chaos drill --hold-s 5 --rate 60 --report /tmp/report";
const SSH: &str = "--ssh 'ssh root@{}'";

pub fn passes(machines: &Machines, nodes: &[&str]) {
    let report =
        output_of(machines, "desk", &format!("{DRILL} {SSH} --yes --nodes {}", nodes.join(",")));
    println!("{report}");
    let rows: Vec<Vec<_>> = report.lines().map(|it| it.split_whitespace().collect()).collect();
    for fault in ["restart", "kill", "pause", "partition"] {
        assert!(nodes.iter().all(|node| rows.iter().any(|row| row.starts_with(&[fault, node]))));
    }
    assert!(report.contains("no read is stale: kept") && report.contains("the drill passed"));
    output_of(machines, "desk", "grep -q 'Partition ranch1' /tmp/report/latency.svg");
    assert!(!output_of(machines, "desk", "ranch tenant list").contains("drill"));
    assert_eq!(output_of(machines, nodes[0], "nft list ruleset"), "");
}

#[test]
fn every_node_survives_every_fault() {
    after_init(|machines| passes(machines, &["ranch1", "ranch2", "ranch3"]));
}

#[test]
fn a_drill_is_safe_and_notices_failures() {
    after_init(|machines| {
        let fails =
            |flags: &str, says| assert_fails(machines, "desk", &format!("{DRILL} {flags}"), says);
        fails(SSH, "not confirmed");
        fails("--yes --ssh 'NODE={} ssh root@ranch1'", "the ssh command reached ranch1");
        a_killed_drill_leaves_no_fault(machines);

        output_of(machines, "desk", LOSE_WRITES);
        let adapted = format!("{SSH} --yes --nodes ranch1 --only kill --scripts /tmp/faults");
        fails(&adapted, "no acknowledged write is lost: BROKEN");
        output_of(machines, "desk", "grep 'NO EFFECT' /tmp/report/verdict.txt");
        assert!(!output_of(machines, "desk", "ranch tenant list").contains("drill"));

        assert_contains(&output_of(machines, "desk", WATCH), &["outage  ranch3", "passed"]);
        output_of(machines, "ranch3", "systemctl stop ranch-node");
        fails(&format!("{SSH} --yes"), "ranch3 is down. Nothing was changed");
    });
}

fn a_killed_drill_leaves_no_fault(machines: &Machines) {
    let kill = format!(
        "setsid {DRILL} {SSH} --yes --nodes ranch2 --only pause &
        node=$(ssh root@ranch2 systemctl show --property=MainPID --value ranch-node)
        until grep -q stopped /proc/$node/status; do kill -0 $!; sleep 0.1; done
        kill -KILL -- -$!"
    );
    output_of(machines, "desk", &kill);
    output_of(machines, "desk", WAIT_UNTIL_HEALTHY);
}

/// A fault that deletes the drill's scrolls behind its back. The script has Windows line endings.
const LOSE_WRITES: &str = r"mkdir /tmp/faults; sed 's/$/\r/' > /tmp/faults/kill.sh <<'END'
check() { true; }
undo() { true; }
inject() {
  for tenant in $(ranch tenant list | grep -o 'chaos_drill[^ ]*'); do
    key=$(ranch tenant key add $tenant)
    for n in 1 2 3 4; do ranch delete --key $key --phext chaos 1.1.1/1.1.1/1.1.$n || true; done
  done
}
END";

const WATCH: &str = r#"
ranch-chaos drill --watch --yes --rate 60 --report /tmp/report 2> /tmp/watch.log &
wait_for() { until grep -q "$1" /tmp/watch.log; do kill -0 $!; sleep 0.1; done; }
wait_for watching
ssh root@ranch3 systemctl stop ranch-node
wait_for outage
sleep 3
ssh root@ranch3 systemctl start ranch-node
wait_for 'healthy again'
kill -TERM $!
wait $!"#;
