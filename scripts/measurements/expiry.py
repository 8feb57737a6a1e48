"""Measure the effect of scrolls that expire together on another tenant of the same shard."""

import itertools
import math
import time
from argparse import ArgumentParser
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .support.client import Tenant
from .support.cluster import Ranch, start_ranch
from .support.common import add_count, percentile, row, wait_until

BATCH = 5000
# One connection sends them, so a higher rate would mostly measure its own backlog.
WRITES_PER_S = 20
REST_S = 5
TEXT = "x" * 100


def add_neighbour(ranch: Ranch, name: str) -> Tenant:
    """Add tenants until one is on the shard of the tenant with this name."""
    shard = ranch.admin(f"tenants/{name}")["shard"]
    for number in itertools.count():
        tenant = ranch.add_tenant(f"quiet{number}")
        if ranch.admin(f"tenants/quiet{number}")["shard"] == shard:
            break
    return tenant


def for_all(tenant: Tenant, scrolls: int, fields: Callable[[], dict[str, object]]) -> None:
    """Send an operation with these fields for each scroll."""

    def send(start: int) -> None:
        op, numbers = fields(), range(start, min(start + BATCH, scrolls))
        ops = [{**op, "c": f"sessions/{number:08}.json"} for number in numbers]
        tenant.another().batch(ops)

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(send, range(0, scrolls, BATCH)))


def measure_neighbour(name: str, tenant: Tenant, is_over: Callable[[], bool]) -> None:
    """Write at a fixed rate, and let one scroll after the other expire after a second."""
    tenant, began = tenant.another(), time.monotonic()
    latencies: list[float] = []
    delays: list[float] = []
    due = None
    for number in itertools.count():
        planned = began + number / WRITES_PER_S
        time.sleep(max(0, planned - time.monotonic()))
        tenant.send(f"write/notes/{number % 100}.md", TEXT)
        latencies.append((time.monotonic() - planned) * 1000)
        claim = {"op": "write", "c": "lock", "text": "held", "if_rev": 0, "ttl_s": 1}
        sent, read = time.monotonic(), {"ops": [{"op": "read", "c": "lock"}]}
        if not tenant.call("batch", read)["results"][0]["revision"]:
            delays += [(time.monotonic() - due) * 1000] if due else []
            if delays and is_over():
                break
            tenant.batch([claim])
            due = sent + 1
    percentiles = (percentile(latencies, percent) for percent in (50, 99))
    row(name, len(latencies), *percentiles, max(latencies), max(delays))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--scrolls", 1_000_000, "scrolls that expire")


def main(scrolls: int) -> None:
    """Give all scrolls the same deadline, and measure before and after it."""
    with start_ranch() as ranch, ThreadPoolExecutor(1) as pool:
        tenant = ranch.add_tenant("sessions")
        neighbour, began = add_neighbour(ranch, "sessions"), time.monotonic()
        for_all(tenant, scrolls, lambda: {"op": "write", "text": TEXT})
        deadline = time.monotonic() + 1.5 * (time.monotonic() - began) + REST_S + 3

        def touch() -> dict[str, object]:
            return {"op": "touch", "ttl_s": math.ceil(deadline - time.monotonic())}

        def wait_until_empty() -> float:
            wait_until(lambda: not ranch.admin("tenants/sessions/stats")["scrolls"], 0.2)
            return time.monotonic() - deadline

        for_all(tenant, scrolls, touch)
        time.sleep(deadline - REST_S - 2 - time.monotonic())
        row("neighbour", "writes", "p50 ms", "p99 ms", "maximum ms", "longest delay of expiry, ms")
        measure_neighbour("at rest", neighbour, lambda: time.monotonic() > deadline - 2)
        time.sleep(max(0, deadline - time.monotonic()))
        emptied = pool.submit(wait_until_empty)
        measure_neighbour("during the expiry", neighbour, emptied.done)
        row(f"seconds until {scrolls} scrolls were deleted", emptied.result())
