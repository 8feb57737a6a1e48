"""Ranks the items of `RanchStore` for a query, which is plain text such as the message of a user.

With embeddings, the order and the scores are those of LangGraph's own stores: the similarity, and
no score for an item without a vector. The ranking is lazy and complete, so a filter can follow it.
"""

from __future__ import annotations

import time
import warnings
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING

from ._many import one_phext

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from ._sync import Ranch
    from ._types import Hit, Meaning

    Search = Callable[..., Iterator[Hit]]

_QUERY_BYTES_MAX = 64 << 10
# Pauses in which a model can load, or the vectors of new items can arrive, in seconds.
_PAUSES_S = (0.05, 0.1, 0.2, 0.4, 0.75, 1.5)


def ranking(
    ranch: Ranch, query: str, pattern: str, phext: str | None, limit: int | None, *, waits: bool
) -> Iterator[tuple[str, float | None]]:
    """Return up to `limit` paths with their scores, the best first.

    With `waits`, the search waits briefly for missing vectors, so that it finds a new item.
    """
    query = query.encode(errors="replace")[:_QUERY_BYTES_MAX].decode(errors="ignore")
    search = partial(
        ranch.search, query, pattern=pattern, phext=one_phext(ranch, phext), limit=limit
    )
    in_values = partial(search, match="any", field="value")
    hits, meaning = _most_similar(in_values, waits=waits)
    if meaning is None:
        return ((hit.path, hit.score) for hit in hits)
    if not meaning.used:
        warnings.warn(f"searched only by words: {meaning.error}", RuntimeWarning, stacklevel=2)
        # A program would mistake the score of words for a similarity.
        return ((hit.path, None) for hit in hits)
    if meaning.pending:
        # Of the items that still wait for their vectors, those with matching words come first.
        hits = chain(hits, in_values(meaning=False))
    scored = ((hit.path, hit.similarity) for hit in hits)
    unscored = ((entry.path, None) for entry in ranch.list(pattern, phext=phext, limit=limit))
    return islice(_without_repeats(chain(scored, unscored)), limit)


def _most_similar(search: Search, *, waits: bool) -> tuple[Iterator[Hit], Meaning | None]:
    """Begin a search, and repeat it while a better answer is likely to follow."""
    pauses = iter(_PAUSES_S)
    while True:
        states: list[Meaning] = []
        hits = search(order="similarity", on_meaning=states.append)
        first = list(islice(hits, 1))
        meaning = next(iter(states), None)
        is_catching_up = waits and meaning and meaning.pending and not meaning.error
        is_loading = meaning and not meaning.used
        if not (is_catching_up or is_loading) or (pause := next(pauses, None)) is None:
            return chain(first, hits), meaning
        time.sleep(pause)


def _without_repeats(
    found: Iterable[tuple[str, float | None]],
) -> Iterator[tuple[str, float | None]]:
    seen = set()
    for path, score in found:
        if path not in seen:
            seen.add(path)
            yield path, score
