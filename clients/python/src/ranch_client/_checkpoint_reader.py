"""The scrolls of the checkpointer, and how it reads them in pages.

Below `FOLDER/THREAD/` are these scrolls, all in JSON:

- `checkpoints/NAMESPACE/ID`: a checkpoint without its values. `ID` is encoded so that lists begin
  with the newest.
- `values/NAMESPACE/CHANNEL/VERSION`: the value of a channel, which later checkpoints share until it
  changes. A checkpoint is written after its values or together with them.
- `writes/NAMESPACE/ID/TASK`: all results of one task. They are in one scroll because LangGraph
  takes a task with any result for complete.
- `transcripts/NAMESPACE/ID`: the newest value of a transcript.
- `logs/NAMESPACE/LOG/NUMBER`: the bytes of large values and transcripts, see `_values.py`.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from ._many import LAST_WORD, read_many, read_range, read_scrolls, word_order
from ._values import Stored, unpack
from ._words import to_word

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from langgraph.checkpoint.serde.base import SerializerProtocol

    from ._cache import Cache
    from ._sync import Ranch

# In the order of their deletion: no scroll outlives those to which it refers.
KINDS = ("checkpoints", "values", "transcripts", "writes", "logs")

# Sorts behind all hexadecimal digits.
_END = "~"
# Ancestors in one request, unless their number is known.
_ANCESTORS_MIN = 16
_ANCESTORS_MAX = 1000
# Tasks for each checkpoint that the first request has room for.
_TASKS_EXPECTED = 4


class Namespace(NamedTuple):
    """The paths of one namespace of a thread. `prefix` is the folder of the checkpointer."""

    prefix: str
    thread: str
    name: str

    def folder(self, kind: str) -> str:
        """Return the folder of one of the `KINDS`."""
        return f"{self.prefix}{to_word(self.thread)}/{kind}/{to_word(self.name)}/"

    def checkpoint(self, checkpoint_id: str) -> str:
        """Return the path of a checkpoint."""
        return self.folder("checkpoints") + descending(checkpoint_id)

    def channel(self, channel: str) -> str:
        """Return the folder of the values of a channel."""
        return f"{self.folder('values')}{to_word(channel)}/"

    def value(self, channel: str, version: object) -> str:
        """Return the path of a value."""
        return self.channel(channel) + to_word(str(version))

    def writes(self, checkpoint_id: str) -> str:
        """Return the folder of the tasks of a checkpoint."""
        return f"{self.folder('writes')}{to_word(checkpoint_id)}/"

    def transcript(self, transcript_id: str) -> str:
        """Return the path of a transcript."""
        return self.folder("transcripts") + to_word(transcript_id)


@dataclass
class Node:
    """A checkpoint, and what has been read of its tasks and values.

    A branch adds tasks to its parent before it stores its first checkpoint. So `tasks` is complete
    for the `children` that were read before it, which are given by their `identity`.
    """

    namespace: Namespace
    id: str
    record: dict[str, Any]
    identity: int
    size: int
    # The paths of the values by their channels.
    value_paths: dict[str, str]
    children: frozenset[int] = frozenset()
    tasks: list[dict[str, Any]] = field(default_factory=list)
    values: dict[str, Stored | None] = field(default_factory=dict)

    @property
    def path(self) -> str:
        """The path of the checkpoint."""
        return self.namespace.checkpoint(self.id)

    @property
    def parent_path(self) -> str | None:
        """The path of its parent."""
        parent_id = self.record["parent_id"]
        return self.namespace.checkpoint(parent_id) if parent_id else None

    def writes(self) -> list[tuple[str, dict[str, Any]]]:
        """Return task ids and packed writes, in the order in which LangGraph applies them."""
        return [
            (task["id"], write)
            for task in sorted(self.tasks, key=lambda task: (task["path"], task["id"]))
            for _, write in sorted(task["writes"].items(), key=lambda item: int(item[0]))
        ]


class Reader:
    """Reads checkpoints for one call of the checkpointer, with a few requests for each page."""

    def __init__(
        self, ranch: Ranch, phext: str | None, prefix: str, serde: SerializerProtocol, cache: Cache
    ) -> None:
        self._ranch = ranch
        self._phext = phext
        self._prefix = prefix
        self._serde = serde
        self._cache = cache
        # The identities of the checkpoints that were read, by the paths of their parents.
        self._children: dict[str | None, set[int]] = {}

    def parse(self, text: str) -> Node:
        """Parse the scroll of a checkpoint."""
        record = json.loads(text)
        namespace = Namespace(self._prefix, record["thread_id"], record["checkpoint_ns"])
        checkpoint = self._serde.loads_typed(unpack(record["checkpoint"]))
        versions = checkpoint["channel_versions"].items()
        paths = {channel: namespace.value(channel, version) for channel, version in versions}
        node = Node(namespace, checkpoint["id"], record, hash(text), 2 * len(text), paths)
        self._children.setdefault(node.parent_path, set()).add(node.identity)
        return node

    def read_tasks(self, nodes: Sequence[Node]) -> None:
        """Read the tasks of checkpoints, usually with one request for each namespace."""
        for namespace in {node.namespace for node in nodes}:
            group = [node for node in nodes if node.namespace == namespace]
            words = sorted((to_word(node.id) for node in group), key=word_order)
            folder = namespace.folder("writes")
            first, last = f"{folder}{words[0]}/1", f"{folder}{words[-1]}/{LAST_WORD}"
            texts: dict[str, str] = {}
            limit = _TASKS_EXPECTED * len(group)
            while True:
                page = read_range(self._ranch, first, last, self._phext, limit)
                texts |= page
                if len(page) < limit:
                    break
                first, limit = next(reversed(page)), 8 * limit
            _add_tasks(group, texts.items())
        for node in nodes:
            node.children = frozenset(self._children.pop(node.path, ()))

    def read_listed_tasks(self, nodes: Sequence[Node], listed: dict[str, list[str]]) -> None:
        """Read the tasks of checkpoints in many namespaces. `listed` has their paths by folder."""
        paths = [path for node in nodes for path in listed.get(node.namespace.writes(node.id), ())]
        _add_tasks(nodes, zip(paths, read_many(self._ranch, paths, self._phext), strict=True))

    def read_values(self, nodes: Sequence[Node], channels: Collection[str] | None = None) -> None:
        """Read the values of some channels or of all, and cache the checkpoints."""
        empty = {
            node.value_paths.get(name) for node in nodes for name in node.record.get("empty", ())
        }
        wanted = [
            (node, channel, path)
            for node in nodes
            for channel, path in node.value_paths.items()
            if channels is None or channel in channels
        ]
        stored = self.read_stored(path for _, _, path in wanted if path not in empty)
        for node, channel, path in wanted:
            node.values[channel] = value = stored.get(path)
            node.size += len(value.content["base64"]) if value else 0
        for node in nodes:
            earlier: Node | None = self._cache.get(node.path)
            if earlier and earlier.identity == node.identity:
                node.children |= earlier.children
            self._cache.put(node.path, node, node.size)

    def read_stored(self, paths: Iterable[str]) -> dict[str, Stored]:
        """Read and parse those of some scrolls that exist."""
        scrolls = read_scrolls(self._ranch, list(dict.fromkeys(paths)), self._phext)
        return {
            scroll.path: Stored(scroll.path, scroll.revision, json.loads(scroll.text))
            for scroll in scrolls
            if scroll
        }

    def ancestors(self, node: Node, channels: Collection[str], expected: int) -> Iterator[Node]:
        """Return the parent of a checkpoint, its parent and so on, with the values of `channels`.

        `expected` is the number of them that the cache probably lacks, or 0 if this is unknown.
        """
        page: dict[str, Node] = {}
        limit = min(expected or _ANCESTORS_MIN, _ANCESTORS_MAX)
        while path := node.parent_path:
            parent: Node | None = page.get(path) or self._cache.get(path)
            if not (
                parent
                and node.identity in parent.children
                and all(name in parent.values for name in channels if name in parent.value_paths)
            ):
                self._children.setdefault(path, set()).add(node.identity)
                last = node.namespace.folder("checkpoints") + LAST_WORD
                texts = read_range(self._ranch, path, last, self._phext, limit)
                nodes = [self.parse(text) for text in texts.values()]
                self.read_tasks(nodes)
                self.read_values(nodes, channels)
                page = {one.path: one for one in nodes}
                parent = page.get(path)
                limit = min(max(2 * limit, _ANCESTORS_MIN), _ANCESTORS_MAX)
            if parent is None:
                return
            yield parent
            node = parent


def descending(checkpoint_id: str) -> str:
    """Return a word for an id. The words have the opposite order of their ids."""
    return bytes(255 - byte for byte in checkpoint_id.encode()).hex() + _END


def _add_tasks(nodes: Sequence[Node], texts: Iterable[tuple[str, str | None]]) -> None:
    by_folder = {node.namespace.writes(node.id): node for node in nodes}
    for path, text in texts:
        if text and (node := by_folder.get(f"{path.rpartition('/')[0]}/")):
            node.tasks.append(json.loads(text))
            node.size += len(text)
