"""Compare the rates of two binaries closely enough to show a change of 5 %.

The speed of a shared machine changes within seconds. So both clusters keep their load generator
for the whole measurement, and the generators take turns of a tenth of a second. The layout of
tenants and files also varies, so each round has new clusters. The table has the median and range
of the rate of RANCH divided by that of the baseline, and likewise of the processor time that
a request takes in all servers, and in the router alone. Fails if a router responds with an error,
or if a generator ends early.

Those pauses hide compactions and latencies, which `writes` measures.

All clusters run under `ranch up`, with its stand-alone router.
"""

import signal
import subprocess
import time
from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from operator import sub, truediv
from typing import Any, NamedTuple

from .support.bench import add_load_arguments, answered, workload
from .support.cluster import BINARY, Ranch, start_ranch
from .support.common import add_baseline, row, spread, table
from .support.processes import processor_seconds, undisturbed

TURN_S = 0.1
# Time in which a cluster completes the requests of its last turn.
PAUSE_S = 0.06
# Scrolls of each tenant.
KEYS = 100
# A mode, and a number of clients.
Case = tuple[str, int]


class Result(NamedTuple):
    """The speed of a cluster, or the ratios of two clusters."""

    rate: float
    processor_time: float
    router_time: float

    def divided_by(self, other: "Result") -> "Result":
        """Make the ratios."""
        return Result(*map(truediv, self, other))


def counters(ranch: Ranch, mode: str) -> tuple[int, float, float]:
    """Read a cluster's responses so far, its processor time, and its router's."""
    return answered(ranch, mode), ranch.processor_seconds(), processor_seconds(ranch.router_pids())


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
        before = [counters(ranch, mode) for ranch in ranches]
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
        for ranch, earlier, took in zip(ranches, before, running_s, strict=True):
            requests, used_s, router_s = map(sub, counters(ranch, mode), earlier)
            results.append(Result(requests / took, used_s / requests, router_s / requests))
        return results


def interleaved(
    baseline: str, cases: list[Case], rounds: int, seconds: int
) -> dict[Case, list[Result]]:
    """Measure the ratios of clusters that take short turns."""
    ratios: dict[Case, list[Result]] = {case: [] for case in cases}
    for _ in range(rounds):
        with (
            start_ranch(log_level="info") as ours,
            start_ranch(binary=baseline, log_level="info") as theirs,
            undisturbed(ours.pids() + theirs.pids()),
        ):
            for (mode, count), each in ratios.items():
                new, old = measure([ours, theirs], mode, count, seconds)
                each.append(new.divided_by(old))
    return ratios


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser, required=True)
    add_load_arguments(parser, seconds=3)


def main(clients: list[int], modes: list[str], **options: Any) -> None:
    """Print the ratio for each mode and number of clients."""
    ratios = interleaved(cases=list(product(modes, clients)), **options)
    headings = (f"{it}, Ranch / baseline" for it in ("rate", "CPU time", "router's CPU time"))
    table("", "clients", *headings)
    for (mode, count), each in ratios.items():
        row(f"{mode}s", count, *map(spread, zip(*each, strict=True)))
