"""Compare clusters of several sizes with etcd, with the same CPU limit for each machine.

A machine is a control group with one etcd member, or with a Ranch node and its stand-alone router,
as after `ranch init`. Neither uses TLS. Clients are spread evenly over the machines, and are not
limited. Ranch keeps three replicas of each shard, whereas every etcd member stores everything.

During the start and the warm-up, the limit is rounded up to whole cores, so that Ranch chooses the
same numbers of threads and shards as under the real limit. etcd gets that number as GOMAXPROCS.
Each cluster is new, runs alone, and serves all modes and loads. Ratios are taken within a round.

Nodes flush every ten seconds, so shorter writes would include a flush only by chance. Links
remember round trips just as long, so pass `--settle-seconds 10` to compare a change to them.

If even the busiest machine uses much less than its limit, the bottleneck is elsewhere, such as this
computer's cores. Needs root, or a delegated control group in MEASURE_CGROUP, and also etcd and the
Debian package linux-doc.
"""

import math
import signal
import sys
import time
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from functools import partial
from itertools import islice, product
from statistics import fmean, median
from typing import Any, NamedTuple

from .support.bench import add_loads, add_modes, count_writes
from .support.cluster import builds
from .support.common import (
    add_baselines,
    add_count,
    add_counts,
    alternate,
    ratios,
    row,
    spread,
    table,
)
from .support.cpu_limit import CORES, PERIOD_MS, check_limit
from .support.etcd import Etcd
from .support.network import SITES, Network
from .support.peers import check_version
from .support.processes import processor_seconds, undisturbed
from .support.sites import ROUTERS, Sites
from .support.systems import Load, generate
from .support.values import KINDS

# A mode, and a load.
Case = tuple[str, str]


class Result(NamedTuple):
    """The figures of one mode. `shares` has the part of its limit that each machine has used."""

    rate: float
    shares: list[float]
    writes_per_entry: float


def measure(load: Load, network: Network, cluster: Sites | Etcd, options: Namespace) -> Result:
    """Warm a cluster up, and then measure it within the limits."""
    routers, variables, cores = [], {}, options.cores
    target = f"--target etcd --etcd-url {network.servers().urls}"
    if isinstance(cluster, Sites):
        target, variables = f"--ranch-url {network.servers().urls}", cluster.at(0).environment()
        routers = [cluster.at(site) for site in network.nodes if load.mode == "write"]
    with undisturbed(network.servers().pids), generate(load, target, variables) as (bench, seconds):
        next(seconds)
        # The pause keeps faster writes out of the count, and the counting out of the limit.
        paused = time.monotonic()
        bench.send_signal(signal.SIGSTOP)
        counted = count_writes(routers)
        network.set_limits(cores)
        bench.send_signal(signal.SIGCONT)
        # Queues get at least half a second to fill.
        for _ in range(math.ceil(time.monotonic() - paused + 0.5) + options.settle_seconds):
            next(seconds)
        machines = [limit.pids() for limit in network.limits]
        before = list(map(processor_seconds, machines))
        requests = sum(count for count, _ in islice(seconds, load.seconds))
        used = [processor_seconds(pids) - at for pids, at in zip(machines, before, strict=True)]
    network.set_limits(math.ceil(cores))
    if not requests:
        sys.exit("no request was answered: raise --cores or --seconds")
    writes, entries = (now - at for now, at in zip(count_writes(routers), counted, strict=True))
    shares = [each / load.seconds / cores for each in used]
    return Result(requests / load.seconds, shares, writes / max(entries, 1))


def run(binary: str | None, nodes: int, options: Namespace) -> dict[Case, Result]:
    """Measure each mode and load on a new cluster of Ranch, or of etcd if there is no binary."""
    shape = options.clients, options.tenants, options.keys
    seconds = {"write": options.seconds, "read": options.read_seconds}
    values = options.values, options.size
    loads = {
        (mode, it): Load(mode, *shape, seconds[mode], "spread", *values, switches=it == "switching")
        for mode, it in product(options.modes, options.loads)
    }
    with ExitStack() as stack:
        network = Network.limited(stack, nodes, options.cores, options.period_ms)
        cluster = Sites(binary, network, options.routers) if binary else Etcd(network)
        return {case: measure(load, network, cluster, options) for case, load in loads.items()}


def details(rounds: list[Result], cores: float) -> list[str]:
    """Make the cells that explain a rate."""
    used = (f"{median(pick(it.shares) for it in rounds) * 100:.0f}" for pick in (fmean, max))
    cost_us = median(sum(it.shares) * cores * 1e6 / it.rate for it in rounds)
    batch = median(it.writes_per_entry for it in rounds)
    return [*used, f"{cost_us:,.0f}", f"{batch:.1f}" if batch else ""]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baselines(parser)
    parser.add_argument("--no-etcd", action="store_true", help="leave etcd out")
    add_counts(parser, "--nodes", [3, 6, 9], "cluster sizes")
    add_modes(parser, ["write", "read"])
    add_loads(parser)
    parser.add_argument("--cores", type=float, default=CORES, help=f"limit of a machine ({CORES})")
    add_count(parser, "--period-ms", PERIOD_MS, "period in which the kernel enforces the limit")
    meaning = "`unlimited` ones are stand-alone, and outside the limit (stand-alone)"
    parser.add_argument("--routers", choices=ROUTERS, default="stand-alone", help=meaning)
    add_count(parser, "--rounds", 5, "repetitions")
    add_count(parser, "--seconds", 10, "time of the writes on a cluster")
    add_count(parser, "--read-seconds", 3, "time of the reads")
    add_count(parser, "--settle-seconds", 0, "further time under the limit before measuring")
    add_count(parser, "--tenants", 90, "tenants")
    add_count(parser, "--clients", 180, "clients of all tenants")
    add_count(parser, "--keys", 20, "scrolls of each tenant")
    add_count(parser, "--size", 1024, "bytes of each value")
    parser.add_argument("--values", choices=KINDS, default="prose", help="content (prose)")


def main(**given: Any) -> None:
    """Print the rates, and then how they grow and what limits them."""
    options = Namespace(**given)
    sizes = sorted(set(options.nodes))
    if sizes[0] < SITES:
        sys.exit(f"--nodes must be at least {SITES}")
    check_limit(options.cores, options.period_ms)
    if not options.no_etcd:
        check_version("etcd")
    binaries: dict[str, str | None] = {**builds(options.baselines)}
    binaries |= {} if options.no_etcd else {"etcd": None}
    runs = {(name, size): partial(run, binaries[name], size) for size in sizes for name in binaries}
    results = alternate(runs, options, options.rounds)

    def rates(case: Case, name: str, size: int) -> list[float]:
        return [each[case].rate for each in results[name, size]]

    cases = {(mode, it): (f"{mode}s", it) for mode, it in product(options.modes, options.loads)}
    others = (f"Ranch / {name}" for name in list(binaries)[1:])
    table("per second", "load", "nodes", *binaries, *others)
    for case, size in product(cases, sizes):
        ours, *theirs = each = [rates(case, name, size) for name in binaries]
        cells = [*(spread(it, 0) for it in each), *(ratios(ours, it) for it in theirs)]
        row(*cases[case], size, *cells)
    headings = "% of the limit, mean", "busiest", "CPU µs per request", "writes per log entry"
    table("requests", "load", "system", "nodes", f"rate relative to {sizes[0]} nodes", *headings)
    for case, name, size in product(cases, binaries, sizes):
        growth = ratios(rates(case, name, size), rates(case, name, sizes[0]))
        cells = details([it[case] for it in results[name, size]], options.cores)
        row(*cases[case], name, size, growth if size > sizes[0] else "", *cells)
