"""Options, waits, times and tables."""

import time
from argparse import ArgumentParser
from collections.abc import Callable, Sequence
from statistics import median


def positive(text: str) -> int:
    """Parse a whole number above 0."""
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def add_count(parser: ArgumentParser, option: str, default: int, meaning: str) -> None:
    """Add an option whose value is a whole number above 0."""
    parser.add_argument(option, type=positive, default=default, help=f"{meaning} ({default:,})")


def add_baseline(parser: ArgumentParser, *, required: bool = False) -> None:
    """Add the option for a second binary."""
    meaning = "another build of Ranch to compare with"
    parser.add_argument("--baseline", metavar="BINARY", required=required, help=meaning)


def wait_until(condition: Callable[[], object], pause_s: float = 0.1, limit_s: int = 600) -> float:
    """Wait for a condition, and return the seconds that this took."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > limit_s:
            raise TimeoutError(condition)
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


def spread(ratios: Sequence[float]) -> str:
    """Format the median and the range of ratios, given one ratio per round."""
    if len(ratios) == 1:
        return f"{ratios[0]:.2f} (one round)"
    return f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def table(*headings: object) -> None:
    """Begin a table in Markdown."""
    print()
    row(*headings)
    print("|---" * len(headings) + "|")


def row(*cells: object) -> None:
    """Print a row of a table."""
    texts = (f"{cell:.2f}" if isinstance(cell, float) else str(cell) for cell in cells)
    print(f"| {' | '.join(texts)} |", flush=True)
