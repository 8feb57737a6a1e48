"""Compare the processor time of a request with what the libraries alone need for it.

The programs of `floor/` do one stage each: hyper answers `ranch bench` and stores nothing, three
replicas of openraft commit entries in one process without disks and sockets, and RocksDB stores
and reads rows like those of Ranch. A cluster under the same load gives Ranch's times, and the
number of writes that share an entry. The floors of openraft and RocksDB are those for such
entries, and for three replicas. All times are in microseconds for one request.

Compiles the programs first, unless `--programs` names their binary.
"""

import json
import re
import resource
import subprocess
import time
from argparse import ArgumentParser
from pathlib import Path
from typing import TYPE_CHECKING

from .support.bench import answered, workload
from .support.client import Tenant
from .support.cluster import BINARY, TARGET, Ranch, free_ports, processor_seconds, start_ranch
from .support.common import add_count, row

if TYPE_CHECKING:
    from collections.abc import Callable

REPLICAS = 3
KEYS = 100
MICROSECONDS = 1e6


def run_us(programs: str, words: str, count: int) -> float:
    """Run a program that repeats its work `count` times, and return the time for each."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    name, *options = words.split()
    subprocess.run([programs, name, str(count), *options], check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    seconds = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return seconds * MICROSECONDS / count


def hyper_us(programs: str, mode: str, clients: int, seconds: int) -> float:
    """Return the time of the bare server for a request."""
    port = free_ports(1)[0]
    words = f"bench --json --url http://127.0.0.1:{port} --key unused --mode {mode} --keys 1"
    words += f" --clients {clients} --seconds {seconds} --warmup-seconds 0"
    with subprocess.Popen([programs, "http", str(port)], stdout=subprocess.PIPE) as server:
        try:
            if not server.stdout or not server.stdout.readline():
                raise RuntimeError("the server did not start")
            report = json.loads(subprocess.check_output([BINARY, *words.split()], cwd="/"))
            took = processor_seconds([Path(f"/proc/{server.pid}")])
        finally:
            server.kill()
    return took * MICROSECONDS / int(report["operations"][mode]["count"])


def entries(ranch: Ranch) -> float:
    """Count the entries that the leaders have appended so far."""
    metrics = Tenant(ranch.port, ranch.admin_key).send("metrics").decode()
    counts = re.findall(r"^ranch_log_entries_total\S* (\S+)$", metrics, re.MULTILINE)
    return sum(map(float, counts)) / REPLICAS


def of_ranch(mode: str, clients: int, seconds: int) -> list[float]:
    """Return the times of the router and of the nodes for a request, and its entries."""
    words = f"bench --json {workload(mode, clients, KEYS)} --seconds 3600 --interval 1"
    with start_ranch(log_level="info") as ranch, ranch.start(words) as load:
        if not load.stdout or not load.stdout.readline():
            raise RuntimeError("ranch bench has failed")
        counters: list[Callable[[], float]] = [
            lambda: answered(ranch, mode),
            lambda: ranch.processor_seconds("router") * MICROSECONDS,
            lambda: ranch.processor_seconds("node") * MICROSECONDS,
            lambda: entries(ranch),
        ]
        before = [counter() for counter in counters]
        time.sleep(seconds)
        requests, *totals = (now() - then for now, then in zip(counters, before, strict=True))
    return [total / requests for total in totals]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--programs", metavar="BINARY", help="a build of ranch-floor")
    add_count(parser, "--clients", 64, "concurrent requests")
    add_count(parser, "--seconds", 10, "time of each load")


def main(programs: str | None, clients: int, seconds: int) -> None:
    """Print the floor and the cost of each stage."""
    if not programs:
        build = Path(__file__).parents[1] / "build"
        command = "--features programs --bin ranch-floor"
        subprocess.run([build, *command.split()], check=True)
        programs = f"{TARGET}/release/ranch-floor"
    count = seconds * 10_000
    row("", "stage", "floor, µs", "Ranch, µs")
    for mode in ["write", "read"]:
        router, nodes, entries_each = of_ranch(mode, clients, seconds)
        hyper = hyper_us(programs, mode, clients, seconds)
        if mode == "write":
            batch = max(1, round(1 / entries_each))
            stages = {
                f"openraft, {1 / entries_each:.1f} writes in an entry": entries_each
                * run_us(programs, "raft", count // 5),
                "RocksDB": REPLICAS * run_us(programs, f"write {batch}", count),
            }
        else:
            stages = {"RocksDB": run_us(programs, "read", count * 5)}
        row(mode, "router: hyper and its sockets", round(hyper), round(router))
        for stage, floor in stages.items():
            row("", f"nodes: {stage}", round(floor), "")
        row("", "nodes in all", round(sum(stages.values())), round(nodes))
        row("", "sum", round(hyper + sum(stages.values())), round(router + nodes))
