"""Uploads in parts. The hash of the contents names the upload, so another process can continue it.

The server stores the parts only if together they have this hash.
"""

from __future__ import annotations

import io
import os
import secrets
import shutil
import stat
import tempfile
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

import httpx

from . import _hashes
from ._arguments import checked_key
from ._errors import RanchError, UnavailableError, document
from ._link import SMALL_BYTES, Link, OnBytes, stored_parts
from ._operations import revision_of
from ._parts import Part, last_cut, match, read_at
from ._paths import encode
from ._steps import Request, Steps, Work, success
from ._times import from_ms

if TYPE_CHECKING:
    from ._operations import Operations
    from ._types import WriteFile

# The path of a file, an open binary file or stream, or bytes.
Source = str | os.PathLike[str] | BinaryIO | bytes

_CHANGED = "the file has changed during its upload; nothing was changed"
_DROPPED = "the server has dropped the upload; nothing was changed"
# Maximum bytes that one request copies from the stored version.
_COPIED_BYTES_MAX = 64 << 20


def upload(
    operations: Operations, op: WriteFile, source: Source, on_progress: OnBytes, key: str | None
) -> Steps[int]:
    """Store the contents of `source` with the other arguments of `op`."""
    checked_key(key)
    with ExitStack() as stack:
        file: BinaryIO = yield Work(partial(_open, source, stack), may_block=True)
        if isinstance(source, (str, os.PathLike)):
            op = _with_attributes(op, os.fstat(file.fileno()))
        start = file.tell()
        expected, size = yield Work(partial(_hashes.of_file, file, start))
        if size > SMALL_BYTES:
            transfer = _Upload(
                operations, op, file, start, size, expected, expected, on_progress, key
            )
            return (yield from transfer.run())
        data = yield Work(partial(read_at, file, start, size + 1))
        if _hashes.of_bytes(data) != expected:
            raise RanchError(_CHANGED)
        response = yield from operations.send_put("files", replace(op, data=data), key)
        revision = revision_of(response)
        if on_progress:
            on_progress(size, size)
        return revision


def _open(source: Source, stack: ExitStack) -> BinaryIO:
    """Return a file that can be read twice."""
    if isinstance(source, (bytes, bytearray, memoryview)):
        return io.BytesIO(source)
    if isinstance(source, (str, os.PathLike)):
        source = stack.enter_context(Path(source).open("rb"))  # noqa: SIM115 (the stack closes it)
    elif isinstance(source, io.TextIOBase) or not hasattr(source, "read"):
        raise TypeError(f"the source must be a path, bytes or a binary file, not {source!r}")
    if isinstance(source, io.BufferedIOBase) and source.seekable():
        return source
    copy = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 (the stack closes it)
    shutil.copyfileobj(source, copy)
    copy.seek(0)
    return copy


def _with_attributes(op: WriteFile, file: os.stat_result) -> WriteFile:
    """Add the attributes of a regular file that the caller has not given."""
    if not stat.S_ISREG(file.st_mode):
        return op
    executable = None if os.name == "nt" else bool(file.st_mode & stat.S_IXUSR)
    return replace(
        op,
        mtime=op.mtime or from_ms(file.st_mtime_ns // 1_000_000),
        executable=executable if op.executable is None else op.executable,
    )


@dataclass(slots=True)
class _Span:
    """Bytes of the contents. The stored version has them at their offset plus `shift`, if given."""

    start: int
    end: int
    shift: int | None = None


@dataclass(slots=True)
class _Upload:
    operations: Operations
    op: WriteFile
    file: BinaryIO
    start: int
    size: int
    hash: str
    name: str
    on_progress: OnBytes
    idempotency_key: str | None

    def run(self) -> Steps[int]:
        for _ in range(_hashes.ATTEMPTS - 1):
            try:
                return (yield from self._attempt())
            except RanchError as error:  # noqa: PERF203
                # The upload was evicted, or another process has ended one with the same name.
                if error.status == httpx.codes.CONFLICT:
                    self.name = secrets.token_hex(16)
                # The bytes were damaged on the way, or an earlier call has sent others.
                elif error.kind != "upload-hash":
                    raise
        return (yield from self._attempt())

    def _attempt(self) -> Steps[int]:
        operations, op = self.operations, self.op
        params = operations.params(op.phext)
        revision, stored = yield from stored_parts(op.path, params, operations.patience)
        try:
            yield from self._send((yield Work(partial(self._plan, stored))), revision)
            found, _ = yield Work(partial(_hashes.of_file, self.file, self.start))
            if found != self.hash:
                raise RanchError(_CHANGED)  # noqa: TRY301
            commit = {"upload": self.name, "hash": self.hash}
            return (yield from operations.put("files", op, self.idempotency_key, **commit))
        except UnavailableError:
            raise
        except RanchError:
            # An open upload takes space until it is evicted or expires.
            with suppress(RanchError):
                yield from success(self._request("DELETE"), 0)
            raise

    def _plan(self, stored: list[Part]) -> list[_Span]:
        if not stored:
            return [_Span(0, self.size)]
        spans: list[_Span] = []
        for offset, size, part in match(self.file, self.start, stored):
            shift = part.start - offset if part else None
            if spans and spans[-1].shift == shift and offset - spans[-1].start < _COPIED_BYTES_MAX:
                spans[-1].end += size
            else:
                spans.append(_Span(offset, offset + size, shift))
        if not spans or spans[-1].end != self.size:
            raise RanchError(_CHANGED)
        return spans

    def _send(self, spans: list[_Span], revision: int) -> Steps[None]:
        link, most = Link(self.operations.patience), 0
        # After a failure, only the server knows what has arrived. A request without bytes asks.
        span: _Span | None = _Span(0, 0)
        while span:
            request = yield from self._put(span, link.size, revision)
            try:
                response = yield from link.attempt(request, len(request.content or b""))
            except RanchError as error:
                if span.shift is None or isinstance(error, UnavailableError):
                    raise
                # The history has dropped the stored version meanwhile.
                spans, response = [_Span(0, self.size)], None
            if response is None:
                span = _Span(0, 0)
                continue
            received = document(response, "received")["received"]
            arrived = sum(it["end"] - it["start"] for it in received)
            if arrived < most:
                raise RanchError(_DROPPED, status=httpx.codes.CONFLICT)
            if arrived > most:
                most = arrived
                link.progressed()
            if self.on_progress:
                self.on_progress(arrived, self.size)
            sent, span = span, _first_missing(spans, received)
            if span and sent.start == span.start < sent.end:
                raise RanchError("the upload makes no progress; the file may have changed")

    def _put(self, span: _Span, size_max: int, revision: int) -> Steps[Request]:
        params = {"size": str(self.size), "offset": str(span.start)}
        size = span.end - span.start
        if span.shift is not None:
            params |= {"from": self.op.path, "from_revision": str(revision)}
            params |= {"from_offset": str(span.start + span.shift), "length": str(size)}
            return self._request("PUT", params)

        def read() -> bytes:
            data = read_at(self.file, self.start + span.start, min(size, size_max))
            # The end of a request is always a cut, so it should be one that others find, too.
            return data[: last_cut(data)] if size > size_max else data

        return replace(self._request("PUT", params), content=(yield Work(read)))

    def _request(self, method: str, more: dict[str, str] | None = None) -> Request:
        params = self.operations.params(self.op.phext, upload=self.name, **(more or {}))
        return Request(method, f"uploads/{encode(self.op.path)}", params)


def _first_missing(spans: list[_Span], received: list[dict[str, Any]]) -> _Span | None:
    start = received[0]["end"] if received and received[0]["start"] == 0 else 0
    span = next((span for span in spans if span.end > start), None)
    if span is None:
        return None
    ends = [it["start"] for it in received if it["start"] > start]
    return _Span(start, min([span.end, *ends]), span.shift)
