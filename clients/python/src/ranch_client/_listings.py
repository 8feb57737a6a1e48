"""Lists that take more than one kind of request: with texts, of one level, and with a revision."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, TypeVar

import httpx

from ._errors import GoneError, RanchError
from ._types import Child, Entry, Read, Result, Snapshot

if TYPE_CHECKING:
    from collections.abc import Callable

    from ._operations import At, Operations
    from ._pages import Paged, Pages
    from ._steps import Steps

T = TypeVar("T")

# Scrolls and bytes in one batch of reads. The texts may grow to the server's limit of 16 MiB.
_READS_MAX = 1000
_READ_BYTES_MAX = 8 << 20


class WithTexts:
    """Adds the texts to a list, a few MiB at a time."""

    def __init__(self, operations: Operations, pages: Pages[Entry], phext: str | None) -> None:
        self._operations = operations
        self._pages = pages
        self._phext = phext
        self._listed: deque[Entry] = deque()

    @property
    def is_complete(self) -> bool:
        """Whether no entries follow."""
        return self._pages.is_complete and not self._listed

    def fetch(self) -> Steps[list[Entry]]:
        """Fetch the next entries."""
        if not self._listed:
            self._listed += yield from self._pages.fetch()
        group = next_group(self._listed, lambda it: 0 if it.media_type else it.size)
        texts = [it for it in group if not it.media_type]
        results = yield from read_group(self._operations, texts, self._phext, self._pages.at)
        entries = []
        for listed in group:
            found = results.get(listed.path)
            if listed.media_type:
                entries.append(listed)
            elif found and found.text is not None and found.revision == listed.revision:
                # The caller has not seen the entry yet, and a copy would double the time.
                object.__setattr__(listed, "text", found.text)
                entries.append(listed)
            elif entry := (yield from self._read_alone(listed)):
                entries.append(entry)
        self._pages.extend(len(group) - len(entries))
        return entries

    def _read_alone(self, listed: Entry) -> Steps[Entry | None]:
        """Read a scroll that is large or has changed, so that its entry describes its text."""
        response = yield from self._operations.find(listed.path, self._phext, self._pages.at)
        if response is None:
            return None
        entry = self._operations.entry_of(listed.path, response, len(response.content))
        # Only a list has times with milliseconds.
        entry = listed if entry.revision == listed.revision else entry
        if not entry.media_type:
            object.__setattr__(entry, "text", response.content.decode())
        return entry


def next_group(listed: deque[Entry], size_of: Callable[[Entry], int]) -> list[Entry]:
    """Take the entries for one batch of reads."""
    group: list[Entry] = []
    size = 0
    while listed and len(group) < _READS_MAX:
        size += size_of(listed[0])
        if group and size > _READ_BYTES_MAX:
            break
        group.append(listed.popleft())
    return group


def read_group(
    operations: Operations,
    group: list[Entry],
    phext: str | None,
    at: At | None,
    *,
    files: bool = False,
) -> Steps[dict[str, Result]]:
    """Read in one batch, unless the scrolls are too large for that."""
    if not group or group[0].size > _READ_BYTES_MAX:
        return {}
    reads = [Read(it.path, phext) for it in group]
    try:
        results = yield from operations.batch(reads, atomic=False, at=at, files=files)
    except RanchError as error:
        if error.status != httpx.codes.REQUEST_ENTITY_TOO_LARGE or error.kind == "not-ranch":
            raise
        return {}
    return {read.path: result for read, result in zip(reads, results, strict=True)}


def revision_at(operations: Operations, pattern: str, phext: str | None, at: At) -> Steps[int]:
    """Find the revision of a moment, because an age moves on. Only a plain list names it."""
    pinned = operations.list(pattern, phext, 1, at=at)
    yield from pinned.fetch()
    return int(pinned.at or 0)


def snapshot(
    operations: Operations, pattern: str, phext: str | None, *, texts: bool
) -> Steps[Snapshot]:
    """List scrolls at the tenant's current revision."""
    operations.check_one_phext(phext)
    revision = yield from operations.poll(pattern, phext)

    def entries(at: int | None) -> Steps[list[Entry]]:
        pages = operations.list(pattern, phext, None, at=at)
        return all_of(WithTexts(operations, pages, phext) if texts else pages)

    try:
        return Snapshot(revision, (yield from entries(revision)))
    except GoneError:
        # The history lacks a version that was just replaced. The watch still misses nothing.
        return Snapshot(revision, (yield from entries(None)))


def folder(
    operations: Operations, name: str, phext: str | None, at: At | None
) -> Steps[list[Child]]:
    """List the scrolls and folders in a folder."""
    name = name.removeprefix("./").strip("/")
    # The mark would hide named coordinates, so only a name with a wildcard gets it.
    pattern = name and f"{'./' if '*' in name else ''}{name}/"
    if at is not None:
        at = yield from revision_at(operations, pattern, phext, at)
    pages = operations.groups(pattern, phext, at)
    children: dict[str, Child] = {}
    while not pages.is_complete:
        for child in (yield from pages.fetch()):
            # A folder may be counted in several pages.
            known = children.get(child.path)
            children[child.path] = (
                child
                if not known
                else Child(
                    child.path,
                    child.is_folder,
                    known.scrolls + child.scrolls,
                    known.size + child.size,
                )
            )
    return list(children.values())


def all_of(pages: Paged[T]) -> Steps[list[T]]:
    """Fetch all pages."""
    items: list[T] = []
    while not pages.is_complete:
        items += yield from pages.fetch()
    return items
