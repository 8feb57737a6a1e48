"""Time the upload and the download of a large file, with plain HTTP and with the commands.

Each row has a new cluster of three nodes in each round, and each upload a new file of random bytes.
Plain HTTP is one PUT and one GET. Without --round-trip-ms, the client uses the stand-alone router.
With it, the client is at the embedded router of a follower, and all traffic between the nodes
passes the relay of `ranch-chaos`, which must be beside the binary or in RANCH_CHAOS. A cell has the
median and the range of all transfers. Fails if a download differs.
"""

import os
import subprocess
import time
from argparse import ArgumentParser
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from tempfile import TemporaryFile

from .support.client import Client, request
from .support.cluster import BINARY, Ranch, absolute, start_ranch
from .support.common import add_baseline, add_count, positive, row, spread, table
from .support.network import SITES, Network
from .support.sites import Sites

TENANT = "speed"
# Time in which followers apply the last entries, in seconds.
CATCH_UP_S = 0.5


def timed_request(ranch: Ranch, message: bytes) -> tuple[float, bytes]:
    """Send a request on a new connection. Return its seconds, and the body of its response."""
    began = time.monotonic()
    body = Client(ranch.port).exchange(message)
    return time.monotonic() - began, body


def timed_command(ranch: Ranch, key: str, words: str, data: bytes = b"") -> tuple[float, bytes]:
    """Run a command with files as its input and output. Return its seconds and its output."""
    command, variables = [ranch.binary, *words.split()], ranch.environment() | {"RANCH_KEY": key}
    with TemporaryFile() as source, TemporaryFile() as target:
        source.write(data)
        source.seek(0)
        began = time.monotonic()
        subprocess.run(command, cwd="/", env=variables, stdin=source, stdout=target, check=True)
        seconds = time.monotonic() - began
        target.seek(0)
        return seconds, target.read()


def transfer(router: Callable[[], Ranch], key: str, name: str, mib: int) -> list[float]:
    """Time PUT, GET, `ranch write` and `ranch read`."""
    first, second = os.urandom(mib << 20), os.urandom(mib << 20)
    put, _ = timed_request(router(), request(key, f"files/{name}-1.bin", first, "PUT"))
    get, got = timed_request(router(), request(key, f"files/{name}-1.bin"))
    write, _ = timed_command(router(), key, f"write {name}-2.bin", second)
    read, output = timed_command(router(), key, f"read {name}-2.bin")
    if (got, output) != (first, second):
        raise RuntimeError("a download differs from its upload")
    return [put, get, write, read]


@contextmanager
def start(binary: str, round_trip_ms: int) -> Iterator[tuple[Callable[[], Ranch], str]]:
    """Run a ranch. Return a function that chooses the router for a transfer, and a key."""
    if not round_trip_ms:
        with start_ranch(binary=binary) as ranch:

            def stand_alone() -> Ranch:
                time.sleep(CATCH_UP_S)
                return ranch

            yield stand_alone, ranch.add_tenant(TENANT).key
        return
    with ExitStack() as stack:
        sites = Sites(binary, Network(stack, round_trip_ms), "embedded")

        def follower() -> Ranch:
            time.sleep(CATCH_UP_S)
            # The leader may have followed the earlier transfers.
            return sites.at((sites.leaders()[TENANT] + 1) % SITES)

        yield follower, sites.at(0).add_tenant(TENANT).key


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser)
    add_count(parser, "--mib", 50, "MiB of each file")
    add_count(parser, "--rounds", 1, "clusters for each row")
    add_count(parser, "--runs", 3, "transfers of each kind on a cluster")
    meaning = "delays between the nodes"
    parser.add_argument("--round-trip-ms", type=positive, nargs="+", default=[0], help=meaning)


def main(baseline: str | None, mib: int, rounds: int, runs: int, round_trip_ms: list[int]) -> None:
    """Print a row for each binary and each delay."""
    binaries = {"baseline": baseline, "Ranch": BINARY} if baseline else {"Ranch": BINARY}
    times: dict[tuple[str, int], list[list[float]]] = {
        case: [] for case in product(binaries, round_trip_ms)
    }
    for _, (name, delay_ms) in product(range(rounds), times):
        os.sync()
        with start(absolute(binaries[name]), delay_ms) as (router, key):
            times[name, delay_ms] += [transfer(router, key, f"f{run}", mib) for run in range(runs)]
    table(f"{mib} MiB, seconds", "PUT", "GET", "`ranch write`", "`ranch read`")
    for (name, delay_ms), each in times.items():
        cells = map(spread, zip(*each, strict=True))
        row(f"{name}, {delay_ms} ms" if delay_ms else name, *cells)
