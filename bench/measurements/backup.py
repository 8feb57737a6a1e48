"""Time backups after 10 of many tenants have changed, with the options of the timer.

The ranch has three nodes, and the backups go to a directory on the same disk.
"""

import json
import os
import statistics
from argparse import ArgumentParser
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from .support.client import exchange_all, request
from .support.cluster import CONNECTIONS, Ranch, start_ranch
from .support.common import add_baseline, add_count, row, table

CHANGED_TENANTS = 10
KEEP = "--keep 60 --keep-hourly 24 --keep-daily 30 --keep-monthly 12"


def timed(ranch: Ranch, words: str, path: Path, binary: str = "") -> tuple[float, Any]:
    """Run a command, and return its seconds and its output."""
    seconds, output = ranch.run(f"{words} --json", path, binary=binary)
    return seconds, json.loads(output)


def notes() -> dict[str, object]:
    """Make a batch that writes three notes."""
    return {
        "ops": [{"op": "write", "c": f"notes/{n}", "text": os.urandom(150).hex()} for n in "abc"]
    }


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser)
    add_count(parser, "--tenants", 10_000, "tenants")
    add_count(parser, "--runs", 10, "runs for each median")


def main(baseline: str | None, tenants: int, runs: int) -> None:
    """Compare runs after a few changes with the first run, and with those of another binary."""
    with TemporaryDirectory() as temporary, start_ranch() as ranch:
        folder = Path(temporary)
        keys = ranch.add_tenants(tenants)
        exchange_all(ranch.port, [request(key, "batch", notes()) for key in keys], CONNECTIONS)
        changed = keys[:: max(1, len(keys) // CHANGED_TENANTS)][:CHANGED_TENANTS]

        def series(label: str, words: str, target: Path, runs: int, binary: str = "") -> None:
            times = []
            for run in range(runs):
                ranch.send_as_each(changed, "write/notes/a", f"{label} {run}")
                seconds, taken = timed(ranch, words, target, binary=binary)
                if taken["new_chunks"] < len(changed) or taken["tenants"] < tenants:
                    raise RuntimeError(taken)
                times.append(seconds)
            row(label, runs, statistics.median(times), max(times))

        table(f"{tenants:,} tenants", "runs", "median s", "maximum s")
        series("first backup", "backup", folder / "plain", 1)
        series("10 changed, keeping all", "backup", folder / "plain", 60)
        series("10 changed, removing one of 61", f"backup {KEEP}", folder / "plain", runs)
        ranch.run("backup --new-key", folder / "key")
        encrypted = f"backup {KEEP} --encryption-key-file {folder / 'key'}"
        series("first encrypted backup", encrypted, folder / "encrypted", 1)
        series("10 changed, encrypted", encrypted, folder / "encrypted", runs)
        if baseline:
            series("baseline, first backup", "backup", folder / "old", 1, baseline)
            series("baseline, 10 changed", "backup", folder / "old", 3, baseline)
