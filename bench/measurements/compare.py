"""Compare Ranch's throughput with etcd, NATS, PostgreSQL and other builds.

Each system has three nodes on this machine. Each run gets a new cluster, which runs alone, and the
systems take turns. Cells have the median and range of all rounds, and ratios are taken within each
round. Ranch logs its requests, as it does by default. Fails if a request fails.

With --round-trip-ms or --uplink-mbit, each node has a network namespace. A relay delays the packets
between them, and `tc tbf` limits what a node sends to its peers. Clients bypass both. etcd gets the
timeouts that its tuning guide recommends, Ranch keeps its defaults, and no other system takes part.

--placement says where the clients connect:
  router  the router of `ranch up`, and all nodes of the others (default without a delay)
  spread  all nodes, in equal shares for each tenant (default with a delay)
  sites   one node for each tenant. The measurement begins when each tenant's leader has followed
          its clients, or else after 100 seconds
  homes   the same, and each tenant has the zone of its node as its home zone
In the last three, each Ranch node has its own stand-alone router, as after `ranch init`.

The load comes from `ranch bench`, or from pgbench for PostgreSQL. With --h2load, it comes from that
independent generator, which always sends the same 1 KiB for eight tenants, and cannot use NATS.

NATS runs with `sync_interval: always`, and also with its default, which does not wait for an fsync.
Needs etcd 3.5, NATS 2.10, and the Debian packages postgresql, nghttp2-client and linux-doc.
"""

import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from functools import partial
from itertools import product
from statistics import median
from typing import Any

from .support.bench import TENANTS, add_load_arguments, add_loads
from .support.cluster import builds
from .support.common import (
    add_baselines,
    add_count,
    add_counts,
    alternate,
    positive,
    ratios,
    row,
    spread,
    table,
)
from .support.h2load import h2load_on_etcd, h2load_on_ranch
from .support.peers import check_version
from .support.postgres import find_postgres, run_on_postgres
from .support.systems import Load, Result, run_on_etcd, run_on_nats, run_on_ranch
from .support.uplinks import isolate
from .support.values import KINDS

System = Callable[[Load], Result]
# The results of each system in all rounds. The first system is Ranch.
Results = dict[str, list[Result]]


def choose_systems(options: Namespace) -> dict[str, System]:
    """List the systems that take part, and check that they are installed."""
    if options.h2load:
        check_version("h2load")
    on_ranch = h2load_on_ranch if options.h2load else run_on_ranch
    systems: dict[str, System] = {
        name: partial(on_ranch, binary) for name, binary in builds(options.baselines).items()
    }
    if not options.no_etcd:
        check_version("etcd")
        systems["etcd"] = h2load_on_etcd if options.h2load else run_on_etcd
    if not (options.h2load or options.round_trip_ms or options.uplink_mbit or options.no_nats):
        check_version("nats-server")
        systems["NATS"] = partial(run_on_nats, syncs=True)
        systems["NATS without fsync"] = partial(run_on_nats, syncs=False)
    if options.postgres:
        find_postgres()
        systems["PostgreSQL"] = run_on_postgres
    return systems


def describe(load: Load, options: Namespace) -> dict[str, object]:
    """Make the cells that tell a load from the others, by their headings."""
    varying = (it for it in ("clients", "tenants", "values") if len(getattr(options, it)) > 1)
    cells = {name: getattr(load, name) for name in varying}
    if len(options.loads) > 1:
        cells["load"] = "switching" if load.switches else "staying"
    return cells


def rates_and_ratios(results: Results) -> list[str]:
    """Make the figures of a row in the first table."""
    ours, *others = rates = [[result.rate for result in each] for each in results.values()]
    return [*(spread(each, decimals=0) for each in rates), *(ratios(ours, it) for it in others)]


def costs(load: Load, rounds: list[Result]) -> dict[str, object]:
    """Make the cells of the second table that apply to a load, by their headings."""
    mean_ms = median(result.mean_ms for result in rounds)
    times = zip(*(result.processor_us for result in rounds), strict=True)
    servers, relay, generator = (round(median(each)) for each in times)
    cells: dict[str, object] = {"mean ms": mean_ms}
    cells |= {"servers, µs": servers, "generator, µs": generator}
    if load.round_trip_ms:
        cells |= {"relay, µs": relay, "round trips": mean_ms / load.round_trip_ms}
    if load.is_pinned:
        local = [result.local_tenants for result in rounds if result.local_tenants is not None]
        cells["tenants at their leader"] = min(local, default="")
    return cells


def print_costs(measured: dict[Load, Results], options: Namespace) -> None:
    """Print the second table."""
    rows = [
        {"one request": load.mode, **describe(load, options), "system": name} | costs(load, rounds)
        for load, results in measured.items()
        for name, rounds in results.items()
        if rounds[0].processor_us
    ]
    table(*rows[0])
    for cells in rows:
        row(*cells.values())


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baselines(parser)
    add_load_arguments(parser, seconds=4)
    add_loads(parser)
    add_count(parser, "--keys", 1000, "scrolls of each tenant")
    add_count(parser, "--size", 1024, "bytes of each value")
    parser.add_argument(
        "--values", choices=KINDS, nargs="+", default=["prose"], help="content (prose)"
    )
    add_counts(parser, "--tenants", [TENANTS], "numbers of tenants")
    parser.add_argument("--uplink-mbit", type=positive, default=0, help="Mbit/s from each node")
    parser.add_argument("--round-trip-ms", type=positive, default=0, help="delay between the nodes")
    parser.add_argument("--placement", choices=["router", "spread", "sites", "homes"])
    parser.add_argument("--routers", choices=["stand-alone", "embedded"], default="stand-alone")
    parser.add_argument("--h2load", action="store_true", help="make the load with h2load")
    parser.add_argument("--no-etcd", action="store_true", help="leave etcd out")
    parser.add_argument("--no-nats", action="store_true", help="leave NATS out")
    parser.add_argument("--postgres", action="store_true", help="add PostgreSQL")
    parser.add_argument("--costs", action="store_true", help="also print latencies and CPU times")


def main(**given: Any) -> None:
    """Measure each mode with each number of clients, and print the tables."""
    options = Namespace(**given)
    is_distant = options.round_trip_ms or options.uplink_mbit
    placement = options.placement or ("spread" if is_distant else "router")
    if (is_distant or options.routers == "embedded") and placement == "router":
        sys.exit("`ranch up` has one stand-alone router and no sites: choose another --placement")
    if is_distant and options.postgres:
        sys.exit("PostgreSQL runs only on loopback: omit --round-trip-ms and --uplink-mbit")
    shape = placement, options.size, options.values, options.tenants, options.costs
    if options.h2load and shape != ("router", 1024, ["prose"], [TENANTS], False):
        sys.exit("h2load has fixed values, tenants and placement, and reports no --costs")
    if "switching" in options.loads and (options.h2load or placement in {"sites", "homes"}):
        sys.exit("clients cannot switch tenants with --h2load, or if each tenant has one site")
    if is_distant:
        isolate()
    names = "keys", "seconds", "size", "round_trip_ms", "uplink_mbit", "routers"
    fixed = {it: given[it] for it in names}
    fixed["placement"] = placement
    switches = (it == "switching" for it in options.loads)
    cases = product(options.modes, options.clients, options.tenants, options.values, switches)
    loads = [
        Load(
            mode, clients, count if it else min(clients, count), values=values, switches=it, **fixed
        )
        for mode, clients, count, values, it in cases
    ]
    systems, measured = choose_systems(options), {}
    headings = (f"Ranch / {name}" for name in list(systems)[1:])
    table("per second", *describe(loads[0], options), *systems, *headings)
    for load in loads:
        measured[load] = alternate(systems, load, options.rounds)
        row(f"{load.mode}s", *describe(load, options).values(), *rates_and_ratios(measured[load]))
    if options.costs:
        print_costs(measured, options)
