"""Compare the rates of two binaries closely enough to show a change of 5 %.

The speed of a shared machine changes within seconds. So both clusters keep their load generator
for the whole measurement, and the generators take turns of a tenth of a second. The layout of
tenants and files also varies, so each round has new clusters. The table has the median and range
of the rate of RANCH divided by that of the baseline, and likewise of the processor time that
router and nodes take for a request. Fails if a router responds with an error, or if a generator
ends early.
"""

import signal
import subprocess
import time
from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from typing import NamedTuple

from .support.bench import add_load_arguments, answered, workload
from .support.cluster import BINARY, Ranch, start_ranch
from .support.common import add_baseline, row, spread, table

TURN_S = 0.1
# Time in which a cluster completes the requests of its last turn.
PAUSE_S = 0.06
KEYS = 100


class Result(NamedTuple):
    """The speed of a cluster, or the ratios of two clusters."""

    rate: float
    processor_time: float


@contextmanager
def paused_load(ranch: Ranch, mode: str, clients: int) -> Iterator[subprocess.Popen[bytes]]:
    """Start `ranch bench`, and pause it after its first second."""
    words = f"bench --json {workload(mode, clients, KEYS)} --seconds 3600 --interval 1"
    # Both clusters get the same generator.
    with ranch.start(words, binary=BINARY) as load:
        if not load.stdout or not load.stdout.readline():
            raise RuntimeError("ranch bench has failed")
        load.send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_S)
        yield load
        if load.poll() is not None:
            raise RuntimeError("ranch bench has ended early")


def measure(ranches: list[Ranch], mode: str, clients: int, seconds: int) -> list[Result]:
    """Measure the requests per second of each cluster, and its processor time for each."""
    with ExitStack() as stack:
        loads = [stack.enter_context(paused_load(ranch, mode, clients)) for ranch in ranches]
        before = [(answered(ranch, mode), ranch.processor_seconds()) for ranch in ranches]
        running_s = [0.0 for _ in ranches]
        while min(running_s) < seconds:
            for number, load in enumerate(loads):
                began = time.monotonic()
                load.send_signal(signal.SIGCONT)
                time.sleep(TURN_S)
                load.send_signal(signal.SIGSTOP)
                running_s[number] += time.monotonic() - began
                time.sleep(PAUSE_S)
        results = []
        for ranch, (count, used_s), took in zip(ranches, before, running_s, strict=True):
            requests = answered(ranch, mode) - count
            results.append(Result(requests / took, (ranch.processor_seconds() - used_s) / requests))
        return results


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser, required=True)
    add_load_arguments(parser, seconds=3)


def main(baseline: str, rounds: int, seconds: int, clients: list[int], modes: list[str]) -> None:
    """Print the ratio for each mode and number of clients."""
    ratios: dict[tuple[str, int], list[Result]] = {case: [] for case in product(modes, clients)}
    for _ in range(rounds):
        with (
            start_ranch(log_level="info") as ours,
            start_ranch(binary=baseline, log_level="info") as theirs,
        ):
            for (mode, count), each in ratios.items():
                new, old = measure([ours, theirs], mode, count, seconds)
                each.append(Result(new.rate / old.rate, new.processor_time / old.processor_time))
    table("", "clients", "rate, Ranch / baseline", "CPU time, Ranch / baseline")
    for (mode, count), each in ratios.items():
        row(f"{mode}s", count, *map(spread, zip(*each, strict=True)))
