"""Compare the rates and CPU times of builds closely enough to show 3 % more CPU time.

The speed of a shared machine changes within seconds. So all clusters keep their load generator for
a whole round, and the generators take turns of a fifth of a second. The layout of tenants and files
also varies, so each round has new clusters. Each request goes to a random tenant.

The table divides the figures of RANCH by those of each baseline: the rate, and the CPU time that a
request takes in all servers and in the router alone. A cell has the geometric mean of the rounds,
and its 95 % confidence interval. It is bold if that interval excludes 1.

Compactions count towards the CPU time of their cluster, but may slow another cluster's turn. So
`writes --sustained` measures the rate that includes them, and the latencies.

With `--keys 2500 --cache-mb 8`, the data is ten times as large as each node's caches.

All clusters run under `ranch up`, with its stand-alone router. Fails if a router responds with an
error, or if a generator ends early.
"""

import json
import signal
import subprocess
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from operator import sub, truediv
from typing import Any, NamedTuple

from .support.bench import add_modes, answered
from .support.cluster import Ranch, builds, start_ranch
from .support.common import add_baselines, add_count, add_counts, positive, row, table
from .support.confidence import ratio_with_interval
from .support.processes import processor_seconds, undisturbed
from .support.systems import Load, start_generator

TURN_S = 0.2
# Time in which a cluster completes the requests of its last turn.
PAUSE_S = 0.04
# Enough that each shard gets about the same share of the requests.
TENANTS = 30


class Result(NamedTuple):
    """The speed of a cluster, or the ratios of two clusters."""

    rate: float
    processor_time: float
    router_time: float

    def divided_by(self, other: "Result") -> "Result":
        """Make the ratios."""
        return Result(*map(truediv, self, other))


def processor_times(ranch: Ranch) -> tuple[float, float]:
    """Read the processor time of a cluster, and of its router."""
    return ranch.processor_seconds(), processor_seconds(ranch.router_pids())


@contextmanager
def paused_load(ranch: Ranch, load: Load) -> Iterator[subprocess.Popen[bytes]]:
    """Start `ranch bench`, and pause it after it has sent a request for each scroll."""
    options = "--warmup-seconds 0 --seconds 3600 --interval 1"
    with start_generator(load, options, ranch.environment()) as bench:
        missing = load.keys * load.tenants
        for line in bench.stdout or []:
            missing -= sum(it["count"] for it in json.loads(line)["operations"].values())
            if missing <= 0:
                break
        bench.send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_S)
        yield bench
        if bench.poll() is not None:
            raise RuntimeError("`ranch bench` has ended early")


def take_turn(bench: subprocess.Popen[bytes]) -> float:
    """Let a generator run, and return its seconds."""
    began = time.monotonic()
    bench.send_signal(signal.SIGCONT)
    time.sleep(TURN_S)
    bench.send_signal(signal.SIGSTOP)
    took = time.monotonic() - began
    time.sleep(PAUSE_S)
    return took


def measure(ranches: dict[str, Ranch], load: Load) -> dict[str, Result]:
    """Measure the requests per second of each cluster, and its processor time for each."""
    with ExitStack() as stack:
        benches = {name: stack.enter_context(paused_load(it, load)) for name, it in ranches.items()}
        requests = {name: answered(it, load.mode) for name, it in ranches.items()}
        before = {name: processor_times(it) for name, it in ranches.items()}
        running_s = dict.fromkeys(ranches, 0.0)
        while min(running_s.values()) < load.seconds:
            # No build gets two turns in a row, because the second would have warm CPU caches.
            for name, bench in benches.items():
                running_s[name] += take_turn(bench)
        used = {name: map(sub, processor_times(it), before[name]) for name, it in ranches.items()}
        results = {}
        for name, ranch in ranches.items():
            done, (all_s, router_s) = answered(ranch, load.mode) - requests[name], used[name]
            results[name] = Result(done / running_s[name], all_s / done, router_s / done)
        return results


def one_round(
    binaries: list[tuple[str, str]], loads: list[Load], cache_mb: int | None
) -> list[dict[str, Result]]:
    """Measure each load on the same new clusters."""
    sections = f"[storage]\nblock_cache_mb = {cache_mb}\n" if cache_mb else ""
    with ExitStack() as stack:
        ranches = {
            name: stack.enter_context(start_ranch(binary=it, sections=sections, log_level="info"))
            for name, it in binaries
        }
        stack.enter_context(undisturbed([pid for it in ranches.values() for pid in it.pids()]))
        return [measure(ranches, load) for load in loads]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baselines(parser, required=True)
    add_count(parser, "--rounds", 6, "repetitions")
    add_count(parser, "--seconds", 4, "time of each build in a round")
    add_counts(parser, "--clients", [64], "numbers of clients")
    add_count(parser, "--keys", 100, "scrolls of each tenant")
    parser.add_argument("--cache-mb", type=positive, help="each node's caches (as by default)")
    add_modes(parser, ["read", "write"])


def main(**given: Any) -> None:
    """Print the ratios for each mode, number of clients and baseline."""
    options = Namespace(**given)
    shape = TENANTS, options.keys, options.seconds, "router", "ascii"
    cases = product(options.modes, options.clients)
    loads = [Load(mode, clients, *shape, switches=True) for mode, clients in cases]
    binaries = list(builds(options.baselines).items())
    orders = (binaries[:: -1 if it % 2 else 1] for it in range(options.rounds))
    rounds = [one_round(order, loads, options.cache_mb) for order in orders]
    table("", "clients", "Ranch divided by", "rate", "CPU time", "router's CPU time")
    for load, *results in zip(loads, *rounds, strict=True):
        for name, _ in binaries[1:]:
            ratios = (it["Ranch"].divided_by(it[name]) for it in results)
            cells = map(ratio_with_interval, zip(*ratios, strict=True))
            row(f"{load.mode}s", load.clients, name, *cells)
