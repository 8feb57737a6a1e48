"""Measure the pause of a tenant that moves while it writes, and the latency of other tenants.

The tenant has scrolls of 16 KiB and writes 200 times a second. Four other tenants, two on the
source and two on the target, write 100 times a second together. Latencies count from the time at
which a request was due.
"""

import random
import time
from argparse import ArgumentParser
from concurrent.futures import ThreadPoolExecutor

from .support.client import Tenant
from .support.cluster import start_ranch
from .support.common import add_count
from .support.moves import OTHERS, measure_change, move

SCROLLS_PER_MIB = 64
CONNECTIONS = 4


def fill(tenant: Tenant, mib: int) -> None:
    """Store texts that compress to about half."""

    def store(number: int) -> None:
        writes = [
            {"op": "write", "c": f"data/{number}/{n}", "text": random.randbytes(8 << 10).hex()}
            for n in range(SCROLLS_PER_MIB)
        ]
        tenant.another().batch(writes)

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(store, range(mib)))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--mib", 1024, "size of the tenant")
    add_count(parser, "--rest", 15, "seconds at rest before the move")
    parser.add_argument("--compaction-rate-mb-s", type=int, help="the setting of this name")
    parser.add_argument("--snapshot-rate-mb-s", type=int, help="the setting of this name")


def main(mib: int, rest: int, **rates: int | None) -> None:
    """Print the table."""
    settings = "".join(f"{name} = {rate}\n" for name, rate in rates.items() if rate is not None)
    with start_ranch(sections=f"[storage]\n{settings}") as ranch:
        moving, *others = (ranch.add_tenant(name) for name in ["moving", *OTHERS])
        for name, shard in {"moving": 1, **OTHERS}.items():
            move(ranch, name, shard)
        fill(moving, mib)
        time.sleep(rest)
        loads = {"moving": ([moving] * CONNECTIONS, 50), "others": (others, 25)}
        measure_change("move", lambda: move(ranch, "moving", 2), loads, rest)
