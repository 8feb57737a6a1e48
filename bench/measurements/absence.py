"""Measure what it costs a node to join, and to catch up after an absence.

Two nodes store files of 1 MiB, or notes of 400 random characters, and a third one joins them. The
traffic is all IP packets that its network namespace receives. Its disk peak includes the log, but
not the reserve. Settings are the defaults, except that erasures begin within seconds. Needs
`unshare`, `ip`, and disk space for three copies of the data. With --etcd, an etcd follower with the
same data misses the same writes.
"""

import itertools
import os
import subprocess
import time
from argparse import ArgumentParser
from base64 import b64encode
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from signal import SIGKILL, SIGSTOP

from .space import ERASE_SOON, MIB, send, text
from .support.client import Tenant
from .support.common import add_count, row, table, wait_until
from .support.etcd import Etcd
from .support.network import SITES, Network, Place
from .support.nodes import Nodes
from .support.uplinks import ip_bytes, isolate

KILLS = 5
# Longer than a node takes to flush its state, purge its log and begin an erasure.
QUIET_S = 15
MISSED_NOTES = MIB // 200 + 1
SHORT_ABSENCE = f"has missed 1 MiB in {MISSED_NOTES:,} writes"
# etcd's limit for the operations in a transaction.
TRANSACTION_OPS_MAX = 128


def received_mib(place: Place) -> float:
    """Count what a machine has received, also on connections that have ended."""
    return ip_bytes("In", place.enter) / MIB


class Returner:
    """Runs node 3, counts its traffic and samples its disk space."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes, self.peak_mib = nodes, 0.0
        self.earlier_mib = received_mib(nodes.places[3])

    def used_mib(self, folder: str = "") -> float:
        """Measure a folder with `du`, which counts a file with two links once."""
        command = ["du", "-sk", "--exclude=reserve", str(self.nodes.folder / "node3" / folder)]
        output = subprocess.run(command, capture_output=True, check=False).stdout
        return int((output or b"0").split()[0]) / 1024

    def written_mib(self) -> float:
        """Count what the process has written."""
        counts = Path(f"/proc/{self.nodes.processes[3].pid}/io").read_text()
        return int(counts.split("wchar:")[1].split()[0]) / MIB

    def sample(self) -> None:
        """Update the peak."""
        self.peak_mib = max(self.peak_mib, self.used_mib())

    def watch_until(self, condition: Callable[[], bool]) -> None:
        """Take samples until a condition holds."""

        def is_done() -> bool:
            self.sample()
            return condition()

        wait_until(is_done, 0.5, 3_600)

    def kill_at(self, mib: float) -> None:
        """Start the node, and kill it when its state has this size."""
        self.nodes.launch(3)
        self.watch_until(lambda: self.used_mib("state") > mib)
        self.nodes.processes[3].send_signal(SIGSTOP)
        self.sample()
        self.nodes.processes[3].send_signal(SIGKILL)
        self.nodes.processes[3].wait()

    def is_quiet(self) -> bool:
        """Wait, and tell whether compactions and erasures have ended."""
        before, end = self.written_mib(), time.monotonic() + QUIET_S
        self.watch_until(lambda: time.monotonic() > end)
        return self.written_mib() < before + 1

    def catch_up(self, case: str, *, verifies: bool = False) -> None:
        """Run the node until it is in sync and quiet, and print a row."""
        self.nodes.launch(3)
        self.watch_until(self.nodes.is_settled)
        wait_until(self.is_quiet)
        sizes = [self.used_mib("state"), self.peak_mib, self.written_mib()]
        row(case, received_mib(self.nodes.places[3]) - self.earlier_mib, *map(round, sizes))
        if verifies:
            self.nodes.ranch.run("verify-state")
        self.nodes.processes[3].terminate()
        self.nodes.processes[3].wait()


def store(owner: Tenant, method: str, path: str, body: object = None) -> None:
    """Send a request, and repeat it while the cluster is overloaded."""
    for _ in range(10):
        with suppress(RuntimeError):
            return send(owner, method, path, body)
        time.sleep(1)
    return send(owner, method, path, body)


def purge_neighbour(nodes: Nodes) -> None:
    """Purge a tenant in the archive's shard, so that the nodes drop that shard's log."""
    for name in (f"guest{number}" for number in itertools.count()):
        store(nodes.ranch.add_tenant(name), "PUT", "write/setup.md", text(100))
        shards = {it["tenant_id"]: it["shard"] for it in nodes.ranch.admin("tenants")["tenants"]}
        if shards[name] == shards["archive"]:
            admin = Tenant(nodes.ranch.port, nodes.ranch.admin_key)
            store(admin, "DELETE", f"admin/tenants/{name}?purge=true")
            return


def measure(nodes: Nodes, files: int, notes: int) -> None:
    """Load the data once, and run all cases."""
    nodes.start(1, 2)
    added = nodes.ranch.admin("tenants/add", {"tenant_id": "archive", "quota_mb": MIB})
    owner = Tenant(nodes.ranch.port, added["api_key"])
    paths = [f"old/{number:07}.{'jpg' if files else 'md'}" for number in range(files + notes)]
    for path in paths[:files]:
        store(owner, "PUT", f"files/{path}", os.urandom(MIB))
    for start in range(0, notes, 250):
        some = paths[start : start + 250]
        ops = [{"op": "write", "c": path, "text": text(400).decode()} for path in some]
        store(owner, "POST", "batch", {"ops": ops})
    time.sleep(QUIET_S)
    joiner = Returner(nodes)
    for kill in range(1, KILLS + 1):
        joiner.kill_at((files + notes * 400 / MIB) * kill / (KILLS + 1))
    joiner.catch_up(f"joins, and is killed {KILLS} times")

    writer = owner.another()
    for number in range(MISSED_NOTES):
        writer.send(f"write/new/{number}.md", text(200))
    time.sleep(QUIET_S)
    Returner(nodes).catch_up(SHORT_ABSENCE)

    # Without a history, the replaced files leave some garbage in many blob files.
    if files:
        admin = Tenant(nodes.ranch.port, nodes.ranch.admin_key)
        store(admin, "PATCH", "admin/tenants/archive", {"history_s": 0})
    for number in range(100):
        store(owner, "PUT", f"files/{paths[number * len(paths) // 100]}", text(MIB // 100))
    purge_neighbour(nodes)
    time.sleep(2 * QUIET_S)
    case = "has missed 1 MiB in 100 scattered scrolls, and the log is gone"
    Returner(nodes).catch_up(case, verifies=True)


def on_etcd(files_mib: int, notes: int) -> float:
    """Count the MiB that an etcd member receives."""

    def put(key: str, value: bytes) -> dict[str, str]:
        return {"key": b64encode(key.encode()).decode(), "value": b64encode(value).decode()}

    with ExitStack() as stack:
        network = Network.local(stack)
        etcd = Etcd(network)
        leader = etcd.leader()
        absent = (leader + 1) % SITES
        for number in range(files_mib):
            etcd.call(leader, "kv/put", put(f"{number}.jpg", os.urandom(MIB)))
        ops = [{"requestPut": put(f"old/{number}.md", text(400))} for number in range(notes)]
        for start in range(0, notes, TRANSACTION_OPS_MAX):
            etcd.call(leader, "kv/txn", {"success": ops[start : start + TRANSACTION_OPS_MAX]})
        # A member answers a linearizable read once it has caught up.
        read = {"key": b64encode(b"none").decode()}
        etcd.call(absent, "kv/range", read)
        network.nodes[absent].terminate()
        network.nodes[absent].wait()
        for number in range(MISSED_NOTES):
            etcd.call(leader, "kv/put", put(f"new/{number}.md", text(200)))
        earlier_mib = received_mib(network.places[absent])
        etcd.start(absent)
        etcd.leader()
        etcd.call(absent, "kv/range", read)
        return received_mib(network.places[absent]) - earlier_mib


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--only", choices=["files", "notes"], help="use a single kind of data")
    add_count(parser, "--files-mib", 3_000, "MiB of files")
    add_count(parser, "--notes", 1_000_000, "number of notes")
    parser.add_argument("--etcd", action="store_true", help="also measure etcd")


def main(only: str | None, files_mib: int, notes: int, *, etcd: bool) -> None:
    """Print a table for each kind of data."""
    isolate()
    for kind, counts in {"files": (files_mib, 0), "notes": (0, notes)}.items():
        if only in (None, kind):
            title = f"MiB with {sum(counts):,} {kind}, for a node that"
            table(title, "received", "state", "disk peak", "written since its last start")
            with ExitStack() as stack:
                measure(Nodes(stack, ERASE_SOON, Network.local(stack).places), *counts)
            if etcd:
                row(f"{SHORT_ABSENCE}, in etcd", on_etcd(*counts), "", "", "")
