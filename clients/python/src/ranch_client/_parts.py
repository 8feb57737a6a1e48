"""Cuts contents into parts at the same positions as the server, and finds parts in other contents.

The positions depend only on the nearby bytes, so an insertion changes one or two parts. Finding a
position takes a loop over the bytes, which is slow in Python, so these functions avoid it.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, BinaryIO

if TYPE_CHECKING:
    from collections.abc import Iterator

PART_BYTES_MIN = 32 << 10
PART_BYTES_MAX = 256 << 10
_THRESHOLD = 1 << 17
_MASK = 0xFFFFFFFF


def _mix(byte: int) -> int:
    mixed = byte + 1
    mixed = (mixed ^ mixed >> 16) * 0x85EBCA6B & _MASK
    mixed = (mixed ^ mixed >> 13) * 0xC2B2AE35 & _MASK
    return mixed ^ mixed >> 16


_GEAR = tuple(map(_mix, range(256)))


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a stored version."""

    start: int
    size: int
    digest: str


def digest(data: bytes) -> str:
    """Return the digest that the server lists for a part."""
    return hashlib.sha256(data).hexdigest()[:32]


def first_length(data: bytes) -> int:
    """Return the size of the first part, or of all bytes if they have no cut."""
    state, gear = 0, _GEAR
    for length, byte in enumerate(data[PART_BYTES_MIN:PART_BYTES_MAX], PART_BYTES_MIN + 1):
        state = (state + state + gear[byte]) & _MASK
        if state < _THRESHOLD:
            return length
    return min(len(data), PART_BYTES_MAX)


def last_cut(data: bytes) -> int:
    """Return where the last complete part most probably ends.

    Cuts from any start soon fall on the same positions, so only the end is searched. A wrong guess
    costs two parts that a later upload cannot reuse.
    """
    cut = max(0, len(data) // PART_BYTES_MAX - 2) * PART_BYTES_MAX
    while (end := cut + first_length(data[cut : cut + PART_BYTES_MAX])) < len(data):
        cut = end
    return cut or len(data)


def match(file: BinaryIO, start: int, stored: list[Part]) -> Iterator[tuple[int, int, Part | None]]:
    """Cut a file from `start` on. Yield the offset and size of each part, and its stored equal."""
    by_digest = {part.digest: part for part in reversed(stored)}
    by_start = {part.start: part for part in stored}
    offset, expected = 0, by_start.get(0)
    while data := read_at(file, start + offset, PART_BYTES_MAX):
        if expected and digest(data[: expected.size]) == expected.digest:
            size, found = expected.size, by_start.get(expected.start)
        else:
            size = first_length(data)
            found = by_digest.get(digest(data[:size]))
        yield offset, size, found
        offset += size
        expected = by_start.get(found.start + found.size) if found else None


def read_at(file: BinaryIO, offset: int, size: int) -> bytes:
    """Read `size` bytes, or fewer at the end of the file."""
    file.seek(offset)
    return file.read(size)
