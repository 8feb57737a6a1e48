"""Measure how long a cluster takes to replace a dead node, and what its clients notice.

Three nodes store random files of 1 MiB, in twelve tenants. One node is killed. After the delay of
healing, a fourth joins, which must receive all data. The time counts from its start until every
group has three living voters. Meanwhile, each tenant's client writes and reads a small scroll up to
ten times a second. Settings are the defaults, except for a delay of 10 s. Needs disk space for
about six copies of the data.
"""

import os
import time
from argparse import ArgumentParser
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event
from typing import NamedTuple

from .absence import QUIET_S, store
from .space import MIB, text
from .support.client import Tenant
from .support.common import add_count, percentile, row, table, wait_until
from .support.nodes import Nodes

TENANTS = 12
INTERVAL_S = 0.1
DEAD, SPARE = 3, 4


class Sample(NamedTuple):
    """A request, with the time at which it was sent."""

    sent: float
    ms: float
    has_failed: bool


def run_client(tenant: Tenant, stop: Event) -> list[Sample]:
    """Write and read in turn."""
    samples, tenant = [], tenant.another()
    while not stop.wait(INTERVAL_S):
        for path, body in (("write/note", text(200)), ("read/note", None)):
            sent, has_failed = time.monotonic(), False
            try:
                tenant.send(path, body)
            except RuntimeError:
                has_failed = True
            samples.append(Sample(sent, (time.monotonic() - sent) * 1000, has_failed))
    return samples


def is_healed(nodes: Nodes) -> bool:
    """Tell whether exactly the living nodes vote in every group."""
    status = nodes.ranch.admin("cluster")
    groups = [status["meta"], *status["shards"]]
    return all({int(it.split(".")[0]) for it in of["voters"]} == {1, 2, SPARE} for of in groups)


def lose_node(nodes: Nodes) -> dict[str, tuple[float, float]]:
    """Return the beginning and the end of each phase."""
    began = time.monotonic()
    time.sleep(QUIET_S)
    killed = time.monotonic()
    nodes.processes[DEAD].kill()
    # An earlier join would first move replicas of the living nodes.
    time.sleep(QUIET_S)
    joined = time.monotonic()
    nodes.launch(SPARE)
    wait_until(lambda: is_healed(nodes), 0.25, 3_600)
    return {
        "before the death": (began, killed),
        "with a dead node": (killed, joined),
        "healing": (joined, time.monotonic()),
    }


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--files-mib", 1_024, "MiB of files")


def main(files_mib: int) -> None:
    """Print a row for each phase."""
    with ExitStack() as stack:
        nodes, stop = Nodes(stack, "[placement]\nreplace_dead_after_s = 10\n"), Event()
        nodes.start(1, 2, DEAD)
        tenants = [nodes.ranch.add_tenant(f"t{number}") for number in range(TENANTS)]
        for number in range(files_mib):
            store(tenants[number % TENANTS], "PUT", f"files/{number}.jpg", os.urandom(MIB))
        time.sleep(QUIET_S)
        pool = stack.enter_context(ThreadPoolExecutor(TENANTS))
        stack.callback(stop.set)
        clients = [pool.submit(run_client, tenant, stop) for tenant in tenants]
        phases = lose_node(nodes)
        stop.set()
        samples = [sample for client in clients for sample in client.result()]
    table(f"with {files_mib:,} MiB", "seconds", "requests", "failed", "median ms", "p99 ms")
    for name, (began, ended) in phases.items():
        within = [it for it in samples if began <= it.sent < ended]
        times, failed = [it.ms for it in within] or [0.0], sum(it.has_failed for it in within)
        row(name, ended - began, len(within), failed, percentile(times, 50), percentile(times, 99))
