#!/usr/bin/env python3
"""Check that leaders stay leaders while clients send the largest batches.

usage: scripts/measure/saturation.py [MINUTES]
"""

import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from cluster import Client, Ranch, request, row, start_ranch

CLIENTS = 16
TENANTS = 4
OPERATIONS = 9_000


def terms(ranch: Ranch) -> int:
    """Sum the terms of all groups. Each election raises one."""
    cluster = Client(ranch.port).call(ranch.admin_key, "admin/cluster")
    return sum(int(group["term"]) for group in [cluster["meta"], *cluster["shards"]])


def flood(port: int, key: str, number: int, end: float) -> Counter[str]:
    """Send one batch after the other, and count the results."""
    scrolls = (f"{number + 1}.1.1/1.1.1/1.1.{scroll + 1}" for scroll in range(OPERATIONS))
    writes = [{"op": "write", "p": "flood", "c": scroll, "text": "."} for scroll in scrolls]
    batch = request(key, "batch", {"ops": writes})
    results = Counter[str]()
    while time.monotonic() < end:
        client = Client(port)
        client.socket.sendall(batch)
        try:
            client.receive()
            results["applied"] += 1
        except RuntimeError:
            results["failed"] += 1
    return results


def main(minutes: float) -> int:
    """Return 1 if there was an election."""
    with start_ranch() as ranch, ThreadPoolExecutor(CLIENTS) as pool:
        keys = [ranch.add_tenant(f"flood{number}") for number in range(TENANTS)]
        # The preferred replicas take over their shards.
        time.sleep(15)
        before, end = terms(ranch), time.monotonic() + minutes * 60
        counts = pool.map(lambda at: flood(ranch.port, keys[at % TENANTS], at, end), range(CLIENTS))
        results = sum(counts, Counter[str]())
        elections = terms(ranch) - before
    row("batches", results["applied"], "failed", results["failed"], "elections", elections)
    return int(elections != 0)


if __name__ == "__main__":
    sys.exit(main(float(sys.argv[1]) if sys.argv[1:] else 10))
