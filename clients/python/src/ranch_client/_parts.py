"""Cuts contents into parts at the same positions as the server, and finds parts in other contents.

The positions depend only on the nearby bytes, so an insertion changes one or two parts. Libraries
for such cuts have their own hash functions, so NumPy computes that of proto/src/parts.rs.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import TYPE_CHECKING, BinaryIO

from blake3 import blake3

if TYPE_CHECKING:
    from collections.abc import Iterator

PART_BYTES_MIN = 32 << 10
PART_BYTES_MAX = 256 << 10
_THRESHOLD = 1 << 17
_MASK = 0xFFFFFFFF
# A hash depends on this many bytes.
_WINDOW_BYTES = 32
# Bytes that NumPy hashes in one step. A larger step wastes more work behind the cut.
_STEP_BYTES = 16 << 10
# Importing NumPy takes as long as this many searches in plain Python. A small edit needs fewer.
_plain_searches = iter(range(32))


def _mix(byte: int) -> int:
    mixed = byte + 1
    mixed = (mixed ^ mixed >> 16) * 0x85EBCA6B & _MASK
    mixed = (mixed ^ mixed >> 13) * 0xC2B2AE35 & _MASK
    return mixed ^ mixed >> 16


_GEAR = tuple(map(_mix, range(256)))
_GEAR_BYTES = struct.pack("=256I", *_GEAR)


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a stored version."""

    start: int
    size: int
    digest: str


def digest(data: bytes) -> str:
    """Return the digest that the server has stored for a part. It must compute any other."""
    return blake3(data).hexdigest(16)


def first_length(data: bytes) -> int:
    """Return the size of the first part, or of all bytes if they have no cut."""
    search = _search_with_numpy if next(_plain_searches, None) is None else _search
    found = search(data[PART_BYTES_MIN:PART_BYTES_MAX])
    return PART_BYTES_MIN + found if found else min(len(data), PART_BYTES_MAX)


def _search(data: bytes) -> int | None:
    """Return the number of bytes up to the first cut."""
    state, gear = 0, _GEAR
    for length, byte in enumerate(data, 1):
        state = (state + state + gear[byte]) & _MASK
        if state < _THRESHOLD:
            return length
    return None


def _search_with_numpy(data: bytes) -> int | None:
    """Do the same as `_search`, about twenty times as fast."""
    import numpy as np  # noqa: PLC0415 (most programs never need it)

    gear, values = np.frombuffer(_GEAR_BYTES, np.uint32), np.frombuffer(data, np.uint8)
    for start in range(0, len(data), _STEP_BYTES):
        before = min(start, _WINDOW_BYTES)
        hashes = gear.take(values[start - before : start + _STEP_BYTES])
        # Each round doubles the number of bytes that every hash covers.
        for width in (1, 2, 4, 8, 16):
            hashes[width:] += hashes[:-width] << width
        is_cut = hashes[before:] < _THRESHOLD
        if is_cut[first := int(is_cut.argmax())]:
            return start + first + 1
    return None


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
