"""Measure what a node receives after it has missed 1 MiB of changes.

One of three nodes is stopped while 5,243 notes of 200 bytes are written, one at a time. The figure
covers all of its connections from its restart until it has caught up. Needs `ss`.
"""

import os
import re
import subprocess
import time
from argparse import ArgumentParser
from contextlib import ExitStack

from .support.client import request
from .support.common import row, table, wait_until
from .support.nodes import Nodes

MIB = 1 << 20
# Longer than a node takes to flush its state and purge its log.
PURGE_S = 15


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--files-mib", type=int, default=3000, help="MiB of files in the shard")
    parser.add_argument("--notes", type=int, default=0, help="notes in the shard")


def received_bytes(pid: int) -> int:
    """Sum what the open connections of a process have received."""
    lines = subprocess.check_output(["ss", "-tinpO"], text=True)
    return sum(map(int, re.findall(rf"pid={pid},.*bytes_received:(\d+)", lines)))


def main(files_mib: int, notes: int) -> None:
    """Print the table."""
    with ExitStack() as stack:
        nodes = Nodes(stack)
        nodes.start(1, 2, 3)
        tenant = nodes.ranch.add_tenant("archive")
        for number in range(files_mib):
            photo = request(tenant.key, f"files/{number}.jpg", os.urandom(MIB), "PUT")
            tenant.client.exchange(photo)
        texts = ((f"old/{number}.md", os.urandom(100).hex()) for number in range(notes))
        tenant.batch([{"op": "write", "c": at, "text": text} for at, text in texts], 1000)
        wait_until(nodes.is_settled)
        nodes.processes[3].terminate()
        nodes.processes[3].wait()
        for number in range(MIB // 200 + 1):
            tenant.send(f"write/new/{number}.md", os.urandom(100).hex().encode())
        time.sleep(PURGE_S)
        nodes.start(3)
        table("files (MiB)", "notes", "received (MiB)")
        row(files_mib, notes, f"{received_bytes(nodes.processes[3].pid) / MIB:.2f}")
