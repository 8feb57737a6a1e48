"""Compare searches over HTTP with `rg` and SQLite's FTS5.

The texts are ASCII, have 4 to 12 KiB, and consist of 32,768 words with Zipf's distribution. Ranch
and FTS5 both return the ten best texts with snippets. Times are medians. Needs ripgrep.
"""

import random
import sqlite3
import subprocess
import time
from argparse import ArgumentParser
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from .support.cluster import Ranch, start_ranch
from .support.common import add_count, median_ms, row, table
from .support.corpus import WORDS, generate
from .support.searches import Searched, select, wait_for_index

PAIRS = [(1, 2), (45, 60), (300, 500), (2_000, 3_000)]
EXPRESSIONS = [
    WORDS[20_000],
    WORDS[300][1:],
    f"(?i)({WORDS[500]}|{WORDS[601]}) the",
    r"\w+@\w+\.com",
    r"\d{4}-\d\d",
    "the",
]


def as_code(expression: str) -> str:
    """Format an expression for a cell of a table."""
    return "`" + expression.replace("|", r"\|") + "`"


def run(*command: str | Path) -> None:
    """Run a program. `rg` exits with 1 if it finds nothing."""
    result = subprocess.run(command, capture_output=True, check=False)
    if result.stderr:
        raise RuntimeError(result.stderr)


def compare_words(tenant: Searched, path: Path) -> float:
    """Compare the times of ranked searches with FTS5. Return the share of equal results."""
    database = sqlite3.connect(path)
    database.execute("PRAGMA cache_size = -500000")

    def best(words: str) -> list[int]:
        return [number for number, _ in database.execute(select(words))]

    table("two words, by rank of frequency", "Ranch, ms", "FTS5 in process, ms", "ratio")
    for pair in PAIRS:
        words = " ".join(WORDS[rank - 1] for rank in pair)
        ours = median_ms(partial(tenant.best, q=words), 21)
        library = median_ms(partial(best, words), 21)
        row(" and ".join(map(str, pair)), ours, library, ours / library)
    generator = random.Random(1)
    queries = [" ".join(generator.sample(WORDS[:1_000], 2)) for _ in range(100)]
    results = [(set(tenant.best(q=words)), set(best(words))) for words in queries]
    shared = sum(len(ours & theirs) for ours, theirs in results)
    return shared / sum(len(theirs) for _, theirs in results)


def compare_expressions(tenant: Searched, files: Path) -> None:
    """Compare ranked searches for regular expressions with `rg`, which only lists the files."""
    table("regular expression", "Ranch, ms", "`rg -l`, ms", "ratio")
    for expression in EXPRESSIONS:
        ours = median_ms(partial(tenant.best, re=expression, case="true"), 3)
        theirs = median_ms(partial(run, "rg", "--no-config", "-l", expression, files), 3)
        row(as_code(expression), ours, theirs, ours / theirs)


def measure(ranch: Ranch, directory: Path) -> Searched:
    """Store a corpus, have it indexed, and search it for words."""
    texts = [file.read_text() for file in sorted((directory / "texts").iterdir())]
    tenant = Searched(ranch, "texts", texts)
    # Compactions end meanwhile.
    time.sleep(len(texts) / 8_000)
    search = partial(tenant.page, q=f"{WORDS[299]} {WORDS[499]}")
    first_ms = median_ms(search)
    index_s, index_mib = wait_for_index(ranch)
    overlap = compare_words(tenant, directory / "fts.db")
    times = []
    for number, text in enumerate(texts[:100]):
        tenant.write(number, [text])
        times.append(median_ms(search))
    table(f"{len(texts):,} scrolls", "")
    row("first search, without an index, ms", first_ms)
    row("building the index, s", index_s)
    row("its files, MiB", index_mib)
    row("search after each write, ms", median(times))
    row("share of the first ten results of FTS5 that Ranch returns", overlap)
    return tenant


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--mib", 512, "size of the texts")


def main(mib: int) -> None:
    """Run all comparisons."""
    with TemporaryDirectory() as folder, start_ranch() as ranch:
        generate(Path(folder), mib)
        tenant = measure(ranch, Path(folder))
        compare_expressions(tenant, Path(folder, "texts"))
