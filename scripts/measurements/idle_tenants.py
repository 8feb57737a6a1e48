"""Measure the memory of a node and a router with many idle tenants of one scroll each.

In one ranch, each tenant has searched, watched and listed a history. In the second, a few tenants
have made as many such requests. In the third, each has made plain reads instead.
The baseline is the binary for the third, such as a release without these features.
"""

import time
from argparse import ArgumentParser

from .support.cluster import BINARY, start_ranch
from .support.common import add_baseline, add_count, row

FEW = 200
# Larger caches would be filled to different degrees.
SMALL_CACHES = "[storage]\nblock_cache_mb = 8\nwrite_buffer_mb = 8\n"


def memory_mib(binary: str, tenants: int, asking: int, paths: list[str]) -> float:
    """Return the memory after each tenant has written a scroll, and some have requested paths."""
    with start_ranch(1, binary, SMALL_CACHES) as ranch:
        keys = ranch.add_tenants(tenants)
        ranch.send_as_each(keys, "write/notes/todo", "buy hay")
        for path in paths:
            ranch.send_as_each([keys[number % asking] for number in range(tenants)], path)
        # The state is flushed, and idle threads end.
        time.sleep(15)
        return ranch.memory_mib()


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser)
    add_count(parser, "--tenants", 100_000, "tenants")


def main(baseline: str | None, tenants: int) -> None:
    """Print the memory of the three ranches."""
    features = ["search?q=hay", "watch?from=0&wait=0", "history/notes/todo"]
    used = memory_mib(BINARY, tenants, tenants, features)
    row("with search, watch and history, MiB", used)
    few = memory_mib(BINARY, tenants, FEW, features)
    row(f"the same requests by {FEW} of the tenants", few, "ratio", used / few)
    unused = memory_mib(baseline or BINARY, tenants, tenants, ["read/notes/todo"] * 3)
    row("without", unused, "ratio", used / unused)
