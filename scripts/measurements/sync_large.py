"""Measure `ranch sync` with large files: bytes on the link, memory, and the delay of notes.

Bytes include all requests and headers, in both directions. For the delay, each of two watching
folders has a link of 2 Mbit/s, and both upload and download a file of 100 MB meanwhile.
"""

import os
from argparse import ArgumentParser
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row, table
from .support.link import Link
from .sync import measure_delays, sync

SLOW_BYTES_PER_S = 250_000


def write_noise(file: Path, megabytes: int) -> None:
    """Write random bytes."""
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("wb") as output:
        for _ in range(megabytes):
            output.write(os.urandom(10**6))


def measure_bytes(ranch: Ranch, folders: list[Path]) -> None:
    """Print the megabytes of changes to a text of 20 MB."""
    key, link = ranch.add_tenant("bytes").key, Link(ranch.port)

    def sync_both(change: str) -> None:
        megabytes = []
        for folder in folders:
            link.bytes = 0
            ranch.run(f"sync --init --url {link.url}", folder, key=key)
            megabytes.append(link.bytes / 10**6)
        row(change, *megabytes)

    table("text of 20 MB", "first folder, MB", "second folder, MB")
    lines = [os.urandom(32).hex() + "\n" for _ in range(20 * 10**6 // 65)]
    file = folders[0] / "old/log.txt"
    file.parent.mkdir(parents=True)
    file.write_text("".join(lines))
    sync_both("new")
    lines.insert(len(lines) // 2, "a new line\n")
    file.write_text("".join(lines))
    sync_both("one line inserted")
    file.parent.rename(folders[0] / "new")
    sync_both("folder renamed")


def measure_memory(ranch: Ranch, folders: list[Path], megabytes: int) -> None:
    """Print the costs of one large file."""
    key = ranch.add_tenant("memory").key
    write_noise(folders[0] / "video.mp4", megabytes)
    table(f"{megabytes:,} MB", "seconds", "processor seconds", "peak memory, MiB", "read, MiB")
    for name, folder in zip(["upload", "download"], folders, strict=True):
        row(name, *sync(ranch, key, folder))


def measure_notes(ranch: Ranch, folders: list[Path], saves: int) -> None:
    """Print the delay of notes beside large files."""
    key = ranch.add_tenant("notes").key
    for folder in folders:
        folder.mkdir()
        sync(ranch, key, folder)
    other = folders[0].with_name("other")
    for folder in [other, *folders]:
        write_noise(folder / f"{folder.name}.mp4", 100)
    sync(ranch, key, other)
    urls = [Link(ranch.port, SLOW_BYTES_PER_S).url for _ in folders]
    delays = measure_delays(ranch, key, folders, urls, saves)
    table("delay of a note at 2 Mbit/s, seconds", "median", "maximum")
    row(f"{saves} saves", median(delays), max(delays))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--megabytes", 1_000, "size of the file for the memory")
    add_count(parser, "--saves", 20, "saves for the delay")


def main(megabytes: int, saves: int) -> None:
    """Print the three tables."""
    with TemporaryDirectory() as scratch, start_ranch(nodes=1) as ranch:
        measure_bytes(ranch, [Path(scratch, name) for name in "ab"])
        measure_memory(ranch, [Path(scratch, name) for name in "cd"], megabytes)
        measure_notes(ranch, [Path(scratch, name) for name in "ef"], saves)
