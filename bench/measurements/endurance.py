"""Sample memory, open files and disk use of three nodes and a router under a steady, mixed load.

The data is bounded: requests choose among a fixed set of paths, and small quotas limit the history.
The cache and the write buffers are small, so that they fill early and cannot hide a leak. Each
activity has its own thread and rate. A failure is counted and printed, and the activity continues.

Samples and counts are appended to a new CSV file as they are taken. The tables, and an SVG chart
next to that file, are made from it, so `--draw` also works after an interrupted run. The first
table has the range in the second half of the run, and in parentheses the least-squares trend per
hour. A short watch lasts until its first change, so it often counts as slow.
"""

import csv
import json
import os
import random
import sys
import time
from argparse import ArgumentParser
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import linear_regression
from tempfile import TemporaryDirectory
from threading import Event, Thread
from typing import Any
from uuid import uuid4

from .support.chart import Points, endurance_chart
from .support.client import Client, request
from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row, table, wait_until
from .support.corpus import WORDS, make_texts
from .support.processes import processor_seconds

SETTINGS = """[storage]
block_cache_mb = 8
write_buffer_mb = 8
verify_interval_s = 600
"""
TENANTS, QUOTA_MB = 4, 8
# Of each tenant.
NOTES, FILES, WATCHES = 800, 10, 5
SYNCED_NOTES, BACKUPS_KEPT = 50, 10
SAMPLE_S, SLOW_S = 30, 1
# Rarer activities ignore `--pace`, because Ranch limits their rates.
PACED_MAX_S = 10
MEMORY, ANONYMOUS, DISK = "resident memory, MiB", "anonymous memory, MiB", "disk use, MiB"
OPEN_FILES, THREADS, CPU = "open files", "threads", "CPU seconds"
OUTCOMES = "succeeded", "failed", f"took over {SLOW_S} s"
TEXTS = [text[: len(text) // 4] for text in make_texts(4)]


class User:
    """One thread's requests. Each goes to a random tenant."""

    def __init__(self, ranch: Ranch, keys: list[str]) -> None:
        self.ranch, self.keys, self.key = ranch, keys, keys[0]
        self.client: Client | None = None

    def send(self, path: str, body: object = None, method: str = "", header: str = "") -> bytes:
        """Send a request on the thread's connection."""
        self.client = self.client or Client(self.ranch.port)
        message = request(self.key, path, body, method)
        if header:
            message = message.replace(b"\r\n", f"\r\n{header}\r\n".encode(), 1)
        return self.client.exchange(message)

    def call(self, path: str, body: object = None) -> Any:
        """Send a request, and parse the response as JSON."""
        return json.loads(self.send(path, body))

    def overwrite(self, header: str = "") -> None:
        """Replace a note."""
        self.send(f"write/{note()}", text().encode(), header=header)

    def retry(self) -> None:
        """Send a write twice with a new idempotency key."""
        write = f"write/{note()}", text().encode(), "", f"Idempotency-Key: {uuid4()}"
        self.send(*write)
        self.send(*write)

    def delete(self) -> None:
        """Create a scroll at a path that never recurs, and delete it."""
        path = f"scratch/{uuid4()}.md"
        self.send(f"write/{path}?ttl_s=600", text().encode())
        self.send(f"delete/{path}", method="DELETE")

    def batch(self) -> None:
        """Read and write five notes each."""
        ops = [{"op": "read", "c": note()} for _ in range(5)]
        self.send("batch", {"ops": ops + [write_op(note()) for _ in range(5)]})

    def file(self) -> None:
        """Replace a file of 100 KiB, and download it."""
        path, content = f"files/{random.randrange(FILES)}.bin", random.randbytes(100 << 10)
        self.send(f"files/{path}", content, "PUT")
        expect(self.send(f"files/{path}") == content, "the download differs")

    def lock(self) -> None:
        """Hold a lock with `ranch lock`."""
        self.ranch.run("lock --wait 30 locks/job -- /bin/true", key=self.key)

    def child_key(self) -> None:
        """Create a key, use it, and revoke it."""
        parent, child = self.key, self.call("keys", {"label": uuid4().hex})
        try:
            self.key = child["api_key"]
            self.overwrite()
        finally:
            self.key = parent
            self.send(f"keys/{child['key_id']}", method="DELETE")

    def search(self) -> None:
        """Search for any of two frequent words."""
        words = "+".join(random.sample(WORDS[11:200], 2))
        expect(self.call(f"search?match=any&limit=10&q={words}")["results"], "nothing was found")

    def connect(self) -> None:
        """Read on a new connection."""
        self.client = None
        self.send(f"read/{note()}")

    def watch(self, seconds: float) -> Iterator[bytes]:
        """Yield the changes to notes for some time, and then drop the connection."""
        client, end = Client(self.ranch.port), time.monotonic() + seconds
        with client.socket, client.socket.makefile("rb") as lines:
            client.socket.sendall(request(self.key, "watch?in=notes/&texts=true"))
            expect(lines.readline().startswith(b"HTTP/1.1 200"), "the watch was refused")
            while time.monotonic() < end:
                expect((line := lines.readline()) not in (b"", b"0\r\n"), "the watch has ended")
                if line.startswith(b"event: change"):
                    yield line


def expect(condition: object, problem: str) -> None:
    """Fail an activity unless the condition holds."""
    if not condition:
        raise RuntimeError(problem)


def note() -> str:
    """Choose a note's path."""
    return f"notes/{random.randrange(NOTES)}.md"


def text() -> str:
    """Make 1 to 3 KiB of text with one word that never recurs."""
    return f"{random.choice(TEXTS)} {uuid4().hex}\n"


def write_op(path: str) -> dict[str, str]:
    """Make a batch's write."""
    return {"op": "write", "c": path, "text": text()}


def edit(folders: list[Path]) -> None:
    """Save a note in one of the synced folders, and wait for it in the other."""
    name, content = f"{random.randrange(SYNCED_NOTES)}.md", text()
    here, there = (folder / name for folder in random.sample(folders, 2))
    here.write_text(content)
    wait_until(lambda: there.exists() and there.read_text() == content, limit_s=60)


def activities(folders: list[Path]) -> dict[str, tuple[float, Callable[[User], object]]]:
    """List the activities, each with the seconds between its starts."""
    return {
        "read": (0.05, lambda it: it.send(f"read/{note()}")),
        "overwrite": (0.2, User.overwrite),
        "create and delete": (0.5, User.delete),
        "write and retry with an idempotency key": (0.5, User.retry),
        "write that expires": (
            1,
            lambda it: it.send(f"write/sessions/{uuid4()}?ttl_s=20", text().encode()),
        ),
        "batch": (1, User.batch),
        "list": (1, lambda it: it.send("list/notes/?limit=100")),
        "search": (1, User.search),
        "upload and download": (5, User.file),
        "new connection": (0.5, User.connect),
        "short watch": (2, lambda it: next(it.watch(60))),
        "lock": (10, User.lock),
        # A tenant may create 100 in an hour.
        "child key": (15, User.child_key),
        "synced edit": (5, lambda _: edit(folders)),
        "metrics": (15, lambda it: User(it.ranch, [it.ranch.admin_key]).send("metrics")),
        "backup timer": (61, lambda it: it.ranch.run("backup --due")),
    }


class Load:
    """The threads, and the counts by outcome and activity."""

    def __init__(self) -> None:
        self.counts: Counter[tuple[str, str]] = Counter()
        self.done = Event()

    def start(
        self, name: str, period_s: float, action: Callable[[User], object], user: User
    ) -> None:
        """Repeat an action in a new thread. It does not catch up after a delay."""

        def repeat() -> None:
            began = time.monotonic()
            while not self.done.wait(began + period_s - time.monotonic()):
                began, user.key = time.monotonic(), random.choice(user.keys)
                try:
                    action(user)
                except Exception as error:  # noqa: BLE001 (no failure may end hours of load)
                    if self.done.is_set():
                        return
                    user.client = None
                    self.counts[OUTCOMES[1], name] += 1
                    print(f"{time.strftime('%T')} {name}: {error!r}", file=sys.stderr)
                else:
                    self.counts[OUTCOMES[0], name] += 1
                    self.counts[OUTCOMES[2], name] += time.monotonic() - began > SLOW_S

        Thread(target=repeat, daemon=True).start()

    def follow(self, user: User) -> None:
        """Watch until the router ends the stream."""
        for _ in user.watch(float("inf")):
            self.counts[OUTCOMES[0], "event of a lasting watch"] += 1


def disk_mib(folder: Path, pid: int | None) -> float:
    """Sum the space of a folder, and of a process's unnamed files, such as its search indexes."""
    named = [Path(parent, name) for parent, _, names in os.walk(folder) for name in names]
    opened = set(Path(f"/proc/{pid}/fd").iterdir() if pid else ())
    blocks = {}
    for file in [*named, *opened]:
        with suppress(FileNotFoundError):
            status = file.stat()
            if file not in opened or not status.st_nlink:
                blocks[status.st_dev, status.st_ino] = status.st_blocks
    return sum(blocks.values()) / 2048


def sample(
    pids: Mapping[str, int], folders: Mapping[str, Path]
) -> Iterator[tuple[str, str, float]]:
    """Yield each figure with its subject. A process that has exited ends the run."""
    for name, pid in pids.items():
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        status = {words[0]: words[1] for words in map(str.split, lines) if words[1:]}
        expect("VmRSS:" in status, f"{name} has exited")
        yield MEMORY, name, int(status["VmRSS:"]) / 1024
        yield ANONYMOUS, name, int(status["RssAnon:"]) / 1024
        yield OPEN_FILES, name, len(list(Path(f"/proc/{pid}/fd").iterdir()))
        yield THREADS, name, int(status["Threads:"])
        yield CPU, name, processor_seconds([pid])
    for name, folder in folders.items():
        yield DISK, name, disk_mib(folder, pids.get(name))


def run(minutes: int, pace: int, samples: Path) -> None:
    """Start the cluster and the load, and append samples to a new file."""
    with ExitStack() as stack:
        file = stack.enter_context(samples.open("x", buffering=1, newline=""))
        ranch = stack.enter_context(start_ranch(sections=SETTINGS))
        home = Path(stack.enter_context(TemporaryDirectory()))
        tenants = ({"tenant_id": f"t{it}", "quota_mb": QUOTA_MB} for it in range(TENANTS))
        keys = [ranch.admin("tenants/add", tenant)["api_key"] for tenant in tenants]
        for key in keys:
            ops = [write_op(f"notes/{number}.md") for number in range(NOTES)]
            User(ranch, [key]).send("batch", {"ops": ops})
        ranch.run(f"backup --every 1m --keep {BACKUPS_KEPT}", home / "backups")

        (router,) = ranch.router_pids()
        # `ranch up` starts the nodes in order.
        nodes = (pid for pid in ranch.pids() if pid not in (ranch.pid, router))
        pids = {f"node {number}": pid for number, pid in enumerate(nodes, 1)}
        folders = {name: Path(ranch.folder, name.replace(" ", "")) for name in pids}
        pids["router"], folders["backups"] = router, home / "backups"
        synced = [home / "sync 1", home / "sync 2"]
        for folder in synced:
            folder.mkdir()
            sync = ranch.start("sync --watch --init", folder, "synced/", key=keys[0])
            process = stack.enter_context(sync)
            # A full pipe would block the sync.
            Thread(target=deque, args=(process.stdout, 0), daemon=True).start()
            pids[folder.name] = process.pid

        load = Load()
        stack.callback(load.done.set)
        for name, (period_s, action) in activities(synced).items():
            speedup = pace if period_s <= PACED_MAX_S else 1
            load.start(name, period_s / speedup, action, User(ranch, keys))
        for key in keys * WATCHES:
            load.start("event of a lasting watch", 1, load.follow, User(ranch, [key]))

        output, began = csv.writer(file, lineterminator="\n"), time.monotonic()
        output.writerow(["second", "figure", "subject", "value"])
        for second in range(0, minutes * 60 + 1, SAMPLE_S):
            time.sleep(max(0, began + second - time.monotonic()))
            counts = [(*key, value) for key, value in dict(load.counts).items()]
            for figure, subject, value in [*sample(pids, folders), *counts]:
                output.writerow([second, figure, subject, round(value, 2)])


def trend(points: Points, start: float) -> str:
    """Format the range from a minute on, and the trend per hour."""
    if not points:
        return ""
    minutes, values = zip(*(it for it in points.items() if it[0] >= start), strict=True)
    slope = linear_regression(minutes, values).slope
    return f"{min(values):.0f} to {max(values):.0f} ({slope * 60:+z.1f})"


def report(samples: Path) -> None:
    """Print the tables, and write the chart."""
    series: dict[str, dict[str, dict[float, float]]] = defaultdict(lambda: defaultdict(dict))
    for it in csv.DictReader(samples.read_text().splitlines()):
        series[it["figure"]][it["subject"]][int(it["second"]) / 60] = float(it["value"])
    end = max(series[DISK]["backups"], default=0)
    expect(end >= 1, f"{samples} has less than a minute of samples")
    chart = endurance_chart({it: series[it] for it in (MEMORY, OPEN_FILES, DISK)}, end)
    samples.with_suffix(".svg").write_text(chart)
    figures = MEMORY, ANONYMOUS, OPEN_FILES, THREADS, DISK
    table(f"minutes {end / 2:.0f} to {end:.0f}", *figures)
    for subject in series[MEMORY] | series[DISK]:
        row(subject, *(trend(series[it][subject], end / 2) for it in figures))
    table("activity", *OUTCOMES)
    for name in sorted(series[OUTCOMES[0]] | series[OUTCOMES[1]]):
        row(name, *(f"{max(series[it][name].values(), default=0):,.0f}" for it in OUTCOMES))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--minutes", 120, "time of the load")
    add_count(parser, "--pace", 1, "factor for the rates, to reveal a leak sooner")
    parser.add_argument("--samples", type=Path, default="endurance.csv", help="CSV (endurance.csv)")
    parser.add_argument("--draw", action="store_true", help="measure nothing; use earlier samples")


def main(minutes: int, pace: int, samples: Path, *, draw: bool) -> None:
    """Run the load, and report on it."""
    if not draw:
        run(minutes, pace, samples)
    report(samples)
