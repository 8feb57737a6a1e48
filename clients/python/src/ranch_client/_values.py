"""Stores the values of channels, so that a new version costs only the bytes that differ.

A small value is in its own scroll. For a large one, that scroll points to a record of a *log*, a
folder with the records `1`, `2`, and so on. Each record has the difference from the previous
version. Records never change, so they are cached. Each has a random tag, which tells it from a
record that had its path before the thread was restored or deleted.
"""

from __future__ import annotations

import base64
import io
import json
import secrets
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from langgraph.checkpoint.serde.encrypted import EncryptedSerializer

from ._errors import RanchError
from ._many import read_many, read_range
from ._splices import Splice, difference, replay
from ._types import Op, Read, Write

if TYPE_CHECKING:
    from collections.abc import Iterable

    from langgraph.checkpoint.serde.base import SerializerProtocol

    from ._cache import Cache
    from ._sync import Ranch

# A serialized value: its type and its bytes.
Typed = tuple[str, bytes]

# The largest value that needs no log, in bytes.
_INLINE_BYTES_MAX = 1024
# A log ends when it is this many times as large as its value, plus the slack in bytes. This limits
# what a reader fetches, and the new log costs a fraction of what was written to the old one.
_GROWTH_MAX = 4
_SLACK_BYTES = 64 << 10
# Up to this many records of a log are read by their paths, in one batch with those of other logs.
_BY_PATH_MAX = 50
# Older clients report this as an unknown type of serialization.
_POINTER_TYPE = "needs ranch-client 0.4"


class Stored(NamedTuple):
    """A scroll with a value. `content` is its parsed JSON."""

    path: str
    revision: int
    content: dict[str, Any]


class _Record(NamedTuple):
    tag: str
    splices: list[Splice]
    # The bytes of the log up to and including this record.
    log_bytes: int


Log = tuple[_Record, ...]


@dataclass
class Draft:
    """The conditional operations that extend logs, and the logs that result from them."""

    ops: list[Op] = field(default_factory=list)
    logs: dict[str, Log] = field(default_factory=dict)


def pack(typed: Typed) -> dict[str, Any]:
    """Convert a serialized value to JSON."""
    return {"type": typed[0], "base64": base64.b64encode(typed[1]).decode()}


def unpack(packed: dict[str, Any]) -> Typed:
    """Undo `pack`."""
    return packed["type"], base64.b64decode(packed["base64"])


class Values:
    """Reads and writes values. `folder` is always the folder of the logs of one namespace."""

    def __init__(
        self, ranch: Ranch, phext: str | None, serde: SerializerProtocol, cache: Cache
    ) -> None:
        self._ranch = ranch
        self._phext = phext
        self._cache = cache
        # Ciphertexts have nothing in common, so differences are taken before the encryption.
        self._encrypting = serde if isinstance(serde, EncryptedSerializer) else None
        self.serde = self._encrypting.serde if self._encrypting else serde

    def encode(
        self, folder: str, typed: Typed, base: Stored | None, draft: Draft
    ) -> dict[str, Any]:
        """Return the content of a value's scroll. Add its difference from `base` to the draft."""
        kind, data = typed
        if len(data) <= _INLINE_BYTES_MAX:
            return self._seal(typed)
        name, log, splices = secrets.token_hex(8), Log(), [(0, 0, data)]
        old = self._cached(folder, base.content) if base else ()
        if base and old and old[-1].log_bytes <= _GROWTH_MAX * len(data) + _SLACK_BYTES:
            changes = difference(replay(record.splices for record in old), data)
            if sum(len(inserted) for _, _, inserted in changes) < len(data):
                name, log, splices = base.content["log"], old, changes
                # Fails if the thread was deleted meanwhile, and the log with it.
                draft.ops.append(Read(base.path, self._phext, base.revision))
        tag = secrets.token_hex(4)
        text = json.dumps(
            {
                "tag": tag,
                "splices": [(start, end, len(inserted)) for start, end, inserted in splices],
                **self._seal(("bytes", b"".join(inserted for _, _, inserted in splices))),
            }
        )
        log += (_Record(tag, splices, len(text) + (log[-1].log_bytes if log else 0)),)
        # Fails if another branch of the thread has extended the log.
        draft.ops.append(Write(f"{folder}{name}/{len(log)}", text, self._phext, if_revision=0))
        draft.logs[f"{folder}{name}/"] = log
        pointer = {"log": name, "record": len(log), "tag": tag, "value_type": kind}
        return {"type": _POINTER_TYPE, "base64": "", **pointer}

    def base(self, channel_folder: str) -> Stored | None:
        """Return the value from which the next one of a channel takes its difference."""
        base: Stored | None = self._cache.get(channel_folder)
        return base

    def offer_base(self, channel_folder: str, stored: Stored | None) -> None:
        """Make a value the `base` of its channel, unless that is a later one of the same log."""
        if not stored or "log" not in stored.content:
            return
        base, new = self.base(channel_folder), stored.content
        if not (
            base and base.content["log"] == new["log"] and base.content["record"] > new["record"]
        ):
            self._cache.put(channel_folder, stored)

    def remember(self, logs: dict[str, Log]) -> None:
        """Cache logs that are stored."""
        for path, log in logs.items():
            self._cache.put(path, log, log[-1].log_bytes)

    def fetch(self, wanted: Iterable[tuple[str, dict[str, Any]]]) -> dict[str, Log]:
        """Return the logs to which contents point, each given with its folder, for `decode`."""
        last: dict[str, dict[str, Any]] = {}
        for folder, content in wanted:
            if "log" in content:
                path = f"{folder}{content['log']}/"
                last[path] = max(last.get(path, content), content, key=lambda one: one["record"])
        logs = {path: self._cache.get(path) or () for path in last}
        # If the new records do not follow the cached ones, the second pass reads all of them.
        for _ in range(2):
            lacking = {path: one for path, one in last.items() if not _prefix(logs[path], one)}
            known = {path: logs[path][: one["record"] - 1] for path, one in lacking.items()}
            logs |= self._extend(known, {path: one["record"] for path, one in lacking.items()})
            self.remember({path: logs[path] for path in lacking if logs[path]})
        return logs

    def decode(self, folder: str, content: dict[str, Any], logs: dict[str, Log]) -> Typed:
        """Return a value as `self.serde` has serialized it."""
        if "log" not in content:
            return self._unseal(content)
        path = f"{folder}{content['log']}/"
        log = _prefix(logs[path], content)
        if not log:
            raise RanchError(f"a value needs records in {path} that were deleted or replaced")
        return content["value_type"], replay(record.splices for record in log)

    def read(self, folder: str, stored: Stored | None) -> bytes:
        """Fetch and decode the bytes of one value. Without a scroll, there are none."""
        if stored is None:
            return b""
        return self.decode(folder, stored.content, self.fetch([(folder, stored.content)]))[1]

    def _cached(self, folder: str, content: dict[str, Any]) -> Log:
        if "log" not in content:
            return ()
        return _prefix(self._cache.get(f"{folder}{content['log']}/") or (), content)

    def _extend(self, logs: dict[str, Log], lengths: dict[str, int]) -> dict[str, Log]:
        """Read further records, and the last known one again to check it."""
        texts: dict[str, str | None] = {}
        few: list[str] = []
        paths = {
            path: [f"{path}{number}" for number in range(len(log) or 1, lengths[path] + 1)]
            for path, log in logs.items()
        }
        for records in paths.values():
            if len(records) <= _BY_PATH_MAX:
                few += records
            else:
                texts |= read_range(self._ranch, records[0], records[-1], self._phext, len(records))
        texts |= zip(few, read_many(self._ranch, few, self._phext), strict=True)
        return {
            path: self._parse(log, [texts.get(record) for record in paths[path]])
            for path, log in logs.items()
        }

    def _parse(self, known: Log, texts: list[str | None]) -> Log:
        """Join records to a log. Return no records if one is missing, or if they do not fit."""
        log = list(known[:-1])
        for text in texts:
            if text is None:
                return ()
            content = json.loads(text)
            data = io.BytesIO(self._unseal(content)[1])
            splices = [(start, end, data.read(size)) for start, end, size in content["splices"]]
            log_bytes = len(text) + (log[-1].log_bytes if log else 0)
            log.append(_Record(content["tag"], splices, log_bytes))
        return () if known and log[len(known) - 1].tag != known[-1].tag else tuple(log)

    def _seal(self, typed: Typed) -> dict[str, Any]:
        """Pack serialized bytes, encrypted as `EncryptedSerializer` does it."""
        if not self._encrypting:
            return pack(typed)
        cipher, data = self._encrypting.cipher.encrypt(bytes(typed[1]))
        return pack((f"{typed[0]}+{cipher}", data))

    def _unseal(self, packed: dict[str, Any]) -> Typed:
        name, data = unpack(packed)
        kind, _, cipher = name.partition("+")
        if cipher and self._encrypting:
            return kind, self._encrypting.cipher.decrypt(cipher, data)
        if cipher and "splices" in packed:
            raise RanchError("the thread is encrypted: pass its EncryptedSerializer as `serde`")
        return name, data


def _prefix(log: Log, pointer: dict[str, Any]) -> Log:
    """Return the records up to the one that a pointer names; none if the log lacks it."""
    length = pointer["record"]
    return log[:length] if len(log) >= length and log[length - 1].tag == pointer["tag"] else ()
