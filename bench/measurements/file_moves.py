"""Measure the bytes that a node writes to move, copy and restore a folder of files.

A third of the folder's size each is in files of 200 kB, 4 MB and 32 MB. The count includes the log,
flushes and compactions, until the node has been quiet for ten seconds.
"""

import os
import time
from argparse import ArgumentParser
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row, table

FILE_BYTES = [200_000, 4_000_000, 32_000_000]
QUIET_SECONDS = 10
QUIET_BYTES = 100_000


def written_bytes(ranch: Ranch) -> int:
    """Sum the bytes that all processes have written."""
    counts = ((process / "io").read_text().split("wchar:")[1] for process in ranch.processes())
    return sum(int(count.split()[0]) for count in counts)


def written_when_quiet(ranch: Ranch) -> int:
    """Wait until the ranch has stopped writing, and return its count."""
    while True:
        before = written_bytes(ranch)
        time.sleep(QUIET_SECONDS)
        if (now := written_bytes(ranch)) - before < QUIET_BYTES:
            return now


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--folder-mb", 1000, "size of the folder")


def main(folder_mb: int) -> None:
    """Import the folder, and change it with one command after another."""
    with TemporaryDirectory() as temporary, start_ranch(nodes=1) as ranch:
        key, third = ranch.add_tenant("will").key, folder_mb * 1_000_000 // 3
        sizes = [size for size in FILE_BYTES for _ in range(third // size)]
        for number, size in enumerate(sizes):
            Path(temporary, f"{number}.jpg").write_bytes(os.urandom(size))
        ranch.run("import --at a/", temporary, key=key)
        table(f"{len(sizes)} files, {sum(sizes) // 1_000_000} MB", "bytes written per 1,000")
        before = written_when_quiet(ranch)
        for name, command in [
            ("`mv`", "mv a/ b/"),
            ("`cp`", "cp b/ c/"),
            ("`revert -r`", f"revert -r a/ --at {len(sizes)}"),
        ]:
            ranch.run(command, key=key)
            before, earlier = written_when_quiet(ranch), before
            row(name, (before - earlier) / sum(sizes) * 1000)
