"""Time the import of a folder, its export, backup and restore, and changes of the whole folder.

Each note is a file of 1,000 bytes of words, with a thousand in each subfolder. Each run has new
clusters of three nodes, and the binaries take turns. Processor time is that of the command, the
nodes and the router, until the followers have caught up. The folders are in memory, because some
disks take minutes to write and delete so many files; --folder names another place for them.
"""

import filecmp
import json
import random
import resource
import time
from argparse import ArgumentParser
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from .support.cluster import BINARY, Ranch, absolute, start_ranch
from .support.common import IN_MEMORY, add_baseline, add_count, row, table
from .support.corpus import make_lines

NOTE_BYTES = 1_000
# Time in which followers apply the last entries, in seconds.
CATCH_UP_S = 0.3

# For each step, its seconds and its seconds of processor time.
Times = dict[str, tuple[float, float]]


def write_notes(folder: Path, count: int) -> list[str]:
    """Write the files, and return their paths within the folder."""
    rng = random.Random(1)
    lines = make_lines(rng, 50_000)
    names = [f"topic{number // 1000}/note{number}.md" for number in range(count)]
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("\n".join([name, *rng.choices(lines, k=40)])[:NOTE_BYTES])
    return names


def processor_seconds(ranch: Ranch) -> float:
    """Sum the processor time of the ranch, and of the commands that have ended."""
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ranch.processor_seconds() + commands.ru_utime + commands.ru_stime


def measure(binary: str, notes: Path, names: list[str], *, only_import: bool) -> Times:
    """Run all steps with one binary, and check their results."""
    times: Times = {}

    def run(ranch: Ranch, step: str, words: str, path: Path | str, key: str = "") -> bytes:
        before = processor_seconds(ranch)
        seconds, output = ranch.run(words, path, key=key)
        time.sleep(CATCH_UP_S)
        times[step] = seconds, processor_seconds(ranch) - before
        return output

    with TemporaryDirectory() as disk, TemporaryDirectory(dir=notes.parent) as exported:
        backups = Path(disk, "backups")
        with start_ranch(binary=binary) as ranch:
            key = ranch.add_tenant("bulk").key
            run(ranch, "import of the folder", "import --at notes/", notes, key)
            if only_import:
                return times
            run(ranch, "export to JSON Lines", "export", Path(disk, "notes.jsonl"), key)
            run(ranch, "backup", "backup --rate-mb-s 0", backups)
            run(ranch, "`delete -r`", "delete -r", "notes/", key)
            run(ranch, "`revert -r`", f"revert -r --at {len(names)}", "notes/", key)
            run(ranch, "`mv`", "mv notes/", "archive/", key)
            run(ranch, "export to a folder", "export --at archive/", f"{exported}/", key)
        with start_ranch(binary=binary) as ranch:
            restored = json.loads(run(ranch, "restore of the backup", "restore --json", backups))
        equal, _, _ = filecmp.cmpfiles(notes, exported, names, shallow=False)
    if len(equal) != len(names) or restored["scrolls"] < len(names):
        raise RuntimeError(f"{len(equal)} notes were exported, and {restored['scrolls']} restored")
    return times


def medians(runs: list[Times], step: str) -> list[float]:
    """Return the median seconds and processor seconds of a step."""
    return [median(run[step][column] for run in runs) for column in (0, 1)]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser)
    add_count(parser, "--notes", 100_000, "files")
    add_count(parser, "--runs", 1, "runs for each median")
    parser.add_argument("--only-import", action="store_true", help="omit the other steps")
    parser.add_argument("--folder", default=IN_MEMORY, help=f"place of the folders ({IN_MEMORY})")


def main(baseline: str | None, notes: int, runs: int, folder: str, *, only_import: bool) -> None:
    """Print a row for each step."""
    binaries = [absolute(binary) for binary in (BINARY, baseline) if binary]
    with TemporaryDirectory(dir=folder) as place:
        names = write_notes(Path(place, "notes"), notes)
        rounds = [
            [
                measure(binary, Path(place, "notes"), names, only_import=only_import)
                for binary in binaries
            ]
            for _ in range(runs)
        ]
    compared = ["baseline, s", "baseline, CPU s", "times as fast"] if baseline else []
    table(f"{notes:,} notes", "seconds", "CPU seconds", *compared)
    for step in rounds[0][0]:
        cells = medians([pair[0] for pair in rounds], step)
        if baseline:
            old = medians([pair[1] for pair in rounds], step)
            cells += [*old, old[0] / cells[0]]
        row(step, *cells)
