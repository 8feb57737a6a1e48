"""Compare the time to import a folder of notes with the times to delete, restore and move it.

Each note is a file of 200 to 2,000 bytes, and every hundredth has 20,000. The times are medians of
runs of the command line, each with a new tenant.
"""

import hashlib
import random
import statistics
from argparse import ArgumentParser
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row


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


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--notes", 100_000, "files")
    add_count(parser, "--runs", 3, "runs for each median")


def main(notes: int, runs: int) -> None:
    """Print a row for each command."""
    # In memory, because some disks take minutes to delete so many files.
    with TemporaryDirectory(dir="/dev/shm") as folder, start_ranch() as ranch:
        write_notes(Path(folder), notes)
        times = [measure(ranch, f"run{number}", folder, notes) for number in range(runs)]
    medians = {name: statistics.median(run[name] for run in times) for name in times[0]}
    row(f"{notes} notes", "seconds", "ratio to the import")
    for name, seconds in medians.items():
        row(f"`ranch {name}`", seconds, seconds / medians["import"])
