"""Check that leaders stay leaders while clients send the largest batches."""

import sys
import time
from argparse import ArgumentParser
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from .support.client import Client, request
from .support.cluster import Ranch, start_ranch
from .support.common import row

CLIENTS = 16
TENANTS = 4
OPERATIONS = 9_000


def terms(ranch: Ranch) -> int:
    """Sum the terms of all groups. Each election raises one."""
    cluster = ranch.admin("cluster")
    return sum(int(group["term"]) for group in [cluster["meta"], *cluster["shards"]])


def flood(port: int, key: str, number: int, end: float) -> Counter[str]:
    """Send one batch after the other, and count the results."""
    scrolls = (f"{number + 1}.1.1/1.1.1/1.1.{scroll + 1}" for scroll in range(OPERATIONS))
    writes = [{"op": "write", "p": "flood", "c": scroll, "text": "."} for scroll in scrolls]
    batch = request(key, "batch", {"ops": writes})
    results = Counter[str]()
    while time.monotonic() < end:
        client = Client(port)
        try:
            client.exchange(batch)
            results["applied"] += 1
        except RuntimeError:
            results["failed"] += 1
    return results


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--minutes", type=float, default=10, help="time of the load (10)")


def main(minutes: float) -> None:
    """Fail if there was an election."""
    with start_ranch() as ranch, ThreadPoolExecutor(CLIENTS) as pool:
        keys = [ranch.add_tenant(f"flood{number}").key for number in range(TENANTS)]
        # The preferred replicas take over their shards.
        time.sleep(15)
        before, end = terms(ranch), time.monotonic() + minutes * 60
        counts = pool.map(lambda at: flood(ranch.port, keys[at % TENANTS], at, end), range(CLIENTS))
        results = sum(counts, Counter[str]())
        elections = terms(ranch) - before
    row("batches", results["applied"], "failed", results["failed"], "elections", elections)
    sys.exit(elections != 0)
