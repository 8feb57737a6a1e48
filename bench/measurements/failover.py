"""Compare how long a client cannot write after the leader fails, with etcd.

The clients are `ranch write` and `etcdctl put`. Each knows all three addresses, and the leader's
comes first. The command starts right after the fault, and is repeated until it succeeds. A killed
leader refuses connections, whereas a frozen one is silent. Each run has a new cluster on loopback
with default timeouts. A Ranch node's stand-alone router fails with it. Needs etcd 3.5 and etcdctl.
"""

import signal
import subprocess
import time
from argparse import ArgumentParser
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from .support.cluster import BINARY, absolute
from .support.common import add_count, alternate, row, spread, table, wait_until
from .support.etcd import Etcd
from .support.network import Network
from .support.sites import Sites

FAULTS = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP}
# Time for a new cluster to finish its first elections.
SETTLE_S = 2
# The leader's site, and a command that writes its input.
Writer = tuple[int, list[str]]


def ranch_writer(network: Network) -> Writer:
    """Start Ranch."""
    sites = Sites(BINARY, network)
    key = sites.at(0).add_tenant("writer").key
    time.sleep(SETTLE_S)
    leader = sites.leaders()["writer"]
    options = [f"--url={network.servers(leader).urls}", f"--key={key}"]
    return leader, [absolute(BINARY), "write", "note", *options]


def etcd_writer(options: list[str], network: Network) -> Writer:
    """Start etcd."""
    etcd = Etcd(network)
    time.sleep(SETTLE_S)
    leader = etcd.leader()
    endpoints = f"--endpoints={network.servers(leader).urls}"
    return leader, [absolute("etcdctl"), "put", "note", endpoints, *options]


def outage_s(start: Callable[[Network], Writer], fault: signal.Signals) -> float:
    """Measure the time from a fault to the first acknowledged write."""
    with ExitStack() as stack:
        network = Network(stack)
        leader, command = start(network)

        def write() -> bool:
            return not subprocess.run(
                command, input=b"hay", cwd="/", env={}, capture_output=True, check=False
            ).returncode

        wait_until(write, limit_s=10)
        network.nodes[leader].send_signal(fault)
        if router := network.routers.get(leader):
            router.send_signal(fault)
        return wait_until(write, pause_s=0, limit_s=60)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--rounds", 3, "repetitions")


def main(rounds: int) -> None:
    """Print a row for each fault."""
    writers: dict[str, Callable[[Network], Writer]] = {
        "Ranch": ranch_writer,
        "etcd": partial(etcd_writer, []),
        "etcd, retried every 0.2 s": partial(etcd_writer, ["--command-timeout=200ms"]),
    }
    table("seconds until a write succeeds", *writers)
    systems = {name: partial(outage_s, start) for name, start in writers.items()}
    for name, fault in FAULTS.items():
        row(f"the leader is {name}", *map(spread, alternate(systems, fault, rounds).values()))
