"""Compare the rates of Ranch with those of etcd, NATS and another binary.

Each system has three nodes on this machine, and values have 1 KiB. Each run gets a new cluster,
which is the only one on the machine. The systems take turns, each round in another order. The first
table has the median rate of each system, and the median and range of Ranch's rate divided by that
of each other system in the same round. The second has the mean latency, also divided by the round
trip, and the processor time for a request. Ranch logs its requests, as it does by default. Fails
if a request fails.

With --round-trip-ms, all traffic between the nodes passes the relay of `ranch-chaos`, which must be
beside the binary or in RANCH_CHAOS. Clients bypass it. etcd gets the timeouts that its tuning guide
recommends, Ranch keeps its defaults, and NATS does not take part.

The clients belong to ten tenants. --placement says where they connect:
  router  Ranch's stand-alone router, and all nodes of the others (default without a delay)
  spread  all nodes, in equal shares for each tenant; Ranch's routers are embedded (default with it)
  sites   one node for each tenant. The measurement begins when each tenant's leader has followed
          its clients, or else after 100 seconds
  homes   the same, and each tenant has the zone of its node as its home zone

The load comes from `ranch bench`. With --h2load, it comes from that independent generator, which
cannot speak to NATS, and only the first table is printed.

Needs the Debian packages etcd-server, nats-server and nghttp2-client.
"""

import os
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from functools import partial
from itertools import product
from statistics import median
from typing import Any

from .support.bench import add_load_arguments
from .support.cluster import BINARY
from .support.common import add_baseline, add_count, positive, row, spread, table
from .support.h2load import h2load_on_etcd, h2load_on_ranch
from .support.systems import Load, Result, run_on_etcd, run_on_nats, run_on_ranch

System = Callable[[Load], Result]
# The results of each system in all rounds. The first system is Ranch.
Results = dict[str, list[Result]]


def choose_systems(options: Namespace) -> dict[str, System]:
    """List the systems that take part."""
    on_ranch = h2load_on_ranch if options.h2load else run_on_ranch
    binaries = {"Ranch": BINARY, "baseline": options.baseline}
    systems: dict[str, System] = {
        name: partial(on_ranch, binary) for name, binary in binaries.items() if binary
    }
    systems["etcd"] = h2load_on_etcd if options.h2load else run_on_etcd
    if not (options.h2load or options.round_trip_ms or options.no_nats):
        systems["NATS"] = run_on_nats
    return systems


def measure(systems: dict[str, System], load: Load, rounds: int) -> Results:
    """Let the systems take turns with one load."""
    results: Results = {name: [] for name in systems}
    for number in range(rounds):
        for name in list(systems)[:: -1 if number % 2 else 1]:
            # What the previous cluster has written or deleted would delay the fsyncs of this one.
            os.sync()
            results[name].append(systems[name](load))
    return results


def print_rates(load: Load, results: Results) -> None:
    """Print a row of the first table."""
    ours, *others = rates = [[result.rate for result in each] for each in results.values()]
    ratios = ([a / b for a, b in zip(ours, theirs, strict=True)] for theirs in others)
    medians = (f"{median(each):,.0f}" for each in rates)
    row(f"{load.mode}s", load.clients, *medians, *map(spread, ratios))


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


def print_costs(measured: dict[Load, Results]) -> None:
    """Print the second table."""
    rows = [
        {"one request": load.mode, "clients": load.clients, "system": name} | costs(load, rounds)
        for load, results in measured.items()
        for name, rounds in results.items()
    ]
    table(*rows[0])
    for cells in rows:
        row(*cells.values())


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser)
    add_load_arguments(parser, seconds=4)
    add_count(parser, "--keys", 1000, "scrolls of each tenant")
    parser.add_argument("--round-trip-ms", type=positive, default=0, help="delay between the nodes")
    parser.add_argument("--placement", choices=["router", "spread", "sites", "homes"])
    parser.add_argument("--h2load", action="store_true", help="make the load with h2load")
    parser.add_argument("--no-nats", action="store_true", help="leave NATS out")


def main(**given: Any) -> None:
    """Measure each mode with each number of clients, and print the tables."""
    options = Namespace(**given)
    delay_ms = options.round_trip_ms
    placement = options.placement or ("spread" if delay_ms else "router")
    if delay_ms and placement == "router":
        sys.exit("a stand-alone router has no site: choose another --placement")
    if options.h2load and placement != "router":
        sys.exit("h2load needs the stand-alone router: omit --placement and --round-trip-ms")
    systems, measured = choose_systems(options), {}
    ratios = (f"Ranch / {name}" for name in list(systems)[1:])
    generator = "h2load" if options.h2load else "ranch bench"
    table(f"{generator}, per second", "clients", *systems, *ratios)
    for mode, clients in product(options.modes, options.clients):
        load = Load(mode, clients, options.keys, options.seconds, placement, delay_ms)
        measured[load] = measure(systems, load, options.rounds)
        print_rates(load, measured[load])
    if not options.h2load:
        print_costs(measured)
