#!/usr/bin/env python3
"""Test the Helm chart: `make test-helm`, or `check.py SCENARIO`. Needs root, for namespaces.

Helm installs the chart into a real API server with Kubernetes' controllers, and the pods run as
processes. The steps follow docs/how-to/kubernetes.md. RANCH names the binary. RANCH_PREVIOUS_BINARY
may name that of the previous release, for the pods of that release's chart.
"""

import base64
import json
import os
import secrets
import shutil
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from api_server import run, wait_until
from installation import CHART, Release, expect
from kubelet import ZONES
from pods import ADDRESSES, NODES, SERVICE, Pod

BINARY = os.environ["RANCH"]
IMAGES = {
    "ranch:0": os.environ.get("RANCH_PREVIOUS_BINARY", BINARY),
    "ranch:1": BINARY,
    "ranch:2": BINARY,
}
BASE = "shards=6,nodes.minReadySeconds=2"
BACKUP = "backup.schedule=0 3 * * *,backup.claim=backups,backup.encryptionSecret=encryption"
# Time in which Kubernetes would have deleted a pod, if it were going to.
QUIET_S = 10


def is_balanced(release: Release, count: int) -> bool:
    """Whether all nodes have replicas, each shard is in all zones, and nothing moves."""
    status = json.loads(release.request("admin/cluster"))
    placed = [shard["replicas"] for shard in status["shards"]]
    return (
        len({node for replicas in placed for node in replicas}) == count
        and all(len({node % len(ZONES) for node in it}) == len(ZONES) for it in placed)
        and not (status.get("moves") or status["problems"])
    )


def check_backup(release: Release) -> None:
    """Run the backup job, whose repository is encrypted."""
    job = release.api.get("apis/batch/v1", "cronjobs/ranch-backup")["spec"]["jobTemplate"]
    deadline = timedelta(seconds=job["spec"]["activeDeadlineSeconds"])
    expect(deadline < timedelta(days=1), "a stuck job ends before the next day's")
    pod = Pod(release.api, release.home / "backup", BINARY, job["spec"]["template"], "")
    expect(pod.process.wait(120) == 0, "the backup job succeeds")
    verify = [BINARY, "verify", f"{release.home}/backup/backups/ranch"]
    without_key = subprocess.run(verify, check=False, capture_output=True, text=True)
    expect(without_key.returncode and "encrypted" in without_key.stderr, "the backup is encrypted")
    run(*verify, "--encryption-key-file", release.home / "backup.key")


def check_rollback_of_backups(release: Release, values: str) -> None:
    """The last upgrade has added the backup job. Only an explicit upgrade may end it."""

    def has_job() -> bool:
        return bool(release.api.get("apis/batch/v1", "cronjobs")["items"])

    release.api.helm("rollback", "ranch")
    expect(has_job(), "a rollback keeps the backup job")
    refusal = release.try_upgrade("--reuse-values")
    expect("would end the backups" in refusal, "the next upgrade does not drop it either")
    release.upgrade("backup.schedule=")
    expect(not has_job(), "an explicit upgrade ends it")
    release.upgrade(values)


def check_role(release: Release) -> None:
    """Install a backup job that uses a role, and read it back. YAML takes `yes` for a boolean."""
    values = "image=ranch:1,secret=ranch,backup.schedule=@daily,backup.s3=s3://bucket/ranch"
    values += ",backup.serviceAccount=backups,backup.s3Secret=s3"
    values += ",backup.webIdentity.roleArn=role,backup.env.AWS_REGION=eu-west-1"
    # The kubelet runs no pod of this release, so its founding would never end.
    release.api.helm("install", "yes", CHART, "--no-hooks", "--set", values)
    job = release.api.get("apis/batch/v1", "cronjobs/yes-backup")["spec"]["jobTemplate"]
    pod = job["spec"]["template"]["spec"]
    variables = {it["name"]: it.get("value") for it in pod["containers"][0]["env"]}
    mounts = {it["name"]: it["mountPath"] for it in pod["containers"][0]["volumeMounts"]}
    volume = next(it for it in pod["volumes"] if "projected" in it)
    token = volume["projected"]["sources"][0]["serviceAccountToken"]["path"]
    wanted = {"AWS_ROLE_ARN": "role", "AWS_REGION": "eu-west-1"}
    wanted["AWS_WEB_IDENTITY_TOKEN_FILE"] = f"{mounts[volume['name']]}/{token}"
    expect(pod["serviceAccountName"] == "backups", "the backup job has its service account")
    expect(wanted.items() <= variables.items(), "its variables name the role and the token")
    release.api.helm("uninstall", "yes")


def check_omitted_values(release: Release, *names: str) -> None:
    """An upgrade must not lose the values that the release has."""
    for flags in [[], ["--reset-values"]]:
        refusal = release.try_upgrade("--set=image=ranch:2", *flags)
        expect(all(name in refusal for name in names), f"an upgrade may not omit {names} {flags}")
    for flag in ["--reuse-values", "--reset-then-reuse-values"]:
        release.expect_accepted(f"it may use {flag}", "--set=image=ranch:2", flag)
    ending = ["--reuse-values", "--set=backup.schedule="]
    release.expect_accepted("it may end the backups explicitly", *ending)


def check_unrecorded_values(release: Release) -> None:
    """Charts before 0.9.0 keep no record of the values, so the operator must confirm them."""

    def record(names: str | None) -> None:
        release.api.patch("configmaps/ranch", {"metadata": {"annotations": {key: names}}})

    key = "ranch/values"
    recorded = release.api.get("api/v1", "configmaps/ranch")["metadata"]["annotations"][key]
    record(None)
    confirmation = f"resetRevision={release.revision() + 1}"
    refusal = release.try_upgrade("--reuse-values")
    expect("no record" in refusal and confirmation in refusal, "unknown values stop an upgrade")
    release.expect_accepted("it may confirm them", "--reuse-values", f"--set={confirmation}")
    record(recorded)


def check_repair(release: Release, more_values: str) -> None:
    """The first node needs more memory. Nothing may stop the others while it is down."""

    def is_broken(pod: Any) -> bool:
        limit = pod["spec"]["containers"][0]["resources"]["limits"]["memory"]
        return bool(pod["metadata"]["name"] == NODES[0] and limit == "2Gi")

    release.kubelet.is_broken, deleted = is_broken, release.kubelet.deleted
    wait_until("the failure", lambda: NODES[0] not in release.ready_nodes())
    values, revision = f"{more_values},nodes.resources.limits.memory=4Gi", release.revision()
    for force in [0, revision]:
        forced = f"--set={values},nodes.forceRevision={force}"
        refusal = release.try_upgrade("--reuse-values", forced)
        expect(f"forceRevision={revision + 1}" in refusal, "a restart is refused while one is down")
    values += f",nodes.forceRevision={revision + 1}"
    shrunk = release.try_upgrade("--reuse-values", f"--set={values},nodes.count=2")
    expect("would stop ranch-2" in shrunk, "even a forced upgrade removes no member")
    deleted.clear()
    expect("delete pod" in release.upgrade(values), "a forced upgrade names the next step")
    time.sleep(QUIET_S)
    expect(not deleted, "it restarts no node")
    release.api.delete("api/v1", f"pods/{NODES[0]}")
    release.wait_for_ready(NODES[:3])
    with release.load("repair"):
        release.upgrade(more_values)
        release.wait_for_rollout(3)
    expect(deleted == ["ranch-0", "ranch-2", "ranch-1"], "the next upgrade updates the others")


def check_eviction(release: Release) -> None:
    """Only a broken pod may be evicted, and the others keep serving."""
    release.kubelet.is_broken = lambda pod: pod["metadata"]["name"] == NODES[1]
    release.wait_for_ready([NODES[0], NODES[2]])
    time.sleep(QUIET_S)
    expect(release.add_tenant("eviction"), "the service has routers while a node is down")
    expect(not release.evict(NODES[0]) and not release.evict(NODES[2]), "sound pods stay")
    expect(release.evict(NODES[1]), "the broken pod can be evicted")
    release.kubelet.is_broken = lambda _: False
    release.wait_for_rollout(3)


def check_broken_link(release: Release) -> None:
    """The first two nodes cannot reach each other, so both depend on the third."""
    route = ["blackhole", ADDRESSES[NODES[1]]]
    run("ip", "-n", NODES[0], "route", "add", *route)
    release.wait_for_ready([NODES[0], NODES[2]])
    time.sleep(QUIET_S)
    expect(not release.evict(NODES[2]), "a broken link uses up the disruption budget")
    run("ip", "-n", NODES[0], "route", "delete", *route)
    release.wait_for_rollout(3)


def check_failure_in_rollout(release: Release) -> None:
    """A rollout halts if a node fails that it has not reached yet."""
    deleted = release.kubelet.deleted
    deleted.clear()
    release.kubelet.is_broken = lambda pod: (
        pod["metadata"]["name"] == NODES[0] and NODES[2] in deleted
    )
    release.upgrade("image=ranch:2")
    wait_until("the first restart", lambda: NODES[2] in deleted)
    wait_until("its return", lambda: release.request("admin/cluster").count('"state":"up"') > 1)
    time.sleep(QUIET_S)
    expect(NODES[1] not in deleted, "a rollout halts while a node is down")
    release.kubelet.is_broken = lambda _: False
    release.wait_for_rollout(3)


def check_scaling(release: Release) -> None:
    """Grow to five nodes, and shrink to four."""
    release.kubelet.deleted.clear()
    with release.load("scaling"):
        release.upgrade("nodes.count=5")
        release.wait_for_rollout(5)
        wait_until("replicas on five nodes", lambda: is_balanced(release, 5))
        release.wait_for_ready(NODES)
        check_omitted_values(release, "nodes.count")
        insisting = f"--set=nodes.count=4,nodes.forceRevision={release.revision() + 1}"
        expect("is a member" in release.try_upgrade("--reuse-values", insisting), "members stay")
        renumbered = release.try_upgrade("--reuse-values", "--set=nodes.ids.3=101")
        expect("the id of ranch-3" in renumbered, "a member keeps its id")
        misspelled = release.try_upgrade("--reuse-values", "--set=holdversion=true")
        expect("no value holdversion" in misspelled, "a misspelled value is refused")
        revision = release.revision()
        refusal = release.refusal("rollback", "ranch")
        expect("rollback-would-stop-ranch-3" in refusal, "a rollback to fewer nodes is refused")
        recovers = (not release.refusal("rollback", "ranch", revision) for _ in range(2))
        expect(any(recovers), "a rollback to the deployed revision ends the pending one")
        expect(not release.kubelet.deleted, "no pod has stopped")
    release.ranch("node", "remove", NODES[4], "--wait")
    release.wait_for_ready(NODES[:4])
    release.upgrade("nodes.count=4")
    release.wait_for_rollout(4)
    expect(release.kubelet.deleted == [NODES[4]], "a removed node's pod can go")


def check_volume_growth(release: Release, count: int) -> None:
    """Follow 'Grow the volumes'."""
    larger = ["--reuse-values", "--set=nodes.storage=40960Mi"]
    expect("Grow the volumes" in release.try_upgrade(*larger), "a new size needs the procedure")
    release.kubelet.deleted.clear()
    for name in NODES[:count]:
        size = {"spec": {"resources": {"requests": {"storage": "40Gi"}}}}
        release.api.patch(f"persistentvolumeclaims/data-{name}", size)
    release.orphan_pods()
    shrunk = release.try_upgrade(*larger, "--set=nodes.count=2")
    expect("is a member" in shrunk, "the guards work without the StatefulSet")
    release.upgrade("nodes.storage=40960Mi")
    release.wait_for_rollout(count)
    expect(not release.kubelet.deleted, "the volumes grow without a restart")
    release.expect_accepted("the next upgrade accepts their size", "--reuse-values")


def check_lost_volume(release: Release) -> None:
    """Follow 'Replace a lost volume', with a join secret that has been replaced."""
    key = release.add_tenant("volume")
    release.request("insert?p=notes&c=1.1.1/1.1.1/1.1.1", "hay", key)
    secret = release.ranch("node", "secret").strip()
    release.api.patch("secrets/ranch-join", {"stringData": {"join.secret": secret}})
    release.upgrade("image=ranch:2")
    kept = release.api.get("api/v1", "secrets/ranch-join")["data"]["join.secret"]
    expect(base64.b64decode(kept).decode() == secret, "an upgrade keeps the join secret")
    machine_key = release.home / NODES[1] / "var/lib/ranch/identity/machine.key"
    lost = machine_key.read_text()
    release.kubelet.deleted.clear()
    release.api.delete("api/v1", f"persistentvolumeclaims/data-{NODES[1]}")
    release.api.delete("api/v1", f"pods/{NODES[1]}")
    wait_until("a new key", lambda: machine_key.read_text() != lost)
    time.sleep(QUIET_S)
    expect(NODES[1] not in release.ready_nodes(), "the join secret alone replaces no key")
    release.ranch("node", "readmit", NODES[1])
    release.wait_for_rollout(4)
    wait_until("replicas on four nodes", lambda: is_balanced(release, 4))
    stored = release.request("select?p=notes&c=1.1.1/1.1.1/1.1.1", key=key)
    expect(stored == "hay", "a readmitted node returns with an empty volume")


def check_empty_volumes(release: Release) -> None:
    """All volumes are missing for a while, as if their disks were not mounted."""
    key = release.add_tenant("mounts")
    release.request("insert?p=notes&c=1.1.1/1.1.1/1.1.1", "hay", key)
    volumes = [release.home / name / "var/lib/ranch" for name in NODES[:3]]

    def restart_after(change: Callable[[Path], object]) -> None:
        release.kubelet.is_broken = lambda _: True
        containers = [release.container(name) for name in NODES[:3]]
        wait_until("the crash", lambda: all(it.process.poll() is not None for it in containers))
        release.wait_for_ready([])
        for volume in volumes:
            change(volume)
        release.kubelet.is_broken = lambda _: False

    def mount(volume: Path) -> None:
        shutil.rmtree(volume)
        volume.with_name("disk").rename(volume)

    restart_after(lambda volume: volume.rename(volume.with_name("disk")))
    log = release.home / f"{NODES[0]}.log"
    start = len(log.read_text())

    def has_decided() -> bool:
        return bool(release.ready_nodes()) or "mount the nodes' volumes" in log.read_text()[start:]

    wait_until("the first node to say why it waits", has_decided)
    time.sleep(QUIET_S)
    is_founded = any("settled = true" in it.read_text() for it in identities(volumes))
    expect(not is_founded and not release.ready_nodes(), "empty volumes found no second cluster")
    restart_after(mount)
    release.wait_for_rollout(3)
    stored = release.request("select?p=notes&c=1.1.1/1.1.1/1.1.1", key=key)
    expect(stored == "hay", "the cluster returns with its volumes")


def identities(volumes: list[Path]) -> list[Path]:
    """The files in which nodes keep their membership."""
    return [file for volume in volumes for file in volume.glob("*/identity.toml")]


def check_second_installation(release: Release) -> None:
    """Follow 'If all volumes are empty', after the release has been uninstalled."""
    wait_until("the pods' end", lambda: not release.api.get("api/v1", "pods")["items"])
    again = ["install", "ranch", CHART, f"--set=image=ranch:1,{BASE}"]
    hooks = release.api.helm(*again, "--dry-run=server")
    expect("ranch-founding" not in hooks, "with the old claims, an installation founds nothing")
    release.api.delete("api/v1", claims := "persistentvolumeclaims")
    wait_until("the claims' end", lambda: not release.api.get("api/v1", claims)["items"])
    release.api.helm(*again, "--wait")
    expect(release.ready_nodes() == NODES[:3], "without them, it founds a new cluster")
    expect(release.api.get("api/v1", "configmaps/ranch-founded"), "and records that")


def new_installation(release: Release) -> None:
    """A cluster with machine keys, from its installation on."""
    release.api.helm("lint", "--strict", CHART, f"--set=image=ranch:1,{BACKUP}")
    release.api.helm("install", "ranch", CHART, f"--set=image=ranch:1,{BASE}")
    release.wait_for_rollout(3)
    (release.home / "ca.crt").write_text(ca := release.ranch("certs", "ca"))
    release.admin_key = release.ranch("admin-key", "add", "--label=operator").strip()
    wait_until("three nodes in three zones", lambda: is_balanced(release, 3))
    files = ["identity/machine.key", "admin.key"]
    keys = {
        (release.home / it / "var/lib/ranch" / file).read_text()
        for it in NODES[:3]
        for file in files
    }
    expect(len(keys) == len(files) * 3, "each node has its own keys")
    volumes = release.container(NODES[0]).template["spec"]["volumes"]
    expect(not any("secret" in volume for volume in volumes), "a node mounts no Secret")
    check_empty_volumes(release)
    refusal = release.try_upgrade("--reuse-values", f"--set={BACKUP}")
    expect("backup.loginSecret" in refusal, "a backup job without a login is refused")
    backup_key = release.ranch("admin-key", "add", "--label=backups")
    release.add_secret("login", {"admin.key": backup_key, "ca.crt": ca})
    release.upgrade(with_backups := f"{BACKUP},backup.loginSecret=login")
    check_rollback_of_backups(release, with_backups)
    check_backup(release)
    check_omitted_values(release, "backup.schedule", "shards")
    check_eviction(release)
    check_broken_link(release)
    check_repair(release, "holdVersion=true")
    nodes = json.loads(release.request("admin/cluster"))["nodes"]
    held = {node["settings"]["[cluster] hold_version"] for node in nodes}
    expect(held == {"true"}, "all nodes hold the cluster version")
    check_failure_in_rollout(release)
    check_scaling(release)
    check_volume_growth(release, 4)
    check_lost_volume(release)
    release.api.helm("uninstall", "ranch")
    wait_until("the job's end", lambda: not release.api.get("apis/batch/v1", "cronjobs")["items"])
    check_second_installation(release)


def own_ca(release: Release) -> None:
    """A cluster that the previous release's chart has installed, with a Secret for all keys."""
    home, checkout = release.home, CHART.parents[1]
    commit = run(checkout / "scripts/previous-release", "--commit").strip()
    run("git", "-C", checkout, "archive", f"--output={home}/old.tar", f"{commit}:deploy/helm")
    (old_chart := home / "old").mkdir()
    run("tar", "-C", old_chart, "-xf", home / "old.tar")
    only_config = ["--set=image=ranch:1,nodes.count=5", "--show-only=templates/config.yaml"]
    rendered = release.api.helm("template", "ranch", CHART, *only_config)
    (config := home / "ranch.toml").write_text(rendered.split("ranch.toml: |\n")[1])
    run(BINARY, "certs", "init", "--config", config, "--dir", home / "certs", "--san", SERVICE)
    entries = {it.name: it.read_text() for it in (home / "certs").iterdir() if it.name != "ca.key"}
    (home / "ca.crt").write_text(entries["ca.crt"])
    release.admin_key = f"pmb-v1-{secrets.token_hex(32)}"
    release.add_secret("ranch", entries | {"admin.key": release.admin_key})
    stored = release.api.get("api/v1", "secrets/ranch")
    check_role(release)
    values = f'image=ranch:0,{BASE},{BACKUP},config=[log]\nformat = "json"'
    release.api.helm("install", "ranch", old_chart, f"--set={values}")
    release.wait_for_rollout(3)
    check_omitted_values(release, "backup.schedule", "backup.encryptionSecret", "config")
    check_repair(release, "image=ranch:1,holdVersion=true")
    check_empty_volumes(release)
    check_backup(release)
    check_eviction(release)
    check_scaling(release)
    check_volume_growth(release, 4)
    check_unrecorded_values(release)
    expect(release.api.get("api/v1", "secrets/ranch") == stored, "the Secret is unchanged")


SCENARIOS = {"new": new_installation, "own-ca": own_ca}


def abort(failure: threading.ExceptHookArgs) -> None:
    """End the test when the kubelet fails, instead of waiting for its pod."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def run_inside(scenario: str, home: Path) -> None:
    """Run a scenario, and print the ends of all logs if it fails."""
    threading.excepthook = abort
    try:
        release = Release(home, IMAGES)
        run(BINARY, "backup", "--new-key", home / "backup.key")
        release.add_secret("encryption", {"backup.key": (home / "backup.key").read_text()})
        SCENARIOS[scenario](release)
    except Exception:
        for log in sorted(home.glob("*.log")):
            lines = [line for line in log.read_text().splitlines() if "/health/" not in line]
            sys.stderr.write("\n".join([f"== {log.name}", *lines[-8:], ""]))
        raise


def main() -> None:
    """Run each scenario in namespaces of its own, whose end stops all its processes."""
    if sys.argv[1:2] == ["--inside"]:
        run_inside(sys.argv[2], Path(sys.argv[3]))
        return
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    for scenario in sys.argv[1:] or SCENARIOS:
        home = mkdtemp(prefix="ranch-helm-")
        command = [*unshare, sys.executable, __file__, "--inside", scenario, home]
        if subprocess.run(command, check=False).returncode:
            sys.exit(f"{scenario} has failed; the logs and volumes are in {home}")
        shutil.rmtree(home)


if __name__ == "__main__":
    main()
