#!/usr/bin/env python3
"""Compare the time of `match=any` over HTTP with that of SQLite's FTS5 in process.

usage: scripts/measure/questions.py [MIB]

The texts have 512 MiB by default. FTS5 searches for any word that is not a stop word, with the
Porter stemmer. Both return ten results with snippets.
"""

import random
import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from statistics import median

from cluster import row, start_ranch
from corpus import WORDS, any_word, make_texts
from search import Tenant, index_mib, is_searching, median_ms, select

QUESTIONS = 21


def question_sets() -> Iterator[tuple[str, list[str]]]:
    """Make questions of ten words, by the rank of their frequency."""
    generator = random.Random(1)
    weights = [1 / rank for rank in range(1, len(WORDS) + 1)]
    usual = [" ".join(generator.choices(WORDS, weights, k=10)) for _ in range(QUESTIONS)]
    yield "as frequent as in the texts", usual
    yield "the same, one of which occurs nowhere", [f"{question}zq" for question in usual]
    for low, high in [(100, 1_000), (1_000, len(WORDS))]:
        samples = (generator.sample(WORDS[low:high], 10) for _ in range(QUESTIONS))
        yield f"ranks {low} to {high}", [" ".join(words) for words in samples]


def main(mib: int) -> None:
    """Store and index the texts in both, and ask the questions."""
    texts = list(make_texts(mib))
    with closing(sqlite3.connect(":memory:")) as database, start_ranch() as ranch:
        tenant = Tenant(ranch, "questions", texts)
        database.execute("CREATE VIRTUAL TABLE texts USING fts5(text, tokenize = porter)")
        database.executemany("INSERT INTO texts(rowid, text) VALUES (?, ?)", enumerate(texts))
        database.execute("INSERT INTO texts(texts) VALUES ('optimize')")

        def ask_fts5(question: str) -> None:
            database.execute(select(any_word(question))).fetchall()

        sets = dict(question_sets())
        start = time.perf_counter()
        first = tenant.page(q=sets["as frequent as in the texts"][0], match="any")
        row("first question, s", time.perf_counter() - start, "complete", first["complete"])
        start = time.perf_counter()
        while is_searching(ranch):
            time.sleep(0.05)
        row("building the index, s", time.perf_counter() - start, "MiB", index_mib(ranch))
        row("ten words", "Ranch ms", "FTS5 ms", "ratio")
        for name, questions in sets.items():
            ours = median(median_ms(partial(tenant.best, q=q, match="any"), 1) for q in questions)
            theirs = median(median_ms(partial(ask_fts5, q), 1) for q in questions)
            row(name, ours, theirs, ours / theirs)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 512)
