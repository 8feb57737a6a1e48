"""Measure the bytes that an append writes, and the rate of an import that runs alone.

Each figure is given for the binary in RANCH and for a baseline, such as the last release. Each
measurement has a new cluster of three nodes. Imports alternate between the binaries.
"""

import os
import random
import time
from argparse import ArgumentParser
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from .support.cluster import BINARY, Ranch, start_ranch
from .support.common import add_baseline, add_count, row

SMALL_BYTES, LARGE_BYTES, APPEND_BYTES = 10_000, 900_000, 100
# Each scroll is appended to once in a round, and the state is flushed between rounds. Otherwise
# only the last of several rewritten texts would reach the disk.
SCROLLS = 20
FLUSH_INTERVAL_S = 0.2
NOTE_BYTES, NOTES_IN_SECTION = 200, 500
SCROLL_BREAK, SECTION_BREAK = "\x17", "\x18"
GENERATOR = random.Random(1)


def random_text(size: int) -> str:
    """Make a text that compresses to about half of its size."""
    return GENERATOR.randbytes(size // 2).hex()


def written_bytes(ranch: Ranch) -> int:
    """Sum the bytes that all processes have written to files, in whole pages."""
    counters = [(process / "io").read_text() for process in ranch.processes()]
    return sum(int(text.split("\nwrite_bytes:")[1].split()[0]) for text in counters)


def settled_bytes(ranch: Ranch) -> int:
    """Wait until flushes and compactions have ended, and return the bytes written."""
    for _ in range(100):
        before = written_bytes(ranch)
        time.sleep(3 * FLUSH_INTERVAL_S)
        if (after := written_bytes(ranch)) == before:
            return after
    raise RuntimeError("the nodes do not stop writing")


def bytes_per_append(binary: str, scroll_bytes: int, rounds: int) -> float:
    """Return the bytes that three nodes write for one append to a scroll of this size."""
    flushes = f"[storage]\nflush_interval_ms = {round(FLUSH_INTERVAL_S * 1000)}\n"
    with start_ranch(3, binary, flushes) as ranch:
        tenant = ranch.add_tenant("logs")

        def send_to_each_scroll(verb: str, size: int) -> None:
            for scroll in range(1, SCROLLS + 1):
                path = f"{verb}?c=1.1.1/1.1.1/1.1.{scroll}"
                # The quotes of JSON are part of the text.
                tenant.send(path, random_text(size - 2))

        send_to_each_scroll("update", scroll_bytes)
        before = settled_bytes(ranch)
        tenant = tenant.another()
        for _ in range(rounds):
            send_to_each_scroll("insert", APPEND_BYTES)
            time.sleep(1.5 * FLUSH_INTERVAL_S)
        return (settled_bytes(ranch) - before) / (rounds * SCROLLS)


def scrolls_per_second(binary: str, file: Path, scrolls: int) -> float:
    """Import a file with the binary's own command, and return the rate."""
    with start_ranch(3, binary) as ranch:
        key = ranch.add_tenant("notes").key
        # Data of the previous round must not be written meanwhile.
        os.sync()
        seconds, _ = ranch.run("import", file, key=key)
        stored = ranch.admin("tenants/notes/stats")["scrolls"]
        if stored != scrolls:
            message = f"{binary} imported {stored} of {scrolls} scrolls"
            raise RuntimeError(message)
        return scrolls / seconds


def compare_appends(baseline: str, rounds: int) -> None:
    """Print the bytes for an append to a small and to a large scroll."""
    row("bytes written for an append of 100 bytes", "to 10 KB", "to 900 KB", "ratio")
    for name, binary in [("this binary", BINARY), ("baseline", baseline)]:
        small = bytes_per_append(binary, SMALL_BYTES, rounds)
        large = bytes_per_append(binary, LARGE_BYTES, rounds)
        row(name, round(small), round(large), large / small)


def compare_imports(baseline: str, rounds: int, sections: int) -> None:
    """Print the rates of each round, and the median of their ratios."""
    scrolls, ratios = sections * NOTES_IN_SECTION, []
    row(f"import of {scrolls} scrolls, per second", "this binary", "baseline", "ratio")
    with TemporaryDirectory() as directory:
        file = Path(directory, "notes.phext")
        texts = (
            SCROLL_BREAK.join(random_text(NOTE_BYTES) for _ in range(NOTES_IN_SECTION))
            for _ in range(sections)
        )
        file.write_text(SECTION_BREAK.join(texts))
        for number in range(1, rounds + 1):
            # Each binary is the first in every other round.
            step = 1 if number % 2 else -1
            binaries = [BINARY, baseline][::step]
            ours, theirs = [scrolls_per_second(one, file, scrolls) for one in binaries][::step]
            ratios.append(ours / theirs)
            row(f"round {number}", round(ours), round(theirs), ratios[-1])
    row("median", "", "", median(ratios))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_baseline(parser, required=True)
    parser.add_argument("--only", choices=["appends", "imports"])
    add_count(parser, "--rounds", 4, "rounds of each measurement")
    add_count(parser, "--sections", 200, "sections of 500 imported scrolls")


def main(baseline: str, only: str | None, rounds: int, sections: int) -> None:
    """Measure the figures that the options select."""
    if only != "imports":
        compare_appends(baseline, rounds)
    if only != "appends":
        compare_imports(baseline, rounds, sections)
