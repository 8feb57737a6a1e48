"""Compare the rate of atomic batches of a tenant that is alone with that of a baseline.

Each client overwrites its own phext with batches of one-byte texts, as the load `atomic-batches` of
the scenario `noisy-neighbour` does. It repeats a rejected batch. Each measurement has a new cluster
of three nodes, and ends when the last batch is answered. The binaries take turns.
"""

import os
import time
from argparse import ArgumentParser
from concurrent.futures import ThreadPoolExecutor

from .support.client import Client, request
from .support.cluster import BINARY, start_ranch
from .support.common import add_baseline, add_count, row, spread

RETRY_PAUSE_S = 0.05


def is_accepted(client: Client, message: bytes) -> bool:
    """Send a request, and return false if the ranch is overloaded."""
    try:
        client.exchange(message)
    except RuntimeError as error:
        if error.args[0].startswith((b"HTTP/1.1 429", b"HTTP/1.1 503", b"HTTP/1.1 504")):
            return False
        raise
    return True


def repeat(port: int, message: bytes, end: float) -> int:
    """Send a request until the time `end`, and return how often it has succeeded."""
    client, successes = Client(port), 0
    while time.monotonic() < end:
        if is_accepted(client, message):
            successes += 1
        else:
            time.sleep(RETRY_PAUSE_S)
            client = Client(port)
    return successes


def writes_per_second(binary: str, clients: int, writes: int, seconds: int) -> float:
    """Return the rate of the writes in all successful batches."""

    def batch(phext: str) -> object:
        places = (f"1.1.1/1.1.1/1.1.{number}" for number in range(1, writes + 1))
        ops = [{"op": "write", "p": phext, "c": place, "text": "."} for place in places]
        return {"atomic": True, "ops": ops}

    with start_ranch(3, binary) as ranch, ThreadPoolExecutor(clients) as pool:
        key = ranch.add_tenant("batches").key
        messages = [request(key, "batch", batch(f"batches-{n}")) for n in range(clients)]
        # Data of the previous round must not be written meanwhile.
        os.sync()
        began = time.monotonic()
        batches = sum(pool.map(lambda one: repeat(ranch.port, one, began + seconds), messages))
        return batches * writes / (time.monotonic() - began)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser, required=True)
    add_count(parser, "--clients", 4, "clients of the tenant")
    add_count(parser, "--writes", 9000, "writes in a batch")
    add_count(parser, "--seconds", 6, "seconds of each measurement")
    add_count(parser, "--rounds", 4, "measurements of each binary")


def main(baseline: str, rounds: int, **load: int) -> None:
    """Print the rates of each round, and the median of their ratios."""
    ratios = []
    row("writes per second", "this binary", "baseline", "ratio")
    for number in range(1, rounds + 1):
        # Each binary is the first in every other round.
        step = 1 if number % 2 else -1
        rates = [writes_per_second(one, **load) for one in [BINARY, baseline][::step]]
        ours, theirs = rates[::step]
        ratios.append(ours / theirs)
        row(f"round {number}", round(ours), round(theirs), ratios[-1])
    row("median", "", "", spread(ratios))
