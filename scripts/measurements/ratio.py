#!/usr/bin/env python3
"""Compare the rates of two binaries closely enough to show a change of 5 %.

The speed of a shared machine changes within seconds. So both clusters keep their load generator
for the whole measurement, and the generators take turns of a tenth of a second. The layout of
tenants and files also varies, so each round has new clusters. The table has the median and range
of the rate of RANCH divided by that of the baseline. Fails if a router responds with an
error, or if a generator ends early.
"""

import argparse
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from statistics import median

from cluster import BINARY, Client, Ranch, positive, request, row, start_ranch
from compare import workload

TURN_S = 0.1
# Time in which a cluster completes the requests of its last turn.
PAUSE_S = 0.06
KEYS = 100


def responses(ranch: Ranch, mode: str) -> int:
    """Count the responses to reads or writes so far."""
    client = Client(ranch.port)
    client.socket.sendall(request(ranch.admin_key, "metrics"))
    series = rf'ranch_http_request_seconds_count{{endpoint="{mode}",status="(\w+)"}} (\d+)'
    counts = dict(re.findall(series, client.receive().decode()))
    if set(counts) - {"2xx"}:
        raise RuntimeError(counts)
    return int(counts.get("2xx", 0))


@contextmanager
def paused_load(ranch: Ranch, mode: str, clients: int) -> Iterator[subprocess.Popen[bytes]]:
    """Start `ranch bench`, and pause it after its first second."""
    words = f"bench --json {workload(mode, clients, KEYS)} --seconds 3600 --interval 1"
    command = [BINARY, *words.split()]
    with subprocess.Popen(command, env=ranch.environment(), stdout=subprocess.PIPE) as load:
        try:
            if not load.stdout or not load.stdout.readline():
                raise RuntimeError("ranch bench has failed")
            load.send_signal(signal.SIGSTOP)
            time.sleep(PAUSE_S)
            yield load
            if load.poll() is not None:
                raise RuntimeError("ranch bench has ended early")
        finally:
            load.kill()


def rates(ranches: list[Ranch], mode: str, clients: int, seconds: int) -> list[float]:
    """Measure the requests per second of each cluster."""
    with ExitStack() as stack:
        loads = [stack.enter_context(paused_load(ranch, mode, clients)) for ranch in ranches]
        before = [responses(ranch, mode) for ranch in ranches]
        running_s = [0.0 for _ in ranches]
        while min(running_s) < seconds:
            for number, load in enumerate(loads):
                began = time.monotonic()
                load.send_signal(signal.SIGCONT)
                time.sleep(TURN_S)
                load.send_signal(signal.SIGSTOP)
                running_s[number] += time.monotonic() - began
                time.sleep(PAUSE_S)
        measured = zip(ranches, before, running_s, strict=True)
        return [(responses(ranch, mode) - count) / took for ranch, count, took in measured]


def main() -> None:
    """Print the ratio for each mode and number of clients."""
    modes = ["read", "write"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baseline", metavar="BINARY", help="another build of Ranch")
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--seconds", type=positive, default=3, help="of each binary in a round")
    parser.add_argument("--clients", type=positive, nargs="+", default=[1, 64, 256])
    parser.add_argument("--modes", choices=modes, nargs="+", default=modes)
    arguments = parser.parse_args()
    ratios: dict[tuple[str, int], list[float]] = {
        case: [] for case in product(arguments.modes, arguments.clients)
    }
    for _ in range(arguments.rounds):
        with (
            start_ranch(log_level="info") as ours,
            start_ranch(binary=arguments.baseline, log_level="info") as baseline,
        ):
            for (mode, clients), each in ratios.items():
                rate, baseline_rate = rates([ours, baseline], mode, clients, arguments.seconds)
                each.append(rate / baseline_rate)
    row("", "clients", "Ranch / baseline")
    for (mode, clients), each in ratios.items():
        row(f"{mode}s", clients, f"{median(each):.2f} ({min(each):.2f} to {max(each):.2f})")


if __name__ == "__main__":
    main()
