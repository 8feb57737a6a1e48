"""Run another measurement several times, and print the median and range of each figure.

A cell that is the same in every round is printed as it is. Fails if a round does.
"""

import os
import re
import subprocess
import sys
from argparse import REMAINDER, ArgumentParser
from collections.abc import Sequence

from .support.common import add_count, spread

NUMBER = re.compile(r"\d+(?:,\d{3})*(?:\.\d+)?")


def merge(cells: Sequence[str]) -> str:
    """Summarize one cell's rounds. If they differ in more than their numbers, list them all."""
    if len({NUMBER.sub("0", cell) for cell in cells}) > 1:
        return "; ".join(cells)
    figures = zip(*map(NUMBER.findall, cells), strict=True)

    def summarize(first: re.Match[str]) -> str:
        values = [float(text.replace(",", "")) for text in next(figures)]
        decimals = len(first[0].partition(".")[2])
        return spread(values, decimals) if len(set(values)) > 1 else first[0]

    return NUMBER.sub(summarize, cells[0])


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--rounds", 3, "repetitions")
    parser.add_argument("name", metavar="NAME", help="the measurement")
    parser.add_argument("options", nargs=REMAINDER, help="its options")


def main(rounds: int, name: str, options: list[str]) -> None:
    """Print the merged tables."""
    command, outputs = [sys.executable, sys.argv[0], name, *options], []
    for _ in range(rounds):
        os.sync()
        run = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
        if run.returncode:
            sys.exit(run.returncode)
        outputs.append([line.removesuffix(" |").split(" | ") for line in run.stdout.splitlines()])
    for rows in zip(*outputs, strict=True):
        cells = list(map(merge, zip(*rows, strict=True)))
        print(" | ".join(cells) + (" |" if len(cells) > 1 else ""))
