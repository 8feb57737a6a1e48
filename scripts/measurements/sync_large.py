"""Measure `ranch sync` with large files: bytes on the link, memory, and the delay of notes.

Bytes include all requests and headers, in both directions. For the delay, each of two watching
folders has a link of 2 Mbit/s, and both upload and download a file of 100 MiB meanwhile. The
relay is that of the measurement `transfers`.
"""

import os
from argparse import ArgumentParser
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row, table
from .sync import measure_delays, sync
from .transfers import relayed, write_file

SLOW_LINK = "rate=250000"


def measure_bytes(ranch: Ranch, folders: list[Path]) -> None:
    """Print the megabytes of changes to a text of 20 MB."""
    key, file = ranch.add_tenant("bytes").key, folders[0] / "old/log.txt"
    lines = [os.urandom(32).hex() + "\n" for _ in range(20 * 10**6 // 65)]
    table("text of 20 MB", "first folder, MB", "second folder, MB")
    with relayed(ranch) as (behind, set_rule):

        def megabytes(folder: Path) -> float:
            set_rule("count")
            behind.run("sync", folder, key=key)
            return set_rule("none") / 10**6

        file.parent.mkdir()
        file.write_text("".join(lines))
        row("new", *map(megabytes, folders))
        lines.insert(len(lines) // 2, "a new line\n")
        file.write_text("".join(lines))
        row("one line inserted", *map(megabytes, folders))
        file.parent.rename(folders[0] / "new")
        row("folder renamed", *map(megabytes, folders))


def measure_memory(ranch: Ranch, folders: list[Path], mib: int) -> None:
    """Print the costs of one large file."""
    key = ranch.add_tenant("memory").key
    write_file(folders[0] / "video.mp4", mib)
    table(f"{mib:,} MiB", "seconds", "CPU seconds", "peak memory, MiB", "read, MiB")
    for name, folder in zip(["upload", "download"], folders, strict=True):
        row(name, *sync(ranch, key, folder))


def measure_notes(ranch: Ranch, folders: list[Path], saves: int) -> None:
    """Print the delay of notes beside large files. The last folder uploads the one to download."""
    key = ranch.add_tenant("notes").key
    for folder in folders:
        sync(ranch, key, folder)
        write_file(folder / f"{folder.name}.mp4", 100)
    sync(ranch, key, folders[-1])
    with relayed(ranch) as (first, set_first), relayed(ranch) as (second, set_second):
        set_first(SLOW_LINK)
        set_second(SLOW_LINK)
        delays = measure_delays([first, second], key, folders[:-1], saves)
    table("delay of a note at 2 Mbit/s, seconds", "median", "maximum")
    row(f"{saves} saves", median(delays), max(delays))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--mib", 1024, "MiB of the file for the memory")
    add_count(parser, "--saves", 20, "saves for the delay")


def main(mib: int, saves: int) -> None:
    """Print the three tables."""
    with TemporaryDirectory() as scratch, start_ranch(nodes=1) as ranch:
        folders = [Path(scratch, str(number)) for number in range(7)]
        for folder in folders:
            folder.mkdir()
        # First, because the peak of a command includes that of this script.
        measure_memory(ranch, folders[:2], mib)
        measure_bytes(ranch, folders[2:4])
        measure_notes(ranch, folders[4:], saves)
