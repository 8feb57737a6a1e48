"""Exports: the contents of many scrolls at one revision, a few MiB at a time."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from ._arguments import named
from ._errors import GoneError
from ._listings import all_of, next_group, read_group, revision_at
from ._operations import DEFAULT_PHEXT
from ._paths import encode
from ._types import Entry, ExportedFile

if TYPE_CHECKING:
    from ._operations import At, Operations
    from ._pages import Pages
    from ._steps import Steps


def begin(operations: Operations, pattern: str, phext: str | None, at: At | None) -> Steps[Files]:
    """Choose the revision and the phexts."""
    # An empty pattern may be an unset variable, and would export everybody's scrolls.
    encode(named("the pattern", pattern) or "")
    name = operations.phext_or_own(phext) or DEFAULT_PHEXT
    if at is None:
        revision = yield from operations.poll(pattern, name)
    else:
        revision = yield from revision_at(
            operations, pattern, DEFAULT_PHEXT if name == "*" else name, at
        )
    names = [name]
    if name == "*":
        names = [it.name for it in (yield from all_of(operations.phexts(revision)))]
    return Files(operations, pattern, names, revision)


class Files:
    """The state of an export: what to list and read next."""

    def __init__(
        self, operations: Operations, pattern: str, phexts: list[str], revision: int
    ) -> None:
        self.revision = revision
        self._operations = operations
        self._pattern = pattern
        self._later_phexts = deque(phexts)
        self._phext = ""
        self._pages: Pages[Entry] | None = None
        self._listed: deque[Entry] = deque()

    @property
    def is_complete(self) -> bool:
        """Whether no files follow."""
        return not (self._listed or self._pages or self._later_phexts)

    def fetch(self) -> Steps[list[ExportedFile]]:
        """Fetch the next files."""
        if not self._listed:
            yield from self._list()
        group = next_group(self._listed, lambda it: it.size)
        results = yield from read_group(
            self._operations, group, self._phext, self.revision, files=True
        )
        files = []
        for entry in group:
            found = results.get(entry.path)
            if found and found.ok:
                data = (found.text or "").encode() if found.data is None else found.data
            else:
                data = yield from self._read_alone(entry)
            files.append(
                ExportedFile(
                    path=entry.path,
                    data=data,
                    media_type=entry.media_type,
                    revision=entry.revision,
                    modified=entry.modified,
                    ttl_s=entry.ttl_s,
                    mtime=entry.mtime,
                    executable=entry.executable,
                    hash=entry.hash,
                    phext=self._phext,
                )
            )
        return files

    def _list(self) -> Steps[None]:
        if not self._pages:
            self._phext = self._later_phexts.popleft()
            self._pages = self._operations.list(self._pattern, self._phext, None, at=self.revision)
        self._listed += yield from self._pages.fetch()
        if self._pages.is_complete:
            self._pages = None

    def _read_alone(self, entry: Entry) -> Steps[bytes]:
        response = yield from self._operations.find(entry.path, self._phext, self.revision)
        if response is None:
            raise GoneError(f"{entry.path} was erased during the export: begin it again")
        return response.content
