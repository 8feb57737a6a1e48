"""Folders and many scrolls, for the adapters."""

from __future__ import annotations

import unicodedata
from typing import TYPE_CHECKING

from ._errors import RanchError
from ._types import Read, Scroll, Write

if TYPE_CHECKING:
    from collections.abc import Sequence

    from ._sync import Ranch

# Operations in one batch; the server accepts 10,000.
OPS_MAX = 1000
# Bytes of texts in one batch; the server accepts 16 MiB with all escapes.
_BATCH_BYTES_MAX = 4 << 20
_TOO_LARGE = 413


def folder_prefix(folder: str) -> str:
    """Return the beginning of all paths in a folder, as the server spells it."""
    name = unicodedata.normalize("NFC", folder.strip("/"))
    return f"{name}/" if name else ""


def read_many(ranch: Ranch, paths: Sequence[str], phext: str | None) -> list[str | None]:
    """Read texts in as few requests as possible; `None` for each path without a scroll."""
    return [scroll.text if scroll else None for scroll in read_scrolls(ranch, paths, phext)]


def read_scrolls(ranch: Ranch, paths: Sequence[str], phext: str | None) -> list[Scroll | None]:
    """As `read_many`, with the revisions and expiry of the scrolls."""
    scrolls: list[Scroll | None] = []
    for start in range(0, len(paths), OPS_MAX):
        scrolls += _read(ranch, paths[start : start + OPS_MAX], phext)
    return scrolls


def write_many(ranch: Ranch, scrolls: Sequence[tuple[str, str]], phext: str | None) -> None:
    """Write paths with their ASCII texts in order, in as few requests as possible."""
    if len(scrolls) == 1:
        ranch.write(*scrolls[0], phext=phext)
    elif len(scrolls) <= OPS_MAX and sum(len(text) for _, text in scrolls) <= _BATCH_BYTES_MAX:
        ranch.batch(Write(path, text, phext) for path, text in scrolls)
    else:
        half = len(scrolls) // 2
        write_many(ranch, scrolls[:half], phext)
        write_many(ranch, scrolls[half:], phext)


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
