"""Downloads in ranges of one revision, so they also continue after a move or a write."""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import httpx

from ._errors import RanchError, not_ranch
from ._link import SMALL_BYTES, Link, OnBytes, stored_parts
from ._parts import Part, digest, match, read_at
from ._paths import encode
from ._steps import Request, Steps, Work, unless
from ._times import to_ms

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
        yield from transfer.fetch(target, 0, entry.size)
    elif Path(target).exists() and not Path(target).is_file():
        with Path(target).open("wb") as device:
            yield from transfer.fetch(device, 0, entry.size)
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

    def fetch(self, file: BinaryIO, start: int, end: int) -> Steps[None]:
        """Write a range at the position of the file."""
        request = Request("GET", f"files/{encode(self._entry.path)}", self._params)
        while start < end:
            offset, data = self._last
            if offset <= start < offset + len(data):
                data = data[start - offset : end - offset]
                yield Work(partial(file.write, data))
                start += len(data)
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

    def replace(self, target: Path) -> Steps[None]:
        """Fill a hidden file, which stays after a failure, and rename it."""
        hidden = target.with_name(f".ranch-{digest(os.fsencode(target.name))[:16]}.download")
        with _open_hidden(hidden, target) as file:
            stored: list[Part] = []
            if self._entry.size > SMALL_BYTES and (target.exists() or hidden.stat().st_size):
                _, stored = yield from stored_parts(self._entry.path, self._params, self._patience)
            missing = [(0, self._entry.size)]
            if stored:
                missing = yield Work(partial(_use_local_parts, file, target, stored))
            for start, end in missing:
                file.seek(start)
                yield from self.fetch(file, start, end)
            yield Work(partial(_complete, file, self._entry.size))
        _set_attributes(hidden, target, self._entry)
        hidden.replace(target)


def _open_hidden(hidden: Path, target: Path) -> BinaryIO:
    """Open or create the file. Its name is predictable, so it must be this user's own."""
    flags = os.O_RDWR | getattr(os, "O_BINARY", 0) | os.O_CREAT | os.O_EXCL
    with suppress(FileNotFoundError):
        found = hidden.lstat()
        if stat.S_ISREG(found.st_mode) and (os.name == "nt" or found.st_uid == os.geteuid()):
            flags &= ~os.O_EXCL
    mode = target.stat().st_mode & 0o666 | 0o600 if target.exists() else 0o666
    return os.fdopen(os.open(hidden, flags, mode), "r+b")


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


def _complete(file: BinaryIO, size: int) -> None:
    file.truncate(size)
    file.flush()
    os.fsync(file.fileno())


def _set_attributes(file: Path, replaced: Path, entry: Entry) -> None:
    mode = stat.S_IMODE((replaced if replaced.exists() else file).stat().st_mode)
    # Only those who may read the file may execute it, so the umask applies.
    if entry.executable:
        mode |= (mode & 0o444) >> 2
    elif entry.mtime:
        mode &= ~0o111
    # Some file systems have no executable bit, or no such time.
    with suppress(OSError):
        file.chmod(mode)
    if entry.mtime:
        with suppress(OSError):
            os.utime(file, ns=(file.stat().st_atime_ns, to_ms(entry.mtime) * 1_000_000))
