"""Measure how much three and four equal nodes store before the first disk is full.

A hundred tenants upload files in turn. The fourth node joins when the other three are full, and
nobody runs a command. The disks are in memory, so run this as root or under `unshare -rm`.
"""

import os
import subprocess
import time
from argparse import ArgumentParser
from contextlib import ExitStack, closing, suppress

from .support.client import Client, request
from .support.common import add_count, row, table, wait_until
from .support.nodes import Nodes

FILES_PER_MIB = 4
# A disk that stays full for this long has no more log or garbage to free.
FULL_S = 20


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--disk-mib", 500, "size of each disk")


def fill(nodes: Nodes, keys: list[str], files: int) -> int:
    """Add to the files until a disk stays full, and return their number."""
    written = time.monotonic()
    while time.monotonic() < written + FULL_S:
        if any(check["code"] == "disk_full" for check in nodes.ranch.admin("cluster")["checks"]):
            time.sleep(1)
            continue
        client = Client(nodes.ranch.port)
        with closing(client.socket), suppress(OSError, RuntimeError):
            for _ in range(FILES_PER_MIB):
                key, photo = keys[files % len(keys)], os.urandom((1 << 20) // FILES_PER_MIB)
                client.exchange(request(key, f"files/{files}.jpg", photo, "PUT"))
                files, written = files + 1, time.monotonic()
    return files


def main(disk_mib: int) -> None:
    """Print the table."""
    with ExitStack() as stack:
        nodes = Nodes(stack)
        for disk in (nodes.folder / f"node{number}" for number in range(1, 5)):
            disk.mkdir()
            options = f"size={disk_mib}m,mode=700"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "disk", disk], check=True)
            stack.callback(subprocess.run, ["umount", "-l", str(disk)])
        nodes.start(1, 2, 3)
        keys = [nodes.ranch.add_tenant(f"t{number}").key for number in range(100)]
        three = fill(nodes, keys, 0)
        nodes.start(4)
        wait_until(lambda: nodes.ranch.admin("cluster")["shards"][3:] and nodes.is_settled(), 1)
        four = fill(nodes, keys, three)
        table("three nodes (MiB)", "four nodes (MiB)", "ratio")
        row(three // FILES_PER_MIB, four // FILES_PER_MIB, f"{four / three:.2f}")
