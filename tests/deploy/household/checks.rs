//! Compares `ranch status` with the facts on the machines, and watches removed machines.

use std::collections::BTreeSet;

use serde_json::Value;

use super::laptop::Laptop;
use super::servers::Servers;

/// Prints what all members must have in common: their services' version, and the CA. Fails if a
/// service is not running, or an upgrade is.
const FACTS: &str = "[ ! -e /var/cache/ranch-upgrade/job ]
for unit in node router; do /proc/$(cat /run/units/ranch-$unit.pid)/exe --version; done
cksum /var/lib/ranch/identity/ca.crt";

/// Listens in place of the router, with its certificate, and records what arrives.
const LISTEN: &str = "cd /var/lib/ranch/identity
openssl s_server -quiet -port 1337 -cert https.crt -cert_chain https.crt -key https.key \
  > /tmp/received 2>&1 &
until ss -Hltn | grep -q :1337; do kill -0 $!; sleep 0.1; done";

/// The status becomes clean, lists exactly these members, and nothing is unfinished.
pub fn cluster_settles(servers: Servers, members: &[&str]) {
    servers.eventually(|| {
        let status = clean_status(servers, members[0])?;
        let (listed, expected) = (names(&status), members.iter().copied().collect());
        if listed != expected {
            return Err(format!("the status lists {listed:?} instead of {expected:?}"));
        }
        nothing_is_unfinished(servers, &status)
    });
}

/// The status lists each member at its cable's address.
pub fn members_use_cables(servers: Servers, members: &[&str]) {
    let addrs: Vec<_> = members.iter().map(|name| format!("{}:7100", servers.ip(name))).collect();
    servers.eventually(|| {
        let status = servers.run(members[0], "ranch status --json --patience-s 0 || true");
        let status: Value = serde_json::from_str(&status).map_err(|error| error.to_string())?;
        let listed = status["nodes"].as_array().into_iter().flatten();
        let listed: BTreeSet<_> = listed.filter_map(|it| it["addr"].as_str()).collect();
        let are_back = addrs.iter().all(|addr| listed.contains(addr.as_str()));
        are_back.then_some(()).ok_or(format!("the nodes are at {listed:?}, not at {addrs:?}"))
    });
}

/// One of the status's findings contains all these words.
pub fn status_reports(servers: Servers, member: &str, words: &[&str]) {
    servers.eventually(|| {
        let findings = clean_status(servers, member).err().unwrap_or_default();
        let is_reported = findings.lines().any(|line| words.iter().all(|it| line.contains(it)));
        is_reported.then_some(()).ok_or(format!("{words:?} are not reported: {findings}"))
    });
}

/// A member's router answers 401, and accepts the key at no time before that.
pub fn key_is_refused(servers: Servers, member: &str, key: &str) {
    let url = format!("https://{}:1337/api/v2/identity", servers.ip(member));
    let curl = format!("curl -sk -w '\\n%{{http_code}}' -H 'Authorization: {key}' {url} || true");
    servers.eventually(|| {
        let answer = servers.run("desk", &curl);
        assert!(!answer.ends_with("200"), "{member} accepts an expired key");
        answer.ends_with("401").then_some(()).ok_or(answer)
    });
}

/// The status does not stay clean while something is unfinished.
pub fn status_shows_what_is_unfinished(servers: Servers, members: &[&str]) {
    let Some(member) = members.first() else { return };
    servers.eventually(|| {
        clean_status(servers, member).map_or(Ok(()), |it| nothing_is_unfinished(servers, &it))
    });
}

/// A removed machine's services stop, even after a reboot, and the laptop sends it no key.
pub fn stays_removed(servers: Servers, name: &str, laptop: &Laptop) {
    let statuses = "cd /run/units; cat ranch-node.status ranch-router.status || true";
    let has_stopped = || match &*servers.run(name, statuses) {
        "79\n78\n" => Ok(()),
        other => Err(format!("{name} was removed, but its exit statuses are {other:?}")),
    };
    servers.eventually(has_stopped);
    laptop.has_lost_nothing();
    servers.run(name, LISTEN);
    laptop.has_lost_nothing();
    let received = servers.run(name, "cat /tmp/received");
    assert!(!received.contains("pmb-"), "{name} has received a key:\n{received}");
    servers.reboot(name);
    servers.eventually(has_stopped);
}

/// The status as JSON if it is clean, or else its findings.
fn clean_status(servers: Servers, member: &str) -> Result<Value, String> {
    let output = servers.0.run(member, "ranch status --json --patience-s 0");
    let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    if status["checks"].as_array().is_some_and(Vec::is_empty) && status["moves"].is_null() {
        return Ok(status);
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("the status on {member}: {:#} {} {error}", status["checks"], status["moves"]))
}

fn nothing_is_unfinished(servers: Servers, status: &Value) -> Result<(), String> {
    if let Some(node) = nodes(status).find(|node| node["duty"] != "serving") {
        return Err(format!("the status is clean, but a node does not serve: {node}"));
    }
    let mut facts = BTreeSet::new();
    for name in names(status) {
        let output = servers.0.run(name, FACTS);
        if !output.status.success() {
            return Err(format!("the status is clean, but {name} is not ready: {output:?}"));
        }
        facts.insert(String::from_utf8(output.stdout).unwrap());
    }
    if facts.len() > 1 {
        return Err(format!("the status is clean, but the machines differ: {facts:?}"));
    }
    Ok(())
}

fn nodes(status: &Value) -> impl Iterator<Item = &Value> {
    status["nodes"].as_array().unwrap().iter()
}

fn names(status: &Value) -> BTreeSet<&str> {
    nodes(status).map(|node| node["name"].as_str().unwrap()).collect()
}
