"""Folders and many scrolls, for the adapters."""

from __future__ import annotations

import unicodedata
from typing import TYPE_CHECKING

from ._errors import RanchError
from ._types import Read

if TYPE_CHECKING:
    from collections.abc import Sequence

    from ._sync import Ranch

# Operations in one batch; the server accepts 10,000.
OPS_MAX = 1000
_TOO_LARGE = 413


def folder_prefix(folder: str) -> str:
    """Return the beginning of all paths in a folder, as the server spells it."""
    name = unicodedata.normalize("NFC", folder.strip("/"))
    return f"{name}/" if name else ""


def read_many(ranch: Ranch, paths: Sequence[str], phext: str | None) -> list[str | None]:
    """Read texts in as few requests as possible; `None` for each path without a scroll."""
    texts: list[str | None] = []
    for start in range(0, len(paths), OPS_MAX):
        texts += _read(ranch, paths[start : start + OPS_MAX], phext)
    return texts


def _read(ranch: Ranch, paths: Sequence[str], phext: str | None) -> list[str | None]:
    if len(paths) == 1:
        scroll = ranch.read(paths[0], phext=phext)
        return [scroll.text if scroll else None]
    try:
        results = ranch.batch([Read(path, phext) for path in paths])
    except RanchError as error:
        if error.status != _TOO_LARGE:
            raise
        # The texts are too large for one answer.
        half = len(paths) // 2
        return _read(ranch, paths[:half], phext) + _read(ranch, paths[half:], phext)
    return [result.text for result in results]
