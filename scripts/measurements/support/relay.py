"""The relay of `ranch-chaos` that delays all traffic between the nodes of a system."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from .cluster import CHAOS


class Relay(NamedTuple):
    """The ports at which the nodes reach each other, and the process behind them, if any."""

    ports: list[int]
    pids: list[int]


@contextmanager
def delayed(ports: list[int], round_trip_ms: int) -> Iterator[Relay]:
    """Put a relay in front of the ports, unless the round trip is 0."""
    if not round_trip_ms:
        yield Relay(ports, [])
        return
    command = [CHAOS, "delay", f"--round-trip-ms={round_trip_ms}"]
    command += [f"127.0.0.1:{port}" for port in ports]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as relay:
        lines: Iterator[bytes] = relay.stdout or iter([])
        yield Relay([int(next(lines).rpartition(b":")[2]) for _ in ports], [relay.pid])
