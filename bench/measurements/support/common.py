"""Options, waits, times and tables."""

import os
import shutil
import subprocess
import time
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Callable, Mapping, Sequence
from statistics import median
from typing import TypeVar

Case = TypeVar("Case")
Figure = TypeVar("Figure")
Name = TypeVar("Name")

# A place for many files, which some disks take minutes to write and delete.
IN_MEMORY = "/dev/shm"  # noqa: S108 (only the parent of a temporary directory)


def positive(text: str) -> int:
    """Parse a whole number above 0."""
    if not text.replace("_", "").isdecimal() or int(text) < 1:
        raise ArgumentTypeError(f"{text!r} is not a whole number above 0")
    return int(text)


def ranch_binary(text: str) -> str:
    """Check that a path or a name leads to a build of Ranch."""
    if not shutil.which(text):
        raise ArgumentTypeError(f"{text!r} is not an executable file")
    version = subprocess.run([text, "--version"], input=b"", capture_output=True, check=False)
    if not version.stdout.startswith(b"ranch "):
        raise ArgumentTypeError(f"{text!r} is not a `ranch` binary")
    return text


def add_count(parser: ArgumentParser, option: str, default: int, meaning: str) -> None:
    """Add an option whose value is a whole number above 0."""
    parser.add_argument(option, type=positive, default=default, help=f"{meaning} ({default:,})")


def add_counts(parser: ArgumentParser, option: str, default: list[int], meaning: str) -> None:
    """Add an option that takes several whole numbers above 0."""
    meaning += f" ({' '.join(map(str, default))})"
    parser.add_argument(option, type=positive, nargs="+", default=default, help=meaning)


def add_baseline(parser: ArgumentParser) -> None:
    """Add the option for a second binary."""
    meaning = "another build of Ranch to compare with"
    parser.add_argument("--baseline", type=ranch_binary, metavar="BINARY", help=meaning)


def add_baselines(parser: ArgumentParser, *, required: bool = False) -> None:
    """Add the option for any number of further binaries."""
    parser.add_argument(
        "--baseline",
        type=ranch_binary,
        metavar="BINARY",
        action="append",
        default=[],
        required=required,
        dest="baselines",
        help="another build of Ranch to compare with, or a script that execs one; can be repeated",
    )


def wait_until(condition: Callable[[], object], pause_s: float = 0.1, limit_s: int = 600) -> float:
    """Wait for a condition, and return the seconds that this took."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > limit_s:
            raise TimeoutError(f"the cluster is still not ready after {limit_s} s")
        time.sleep(pause_s)
    return time.monotonic() - began


def median_ms(action: Callable[[], object], runs: int = 1) -> float:
    """Time an action."""
    times = []
    for _ in range(runs):
        start = time.perf_counter()
        action()
        times.append(time.perf_counter() - start)
    return median(times) * 1000


def percentile(values: Sequence[float], percent: int) -> float:
    """Return the value that this percentage of the values precedes."""
    return sorted(values)[len(values) * percent // 100]


def alternate(
    systems: Mapping[Name, Callable[[Case], Figure]], case: Case, rounds: int
) -> dict[Name, list[Figure]]:
    """Let the systems take turns with one case, reversing their order after each round."""
    results: dict[Name, list[Figure]] = {name: [] for name in systems}
    for number in range(rounds):
        for name in list(systems)[:: -1 if number % 2 else 1]:
            # What the previous cluster has written or deleted would delay the fsyncs of this one.
            os.sync()
            results[name].append(systems[name](case))
    return results


def spread(values: Sequence[float], decimals: int = 2) -> str:
    """Format the median and the range, given one value per round."""
    middle, low, high = (f"{it:,.{decimals}f}" for it in (median(values), min(values), max(values)))
    return f"{middle} ({low} to {high})" if len(values) > 1 else f"{middle} (one round)"


def ratios(ours: Sequence[float], theirs: Sequence[float]) -> str:
    """Format the ratios within each round."""
    return spread([a / b for a, b in zip(ours, theirs, strict=True)])


def table(*headings: object) -> None:
    """Begin a table in Markdown."""
    print()
    row(*headings)
    print("|---" * len(headings) + "|")


def row(*cells: object) -> None:
    """Print a row of a table."""
    texts = (f"{cell:.2f}" if isinstance(cell, float) else str(cell) for cell in cells)
    print(f"| {' | '.join(texts)} |", flush=True)
