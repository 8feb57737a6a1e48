"""Detects bytes that were damaged on the way, or that belong to another version."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, BinaryIO

import xxhash

from ._errors import RanchError
from ._parts import Part, digest

if TYPE_CHECKING:
    from collections.abc import Iterator

# The hash of a request body or a response body. In a download, it covers the whole version.
HEADER = "X-Ranch-Hash"
# Attempts of a transfer whose bytes turn out to be damaged.
ATTEMPTS = 3
_PIECE_BYTES = 1 << 20


def of_bytes(data: bytes) -> str:
    """Return the hash that Ranch states for these contents."""
    return xxhash.xxh3_128_hexdigest(data)


def of_file(file: BinaryIO, start: int) -> tuple[str, int]:
    """Return the hash and the size of a file from `start` on."""
    hasher = xxhash.xxh3_128()
    for piece in pieces(file, start):
        hasher.update(piece)
    return hasher.hexdigest(), file.tell() - start


def pieces(file: BinaryIO, start: int) -> Iterator[bytes]:
    """Read a file to its end."""
    file.seek(start)
    while piece := file.read(_PIECE_BYTES):
        yield piece


def damaged(path: str, effect: str) -> RanchError:
    """Make the error for a transfer whose bytes differ from their hash."""
    message = f"the bytes of {path} were damaged on the way; {effect}"
    return RanchError(message, problem={"type": "damaged"})


class Check:
    """Verifies a version by its hash or, if the server lacks that, by the digests of its parts."""

    def __init__(self, expected: str | None, parts: list[Part]) -> None:
        self._expected = expected
        self._hasher = xxhash.xxh3_128()
        self._parts = deque(() if expected else parts)
        self._rest = bytearray()
        self._parts_match = True

    def update(self, data: bytes) -> None:
        """Take the next bytes."""
        self._hasher.update(data)
        if self._parts:
            self._rest += data
        while self._parts and self._parts[0].size <= len(self._rest):
            part = self._parts.popleft()
            self._parts_match &= digest(bytes(self._rest[: part.size])) == part.digest
            del self._rest[: part.size]

    def has_passed(self) -> bool:
        """Whether the bytes so far are the whole version."""
        if self._expected:
            return self._hasher.hexdigest() == self._expected
        return self._parts_match and not self._parts and not self._rest
