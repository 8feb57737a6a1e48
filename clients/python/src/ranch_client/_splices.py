"""The difference between two byte strings, in a time that is linear in their length."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

# Replaces the old bytes from a start to an end with new bytes.
Splice = tuple[int, int, bytes]

# The shortest run of common bytes that is searched for.
_MATCH_BYTES_MIN = 128
# Searches in one comparison. Each may read all of the old bytes.
_SEARCHES_MAX = 256
# The most bytes that are compared at once.
_BLOCK_BYTES = 1 << 16


def difference(old: bytes, new: bytes) -> list[Splice]:
    """Return splices, in ascending order, that turn `old` into `new`."""
    splices: list[Splice] = []
    # The bytes before these positions are done.
    old_done = new_done = _common(old, 0, new, 0)
    old_reversed, new_reversed = old[::-1], new[::-1]

    def add(old_end: int, new_end: int) -> None:
        """Replace the bytes up to these positions, except for those with which both end."""
        common = _common(old_reversed, len(old) - old_end, new_reversed, len(new) - new_end)
        common = min(common, old_end - old_done, new_end - new_done)
        if old_end - common > old_done or new_end - common > new_done:
            splices.append((old_done, old_end - common, new[new_done : new_end - common]))

    # Doubles after each miss, so that a long insertion takes few searches.
    skip = 0
    for _ in range(_SEARCHES_MAX):
        start = new_done + skip
        if start + _MATCH_BYTES_MIN > len(new):
            break
        found = old.find(new[start : start + _MATCH_BYTES_MIN], old_done)
        if found < 0:
            skip = max(2 * skip, 16)
            continue
        add(found, start)
        length = _common(old, found, new, start)
        old_done, new_done, skip = found + length, start + length, 0
    add(len(old), len(new))
    return splices


def replay(changes: Iterable[Sequence[Splice]]) -> bytes:
    """Apply differences one after the other, beginning with no bytes."""
    data = bytearray()
    for splices in changes:
        for start, end, inserted in reversed(splices):
            data[start:end] = inserted
    return bytes(data)


def _common(first: bytes, first_start: int, second: bytes, second_start: int) -> int:
    """Return the number of equal bytes from two positions on."""
    limit = min(len(first) - first_start, len(second) - second_start)
    length, block = 0, _BLOCK_BYTES
    while block := min(block, limit - length):
        one, other = first_start + length, second_start + length
        if first[one : one + block] == second[other : other + block]:
            length += block
        else:
            block //= 2
    return length
