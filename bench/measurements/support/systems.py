"""One run of `ranch bench` on a new cluster of Ranch, etcd or NATS."""

import json
import math
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from .bench import workload
from .cluster import BINARY, Servers, absolute, start_ranch
from .etcd import Etcd
from .nats import start_nats
from .network import SITES, Network
from .processes import processor_seconds, undisturbed
from .sites import Sites, zone
from .values import content

# Maximum wait for leaders to move to their clients, in seconds. They begin after 75.
FOLLOW_S = 100
# Warm-up behind limited uplinks, in seconds. Queues must fill, and TCP must find its rate.
UPLINK_WARM_UP_S = 4


@dataclass(frozen=True)
class Load:
    """What all systems get in a run. `keys` counts the scrolls of each tenant."""

    mode: str
    clients: int
    tenants: int
    keys: int
    seconds: int
    placement: str
    values: str
    size: int = 1024
    round_trip_ms: int = 0
    uplink_mbit: int = 0
    routers: str = "stand-alone"
    # Whether each request chooses its tenant.
    switches: bool = False
    # Arrivals per second, or 0 if clients send as fast as they are answered.
    rate: int = 0

    @property
    def is_pinned(self) -> bool:
        """Whether all clients of a tenant are at one site."""
        return self.placement in {"sites", "homes"}


class Result(NamedTuple):
    """The figures of a run. h2load and pgbench give only the rate."""

    rate: float
    mean_ms: float = 0
    # Processor time for a request: that of the servers, the relay and the generator.
    processor_us: Sequence[float] = ()
    # Tenants whose clients are all at their leader at the end.
    local_tenants: int | None = None


@contextmanager
def start_generator(
    load: Load, options: str, environment: dict[str, str]
) -> Iterator[subprocess.Popen[bytes]]:
    """Start `ranch bench` with the options for its target and its duration."""
    words = workload(load.mode, load.clients, load.keys, load.tenants, switches=load.switches)
    words += f" {options} --size {load.size}{' --pin-tenants' if load.is_pinned else ''}"
    words += f" --rate {load.rate}" if load.rate else ""
    with ExitStack() as stack:
        values = stack.enter_context(os.fdopen(os.memfd_create("values"), "wb", buffering=0))
        values.write(content(load.values))
        command = [absolute(BINARY), "bench", "--json", *words.split(), "--values", "/dev/stdin"]
        bench = subprocess.Popen(
            command, cwd="/", env=environment, stdin=values, stdout=subprocess.PIPE
        )
        stack.callback(stack.enter_context(bench).kill)
        yield bench


@contextmanager
def generate(
    load: Load, target: str, environment: dict[str, str]
) -> Iterator[tuple[subprocess.Popen[bytes], Iterator[tuple[int, float]]]]:
    """Run `ranch bench`. Yield its process, and its report of each second."""
    options = f"{target} --warmup-seconds 0 --interval 1 --seconds {2 * FOLLOW_S + load.seconds}"
    with start_generator(load, options, environment) as bench:

        def seconds() -> Iterator[tuple[int, float]]:
            yield from map(_parse_second, bench.stdout or [])
            raise RuntimeError(f"`ranch bench` has ended early: {bench.args!r}")

        yield bench, seconds()


def _run(
    load: Load,
    target: str,
    servers: Servers,
    environment: dict[str, str],
    is_settled: Callable[[], bool] | None = None,
) -> Result:
    """Apply the load, and measure it after a warm-up, or once it has settled."""
    with undisturbed(servers.pids), generate(load, target, environment) as (bench, seconds):
        for _ in range(UPLINK_WARM_UP_S if load.uplink_mbit else 1):
            next(seconds)
        if is_settled:
            _skip_until(is_settled, seconds)
        groups = servers.pids, servers.relay_pids, [bench.pid]
        before = [processor_seconds(pids) for pids in groups]
        measured = list(islice(seconds, load.seconds))
        used = [processor_seconds(pids) - at for pids, at in zip(groups, before, strict=True)]
    requests, total_ms = sum(count for count, _ in measured), sum(ms for _, ms in measured)
    if not requests:
        raise RuntimeError("`ranch bench` has got no response")
    processor_us = [each * 1e6 / requests for each in used]
    return Result(requests / load.seconds, total_ms / requests, processor_us)


def _skip_until(is_settled: Callable[[], bool], seconds: Iterator[object]) -> None:
    """Skip the reports of the generator, until the load has settled and warmed up again."""
    began = time.monotonic()
    while not is_settled() and time.monotonic() - began < FOLLOW_S:
        time.sleep(1)
    for _ in range(math.ceil(time.monotonic() - began) + 2):
        next(seconds, None)


def _parse_second(line: bytes) -> tuple[int, float]:
    """Return the requests of an interval, and the sum of their latencies in milliseconds."""
    interval = json.loads(line)
    if interval["failures"]:
        raise RuntimeError(f"requests have failed: {interval['failures']}")
    kinds = interval["operations"].values()
    return sum(it["count"] for it in kinds), sum(it["count"] * it["mean_ms"] for it in kinds)


def _site(tenant: str) -> int:
    """Return the site of a pinned tenant, whose id ends with its number from 1."""
    return (int(tenant.rpartition("-")[2]) - 1) % SITES


class _PinnedTenants:
    """The tenants that `ranch bench` has added, each with its clients at one site."""

    def __init__(self, sites: Sites, load: Load) -> None:
        self._sites, self._count = sites, load.tenants
        self._needs_homes = load.placement == "homes"

    def count_local(self) -> int:
        """Count the tenants that are led from the site of their clients."""
        leaders = self._sites.leaders().items()
        return sum(name.startswith("bench-") and _site(name) == site for name, site in leaders)

    def are_local(self) -> bool:
        """Tell whether all are led from their sites. The first call sets their home zones."""
        if self._needs_homes:
            self._needs_homes, ranch = False, self._sites.at(0)
            for name in (tenant["id"] for tenant in ranch.admin("cluster")["tenants"]):
                if name.startswith("bench-"):
                    ranch.run(f"tenant set {name} --home-zone {zone(_site(name))}")
        return self.count_local() == self._count


def run_on_ranch(binary: str, load: Load) -> Result:
    """Measure a build of Ranch."""
    if load.placement == "router":
        with start_ranch(binary=binary, log_level="info") as ranch:
            servers = Servers("", ranch.pids(), [])
            return _run(load, "", servers, ranch.environment())
    with ExitStack() as stack:
        network = Network(stack, load.round_trip_ms, load.uplink_mbit)
        sites = Sites(binary, network, load.routers)
        servers = network.servers()
        target, environment = f"--ranch-url {servers.urls}", sites.at(0).environment()
        if not load.is_pinned:
            return _run(load, target, servers, environment)
        tenants = _PinnedTenants(sites, load)
        result = _run(load, target, servers, environment, tenants.are_local)
        return result._replace(local_tenants=tenants.count_local())


def run_on_etcd(load: Load) -> Result:
    """Measure etcd. Its leader is at the site with the most clients."""
    with ExitStack() as stack:
        network = Network(stack, load.round_trip_ms, load.uplink_mbit)
        etcd = network.servers(first=Etcd(network).leader())
        result = _run(load, f"--target etcd --etcd-url {etcd.urls}", etcd, {})
    at_first_site = len(range(0, load.tenants, SITES))
    return result._replace(local_tenants=at_first_site if load.is_pinned else None)


def run_on_nats(load: Load, *, syncs: bool) -> Result:
    """Measure NATS, without a delay."""
    with start_nats(syncs=syncs) as nats:
        return _run(load, f"--target nats --nats-url {nats.urls}", nats, {})
