"""Compare small writes under three loads with other builds and etcd, with and without CPU limits.

The loads:
  fixed      requests arrive on schedule, each for a random tenant. Latency includes any backlog
  staying    each client stays with one tenant, and waits for its response
  switching  each client chooses a random tenant for each request, and waits for its response

Without a limit, Ranch has three nodes and a router under `ranch up`. With a limit, each of three
machines has a node and its router, as in `scale-out`. That needs root or MEASURE_CGROUP.

Only one cluster exists at a time, so its compactions never run in another system's turn. A new
cluster serves all loads with one number of clients, each after a second of warm-up. The systems
alternate, and the `ranch bench` of RANCH is always the generator. Fails if a request fails.

Short turns miss most compactions. With --sustained, each load gets its own cluster, and the
defaults change to 64 switching clients without a limit, on 50,000 scrolls for 30 seconds. These
begin after enough writes to fill the tenants' histories, so Ranch also drops old versions. etcd
gets as many writes, and drops nothing. Fails if Ranch's history has not stopped growing.

Idle time is that of the whole computer, including waits for the disk. CPU time is that of all
servers, and disk bytes are those of one node for each byte of the values. Ratios are taken within
a round. Ranch "loses" if its rate is 5 % lower, or its p99 is 15 % higher, in every round.
"""

import json
import os
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from itertools import product
from statistics import median
from typing import Any, NamedTuple

from .support.bench import LOADS, TENANTS, count_writes, history_bytes
from .support.cluster import Ranch, builds, start_ranch
from .support.common import add_baselines, add_count, alternate, positive, row, spread, table
from .support.cpu_limit import CORES, PERIOD_MS, check_limit
from .support.etcd import Etcd
from .support.network import SITES, Network
from .support.peers import check_version
from .support.processes import disk_bytes, idle_seconds, processor_seconds, undisturbed
from .support.sites import Sites
from .support.systems import Load, start_generator
from .support.values import KINDS

WARM_UP_S = 1
# Maximum arrivals per second for each client, which can send only one request at a time.
CLIENT_RATE_MAX = 200
# The ratios beyond which a round counts as lost.
RATE_MIN, P99_MAX = 0.95, 1.15
# The history of a tenant without a quota, and about what a version takes in it, in bytes.
HISTORY_BYTES, VERSION_BYTES = 64 << 20, 1150
LIMITS = ["off", "on"]
SHORT = {
    "loads": ["fixed", *LOADS],
    "clients": [1, 64, 256],
    "limits": LIMITS,
    "keys": 100,
    "seconds": 2,
}
SUSTAINED = {
    "loads": ["switching"],
    "clients": [64],
    "limits": ["off"],
    "keys": 5000,
    "seconds": 30,
}


class Result(NamedTuple):
    """The figures of one load on one cluster."""

    rate: float
    p50_ms: float
    p99_ms: float
    idle_percent: float
    processor_us: float
    disk_bytes_per_byte: float
    # 0 for etcd, which has an entry for each write.
    writes_per_entry: float


class Cluster(NamedTuple):
    """A running system. `target` has the generator's options, and etcd has no `routers`."""

    target: str
    pids: list[int]
    node_pids: list[int]
    routers: Sequence[Ranch]

    def counters(self) -> list[float]:
        """Read the time, the idle time, the servers' CPU time and the nodes' disk bytes."""
        used = processor_seconds(self.pids), disk_bytes(self.node_pids)
        return [time.monotonic(), idle_seconds(), *used]


def start(stack: ExitStack, binary: str | None, cores: float | None) -> Cluster:
    """Start a build of Ranch, or etcd if there is no binary, with a limit for each machine."""
    if binary and not cores:
        ranch = stack.enter_context(start_ranch(binary=binary, log_level="info"))
        others = {ranch.pid, *ranch.router_pids()}
        return Cluster("", ranch.pids(), [it for it in ranch.pids() if it not in others], [ranch])
    network = Network.limited(stack, SITES, cores, PERIOD_MS) if cores else Network(stack)
    if binary:
        sites = Sites(binary, network)
        target = f"--ranch-url {network.servers().urls}"
        routers = [sites.at(site) for site in network.nodes]
    else:
        leader = Etcd(network).leader()
        target, routers = f"--target etcd --etcd-url {network.servers(first=leader).urls}", []
    if cores:
        network.set_limits(cores)
    nodes = [it.pid for it in network.nodes.values()]
    return Cluster(target, network.servers().pids, nodes, routers)


def measure(cluster: Cluster, load: Load, earlier_writes: int) -> Result:
    """Apply one load, and measure its first interval that follows the earlier writes."""
    environment = cluster.routers[0].environment() if cluster.routers else {}
    options = f"--warmup-seconds {WARM_UP_S} --interval {load.seconds} --seconds 86400"
    counted, written = count_writes(cluster.routers), 0
    with start_generator(load, f"{cluster.target} {options}", environment) as bench:
        time.sleep(WARM_UP_S)
        before = cluster.counters()
        for report in map(json.loads, bench.stdout or []):
            if report["failures"]:
                raise RuntimeError(f"requests have failed: {report['failures']}")
            times = report["operations"]["write"]
            if written >= earlier_writes:
                break
            written, before = written + times["count"], cluster.counters()
        else:
            raise RuntimeError("`ranch bench` has ended early")
        # Without earlier writes, the counters cover a little of the warm-up. Only rates count.
        took, *used = (now - at for now, at in zip(cluster.counters(), before, strict=True))
    if earlier_writes and cluster.routers:
        replaced = written + times["count"] - load.keys * load.tenants
        if history_bytes(cluster.routers[0]) >= replaced * (load.size + VERSION_BYTES) / 2:
            raise RuntimeError("the history was not full")
    idle, processor, disk = (each / took for each in used)
    writes, entries = (a - b for a, b in zip(count_writes(cluster.routers), counted, strict=True))
    rate = times["per_second"]
    return Result(
        rate,
        times["p50_ms"],
        times["p99_ms"],
        idle_percent=100 * idle / (os.cpu_count() or 1),
        processor_us=1e6 * processor / rate,
        disk_bytes_per_byte=disk / len(cluster.node_pids) / rate / load.size,
        writes_per_entry=writes / max(entries, 1),
    )


def run(
    binary: str | None, cores: float | None, earlier_writes: int, loads: dict[str, Load]
) -> dict[str, Result]:
    """Measure the loads in turn on a new cluster."""
    with ExitStack() as stack:
        cluster = start(stack, binary, cores)
        with undisturbed(cluster.pids):
            return {name: measure(cluster, load, earlier_writes) for name, load in loads.items()}


def make_load(name: str, clients: int, limit: str, options: Namespace) -> Load:
    """Describe a load for the generator."""
    rate = min(options.limited_rate if limit == "on" else options.rate, clients * CLIENT_RATE_MAX)
    shape = clients, options.tenants, options.keys, options.seconds, "spread", options.values
    return Load("write", *shape, switches=name != "staying", rate=rate if name == "fixed" else 0)


def figures(rounds: Sequence[Result]) -> list[str]:
    """Make the cells of one system in the first table."""
    rate, p50_ms, p99_ms, idle, processor, disk, batch = zip(*rounds, strict=True)
    times = (f"{median(it):.2f}" for it in (p50_ms, p99_ms))
    costs = spread(idle, 0), f"{median(processor):,.0f}", spread(disk, 1)
    return [spread(rate, 0), *times, *costs, f"{median(batch):.1f}" if any(batch) else ""]


def comparison(ours: Sequence[Result], theirs: Sequence[Result]) -> list[str]:
    """Make the ratios of the second table, and name what is lost in every round."""
    pairs = list(zip(ours, theirs, strict=True))
    rate, p50, p99, processor = (
        [getattr(a, name) / getattr(b, name) for a, b in pairs]
        for name in ("rate", "p50_ms", "p99_ms", "processor_us")
    )
    lost = {"rate": max(rate) < RATE_MIN, "p99": min(p99) > P99_MAX}
    return [*map(spread, (rate, p50, p99, processor)), ", ".join(it for it in lost if lost[it])]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options. Those without a default get it from SHORT or SUSTAINED."""
    add_baselines(parser)
    parser.add_argument("--etcd", action="store_true", help="add etcd")
    parser.add_argument("--sustained", action="store_true", help="measure the steady state")
    parser.add_argument("--loads", choices=["fixed", *LOADS], nargs="+", help="loads (all)")
    parser.add_argument("--clients", type=positive, nargs="+", help="numbers of clients (1 64 256)")
    parser.add_argument("--limits", choices=LIMITS, nargs="+", help="CPU limits (both)")
    parser.add_argument("--keys", type=positive, help="scrolls of each tenant (100)")
    parser.add_argument("--seconds", type=positive, help="time of each load (2)")
    add_count(parser, "--rounds", 3, "repetitions")
    add_count(parser, "--tenants", TENANTS, "tenants")
    add_count(parser, "--rate", 2000, f"fixed rate, at most {CLIENT_RATE_MAX} for each client")
    add_count(parser, "--limited-rate", 500, "the same under CPU limits")
    parser.add_argument("--cores", type=float, default=CORES, help=f"limit of a machine ({CORES})")
    parser.add_argument("--values", choices=KINDS, default="ascii", help="content (ascii)")


def main(**given: Any) -> None:
    """Print the figures of each system as they are measured, and then the ratios."""
    defaults = SUSTAINED if given["sustained"] else SHORT
    options = Namespace(**given | {name: given[name] or it for name, it in defaults.items()})
    check_limit(options.cores, PERIOD_MS)
    binaries: dict[str, str | None] = {**builds(options.baselines)}
    if options.etcd:
        check_version("etcd")
        binaries["etcd"] = None
    turns = [[it] for it in options.loads] if options.sustained else [options.loads]
    filling = options.tenants * (options.keys + HISTORY_BYTES // VERSION_BYTES)
    earlier = filling if options.sustained else 0
    case, compared = ("CPU limit", "clients", "load"), []
    costs = "idle %", "CPU µs per write", "disk bytes per byte", "writes per log entry"
    table(*case, "system", "per second", "median ms", "p99 ms", *costs)
    for limit, clients, names in product(options.limits, options.clients, turns):
        cores = options.cores if limit == "on" else None
        systems = {name: partial(run, it, cores, earlier) for name, it in binaries.items()}
        loads = {name: make_load(name, clients, limit, options) for name in names}
        results = alternate(systems, loads, options.rounds)
        for load, system in product(loads, systems):
            ours, rounds = ([it[load] for it in results[name]] for name in ("Ranch", system))
            row(limit, clients, load, system, *figures(rounds))
            if system != "Ranch":
                compared.append([limit, clients, load, system, *comparison(ours, rounds)])
    if compared:
        table(*case, "Ranch divided by", "rate", "median", "p99", "CPU time", "Ranch loses")
    for cells in compared:
        row(*cells)
