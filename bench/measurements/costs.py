"""Measure whether the time of a read or a small folder operation grows with the tenant.

Each one is measured at one and ten times the size, on a new cluster of three nodes: for the binary
in RANCH, and optionally for a baseline such as the last release. The tenant has a phext with SIZE
scrolls in sections of 100, a log of SIZE appends, and a phext with ten scrolls. A time is the
median of several requests on one connection, unless it is that of the first request.
After the reads of whole phexts, the large phext also gets SIZE notes and a folder of ten notes.
"""

import sys
import time
from argparse import ArgumentParser
from collections.abc import Callable
from statistics import median

from .support.client import Tenant, request
from .support.cluster import BINARY, start_ranch
from .support.common import add_baseline, add_count, row, table

BATCH, SECTION, SMALL_SCROLLS, OLD_LINES = 1_000, 100, 10, 10
TEXT, LINE = "x" * 100, "a line of the log\n"


def place(number: int) -> str:
    """Return the coordinate of a scroll of the large phext."""
    section, scroll = divmod(number, SECTION)
    return f"1.1.1/1.1.1/{section // SECTION + 1}.{section % SECTION + 1}.{scroll + 1}"


def send(tenant: Tenant, op: str, phext: str, places: list[str], text: str) -> None:
    """Apply an operation to each of these scrolls."""
    tenant.batch([{"op": op, "p": phext, "c": one, "text": text} for one in places], BATCH)


def time_ms(tenant: Tenant, path: str, expected: str, method: str = "") -> float:
    """Return the time of a request whose response must contain a text."""
    message, began = request(tenant.key, path, method=method), time.perf_counter()
    body = tenant.client.exchange(message)
    took = time.perf_counter() - began
    if expected.encode() not in body:
        raise RuntimeError(path, body[:200])
    return took * 1000


def measure_folder(tenant: Tenant, size: int, requests: int) -> dict[str, float]:
    """Return the times of requests for a few scrolls of the large phext, in ms."""
    notes = [f"few/note{number}" for number in range(SMALL_SCROLLS)]
    last, done = notes[-1], f'"scrolls":{SMALL_SCROLLS},'
    send(tenant, "write", "large", [f"many/note{number}" for number in range(size)], TEXT)
    send(tenant, "write", "large", notes, "old text")
    at = tenant.call(f"history/{last}?p=large&limit=1")["results"][0]["revision"]
    send(tenant, "write", "large", notes, "new text")
    # Each round leaves the scrolls as it has found them.
    steps = {
        "`read`": ("GET", f"read/{last}?", "new text"),
        "`select`": ("GET", f"select?c={place(0)}&", TEXT),
        "`query` of a range": ("GET", f"query?from={place(0)}&to={place(9)}&", TEXT),
        "`history`": ("GET", f"history/{last}?limit=2&", "revision"),
        "`phexts`": ("GET", "phexts", "large"),
        "`list`, first ten": ("GET", "list?limit=10&", place(0)),
        "`list` of a folder": ("GET", "list/few/?", last),
        "`list` of a folder, in groups": ("GET", "list/few/?group=3&", last),
        "`list` of a folder, earlier state": ("GET", f"list/few/?at={at}&", last),
        "`diff` of a folder": ("GET", f"diff/few/?at={at}&", last),
        "watch of a folder from 0": ("GET", "watch?in=few/&from=0&wait=0&", last),
        "`move`, dry run": ("POST", "move?from=few/&to=moved/&dry_run=true&", done),
        "`move`": ("POST", "move?from=few/&to=moved/&", done),
        "`restore`": ("POST", f"restore/few/?recursive=true&at={at}&", done),
        "`copy`": ("POST", "copy?from=moved/&to=few/&overwrite=true&", done),
        "`delete`": ("DELETE", "delete/moved/?recursive=true&", done),
        "`list` of deleted notes": ("GET", "list/moved/?deleted=true&", "moved/note0"),
    }
    times: dict[str, list[float]] = {name: [] for name in steps}
    for _ in range(requests):
        for name, (method, path, expected) in steps.items():
            target = f"{path}p=large" if "?" in path else path
            times[name].append(time_ms(tenant, target, expected, method))
    # A search starts to build an index, which would slow down later requests.
    search = "search?q=text&in=few/&p=large"
    times["`search` in a folder"] = [time_ms(tenant, search, last) for _ in range(requests)]
    return {name: median(runs) for name, runs in times.items()}


def measure(binary: str, size: int, requests: int) -> dict[str, float]:
    """Return the time of each read and operation, in ms."""
    with start_ranch(3, binary) as ranch:
        tenant = ranch.add_tenant("costs")
        send(tenant, "append", "log", ["log"] * OLD_LINES, LINE)
        old = tenant.call("history/log?p=log&limit=1")["results"][0]
        # Later appends must have a later time.
        time.sleep(0.01)
        send(tenant, "append", "log", ["log"] * (size - OLD_LINES), LINE)
        send(tenant, "write", "large", [place(number) for number in range(size)], TEXT)
        send(tenant, "write", "small", [place(number) for number in range(SMALL_SCROLLS)], TEXT)

        def get(path: str, expected: str) -> Callable[[], float]:
            return lambda: time_ms(tenant, path, expected)

        def after_a_write(read: Callable[[], float]) -> Callable[[], float]:
            def write_and_read() -> float:
                send(tenant, "append", "large", [place(size // 2)], "y")
                return read()

            return write_and_read

        status = get("status?p=large", f"Scrolls: {size}")
        summary = get("toc?p=large&mode=summary", f'"scrolls":{size},')
        checksum = get("checksum?p=large", "")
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
            "`/health/ready`": get("/health/ready", "ready"),
        }
        for name, read in repeated.items():
            times[name] = median(read() for _ in range(requests))
        return times | measure_folder(tenant, size, requests)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser)
    add_count(parser, "--size", 10_000, "the smaller size")
    add_count(parser, "--requests", 9, "requests for each median")


def main(baseline: str | None, size: int, requests: int) -> None:
    """Print a table with a column for each binary and size."""
    if size < OLD_LINES:
        sys.exit(f"--size must be at least {OLD_LINES}")
    binaries = {"": BINARY} | ({"baseline, ": baseline} if baseline else {})
    columns = {
        f"{name}{one:,}": measure(binary, one, requests)
        for name, binary in binaries.items()
        for one in (size, 10 * size)
    }
    table("ms, by the number of scrolls", *columns)
    for read in next(iter(columns.values())):
        row(read, *(times[read] for times in columns.values()))
