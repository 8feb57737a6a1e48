"""Measure how long small tenants take to move to added shards, and the latency of others.

A cluster of three nodes grows from 12 to 24 shards. Its tenants have one scroll each, and about
half of them move. Four tenants that stay write 100 times a second together.
"""

from argparse import ArgumentParser

from .support.cluster import start_ranch
from .support.common import add_count
from .support.moves import OTHERS, measure_change, move


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--tenants", 4000, "small tenants")
    add_count(parser, "--rest", 10, "seconds at rest before the growth")


def main(tenants: int, rest: int) -> None:
    """Print the table."""
    with start_ranch(sections="shards = 12\n") as ranch:
        others = [ranch.add_tenant(name) for name in OTHERS]
        for name, shard in OTHERS.items():
            # A tenant stays on the shard to which it was moved by hand.
            move(ranch, name, shard + 2)
            move(ranch, name, shard)
        ranch.send_as_each(ranch.add_tenants(tenants), "write/notes/todo", "feed the horses")
        grow = "cluster set --shards=24 --wait"
        measure_change("growth", lambda: ranch.run(grow), {"others": (others, 25)}, rest)
