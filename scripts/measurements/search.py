#!/usr/bin/env python3
"""Compare searches over HTTP with `rg` and SQLite's FTS5, and time slow regular expressions.

usage: scripts/measure/search.py DIRECTORY

The directory keeps the generated texts (1.6 GB) for further runs. Needs ripgrep and sqlite3.
"""

import random
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any
from urllib.parse import urlencode

from cluster import Client, Ranch, row, start_ranch
from corpus import WORDS, generate

PAIRS = [(1, 2), (45, 60), (300, 500), (2_000, 3_000)]
EXPRESSIONS = [
    WORDS[20_000],
    WORDS[300][1:],
    f"(?i)({WORDS[500]}|{WORDS[600]}) the",
    r"\w+@\w+\.com",
    r"\d{4}-\d\d",
    "the",
]
# Too many states for a deterministic automaton; in the last two, each match reads the whole text.
SLOW_EXPRESSIONS = [
    "(?s).*",
    "[ab]*a[ab]{1000}[cd]",
    r"\w*a.{900}\b\d",
    r"(?:[ab]\B){200}\d",
    r"[ab]*a[ab]{1000}\d|a",
    r"[ab]*a[ab]{100}\d|a",
]


class Tenant:
    """A tenant that is searched."""

    def __init__(self, ranch: Ranch, name: str, texts: list[str]) -> None:
        self._key = ranch.add_tenant(name)
        self._client = Client(ranch.port)
        for start in range(0, len(texts), 32):
            self.write(start, texts[start : start + 32])

    def write(self, start: int, texts: list[str]) -> None:
        """Store texts under consecutive numbers."""
        ops = [
            {"op": "write", "p": "texts", "c": f"texts/n{number:06}", "text": text}
            for number, text in enumerate(texts, start)
        ]
        self._client.call(self._key, "batch", {"ops": ops})

    def page(self, **query: str) -> Any:
        """Get a page of ten results."""
        return self._client.call(self._key, f"search?limit=10&{urlencode(query)}")

    def best(self, **query: str) -> list[int]:
        """Find the numbers of the ten best of all texts."""
        page = self.page(**query)
        if not page["complete"]:
            raise TimeoutError(query)
        return [int(result["coordinate"][-6:]) for result in page["results"]]


def median_ms(action: Callable[[], object], runs: int) -> float:
    """Time an action."""
    times = []
    for _ in range(runs):
        start = time.perf_counter()
        action()
        times.append(time.perf_counter() - start)
    return median(times) * 1000


def run(*command: str | Path) -> None:
    """Run a program. `rg` exits with 1 if it finds nothing."""
    result = subprocess.run(command, capture_output=True, check=False)
    if result.stderr:
        raise RuntimeError(result.stderr)


def select(words: str) -> str:
    """Ask FTS5 for what a search returns: the ten best texts with snippets."""
    columns = "rowid, snippet(texts, 0, '[', ']', '', 25)"
    return f"SELECT {columns} FROM texts WHERE texts MATCH '{words}' ORDER BY rank LIMIT 10"


def compare_words(tenant: Tenant, path: Path) -> None:
    """Compare the times and results of ranked searches with FTS5."""
    database = sqlite3.connect(path)
    database.execute("PRAGMA cache_size = -500000")

    def best(words: str) -> list[int]:
        return [number for number, _ in database.execute(select(words))]

    row("ranks of the words", "Ranch ms", "FTS5 in process", "ratio", "as a process", "ratio")
    for pair in PAIRS:
        words = " ".join(WORDS[rank - 1] for rank in pair)
        ours = median_ms(partial(tenant.best, q=words), 21)
        library = median_ms(partial(best, words), 21)
        process = median_ms(partial(run, "sqlite3", path, select(words)), 21)
        row(pair, ours, library, ours / library, process, ours / process)
    generator = random.Random(1)
    queries = [" ".join(generator.sample(WORDS[:1_000], 2)) for _ in range(100)]
    results = [(set(tenant.best(q=words)), set(best(words))) for words in queries]
    shared = sum(len(ours & theirs) for ours, theirs in results)
    row("overlap of the first ten", shared / sum(len(theirs) for _, theirs in results))


def compare_expressions(tenant: Tenant, files: Path) -> None:
    """Compare ranked searches for regular expressions with `rg`, which only lists the files."""
    row("expression", "Ranch ms", "rg", "ratio")
    for expression in EXPRESSIONS:
        ours = median_ms(partial(tenant.best, re=expression, case="true"), 3)
        theirs = median_ms(partial(run, "rg", "--no-config", "-l", expression, files), 3)
        row(expression, ours, theirs, ours / theirs)


def index_mib(ranch: Ranch) -> float:
    """Sum the sizes of the open files without names."""
    total = 0
    for file in (file for process in ranch.processes() for file in process.glob("fd/*")):
        with suppress(FileNotFoundError):
            total += file.stat().st_size if file.stat().st_nlink == 0 else 0
    return total / (1 << 20)


def is_searching(ranch: Ranch) -> bool:
    """Tell whether the thread of a search, which also builds the index, still runs."""
    with suppress(OSError):
        names = (name for process in ranch.processes() for name in process.glob("task/*/comm"))
        return any(name.read_text() == "search\n" for name in names)
    return True


def measure(ranch: Ranch, directory: Path, name: str) -> Tenant:
    """Store a corpus, have it indexed, and search it for words."""
    texts = [file.read_text() for file in sorted((directory / "texts").iterdir())]
    tenant = Tenant(ranch, name, texts)
    row(name, f"{len(texts)} scrolls", f"{sum(map(len, texts)) / (1 << 20):.0f} MiB")
    # Compactions end meanwhile.
    time.sleep(len(texts) / 8_000)
    search = partial(tenant.page, q=f"{WORDS[299]} {WORDS[499]}")
    row("first search, ms", median_ms(search, 1))
    start = time.perf_counter()
    while is_searching(ranch):
        time.sleep(0.05)
    row("building the index, s", time.perf_counter() - start, "its files, MiB", index_mib(ranch))
    compare_words(tenant, directory / "fts.db")
    times = []
    for number, text in enumerate(texts[:100]):
        tenant.write(number, [text])
        times.append(median_ms(search, 1))
    row("search after each write, ms", median(times))
    return tenant


def time_slow_expressions(ranch: Ranch) -> None:
    """Search texts that fill the largest window of a search."""
    text = "é" + "".join(random.Random(1).choices("aaaaaaab", k=(136 << 10) - 2))
    tenant = Tenant(ranch, "slow", [text] * 64)
    row("slow expression", "ms")
    for expression in SLOW_EXPRESSIONS:
        row(expression, median_ms(partial(tenant.page, re=expression), 1))


def main(directory: Path) -> None:
    """Run all comparisons."""
    generate(directory / "small", 4)
    generate(directory / "large", 512)
    with start_ranch() as ranch:
        measure(ranch, directory / "small", "small")
        large = measure(ranch, directory / "large", "large")
        compare_expressions(large, directory / "large/texts")
        time_slow_expressions(ranch)


if __name__ == "__main__":
    main(Path(sys.argv[1]) if sys.argv[1:] else sys.exit(__doc__))
