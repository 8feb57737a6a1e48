#!/usr/bin/env python3
"""Measure how many scrolls that expire together affect another tenant of the same shard.

Usage: expiry.py [SCROLLS], by default a million. For docs/expiry.md.
"""

import itertools
import math
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from cluster import Client, Ranch, request, row, start_ranch

BATCH = 5000
# One connection sends them, so a higher rate would mostly measure its own backlog.
WRITES_PER_S = 20
REST_S = 5
TEXT = "x" * 100


def add_neighbour(ranch: Ranch, tenant: str) -> str:
    """Add tenants until one is on the shard of `tenant`, and return its key."""
    admin = Client(ranch.port)
    shard = admin.call(ranch.admin_key, f"admin/tenants/{tenant}")["shard"]
    for number in itertools.count():
        key = ranch.add_tenant(f"quiet{number}")
        if admin.call(ranch.admin_key, f"admin/tenants/quiet{number}")["shard"] == shard:
            break
    return key


def for_all(ranch: Ranch, key: str, scrolls: int, fields: Callable[[], dict[str, object]]) -> None:
    """Send an operation with these fields for each scroll."""

    def send(start: int) -> None:
        op, numbers = fields(), range(start, min(start + BATCH, scrolls))
        ops = [{**op, "c": f"sessions/{number:08}.json"} for number in numbers]
        Client(ranch.port).call(key, "batch", {"ops": ops})

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(send, range(0, scrolls, BATCH)))


def measure_neighbour(name: str, ranch: Ranch, key: str, is_over: Callable[[], bool]) -> None:
    """Write at a fixed rate, and let one scroll after the other expire after a second."""
    client, began = Client(ranch.port), time.monotonic()
    latencies: list[float] = []
    delays: list[float] = []
    due = None
    for number in itertools.count():
        planned = began + number / WRITES_PER_S
        time.sleep(max(0, planned - time.monotonic()))
        client.socket.sendall(request(key, f"write/notes/{number % 100}.md", TEXT))
        client.receive()
        latencies.append((time.monotonic() - planned) * 1000)
        claim = {"op": "write", "c": "lock", "text": "held", "if_rev": 0, "ttl_s": 1}
        sent, read = time.monotonic(), {"ops": [{"op": "read", "c": "lock"}]}
        if not client.call(key, "batch", read)["results"][0]["revision"]:
            delays += [(time.monotonic() - due) * 1000] if due else []
            if delays and is_over():
                break
            client.call(key, "batch", {"ops": [claim]})
            due = sent + 1
    latencies.sort()
    quantiles = (latencies[int(len(latencies) * share)] for share in (0.5, 0.99))
    row(name, len(latencies), *quantiles, latencies[-1], max(delays))


def main() -> None:
    """Give all scrolls the same deadline, and measure before and after it."""
    scrolls = int(sys.argv[1]) if sys.argv[1:] else 1_000_000
    with start_ranch() as ranch, ThreadPoolExecutor(1) as pool:
        key = ranch.add_tenant("sessions")
        neighbour, began = add_neighbour(ranch, "sessions"), time.monotonic()
        for_all(ranch, key, scrolls, lambda: {"op": "write", "text": TEXT})
        deadline = time.monotonic() + 1.5 * (time.monotonic() - began) + REST_S + 3

        def touch() -> dict[str, object]:
            return {"op": "touch", "ttl_s": math.ceil(deadline - time.monotonic())}

        def wait_until_empty() -> float:
            admin = Client(ranch.port)
            while admin.call(ranch.admin_key, "admin/tenants/sessions/stats")["scrolls"]:
                time.sleep(0.2)
            return time.monotonic() - deadline

        for_all(ranch, key, scrolls, touch)
        time.sleep(deadline - REST_S - 2 - time.monotonic())
        row("neighbour", "writes", "p50 ms", "p99 ms", "maximum ms", "longest delay of expiry, ms")
        measure_neighbour("at rest", ranch, neighbour, lambda: time.monotonic() > deadline - 2)
        time.sleep(max(0, deadline - time.monotonic()))
        emptied = pool.submit(wait_until_empty)
        measure_neighbour("during the expiry", ranch, neighbour, emptied.done)
        row(f"seconds until {scrolls} scrolls were deleted", emptied.result())


if __name__ == "__main__":
    main()
