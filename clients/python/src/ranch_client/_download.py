"""Verified downloads in ranges of one revision, so they continue after a move or a write."""

from __future__ import annotations

import io
import os
import re
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import httpx

from ._errors import RanchError, not_ranch
from ._hashes import ATTEMPTS, Check, damaged, pieces
from ._hidden_file import HiddenFile
from ._link import SMALL_BYTES, Link, OnBytes, stored_parts
from ._parts import Part, digest, match, read_at
from ._paths import encode
from ._steps import Request, Steps, Work, unless

if TYPE_CHECKING:
    from ._operations import At, Operations
    from ._types import Entry

# The path of a file, or an open binary file or stream.
Target = str | os.PathLike[str] | BinaryIO

# Bytes of the first request, which also finds the revision and the size.
_FIRST_BYTES = 64 << 10


def download(
    operations: Operations,
    path: str,
    target: Target,
    *,
    phext: str | None,
    at: At | None,
    on_progress: OnBytes,
) -> Steps[Entry | None]:
    """Write a scroll to `target`."""
    request = Request("GET", f"files/{encode(path)}", operations.params_at(phext, at))
    try:
        first = _with_range(request, 0, _FIRST_BYTES)
        response = yield from unless("no-scroll", first, operations.patience)
    except RanchError as error:
        if error.status != httpx.codes.REQUESTED_RANGE_NOT_SATISFIABLE:
            raise
        # The file is empty.
        response = yield from unless("no-scroll", request, operations.patience)
    if response is None:
        return None
    entry = operations.entry_of(path, response, _range(response)[1])
    transfer = _Download(operations, entry, phext, response.content, on_progress)
    if not isinstance(target, (str, os.PathLike)):
        yield from transfer.stream(target)
    elif Path(target).exists() and not Path(target).is_file():
        with Path(target).open("wb") as device:
            yield from transfer.stream(device)
    else:
        yield from transfer.replace(Path(target).resolve())
    return entry


def _with_range(request: Request, start: int, end: int) -> Request:
    headers = {"Range": f"bytes={start}-{end - 1}", "Accept-Encoding": "identity"}
    return Request(request.method, request.path, request.params, headers)


def _range(response: httpx.Response) -> tuple[int, int]:
    """Return the offset of the bytes in a response, and the size of the version."""
    # A proxy may ignore the range.
    if response.status_code != httpx.codes.PARTIAL_CONTENT:
        return 0, len(response.content)
    found = re.fullmatch(r"bytes (\d+)-\d+/(\d+)", response.headers.get("content-range", ""))
    if not found:
        raise not_ranch(response)
    return int(found[1]), int(found[2])


class _Download:
    def __init__(
        self,
        operations: Operations,
        entry: Entry,
        phext: str | None,
        first: bytes,
        on_progress: OnBytes,
    ) -> None:
        self._patience = operations.patience
        self._params = operations.params_at(phext, entry.revision)
        self._link = Link(operations.patience)
        self._entry = entry
        self._on_progress = on_progress
        # The offset and the bytes of the last response.
        self._last = 0, first

    def stream(self, file: BinaryIO) -> Steps[None]:
        """Write all bytes in order. The last ones are written only if all are intact."""
        yield from self._fetch(file, 0, self._entry.size, (yield from self._check()))

    def replace(self, target: Path) -> Steps[None]:
        """Fill a hidden file, verify it, and rename it. An attempt repairs the previous one."""
        with closing(HiddenFile(target)) as hidden:
            for _ in range(ATTEMPTS):
                yield from self._fill(hidden.file, target)
                check = yield from self._check()
                if (yield Work(partial(_is_intact, hidden.file, self._entry.size, check))):
                    yield Work(partial(hidden.replace_target, self._entry))
                    return
                self._last = 0, b""
        raise damaged(self._entry.path, f"{target} was not changed")

    def _check(self) -> Steps[Check]:
        # Appended texts and earlier versions may lack a hash.
        return Check(self._entry.hash, [] if self._entry.hash else (yield from self._parts()))

    def _parts(self) -> Steps[list[Part]]:
        _, parts = yield from stored_parts(self._entry.path, self._params, self._patience)
        return parts

    def _fill(self, file: BinaryIO, base: Path) -> Steps[None]:
        missing = [(0, self._entry.size)]
        is_worth_comparing = self._entry.size > SMALL_BYTES and (
            base.exists() or file.seek(0, os.SEEK_END)
        )
        if is_worth_comparing and (stored := (yield from self._parts())):
            missing = yield Work(partial(_use_local_parts, file, base, stored))
        for start, end in missing:
            file.seek(start)
            yield from self._fetch(file, start, end)

    def _fetch(
        self, file: BinaryIO, start: int, end: int, check: Check | None = None
    ) -> Steps[None]:
        """Write a range at the position of the file. `check` is given for the caller's stream."""
        request = Request("GET", f"files/{encode(self._entry.path)}", self._params)
        while start < end:
            offset, data = self._last
            if offset <= start < offset + len(data):
                data = data[start - offset : end - offset]
                start += len(data)
                if check:
                    yield Work(partial(check.update, data))
                    if start == end and not check.has_passed():
                        raise damaged(self._entry.path, "discard what was written")
                yield Work(partial(_write, file, data), may_block=check is not None)
                self._link.progressed()
                if self._on_progress:
                    self._on_progress(start, self._entry.size)
                continue
            size = min(end - start, self._link.size)
            response = yield from self._link.attempt(
                _with_range(request, start, start + size), size
            )
            if response is not None:
                self._last = offset, data = _range(response)[0], response.content
                if not offset <= start < offset + len(data):
                    raise not_ranch(response)


def _write(file: BinaryIO, data: bytes) -> None:
    """Write all bytes. An unbuffered stream may take only some at a time."""
    written = file.write(data)
    while isinstance(file, io.RawIOBase) and written != len(data):
        if written is None:
            raise BlockingIOError("the target must be a blocking stream")
        data = data[written:]
        written = file.write(data)


def _use_local_parts(file: BinaryIO, base: Path, stored: list[Part]) -> list[tuple[int, int]]:
    """Copy parts from the base into the file, and return the ranges that are still missing."""
    lacking: dict[str, list[Part]] = {}
    for part in stored:
        if digest(read_at(file, part.start, part.size)) != part.digest:
            lacking.setdefault(part.digest, []).append(part)
    if base.exists():
        with base.open("rb") as old:
            for offset, size, found in match(old, 0, stored):
                # Another program may be changing the base, so the bytes are checked again.
                data = read_at(old, offset, size) if found and found.digest in lacking else b""
                for part in lacking.pop(digest(data), ()):
                    file.seek(part.start)
                    file.write(data)
    missing: list[tuple[int, int]] = []
    for start, size in sorted((it.start, it.size) for parts in lacking.values() for it in parts):
        first = missing.pop()[0] if missing and missing[-1][1] == start else start
        missing.append((first, start + size))
    return missing


def _is_intact(file: BinaryIO, size: int, check: Check) -> bool:
    file.truncate(size)
    for piece in pieces(file, 0):
        check.update(piece)
    return check.has_passed()
