#!/usr/bin/env python3
"""Measure backups of a ranch with three nodes, into a directory on the same disk.

incremental: the time of a run after 10 of many tenants have changed, with the options of the timer.
throughput:  the speed of a first backup, of its verification, and of a restore into an empty ranch.
latency:     the latency of clients at a fixed rate, alone and during backups.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from cluster import BINARY, Client, Ranch, request, row, start_ranch

MIB = 1 << 20
SCROLL_BYTES = 8192
CONNECTIONS = 100
CHANGED_TENANTS = 10
KEEP = "--keep 60 --keep-hourly 24 --keep-daily 30 --keep-monthly 12"


def start(ranch: Ranch, words: str, *paths: Path, binary: str = BINARY) -> subprocess.Popen[bytes]:
    """Start a command that prints JSON."""
    command = [binary, *words.split(), *map(str, paths), "--json"]
    # In the checkout, an older binary would reject the newer ranch.toml.
    return subprocess.Popen(command, stdout=subprocess.PIPE, env=ranch.environment(), cwd="/")


def result(process: subprocess.Popen[bytes]) -> Any:
    """Wait for a command, and return its output."""
    output, _ = process.communicate()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, process.args)
    return json.loads(output)


def timed(ranch: Ranch, words: str, *paths: Path, binary: str = BINARY) -> tuple[float, Any]:
    """Run a command, and return its seconds and its output."""
    began = time.monotonic()
    output = result(start(ranch, words, *paths, binary=binary))
    return time.monotonic() - began, output


def exchange(clients: list[Client], requests: list[bytes]) -> list[bytes]:
    """Send each request on a connection of its own, and return the responses."""
    for client, encoded in zip(clients, requests, strict=False):
        client.socket.sendall(encoded)
    return [client.receive() for client in clients[: len(requests)]]


def add_tenants(ranch: Ranch, count: int) -> list[str]:
    """Add tenants with three notes each, and return their keys."""
    clients = [Client(ranch.port) for _ in range(CONNECTIONS)]
    keys: list[str] = []
    for first in range(0, count, CONNECTIONS):
        numbers = range(first, min(first + CONNECTIONS, count))
        adds = [
            request(ranch.admin_key, "admin/tenants/add", {"tenant_id": f"t{n}"}) for n in numbers
        ]
        added = [json.loads(response)["api_key"] for response in exchange(clients, adds)]
        batches = []
        for key in added:
            ops = [{"op": "write", "c": f"notes/{n}", "text": os.urandom(150).hex()} for n in "abc"]
            batches.append(request(key, "batch", {"ops": ops}))
        exchange(clients, batches)
        keys += added
    return keys


def incremental(args: argparse.Namespace, folder: Path) -> None:
    """Compare runs after a few changes with the first run, and with those of another binary."""
    with start_ranch() as ranch:
        keys = add_tenants(ranch, args.tenants)
        changed = keys[:: len(keys) // CHANGED_TENANTS][:CHANGED_TENANTS]

        def series(label: str, words: str, target: Path, runs: int, binary: str = BINARY) -> None:
            times = []
            for run in range(runs):
                client = Client(ranch.port)
                for key in changed:
                    exchange([client], [request(key, "write/notes/a", f"{label} {run}")])
                seconds, taken = timed(ranch, words, target, binary=binary)
                if taken["new_chunks"] < CHANGED_TENANTS or taken["tenants"] < args.tenants:
                    raise RuntimeError(taken)
                times.append(seconds)
            row(label, runs, statistics.median(times), max(times))

        row(f"{args.tenants} tenants", "runs", "median s", "maximum s")
        series("first backup", "backup", folder / "plain", 1)
        series("10 changed, keeping all", "backup", folder / "plain", 60)
        series("10 changed, removing one of 61", f"backup {KEEP}", folder / "plain", args.runs)
        subprocess.run([BINARY, "backup", "--new-key", folder / "key"], check=True)
        encrypted = f"backup {KEEP} --encryption-key-file {folder / 'key'}"
        series("first encrypted backup", encrypted, folder / "encrypted", 1)
        series("10 changed, encrypted", encrypted, folder / "encrypted", args.runs)
        if args.baseline:
            series("baseline, first backup", "backup", folder / "old", 1, args.baseline)
            series("baseline, 10 changed", "backup", folder / "old", 3, args.baseline)


def fill(ranch: Ranch, mib: int) -> None:
    """Store scrolls of random letters and digits in twelve tenants."""
    scrolls = f"--size {SCROLL_BYTES} --keys {mib * MIB // SCROLL_BYTES} --tenants 12"
    result(start(ranch, f"bench --mode read {scrolls} --keep-tenants --clients 48 --seconds 1"))


def drop_cached(folder: Path) -> None:
    """Make the next reads of these files read the disk."""
    os.sync()
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def disk_seconds(path: Path, mib: int) -> float:
    """Measure the time to write and sync a file."""
    block, began = os.urandom(MIB), time.monotonic()
    with path.open("wb") as file:
        file.writelines([block] * mib)
        os.fsync(file.fileno())
    seconds = time.monotonic() - began
    path.unlink()
    return seconds


def throughput(args: argparse.Namespace, folder: Path) -> None:
    """Back up, verify and restore without a rate limit."""
    backups = folder / "backups"
    with start_ranch() as ranch:
        fill(ranch, args.mib)
        os.sync()
        row(f"{args.mib} MiB", "MiB/s")
        row("write a file", args.mib / disk_seconds(folder / "file", args.mib))
        seconds, taken = timed(ranch, "backup --rate-mb-s 0", backups)
        stored = taken["new_bytes"] / MIB
        row("first backup", stored / seconds)
        drop_cached(backups)
        row("verify", stored / timed(ranch, "verify", backups)[0])
    with start_ranch() as ranch:
        drop_cached(backups)
        seconds, restored = timed(ranch, "restore", backups)
        row("restore", stored / seconds)
        if restored["scrolls"] != taken["scrolls"]:
            raise RuntimeError(restored)


def latency(args: argparse.Namespace, folder: Path) -> None:
    """Alternate between load during a backup, and the same load alone."""
    seconds = max(args.mib // args.throttle - 1, 1)
    load = f"bench --mode mixed --rate {args.rate} --seconds {seconds} --warmup-seconds 0"
    load += " --clients 48 --tenants 12 --keys 1200 --size 1024"
    with start_ranch() as ranch:
        fill(ranch, args.mib)
        time.sleep(args.rest)
        row(f"{args.rate} requests per second", "read p99 ms", "write p99 ms")
        for _ in range(args.rounds):
            backup = start(ranch, f"backup --rate-mb-s {args.throttle}", folder / "backups")
            during = result(start(ranch, load))
            result(backup)
            shutil.rmtree(folder / "backups")
            for label, report in [("backup", during), ("alone", result(start(ranch, load)))]:
                row(label, *(report["operations"][kind]["p99_ms"] for kind in ("read", "write")))
                if report["failures"]:
                    raise RuntimeError(report["failures"])


if __name__ == "__main__":
    measurements = {"incremental": incremental, "throughput": throughput, "latency": latency}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("measurement", choices=measurements)
    parser.add_argument("--tenants", type=int, default=10_000, help="incremental: at least 10")
    parser.add_argument("--runs", type=int, default=10, help="incremental: runs for each median")
    parser.add_argument("--baseline", help="incremental: a binary to compare with")
    parser.add_argument("--mib", type=int, default=1024, help="throughput, latency: stored data")
    parser.add_argument("--rate", type=int, default=500, help="latency: requests per second")
    parser.add_argument("--throttle", type=int, default=32, help="latency: MiB/s of backups")
    parser.add_argument("--rounds", type=int, default=3, help="latency: number of alternations")
    parser.add_argument("--rest", type=int, default=60, help="latency: seconds for compactions")
    arguments = parser.parse_args()
    with TemporaryDirectory() as temporary:
        measurements[arguments.measurement](arguments, Path(temporary))
