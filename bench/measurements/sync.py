"""Measure `ranch sync`: a large folder, and the delay of --watch between two folders.

The large folder has notes of 200 bytes, a thousand in each subfolder. A run without changes is
repeated; its table row has the medians. "read" counts all files, including the state.
For the delay, a file is saved in one folder, and the other folder is polled every millisecond.
"""

import os
import subprocess
import time
from argparse import ArgumentParser
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from .support.cluster import Ranch, start_ranch
from .support.common import add_count, percentile, row, table, wait_until


def write_notes(folder: Path, count: int) -> None:
    """Write the files."""
    for number in range(count):
        file = folder / f"topic {number // 1000}/A note with the number {number}.md"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"line of note {number:06}\n" * 10)


def sync(ranch: Ranch, key: str, folder: Path) -> tuple[float, float, float, float]:
    """Sync once. Return seconds, processor seconds, and the MiB of peak memory and of reads."""
    command = [ranch.binary, "sync", str(folder), "--init", "--key", key]
    began, quiet = time.monotonic(), subprocess.DEVNULL
    with subprocess.Popen(command, env=ranch.environment(), stdout=quiet, stderr=quiet) as process:
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        seconds = time.monotonic() - began
        read = int(Path(f"/proc/{process.pid}/io").read_text().split()[1])
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise subprocess.CalledProcessError(status, command[:3])
    return seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, read / 2**20


def has_text(file: Path, text: str) -> bool:
    """Tell whether a file exists with this text."""
    return file.exists() and file.read_text() == text


def measure_delays(ranch: Ranch, key: str, folders: list[Path], saves: int) -> list[float]:
    """Return the seconds until each saved text is in the second folder."""
    first, second = folders
    delays = []
    with (
        ranch.start("sync --watch", first, key=key),
        ranch.start("sync --watch", second, key=key),
    ):
        for number in range(saves + 1):
            (first / "saved.md").write_text(f"version {number}\n")
            has_arrived = partial(has_text, second / "saved.md", f"version {number}\n")
            delays.append(wait_until(has_arrived, pause_s=0.001))
            time.sleep(0.2)
    # The first save waits for the start of the commands.
    return delays[1:]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--notes", 100_000, "files of the large folder")
    add_count(parser, "--saves", 30, "saves for the delay")


def main(notes: int, saves: int) -> None:
    """Print a row for each kind of run."""
    # In memory, because some disks take minutes to delete so many files.
    with TemporaryDirectory(dir="/dev/shm") as scratch, start_ranch() as ranch:
        key, first, second = ranch.add_tenant("large").key, Path(scratch, "a"), Path(scratch, "b")
        write_notes(first, notes)
        table(f"{notes:,} notes", "seconds", "CPU seconds", "peak memory, MiB", "read, MiB")
        row("first upload", *sync(ranch, key, first))
        row("first download", *sync(ranch, key, second))
        runs = [sync(ranch, key, folder) for folder in [second, first] * 3]
        row("run without changes", *map(median, zip(*runs, strict=True)))
        delays = measure_delays(ranch, key, [first, second], saves)
        table("delay of `--watch`, seconds", "median", "90th percentile", "maximum")
        row(f"{saves} saves", median(delays), percentile(delays, 90), max(delays))
