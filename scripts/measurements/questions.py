"""Compare the time of `match=any` over HTTP with that of SQLite's FTS5 in process.

FTS5 searches for any word that is not a stop word, with the Porter stemmer. Both return ten results
with snippets.
"""

import random
import sqlite3
from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from statistics import median

from .support.cluster import start_ranch
from .support.common import add_count, median_ms, row, table
from .support.corpus import WORDS, any_word, make_texts
from .support.searches import Searched, select, wait_for_index

QUESTIONS = 21


def question_sets() -> Iterator[tuple[str, list[str]]]:
    """Make questions of ten words, by the rank of their frequency."""
    generator = random.Random(1)
    weights = [1 / rank for rank in range(1, len(WORDS) + 1)]
    usual = [" ".join(generator.choices(WORDS, weights, k=10)) for _ in range(QUESTIONS)]
    yield "drawn by corpus frequency", usual
    yield "the same, one of which occurs nowhere", [f"{question}zq" for question in usual]
    for low, high in [(100, 1_000), (1_000, len(WORDS))]:
        samples = (generator.sample(WORDS[low:high], 10) for _ in range(QUESTIONS))
        yield f"ranks {low} to {high}", [" ".join(words) for words in samples]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--mib", 512, "size of the texts")


def main(mib: int) -> None:
    """Store and index the texts in both, and ask the questions."""
    texts = list(make_texts(mib))
    with closing(sqlite3.connect(":memory:")) as database, start_ranch() as ranch:
        tenant = Searched(ranch, "questions", texts)
        database.execute("CREATE VIRTUAL TABLE texts USING fts5(text, tokenize = porter)")
        database.executemany("INSERT INTO texts(rowid, text) VALUES (?, ?)", enumerate(texts))
        database.execute("INSERT INTO texts(texts) VALUES ('optimize')")

        def ask_fts5(question: str) -> None:
            database.execute(select(any_word(question))).fetchall()

        sets = dict(question_sets())
        # The first search begins to build the index.
        tenant.page(q=sets["drawn by corpus frequency"][0], match="any")
        wait_for_index(ranch)
        table("a question of ten words", "Ranch, ms", "FTS5, ms", "ratio")
        for name, questions in sets.items():
            ours = median(median_ms(partial(tenant.best, q=q, match="any")) for q in questions)
            theirs = median(median_ms(partial(ask_fts5, q)) for q in questions)
            row(name, ours, theirs, ours / theirs)
