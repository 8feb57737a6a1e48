"""Measure how long a tenant waits during its own large operations, and how long these take.

One folder has all notes, of 1 KB each. Three clients of the same tenant read, write and renew
scrolls in another folder of the same phext, each with pauses of 10 ms.
"""

import os
import time
from argparse import ArgumentParser
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event

from .support.client import Tenant, request
from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row, table

REQUESTS = {
    "read": ("read/agents/memory", "GET"),
    "write": ("write/agents/log?s=hay", "PUT"),
    "renewal": ("touch/agents/lock?ttl_s=600", "POST"),
}


def longest_wait_ms(tenant: Tenant, path: str, method: str, end: Event) -> float:
    """Repeat a request until the end."""
    longest = 0.0
    while not end.wait(0.01):
        began = time.monotonic()
        tenant.client.exchange(request(tenant.key, path, method=method))
        longest = max(longest, time.monotonic() - began)
    return longest * 1000


def measure(ranch: Ranch, tenant: Tenant, name: str, words: str, *paths: str) -> None:
    """Run a command beside the other clients, and print its row."""
    end, before = Event(), ranch.processor_seconds()
    with ThreadPoolExecutor() as pool:
        clients = [
            pool.submit(longest_wait_ms, tenant.another(), path, method, end)
            for path, method in REQUESTS.values()
        ]
        try:
            seconds, _ = ranch.run(words, *paths, key=tenant.key)
        finally:
            end.set()
    row(name, seconds, ranch.processor_seconds() - before, *(one.result() for one in clients))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--notes", 100_000, "notes in the folder")
    add_count(parser, "--nodes", 3, "nodes of the cluster")


def main(notes: int, nodes: int) -> None:
    """Import the folder, and change it with one command after another."""
    with TemporaryDirectory() as folder, start_ranch(nodes=nodes) as ranch:
        for number in range(notes):
            Path(folder, f"note{number}.md").write_text(os.urandom(500).hex())
        # Connect only now: the router closes a connection that is idle for so long.
        tenant = ranch.add_tenant("will")
        for name in ["memory", "lock"]:
            tenant.send(f"write/agents/{name}", "hay")
        waits = (f"longest {name}, ms" for name in REQUESTS)
        table(f"{notes:,} notes", "seconds", "cluster CPU seconds", *waits)
        measure(ranch, tenant, "`import`", "import --at a/", folder)
        imported = tenant.another().call("watch?wait=0")["revision"]
        measure(ranch, tenant, "`mv --dry-run`", "mv a/ b/ --dry-run")
        measure(ranch, tenant, "`mv`", "mv a/ b/")
        measure(ranch, tenant, "`delete -r`", "delete -r b/")
        measure(ranch, tenant, "`revert -r`", f"revert -r a/ --at {imported}")
