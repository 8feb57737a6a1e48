#!/usr/bin/env python3
"""Measure how long small tenants take to move to added shards, and the latency of others.

usage: scripts/measure/add_shards.py [TENANTS [SECONDS]]

A cluster of three nodes grows from 12 to 24 shards. It has TENANTS (4000) tenants with one scroll
each, of which about half move. Four tenants that stay write 100 times a second together. SECONDS
(10) is the time at rest before the growth.
"""

import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import BINARY, Client, Ranch, request, row, start_ranch
from tenant_move import OTHERS, append, latencies_ms, move

CONNECTIONS = 16
SCROLL = "1.1.1/1.1.1/1.1.1"


def add_tenant(ranch: Ranch, number: int) -> None:
    """Add a tenant with one scroll."""
    key, client = ranch.add_tenant(f"tenant-{number}"), Client(ranch.port)
    client.socket.sendall(request(key, "write/notes/todo", "feed the horses"))
    client.receive()


def main(tenants: int = 4000, rest_s: int = 10) -> None:
    """Print the table."""
    with start_ranch() as ranch, ThreadPoolExecutor(CONNECTIONS) as pool:
        keys = {tenant: ranch.add_tenant(tenant) for tenant in OTHERS}
        for tenant, shard in OTHERS.items():
            # A tenant stays on the shard to which it was moved by hand.
            move(ranch, tenant, shard + 2)
            move(ranch, tenant, shard)
        list(pool.map(lambda number: add_tenant(ranch, number), range(tenants)))
        end = threading.Event()
        loads = [pool.submit(append, ranch, key, SCROLL, 25, end) for key in keys.values()]
        try:
            rest = time.monotonic()
            time.sleep(rest_s)
            began = time.monotonic()
            command = [BINARY, "cluster", "set", "--shards=24", "--wait"]
            environment = os.environ | ranch.environment()
            subprocess.run(command, env=environment, check=True, capture_output=True)
            grown = time.monotonic()
        finally:
            end.set()
        samples = [sample for load in loads for sample in load.result()]
        row("period", "seconds", "requests", "p99 ms", "longest ms")
        for period, start, stop in [("at rest", rest, began), ("growth", began, grown)]:
            row(period, stop - start, *latencies_ms(samples, start, stop))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
