"""Measure what a node receives after it has missed 1 MiB of changes.

One of three nodes is stopped while 5,243 notes of 200 bytes are written, one at a time. The figure
covers all of its connections from its restart until it has caught up. Needs `ss`.
With --etcd, an etcd follower misses the same writes, in a cluster with the same data.
"""

import os
import re
import subprocess
import time
from argparse import ArgumentParser
from base64 import b64encode
from contextlib import ExitStack

from .support.client import request
from .support.common import row, table, wait_until
from .support.etcd import Etcd
from .support.network import SITES, Network
from .support.nodes import Nodes

MIB = 1 << 20
# Longer than a node takes to flush its state and purge its log.
PURGE_S = 15
MISSED_NOTES = MIB // 200 + 1
# etcd's limit for the operations in a transaction.
TRANSACTION_OPS_MAX = 128


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--files-mib", type=int, default=3000, help="MiB of files in the shard")
    parser.add_argument("--notes", type=int, default=0, help="notes in the shard")
    parser.add_argument("--etcd", action="store_true", help="also measure etcd")


def received_bytes(pid: int) -> int:
    """Sum what the open connections of a process have received."""
    lines = subprocess.check_output(["ss", "-tinpO"], text=True)
    return sum(map(int, re.findall(rf"pid={pid},.*bytes_received:(\d+)", lines)))


def note() -> str:
    """Make a note's content."""
    return os.urandom(100).hex()


def on_ranch(files_mib: int, notes: int) -> int:
    """Count the bytes that a Ranch node receives."""
    with ExitStack() as stack:
        nodes = Nodes(stack)
        nodes.start(1, 2, 3)
        tenant = nodes.ranch.add_tenant("archive")
        for number in range(files_mib):
            photo = request(tenant.key, f"files/{number}.jpg", os.urandom(MIB), "PUT")
            tenant.client.exchange(photo)
        texts = ((f"old/{number}.md", note()) for number in range(notes))
        tenant.batch([{"op": "write", "c": at, "text": text} for at, text in texts], 1000)
        wait_until(nodes.is_settled)
        nodes.processes[3].terminate()
        nodes.processes[3].wait()
        for number in range(MISSED_NOTES):
            tenant.send(f"write/new/{number}.md", note().encode())
        time.sleep(PURGE_S)
        nodes.start(3)
        return received_bytes(nodes.processes[3].pid)


def on_etcd(files_mib: int, notes: int) -> int:
    """Count the bytes that an etcd member receives."""

    def put(key: str, value: bytes) -> dict[str, str]:
        return {"key": b64encode(key.encode()).decode(), "value": b64encode(value).decode()}

    with ExitStack() as stack:
        network = Network(stack)
        etcd = Etcd(network)
        leader = etcd.leader()
        absent = (leader + 1) % SITES
        for number in range(files_mib):
            etcd.call(leader, "kv/put", put(f"{number}.jpg", os.urandom(MIB)))
        ops = [{"requestPut": put(f"old/{number}.md", note().encode())} for number in range(notes)]
        for start in range(0, notes, TRANSACTION_OPS_MAX):
            etcd.call(leader, "kv/txn", {"success": ops[start : start + TRANSACTION_OPS_MAX]})
        # A member answers a linearizable read once it has caught up.
        read = {"key": b64encode(b"none").decode()}
        etcd.call(absent, "kv/range", read)
        network.nodes[absent].terminate()
        network.nodes[absent].wait()
        for number in range(MISSED_NOTES):
            etcd.call(leader, "kv/put", put(f"new/{number}.md", note().encode()))
        etcd.start(absent)
        etcd.leader()
        etcd.call(absent, "kv/range", read)
        return received_bytes(network.nodes[absent].pid)


def main(files_mib: int, notes: int, *, etcd: bool) -> None:
    """Print the table."""
    table("system", "files (MiB)", "notes", "received (MiB)")
    row("Ranch", files_mib, notes, on_ranch(files_mib, notes) / MIB)
    if etcd:
        row("etcd", files_mib, notes, on_etcd(files_mib, notes) / MIB)
