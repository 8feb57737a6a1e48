"""The rules and the encoding of LangGraph's transcripts, without I/O.

A transcript is stored as one value with all its entries, also those that it shares with its
parent. A log stores the shared entries only once.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any

from langgraph.checkpoint.base import TranscriptConflictError
from langgraph.checkpoint.serde.types import (
    _Transcript,
    _TranscriptEntry,
    _TranscriptRef,
    _TranscriptWrite,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from langgraph.checkpoint.serde.base import SerializerProtocol

# Precedes an entry: the lengths of its message id, its type and its value.
_HEADER = struct.Struct(">III")


def writes_in(values: Mapping[str, Any]) -> dict[str, _TranscriptWrite]:
    """Return the writes among the values of channels. A pointer is a write without entries."""
    writes = {}
    for channel, value in values.items():
        if isinstance(value, _TranscriptWrite):
            writes[channel] = value
        elif isinstance(value, _TranscriptRef):
            writes[channel] = _TranscriptWrite(value.transcript_id, value.head, value.head)
    if len({write.transcript_id for write in writes.values()}) < len(writes):
        raise ValueError("two channels of a checkpoint have the same transcript")
    return writes


def pointer(write: _TranscriptWrite) -> _TranscriptRef:
    """Return the value that a channel has after a write."""
    return _TranscriptRef(write.transcript_id, write.head)


def fork_of(write: _TranscriptWrite) -> list[Any] | None:
    """Return the parent of a transcript and the number of entries that both share, as JSON."""
    parent = write.parent_transcript_id
    return None if parent is None else [parent, write.fork_seq]


def check(
    write: _TranscriptWrite,
    stored: Mapping[str, dict[str, Any]],
    parent_heads: Mapping[str, int],
    *,
    is_new_version: bool,
) -> None:
    """Raise an error if a write breaks a rule of `_TranscriptWrite`.

    `stored` has the `head` and `fork` of the transcripts that exist. `parent_heads` has the
    pointers of the parent checkpoint.
    """
    name, base, parent = write.transcript_id, write.base, write.parent_transcript_id

    def require(condition: object, rule: str) -> None:
        if not condition:
            raise ValueError(f"transcript {name}: {rule}")

    seqs = [entry.seq for entry in write.entries]
    require(
        0 <= base <= write.head and seqs == list(range(base + 1, write.head + 1)),
        f"entries must be seqs {base + 1}..{write.head}, not {seqs}",
    )
    require(
        all(isinstance(entry.message_id, str) and entry.message_id for entry in write.entries),
        "each entry needs a non-empty message_id",
    )
    require(
        (parent is None) == (write.fork_seq is None),
        "parent_transcript_id and fork_seq must be given together",
    )
    own = stored.get(name)
    if own:
        require(fork_of(write) in (None, own["fork"]), "it was created with another fork point")
    if not is_new_version:
        require(not seqs, "only a channel in new_versions may add entries")
        require(own and write.head <= own["head"], "a carried pointer must name stored entries")
    elif own:
        require(parent_heads.get(name) == base, f"the parent checkpoint's head is not base {base}")
        require(base <= own["head"], f"it has fewer than {base} entries")
        if seqs and own["head"] > base:
            raise TranscriptConflictError(f"transcript {name} already has an entry {base + 1}")
    else:
        require(base == (write.fork_seq or 0), "base of a new transcript must be fork_seq, or 0")
        require(
            parent is None or (parent in stored and parent_heads.get(parent, -1) >= base),
            f"the parent checkpoint does not point at {parent} through fork_seq {base}",
        )


def check_replay(write: _TranscriptWrite, data: bytes) -> None:
    """Raise an error unless a stored transcript has the messages of a repeated write."""
    stored = {seq: entry[0] for seq, entry in enumerate(_entries(data), 1)}
    if any(stored.get(entry.seq) != entry.message_id for entry in write.entries):
        raise TranscriptConflictError(f"transcript {write.transcript_id} has other entries")


def extended(data: bytes, write: _TranscriptWrite, serde: SerializerProtocol) -> bytes:
    """Return the first `write.base` entries of a transcript, followed by those of the write."""
    end = 0
    for _ in range(write.base):
        end += _HEADER.size + sum(_HEADER.unpack_from(data, end))
    parts = [data[:end]]
    for entry in write.entries:
        kind, value = serde.dumps_typed(entry.value)
        fields = entry.message_id.encode(errors="surrogatepass"), kind.encode(), value
        parts += [_HEADER.pack(*map(len, fields)), *fields]
    return b"".join(parts)


def decode(
    ref: _TranscriptRef, data: bytes, load: Callable[[tuple[str, bytes]], Any]
) -> _Transcript:
    """Return the entries of a transcript up to the head of a pointer."""
    stored = list(_entries(data))
    if not 0 <= ref.head <= len(stored):
        raise ValueError(f"transcript {ref.transcript_id}: {len(stored)} entries, not {ref.head}")
    entries = [
        _TranscriptEntry(seq, message_id, load((kind, value)))
        for seq, (message_id, kind, value) in enumerate(stored[: ref.head], 1)
    ]
    return _Transcript(ref.transcript_id, entries, has_later_entries=len(stored) > ref.head)


def _entries(data: bytes) -> Iterator[tuple[str, str, bytes]]:
    """Return the message id, type and value of each entry."""
    end = 0
    while end < len(data):
        id_bytes, type_bytes, value_bytes = _HEADER.unpack_from(data, end)
        id_start = end + _HEADER.size
        type_start = id_start + id_bytes
        value_start = type_start + type_bytes
        end = value_start + value_bytes
        message_id = data[id_start:type_start].decode(errors="surrogatepass")
        yield message_id, data[type_start:value_start].decode(), data[value_start:end]
