"""Turns a checkpoint into the operations that store it."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from langgraph.checkpoint.base import BaseCheckpointSaver

from ._many import write_many
from ._types import Write
from ._values import Draft, Stored

if TYPE_CHECKING:
    from langgraph.checkpoint.base import ChannelVersions, Checkpoint
    from langgraph.checkpoint.serde.types import _TranscriptWrite

    from ._checkpoint_reader import Namespace, Reader
    from ._sync import Ranch
    from ._values import Values

# langgraph-checkpoint 4.3 has no transcripts.
_HAS_TRANSCRIPTS = hasattr(BaseCheckpointSaver, "get_transcript")
if _HAS_TRANSCRIPTS:
    from . import _transcripts


class Writer:
    """One attempt to store a checkpoint. With `extend`, its values continue existing logs."""

    def __init__(
        self,
        namespace: Namespace,
        reader: Reader,
        values: Values,
        phext: str | None,
        *,
        extend: bool,
    ) -> None:
        self._namespace = namespace
        self._reader = reader
        self._values = values
        self._phext = phext
        self._extend = extend
        self._logs = namespace.folder("logs")
        self._draft = Draft()

    def store(
        self,
        ranch: Ranch,
        checkpoint: Checkpoint,
        record: dict[str, Any],
        new_versions: ChannelVersions,
    ) -> None:
        """Write a checkpoint as `record`. Raises `ChangedError` if another run interferes."""
        namespace, values = self._namespace, checkpoint["channel_values"]
        path = namespace.checkpoint(checkpoint["id"])
        transcripts: list[Write] = []
        if _HAS_TRANSCRIPTS and (writes := _transcripts.writes_in(values)):
            pointers = {channel: _transcripts.pointer(write) for channel, write in writes.items()}
            values = values | pointers
            record = record | {"transcripts": {name: [*ref] for name, ref in pointers.items()}}
            planned = self._transcript_scrolls(path, record, writes, new_versions)
            if planned is None:
                return
            transcripts = planned
        contents = {
            channel: self._encode(
                self._values.serde.dumps_typed(values[channel]),
                self._values.base(namespace.channel(channel)),
            )
            for channel in new_versions
            if channel in values
        }
        scrolls = [
            Write(namespace.value(channel, new_versions[channel]), json.dumps(content), self._phext)
            for channel, content in contents.items()
        ]
        # If they need several batches, each scroll still follows those to which it refers.
        ops = [
            *self._draft.ops,
            *scrolls,
            *transcripts,
            Write(path, json.dumps(record), self._phext),
        ]
        results = write_many(ranch, ops)[len(self._draft.ops) :]
        self._values.remember(self._draft.logs)
        for channel, scroll, result in zip(contents, scrolls, results, strict=False):
            stored = Stored(scroll.path, result.revision, contents[channel])
            self._values.offer_base(namespace.channel(channel), stored)

    def _encode(self, typed: tuple[str, bytes], base: Stored | None) -> dict[str, Any]:
        return self._values.encode(self._logs, typed, base if self._extend else None, self._draft)

    def _transcript_scrolls(
        self,
        path: str,
        record: dict[str, Any],
        writes: dict[str, _TranscriptWrite],
        new_versions: ChannelVersions,
    ) -> list[Write] | None:
        """Check writes, and return their scrolls; `None` if the checkpoint is stored already."""
        paths = {
            name: self._namespace.transcript(name)
            for write in writes.values()
            for name in (write.transcript_id, write.parent_transcript_id)
            if name is not None
        }
        parent_path = self._namespace.checkpoint(record["parent_id"] or "")
        read = self._reader.read_stored([path, parent_path, *paths.values()])
        stored = {name: read[one] for name, one in paths.items() if one in read}
        if path in read:
            if read[path].content.get("transcripts") != record["transcripts"]:
                raise ValueError("the checkpoint is already stored, with other transcript pointers")
            for write in writes.values():
                data = self._values.read(self._logs, stored.get(write.transcript_id))
                _transcripts.check_replay(write, data)
            return None
        parent = read[parent_path].content if parent_path in read else {}
        heads = dict(parent.get("transcripts", {}).values())
        contents = {name: one.content for name, one in stored.items()}
        scrolls = []
        for channel, write in writes.items():
            _transcripts.check(write, contents, heads, is_new_version=channel in new_versions)
            own = stored.get(write.transcript_id)
            if own and not write.entries:
                continue
            base = own or stored.get(write.parent_transcript_id or "")
            data = self._values.read(self._logs, base)
            data = _transcripts.extended(data, write, self._values.serde)
            fork = own.content["fork"] if own else _transcripts.fork_of(write)
            content = {"head": write.head, "fork": fork, **self._encode(("transcript", data), base)}
            revision = own.revision if own else 0
            scrolls.append(
                Write(paths[write.transcript_id], json.dumps(content), self._phext, revision)
            )
        return scrolls
