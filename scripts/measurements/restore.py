#!/usr/bin/env python3
"""Compare the time to import a folder of notes with the times to delete, restore and move it.

Usage: restore.py [NOTES [RUNS]], by default 100,000 and 3. Each note is a file of 200 to 2,000
bytes, and every hundredth has 20,000. The times are medians of runs of the command line, each with
a new tenant. For docs/folders.md.
"""

import hashlib
import random
import statistics
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from cluster import BINARY, Client, Ranch, request, row, start_ranch


def write_notes(folder: Path, count: int) -> None:
    """Write the files, a thousand in each subfolder."""
    rng = random.Random(1)
    for number in range(count):
        file = folder / f"topic{number // 1000}/note{number}.md"
        file.parent.mkdir(exist_ok=True)
        size = 20_000 if number % 100 == 0 else rng.randint(200, 2000)
        file.write_text(rng.randbytes(size // 2).hex())


def measure(ranch: Ranch, tenant: str, folder: str, count: int) -> dict[str, float]:
    """Return the seconds of each command."""
    key, seconds = ranch.add_tenant(tenant), {}

    def run(name: str, *arguments: str) -> None:
        environment, start = {**ranch.environment(), "RANCH_KEY": key}, time.monotonic()
        subprocess.run([BINARY, *arguments], env=environment, check=True, capture_output=True)
        seconds[name] = time.monotonic() - start

    def digest() -> bytes:
        client = Client(ranch.port)
        client.socket.sendall(request(key, "json-export"))
        return hashlib.sha256(client.receive()).digest()

    run("import", "import", folder, "--at", "notes/")
    imported = digest()
    run("delete -r", "delete", "-r", "notes/")
    run("revert -r", "revert", "-r", "notes/", "--at", str(count))
    if digest() != imported:
        raise RuntimeError("the restored notes differ from the imported ones")
    run("mv", "mv", "notes/", "archive/")
    return seconds


def main(count: int = 100_000, run_count: int = 3) -> None:
    """Print a row for each command."""
    # In memory, because some disks take minutes to delete so many files.
    with TemporaryDirectory(dir="/dev/shm") as folder, start_ranch() as ranch:
        write_notes(Path(folder), count)
        runs = [measure(ranch, f"run{number}", folder, count) for number in range(run_count)]
    medians = {name: statistics.median(run[name] for run in runs) for name in runs[0]}
    row(f"{count} notes", "seconds", "ratio to the import")
    for name, seconds in medians.items():
        row(f"`ranch {name}`", seconds, seconds / medians["import"])


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
