#!/usr/bin/env python3
"""Measure whether the time of a read grows with the phext, the log or the tenant.

Each read is measured at one and ten times the size, on a new cluster of three nodes: for the binary
in RANCH, and optionally for a baseline such as the last release. The tenant has a phext with SIZE
scrolls in sections of 100, a log of SIZE appends, and a phext with ten scrolls. A time is the
median of several requests on one connection, unless it is that of the first request.
"""

import argparse
import time
from collections.abc import Callable
from statistics import median

from cluster import BINARY, Client, positive, request, row, start_ranch

BATCH, SECTION, SMALL_SCROLLS, OLD_LINES = 1_000, 100, 10, 10
TEXT, LINE = "x" * 100, "a line of the log\n"


def place(number: int) -> str:
    """Return the coordinate of a scroll of the large phext."""
    section, scroll = divmod(number, SECTION)
    return f"1.1.1/1.1.1/{section // SECTION + 1}.{section % SECTION + 1}.{scroll + 1}"


class Tenant:
    """A connection with the key of a tenant."""

    def __init__(self, port: int, key: str) -> None:
        self.client, self.key = Client(port), key

    def send(self, op: str, phext: str, places: list[str], text: str) -> None:
        """Apply an operation to each of these scrolls."""
        ops = [{"op": op, "p": phext, "c": one, "text": text} for one in places]
        for start in range(0, len(ops), BATCH):
            self.client.call(self.key, "batch", {"ops": ops[start : start + BATCH]})

    def time_ms(self, message: bytes, expected: str) -> float:
        """Return the time of a request whose response must contain a text."""
        began = time.perf_counter()
        self.client.socket.sendall(message)
        body = self.client.receive()
        took = time.perf_counter() - began
        if expected.encode() not in body:
            raise RuntimeError(message + body[:200])
        return took * 1000


def measure(binary: str, size: int, requests: int) -> dict[str, float]:
    """Return the time of each read, in ms."""
    with start_ranch(3, binary) as ranch:
        tenant = Tenant(ranch.port, ranch.add_tenant("costs"))
        tenant.send("append", "log", ["log"] * OLD_LINES, LINE)
        old = tenant.client.call(tenant.key, "history/log?p=log&limit=1")["results"][0]
        # Later appends must have a later time.
        time.sleep(0.01)
        tenant.send("append", "log", ["log"] * (size - OLD_LINES), LINE)
        tenant.send("write", "large", [place(number) for number in range(size)], TEXT)
        tenant.send("write", "small", [place(number) for number in range(SMALL_SCROLLS)], TEXT)

        def get(path: str, expected: str) -> Callable[[], float]:
            return lambda: tenant.time_ms(request(tenant.key, path), expected)

        def after_a_write(read: Callable[[], float]) -> Callable[[], float]:
            def write_and_read() -> float:
                tenant.send("append", "large", [place(size // 2)], "y")
                return read()

            return write_and_read

        status = get("status?p=large", f"Scrolls: {size}")
        summary = get("toc?p=large&mode=summary", f'"scrolls":{size},')
        checksum = get("checksum?p=large", "")
        health = b"GET /health/ready HTTP/1.1\r\nHost: localhost\r\n\r\n"
        first = {"`status`": status, "`toc?mode=summary`": summary, "`checksum`": checksum}
        times = {f"{name}, first request": read() for name, read in first.items()}
        repeated: dict[str, Callable[[], float]] = {
            "`checksum`, repeated": checksum,
            "`status` after a write": after_a_write(status),
            "`toc?mode=summary` after a write": after_a_write(summary),
            "old version by revision": get(f"read/log?p=log&at={old['revision']}", LINE),
            "old version by time": get(f"read/log?p=log&at={old['modified']}", LINE * OLD_LINES),
            "watch of a small phext from 0": get(
                "watch?p=small&from=0&wait=0", place(SMALL_SCROLLS - 1)
            ),
            "`/health/ready`": lambda: tenant.time_ms(health, "ready"),
        }
        for name, read in repeated.items():
            times[name] = median(read() for _ in range(requests))
        return times


def main() -> None:
    """Print a table with a column for each binary and size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baseline", nargs="?", help="the binary to compare with")
    parser.add_argument("--size", type=positive, default=10_000, help="the smaller size")
    parser.add_argument("--requests", type=positive, default=9, help="for each median")
    arguments = parser.parse_args()
    if arguments.size < OLD_LINES:
        parser.error(f"--size must be at least {OLD_LINES}")
    binaries = {"": BINARY} | ({"baseline, ": arguments.baseline} if arguments.baseline else {})
    columns = {
        f"{name}{size:,}": measure(binary, size, arguments.requests)
        for name, binary in binaries.items()
        for size in (arguments.size, 10 * arguments.size)
    }
    row("ms", *columns)
    row(*["---"] * (1 + len(columns)))
    for read in next(iter(columns.values())):
        row(read, *(times[read] for times in columns.values()))


if __name__ == "__main__":
    main()
