"""Measure what a backup costs after one changed note, and after a move of pictures.

The processor time is that of the command and of one node with its router. Memory is the peak of
each process, while one large file is backed up, restored and archived.
"""

import os
import resource
import time
from argparse import ArgumentParser
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import Ranch, output_of, start_ranch
from .support.common import add_count, row, table

BACKUP = "backup --rate-mb-s 0"
RESTORE = "restore --rate-mb-s 0 --tenant will"
PICTURE_BYTES = [100_000] * 50 + [3_000_000] * 2


def processor_seconds(ranch: Ranch) -> float:
    """Sum the processor time of the ranch and of the commands that have ended."""
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ranch.processor_seconds() + commands.ru_utime + commands.ru_stime


def after_one_change(notes: int, runs: int) -> float:
    """Return the mean processor milliseconds of a backup after one of the notes has changed."""
    with TemporaryDirectory() as folder, start_ranch(nodes=1) as ranch:
        tenant = ranch.add_tenant("will")
        texts = (os.urandom(500).hex() for _ in range(notes))
        tenant.batch([{"op": "write", "c": f"n/{n}.md", "text": t} for n, t in enumerate(texts)])
        ranch.run(BACKUP, folder)
        # Flushes and compactions of the notes are not the work of a backup.
        time.sleep(20)
        before = processor_seconds(ranch)
        for run in range(runs):
            tenant.send(f"write/n/{run * notes // runs}.md", "changed")
            ranch.run(BACKUP, folder)
        return (processor_seconds(ranch) - before) / runs * 1000


def sizes(folder: Path) -> list[int]:
    """List the sizes of all files below a folder."""
    return [file.stat().st_size for file in folder.rglob("*") if file.is_file()]


def peaks_mib(ranch: Ranch, words: str, path: Path) -> tuple[float, float]:
    """Run a command. Return its peak memory, and the peak growth of the ranch's."""
    before, of_command, of_ranch = ranch.memory_mib(), 0.0, 0.0
    with ranch.start(words, path) as process:
        while process.poll() is None:
            status = Path(f"/proc/{process.pid}/status").read_text().split("RssAnon:")[1:]
            of_command = max([of_command, *(int(rest.split()[0]) / 1024 for rest in status)])
            of_ranch = max(of_ranch, ranch.memory_mib() - before)
            time.sleep(0.05)
        output_of(process)
    return of_command, of_ranch


def files(file_mib: int) -> None:
    """Print the growth after a move, and the memory for a large file."""
    with TemporaryDirectory() as temporary, start_ranch(nodes=1) as ranch:
        vault, backups = Path(temporary, "vault"), Path(temporary, "backups")
        key = ranch.add_tenant("will").key
        vault.mkdir()
        for number, size in enumerate(PICTURE_BYTES):
            (vault / f"{number}.jpg").write_bytes(os.urandom(size))
        ranch.run("import --at a/", vault, key=key)
        ranch.run(BACKUP, backups)
        before = sum(sizes(backups))
        ranch.run("mv a/ b/", key=key)
        ranch.run(BACKUP, backups)
        table("pictures", "value")
        row("growth after a move, per 1,000 bytes", (sum(sizes(backups)) / before - 1) * 1000)
        with (vault / "video.mp4").open("wb") as video:
            video.writelines(os.urandom(1 << 20) for _ in range(file_mib))
        ranch.run("import --at video.mp4", vault / "video.mp4", key=key)
        table(f"a file of {file_mib} MiB", "command MiB", "additional MiB of the ranch")
        row("backup", *peaks_mib(ranch, BACKUP, backups))
        row("restore", *peaks_mib(ranch, f"{RESTORE} --as copy", backups))
        row("archive", *peaks_mib(ranch, "tenant archive will", Path(temporary, "will.tar")))
        ranch.run("delete video.mp4", key=key)
        row("restore in place", *peaks_mib(ranch, f"{RESTORE} --in-place", backups))
        row("largest object", max(sizes(backups)) / 2**20, "")


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--notes", 10_000, "notes of the smaller tenant")
    add_count(parser, "--runs", 20, "backups for each mean")
    add_count(parser, "--file-mib", 1024, "size of the large file")


def main(notes: int, runs: int, file_mib: int) -> None:
    """Compare two sizes of a tenant, and then measure files."""
    table("notes", "backup CPU ms after one change")
    for count in (notes, 10 * notes):
        row(count, after_one_change(count, runs))
    files(file_mib)
