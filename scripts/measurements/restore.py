"""Compare the time to import a folder of notes with the times to delete, restore and move it.

Each note is a file of 200 to 2,000 bytes, and every hundredth has 20,000. The times are medians of
runs of the command line, each with a new tenant. A baseline runs afterwards, with its own cluster
and its own command line.
"""

import hashlib
import random
import statistics
from argparse import ArgumentParser
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import BINARY, Ranch, start_ranch
from .support.common import add_baseline, add_count, row


def write_notes(folder: Path, count: int) -> None:
    """Write the files, a thousand in each subfolder."""
    rng = random.Random(1)
    for number in range(count):
        file = folder / f"topic{number // 1000}/note{number}.md"
        file.parent.mkdir(exist_ok=True)
        size = 20_000 if number % 100 == 0 else rng.randint(200, 2000)
        file.write_text(rng.randbytes(size // 2).hex())


def measure(ranch: Ranch, name: str, folder: str, count: int) -> dict[str, float]:
    """Return the seconds of each command."""
    tenant, seconds = ranch.add_tenant(name), {}

    def run(command: str, *arguments: str) -> None:
        seconds[command], _ = ranch.run(command, *arguments, key=tenant.key)

    def digest() -> bytes:
        return hashlib.sha256(tenant.another().send("json-export")).digest()

    run("import", folder, "--at", "notes/")
    imported = digest()
    run("delete -r", "notes/")
    run("revert -r", "notes/", "--at", str(count))
    if digest() != imported:
        raise RuntimeError("the restored notes differ from the imported ones")
    run("mv", "notes/", "archive/")
    return seconds


def medians(binary: str, folder: str, count: int, runs: int) -> dict[str, float]:
    """Return the median seconds of each command of a binary."""
    with start_ranch(3, binary) as ranch:
        times = [measure(ranch, f"run{number}", folder, count) for number in range(runs)]
    return {name: statistics.median(run[name] for run in times) for name in times[0]}


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser)
    add_count(parser, "--notes", 100_000, "files")
    add_count(parser, "--runs", 3, "runs for each median")


def main(baseline: str | None, notes: int, runs: int) -> None:
    """Print a row for each command."""
    # In memory, because some disks take minutes to delete so many files.
    with TemporaryDirectory(dir="/dev/shm") as folder:
        write_notes(Path(folder), notes)
        results = [medians(one, folder, notes, runs) for one in [BINARY, baseline] if one]
    of_baseline = ["baseline, seconds", "ratio to its import"] if baseline else []
    row(f"{notes} notes", "seconds", "ratio to the import", *of_baseline)
    for name in results[0]:
        pairs = ((seconds[name], seconds[name] / seconds["import"]) for seconds in results)
        row(f"`ranch {name}`", *(cell for pair in pairs for cell in pair))
