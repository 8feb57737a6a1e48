#!/usr/bin/env python3
"""Measure the pause of a tenant that moves while it writes, and the latency of other tenants.

usage: scripts/measure/tenant_move.py [MIB [SECONDS [COMPACTION_RATE_MB_S SNAPSHOT_RATE_MB_S]]]

The tenant has MIB of scrolls of 16 KiB (1024) and writes 200 times a second. Four other tenants,
two on the source and two on the target, write 100 times a second together. Latencies count from
the time at which a request was due. SECONDS (15) is the time at rest before the move.
"""

import json
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import Client, Ranch, request, row, start_ranch

SCROLLS_PER_MIB = 64
CONNECTIONS = 4
OTHERS = {"a": 1, "b": 1, "c": 2, "d": 2}
# The time at which a request was due, and its latency in seconds.
Sample = tuple[float, float]


def fill(ranch: Ranch, key: str, mib: int) -> None:
    """Store texts that compress to about half."""

    def store(number: int) -> None:
        writes = [
            {"op": "write", "c": f"data/{number}/{n}", "text": random.randbytes(8 << 10).hex()}
            for n in range(SCROLLS_PER_MIB)
        ]
        Client(ranch.port).call(key, "batch", {"ops": writes})

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(store, range(mib)))


def move(ranch: Ranch, tenant: str, shard: int) -> None:
    """Move a tenant, and wait until the source has deleted it."""
    client, path = Client(ranch.port), f"admin/tenants/{tenant}/move"
    client.call(ranch.admin_key, f"{path}?shard={shard}", {})
    while client.call(ranch.admin_key, path)["move"]:
        time.sleep(0.1)


def append(ranch: Ranch, key: str, scroll: str, rate: float, end: threading.Event) -> list[Sample]:
    """Append at a fixed rate, and check that each write was applied once."""
    client, due = Client(ranch.port), time.monotonic()
    samples: list[Sample] = []
    while not end.wait(max(0.0, due - time.monotonic())):
        client.socket.sendall(request(key, f"insert?p=log&c={scroll}", len(samples) % 10))
        client.receive()
        samples.append((due, time.monotonic() - due))
        due += 1 / rate
    client.socket.sendall(request(key, f"select?p=log&c={scroll}"))
    if client.receive().decode() != "".join(json.dumps(n % 10) for n in range(len(samples))):
        raise RuntimeError("a write was lost or doubled")
    return samples


def latencies_ms(samples: list[Sample], start: float, end: float) -> tuple[int, float, float]:
    """Return the number of requests in a period, and their p99 and maximum."""
    times = sorted(1000 * seconds for due, seconds in samples if start <= due < end)
    return len(times), times[len(times) * 99 // 100], times[-1]


def main(mib: int = 1024, rest_s: int = 15, *rates: int) -> None:
    """Print the table."""
    settings = zip(["compaction_rate_mb_s", "snapshot_rate_mb_s"], rates, strict=False)
    sections = "[storage]\n" + "".join(f"{name} = {rate}\n" for name, rate in settings)
    threads = CONNECTIONS + len(OTHERS)
    with start_ranch(sections=sections) as ranch, ThreadPoolExecutor(threads) as pool:
        keys = {tenant: ranch.add_tenant(tenant) for tenant in ["moving", *OTHERS]}
        for tenant, shard in {"moving": 1, **OTHERS}.items():
            move(ranch, tenant, shard)
        fill(ranch, keys["moving"], mib)
        time.sleep(rest_s)
        end, scrolls = threading.Event(), [f"1.1.1/1.1.1/1.1.{n + 1}" for n in range(CONNECTIONS)]
        loads = {
            "moving": [pool.submit(append, ranch, keys["moving"], c, 50, end) for c in scrolls],
            "others": [pool.submit(append, ranch, keys[t], scrolls[0], 25, end) for t in OTHERS],
        }
        try:
            rest = time.monotonic()
            time.sleep(rest_s)
            began = time.monotonic()
            move(ranch, "moving", 2)
            moved = time.monotonic()
        finally:
            end.set()
        row("tenants", "period", "seconds", "requests", "p99 ms", "longest ms")
        for name, futures in loads.items():
            samples = [sample for future in futures for sample in future.result()]
            for period, start, stop in [("at rest", rest, began), ("move", began, moved)]:
                row(name, period, stop - start, *latencies_ms(samples, start, stop))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
