"""Measure a quiet tenant beside each load of a loud one.

Runs the scenario `noisy-neighbour` of `ranch-chaos`, which must be beside the binary or in
RANCH_CHAOS. chaos/README.md describes the loads and the columns. Fails if the scenario does.
"""

import os
import re
import subprocess
import sys
from argparse import ArgumentParser
from itertools import takewhile
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import BINARY
from .support.common import row, table

CHAOS = os.environ.get("RANCH_CHAOS", str(Path(BINARY).with_name("ranch-chaos")))


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--only", metavar="NAMES", help="some of the loads: import,watches")


def main(only: str | None) -> None:
    """Print the table of the scenario's report in Markdown."""
    command = [CHAOS, "run", "noisy-neighbour", "--seed=1", f"--binary={BINARY}"]
    with TemporaryDirectory() as report:
        command += [f"--report={report}"] + ([f"--only={only}"] if only else [])
        run = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if run.returncode:
        sys.exit(run.stdout)
    # Two or more spaces separate the columns.
    lines = [re.split(" {2,}", line.strip()) for line in run.stdout.splitlines()]
    start = next(number for number, cells in enumerate(lines) if cells[0] == "load")
    table(*lines[start])
    for cells in takewhile(lambda cells: len(cells) == len(lines[start]), lines[start + 1 :]):
        row(*cells)
