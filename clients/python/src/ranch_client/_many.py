"""Folders and many scrolls, for the adapters."""

# ruff: noqa: SLF001 (the adapters are part of the client)

from __future__ import annotations

import unicodedata
from typing import TYPE_CHECKING

from ._errors import RanchError
from ._operations import DEFAULT_PHEXT
from ._types import Op, Read, Result, Scroll, Write

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from ._sync import Ranch

# Reads, renewals or deletions in one batch. Larger ones would delay other requests.
OPS_MAX = 1000
# The server's limits for a batch: operations, and bytes without those around the operations.
_BATCH_OPS_MAX = 10_000
_BATCH_BYTES_MAX = (16 << 20) - 100
_TOO_LARGE = 413
# The greatest character. As a word, it sorts behind the other words of a folder.
LAST_WORD = "\U0010ffff"


def folder_prefix(folder: str) -> str:
    """Return the beginning of all paths in a folder, as the server spells it."""
    name = unicodedata.normalize("NFC", folder.strip("/"))
    return f"{name}/" if name else ""


def root_prefix(folder: str) -> str:
    """As `folder_prefix`, for the folder of an adapter, which must not be empty by mistake."""
    if not folder.strip():
        raise ValueError('the folder is empty: name one, or pass "/" for the whole phext')
    return folder_prefix(folder)


def one_phext(ranch: Ranch, phext: str | None) -> str:
    """Return the phext that reads use. Without a name, searches would use all."""
    return ranch._operations.phext_or_own(phext) or DEFAULT_PHEXT


def children(ranch: Ranch, folder: str, phext: str | None) -> dict[str, int]:
    """Return the scrolls and folders in a folder, with their bytes. Folders end in a slash."""
    return {child.path: child.size for child in ranch.list_folder(folder, phext=phext)}


def read_many(ranch: Ranch, paths: Sequence[str], phext: str | None) -> list[str | None]:
    """Read texts in as few requests as possible; `None` for each path without a scroll."""
    return [scroll.text if scroll else None for scroll in read_scrolls(ranch, paths, phext)]


def read_scrolls(ranch: Ranch, paths: Sequence[str], phext: str | None) -> list[Scroll | None]:
    """As `read_many`, with the revisions and expiry of the scrolls."""
    scrolls: list[Scroll | None] = []
    for start in range(0, len(paths), OPS_MAX):
        scrolls += _read(ranch, paths[start : start + OPS_MAX], phext)
    return scrolls


def read_range(
    ranch: Ranch, first: str, last: str, phext: str | None, limit: int
) -> dict[str, str]:
    """Read the texts from one path to another, both included, in one request and in order.

    The server may scan `limit` scrolls even if the range has fewer, so it should be close.
    """
    return ranch._run(ranch._operations.read_range(first, last, phext, limit))


def word_order(word: str) -> tuple[int, int, str]:
    """Return a key that sorts words of paths as the server does: numbers first."""
    is_number = word.isascii() and word.isdigit() and 0 < int(word) < 1 << 32
    return (int(word), len(word), "") if is_number else (1 << 32, 0, word)


def write_many(ranch: Ranch, ops: Sequence[Op]) -> list[Result]:
    """Carry out operations in order: atomically if they fit into one batch, else in several."""
    results: list[Result] = []
    for batch in _batches(ranch, ops):
        op = batch[0]
        if len(batch) == 1 and isinstance(op, Write):
            # A scroll may be larger than a batch.
            revision = ranch.write(
                op.path,
                op.text,
                phext=op.phext,
                if_revision=op.if_revision,
                ttl_s=op.ttl_s,
                keep_ttl=op.keep_ttl,
            )
            results.append(Result(200, revision))
        else:
            results += ranch.batch(batch)
    return results


def _batches(ranch: Ranch, ops: Sequence[Op]) -> Iterator[Sequence[Op]]:
    sizes = [ranch._operations.batch_bytes(op) for op in ops]
    start = total = 0
    for index, size in enumerate(sizes):
        if index > start and (index - start == _BATCH_OPS_MAX or total + size > _BATCH_BYTES_MAX):
            yield ops[start:index]
            start, total = index, 0
        total += size
    if ops:
        yield ops[start:]


def _read(ranch: Ranch, paths: Sequence[str], phext: str | None) -> list[Scroll | None]:
    if len(paths) == 1:
        return [ranch.read(paths[0], phext=phext)]
    try:
        results = ranch.batch([Read(path, phext) for path in paths])
    except RanchError as error:
        if error.status != _TOO_LARGE:
            raise
        # The texts are too large for one answer.
        half = len(paths) // 2
        return _read(ranch, paths[:half], phext) + _read(ranch, paths[half:], phext)
    return [
        None if found.text is None else Scroll(path, found.text, found.revision, ttl_s=found.ttl_s)
        for path, found in zip(paths, results, strict=True)
    ]
