"""Measure the time of searches by meaning among many passages.

Each passage has 40 words, and each question eight, as frequent as in `search`. The endpoint derives
a vector from the hash of a text, so the model takes hardly any time. Times are for ten results over
HTTP from one node, after the search index has been built. Processor time is that of the node and
the router.
"""

import hashlib
import random
from argparse import ArgumentParser
from functools import partial
from itertools import accumulate
from urllib.parse import urlencode

from .support.cluster import start_ranch
from .support.common import add_count, median_ms, percentile, row, table
from .support.corpus import WORDS
from .support.embeddings import enable, serve, wait_for_vectors
from .support.searches import wait_for_index

QUESTIONS = 100
COMPONENTS = [f"{byte - 127.5}" for byte in range(256)]


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--passages", 100_000, "passages of the tenant")
    add_count(parser, "--per-scroll", 1, "passages of each scroll")
    add_count(parser, "--dimensions", 384, "dimensions of a vector")


def main(passages: int, per_scroll: int, dimensions: int) -> None:
    """Store and embed the texts, and ask questions."""
    weights = list(accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))
    words = partial(random.Random(1).choices, WORDS, cum_weights=weights)

    def vector(text: str) -> str:
        digest = hashlib.shake_128(text.encode()).digest(dimensions)
        return f"[{','.join([COMPONENTS[byte] for byte in digest])}]"

    def model(texts: list[str]) -> list[str]:
        return [vector(text) for text in texts]

    def scroll() -> str:
        return "\n".join(
            f"# {' '.join(words(k=2))}\n{' '.join(words(k=38))}" for _ in range(per_scroll)
        )

    with serve(model) as section, start_ranch(1, sections=section) as ranch:
        tenant = ranch.add_tenant("meaning")
        numbers = range(passages // per_scroll)
        ops = [{"op": "write", "c": f"t{number:07}", "text": scroll()} for number in numbers]
        tenant.batch(ops, max(1, 2_000 // per_scroll))
        enable(ranch, "meaning")
        wait_for_vectors(tenant)
        wait_for_index(ranch)
        tenant = tenant.another()
        questions = [" ".join(words(k=8)) for _ in range(QUESTIONS)]
        table(f"{passages:,} passages", "median ms", "p95 ms", "CPU ms", "memory, MiB")
        for name, meaning in [("full-text", "false"), ("full-text and semantic", "true")]:
            search = f"search?match=auto&limit=10&meaning={meaning}&"
            before = ranch.processor_seconds()
            times = [
                median_ms(partial(tenant.send, search + urlencode({"q": q}))) for q in questions
            ]
            processor = (ranch.processor_seconds() - before) * 1000 / QUESTIONS
            row(name, percentile(times, 50), percentile(times, 95), processor, ranch.memory_mib())
