"""Lists that take more than one kind of request: with texts, of one level, and with a revision."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

import httpx

from ._errors import GoneError, RanchError, document
from ._steps import Request, Steps, success
from ._types import Child, Entry, Read, Result, Snapshot

if TYPE_CHECKING:
    from ._operations import At, Operations
    from ._pages import Paged, Pages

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
        group = self._next_group()
        results = yield from self._read([it.path for it in group if not it.media_type])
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

    def _next_group(self) -> list[Entry]:
        group: list[Entry] = []
        size = 0
        while self._listed and len(group) < _READS_MAX:
            size += 0 if self._listed[0].media_type else self._listed[0].size
            if group and size > _READ_BYTES_MAX:
                break
            group.append(self._listed.popleft())
        return group

    def _read(self, paths: list[str]) -> Steps[dict[str, Result]]:
        """Read in one batch, unless the texts are too large for that."""
        if not paths:
            return {}
        reads = [Read(path, self._phext) for path in paths]
        try:
            results = yield from self._operations.batch(reads, atomic=False, at=self._pages.at)
        except RanchError as error:
            if error.status != httpx.codes.REQUEST_ENTITY_TOO_LARGE or error.kind == "not-ranch":
                raise
            return {}
        return dict(zip(paths, results, strict=True))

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


def snapshot(
    operations: Operations, pattern: str, phext: str | None, *, texts: bool
) -> Steps[Snapshot]:
    """List scrolls at the tenant's current revision."""
    operations.check_one_phext(phext)
    # A poll without a start has no changes.
    params = operations.watch_params(pattern, phext, None, texts=False, every=False)
    poll = Request("GET", "watch", {**params, "wait": "0"})
    revision = document((yield from success(poll, operations.patience)), "revision")["revision"]

    def entries(at: int | None) -> Steps[list[Entry]]:
        pages = operations.list(pattern, phext, None, at=at)
        return _all(WithTexts(operations, pages, phext) if texts else pages)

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
        # An age moves on between pages, and only a plain list names its revision.
        pinned = operations.list(pattern, phext, 1, at=at)
        yield from pinned.fetch()
        at = pinned.at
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


def _all(pages: Paged[Entry]) -> Steps[list[Entry]]:
    entries: list[Entry] = []
    while not pages.is_complete:
        entries += yield from pages.fetch()
    return entries
