"""Generated ASCII texts of 4 to 12 KiB, as files and in an FTS5 table."""

import random
import re
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from itertools import accumulate
from pathlib import Path

TEXT_BYTES = 8 << 10
_STOP_WORDS_FILE = Path(__file__).parents[3] / "crates/text/search/src/language/english.txt"
_STOP_WORDS = set(_STOP_WORDS_FILE.read_text().split())


def _vocabulary() -> list[str]:
    generator = random.Random(7)
    ends = ["", "", "n", "r", "s", "t"]
    syllables = [c + v + end for c in "tnshrdlcmfpgwybvk" for v in "aeiou" for end in ends]
    words = dict.fromkeys(["the", "of", "and", "to", "in", "a", "is", "that", "for", "it", "as"])
    while len(words) < 1 << 15:
        words["".join(generator.choices(syllables, k=generator.randint(2, 4)))] = None
    return list(words)


# By falling frequency, which follows Zipf's law as in natural language.
WORDS = _vocabulary()


def make_lines(rng: random.Random, count: int) -> list[str]:
    """Make lines of twelve words."""
    weights = list(accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))
    return [" ".join(rng.choices(WORDS, cum_weights=weights, k=12)) for _ in range(count)]


def any_word(question: str) -> str:
    """Make a query of FTS5 for any word of a question that is not a stop word."""
    words = list(dict.fromkeys(re.findall(r"[^\W_]+", question.lower())))
    kept = [word for word in words if word not in _STOP_WORDS]
    return " OR ".join(f'"{word}"' for word in kept or words)


def make_texts(mib: int) -> Iterator[str]:
    """Make the texts of a corpus of this size."""
    generator = random.Random(mib)
    pool = [word for rank, word in enumerate(WORDS, 1) for _ in range(100_000 // rank)]
    pool[::12] = [f"{word.capitalize()}.\n" for word in pool[::12]]
    for _ in range((mib << 20) // TEXT_BYTES):
        length = generator.randint(TEXT_BYTES // 2, TEXT_BYTES * 3 // 2)
        yield " ".join(generator.choices(pool, k=length // 6))[:length]


def generate(directory: Path, mib: int) -> None:
    """Write `texts/` and `fts.db` into a directory."""
    (directory / "texts").mkdir(parents=True)
    with closing(sqlite3.connect(directory / "fts.db")) as database, database:
        database.execute("CREATE VIRTUAL TABLE texts USING fts5(text)")
        for number, text in enumerate(make_texts(mib)):
            (directory / "texts" / f"n{number:06}").write_text(text)
            database.execute("INSERT INTO texts(rowid, text) VALUES (?, ?)", (number, text))
        database.execute("INSERT INTO texts(texts) VALUES ('optimize')")
