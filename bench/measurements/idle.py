"""Measure what an idle cluster sends, per node and day.

The nodes have embedded routers and use TLS. They run in a new network namespace, whose counter
includes all IP, TCP and TLS headers. Needs `unshare` and `ip`.
"""

import secrets
import subprocess
import time
from argparse import ArgumentParser
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import BINARY, Ranch, node_section
from .support.common import add_count, row, table
from .support.uplinks import ip_bytes, isolate

# Longer than the first elections take, and the shards need to fall asleep.
SETTLE_S = 20
DAY_S = 24 * 3600
ROUTER_PORT, NODE_PORT = 1300, 7100


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--nodes", 3, "nodes in the cluster")
    add_count(parser, "--seconds", 900, "duration; the default includes the rarest messages")


def main(nodes: int, seconds: int) -> None:
    """Print the table."""
    isolate()
    subprocess.check_call(["ip", "link", "set", "lo", "up", "mtu", "1500", "gso_max_segs", "1"])
    with TemporaryDirectory() as folder, ExitStack() as stack:
        ranch = Ranch(ROUTER_PORT + 1, secrets.token_hex(16), BINARY, folder)
        config = "[tls]\ndir = 'certs'\n"
        for number in range(1, nodes + 1):
            config += node_section(number, f"127.0.0.1:{NODE_PORT + number}")
            config += f"listen = '127.0.0.1:{ROUTER_PORT + number}'\n"
        Path(folder, "ranch.toml").write_text(config)
        ranch.run("certs init")
        for number in range(1, nodes + 1):
            stack.enter_context(ranch.start(f"node --name node{number}"))
        time.sleep(SETTLE_S)
        before = ip_bytes("Out")
        time.sleep(seconds)
        per_day = (ip_bytes("Out") - before) / nodes / seconds * DAY_S
        # Fails unless the cluster is healthy.
        ranch.run("status")
        table("nodes", "sent per node and day (MB)")
        row(nodes, round(per_day / 1e6))
