"""The checkpointer for LangGraph.

Below `FOLDER/THREAD/` are these scrolls, all in JSON:

- `checkpoints/NAMESPACE/ID`: a checkpoint without its values. `ID` is encoded so that lists begin
  with the newest.
- `values/NAMESPACE/CHANNEL/VERSION`: the value of a channel, which later checkpoints share until it
  changes. A checkpoint is written after its values or together with them.
- `writes/NAMESPACE/ID/TASK`: all results of one task. They are in one scroll because LangGraph
  takes a task with any result for complete.
"""

from __future__ import annotations

import asyncio
import base64
import itertools
import json
import secrets
from typing import TYPE_CHECKING, Any

from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    CheckpointTuple,
    get_checkpoint_id,
    get_checkpoint_metadata,
)

from ._errors import ChangedError
from ._many import OPS_MAX, folder_prefix, read_many, write_many
from ._types import Delete
from ._words import to_word

if TYPE_CHECKING:
    import builtins
    from collections.abc import AsyncIterator, Iterable, Iterator, Sequence

    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import ChannelVersions, Checkpoint, CheckpointMetadata
    from langgraph.checkpoint.serde.base import SerializerProtocol

    from ._sync import Ranch

# Checkpoints that `list` reads in one request.
_PAGE = 50
# Sorts behind all hexadecimal digits.
_END = "~"


class RanchSaver(BaseCheckpointSaver[str]):
    """Stores the checkpoints of graphs in a ranch. Threads, processes and machines may share it."""

    def __init__(
        self,
        ranch: Ranch,
        *,
        folder: str = "checkpoints",
        phext: str | None = None,
        serde: SerializerProtocol | None = None,
    ) -> None:
        super().__init__(serde=serde)
        self._ranch = ranch
        self._prefix = folder_prefix(folder)
        self._phext = phext

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Return the checkpoint that `config` names, or else the newest of its thread."""
        configurable = {"checkpoint_ns": "", **config["configurable"]}
        return next(self.list({"configurable": configurable}, limit=1), None)

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002 (the name in LangGraph)
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """List checkpoints, newest first."""
        paths = iter(self._checkpoint_paths(config, before, None if filter else limit))
        pages = iter(lambda: [*itertools.islice(paths, _PAGE)], [])
        texts = (text for page in pages for text in read_many(self._ranch, page, self._phext))
        records = (json.loads(text) for text in texts if text is not None)
        matches = (record for record in records if self._is_match(record, filter or {}))
        return map(self._load, itertools.islice(matches, limit))

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Store a checkpoint, with the values of the channels that have changed."""
        thread, namespace = _thread(config)
        values = checkpoint["channel_values"]
        texts = {
            self._value_path(thread, namespace, channel, version): self._pack(values[channel])
            for channel, version in new_versions.items()
            if channel in values
        }
        record = {
            "thread_id": thread,
            "checkpoint_ns": namespace,
            "parent_id": get_checkpoint_id(config),
            "checkpoint": self._pack({**checkpoint, "channel_values": {}}),
            "metadata": self._pack(get_checkpoint_metadata(config, metadata)),
        }
        path = self._folder(thread, "checkpoints", namespace) + _descending(checkpoint["id"])
        scrolls = [*texts.items(), (path, record)]
        write_many(self._ranch, [(path, json.dumps(data)) for path, data in scrolls], self._phext)
        return _config(thread, namespace, checkpoint["id"])

    def put_writes(
        self,
        config: RunnableConfig,
        writes: Sequence[tuple[str, Any]],
        task_id: str,
        task_path: str = "",
    ) -> None:
        """Store results of a task. Only errors and interrupts replace earlier ones."""
        new = {
            str(WRITES_IDX_MAP.get(channel, index)): {"channel": channel, **self._pack(value)}
            for index, (channel, value) in enumerate(writes)
        }

        def merge(text: str) -> str:
            blank = {"id": task_id, "path": task_path, "writes": {}}
            task: dict[str, Any] = json.loads(text) if text else blank
            kept = {index: write for index, write in task["writes"].items() if int(index) >= 0}
            return json.dumps({**task, "writes": task["writes"] | new | kept})

        folder = self._writes_folder(*_thread(config), config["configurable"]["checkpoint_id"])
        path = folder + to_word(task_id)
        try:
            self._ranch.write(path, merge(""), phext=self._phext, if_revision=0)
        except ChangedError:
            self._ranch.edit(path, merge, phext=self._phext)

    def delete_thread(self, thread_id: str) -> None:
        """Delete the checkpoints of a thread, and then their values and writes."""
        for kind in ("checkpoints", "values", "writes"):
            paths = self._paths(self._folder(str(thread_id), kind))
            while page := [*itertools.islice(paths, OPS_MAX)]:
                self._ranch.batch(Delete(path, self._phext) for path in page)

    def get_next_version(self, current: str | None, channel: None) -> str:  # noqa: ARG002
        """Return a higher version. Forks of a thread get different ones, so they share no value."""
        number = 0 if current is None else int(str(current).partition(".")[0])
        return f"{number + 1:032}.{secrets.token_hex(8)}"

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Call `get_tuple` in a thread."""
        return await asyncio.to_thread(self.get_tuple, config)

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002 (the name in LangGraph)
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        """Call `list` in a thread."""
        found = await asyncio.to_thread(
            self.list, config, filter=filter, before=before, limit=limit
        )
        while checkpoint := await asyncio.to_thread(next, found, None):
            yield checkpoint

    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Call `put` in a thread."""
        return await asyncio.to_thread(self.put, config, checkpoint, metadata, new_versions)

    async def aput_writes(
        self,
        config: RunnableConfig,
        writes: Sequence[tuple[str, Any]],
        task_id: str,
        task_path: str = "",
    ) -> None:
        """Call `put_writes` in a thread."""
        await asyncio.to_thread(self.put_writes, config, writes, task_id, task_path)

    async def adelete_thread(self, thread_id: str) -> None:
        """Call `delete_thread` in a thread."""
        await asyncio.to_thread(self.delete_thread, thread_id)

    def _folder(self, *words: str) -> str:
        return self._prefix + "".join(f"{to_word(word)}/" for word in words)

    def _value_path(self, thread: str, namespace: str, channel: str, version: object) -> str:
        return self._folder(thread, "values", namespace, channel) + to_word(str(version))

    def _writes_folder(self, thread: str, namespace: str, checkpoint_id: str) -> str:
        return self._folder(thread, "writes", namespace, checkpoint_id)

    def _paths(
        self, pattern: str, limit: int | None = None, after: str | None = None
    ) -> Iterator[str]:
        entries = self._ranch.list(pattern, phext=self._phext, limit=limit, after=after)
        # If the name of the folder contains `*`, the pattern also matches other folders.
        return (entry.path for entry in entries if entry.path.startswith(self._prefix))

    def _checkpoint_paths(
        self, config: RunnableConfig | None, before: RunnableConfig | None, limit: int | None
    ) -> Iterable[str]:
        """Return the paths of the checkpoints that may match, newest first."""
        wanted = config["configurable"] if config else {}
        thread, namespace = wanted.get("thread_id"), wanted.get("checkpoint_ns")
        only = wanted.get("checkpoint_id") and _descending(wanted["checkpoint_id"])
        before_id = get_checkpoint_id(before) if before else None
        start = _descending(before_id) if before_id else ""
        if thread is not None and namespace is not None:
            folder = self._folder(str(thread), "checkpoints", namespace)
            if only:
                return [folder + only] if only > start else []
            return self._paths(folder, limit, folder + start if start else None)
        threads = f"{self._prefix}*/" if thread is None else self._folder(str(thread))
        namespaces = "" if namespace is None else f"{to_word(namespace)}/"
        paths = self._paths(f"{threads}checkpoints/{namespaces}")
        found = sorted((path.rpartition("/")[2], path) for path in paths)
        return [path for word, path in found if word > start and (not only or word == only)]

    def _is_match(self, record: dict[str, Any], wanted: dict[str, Any]) -> bool:
        metadata = self._unpack(record["metadata"]) if wanted else {}
        return all(metadata.get(name) == value for name, value in wanted.items())

    def _load(self, record: dict[str, Any]) -> CheckpointTuple:
        """Read the values and writes of a checkpoint."""
        thread, namespace = record["thread_id"], record["checkpoint_ns"]
        checkpoint = self._unpack(record["checkpoint"])
        versions = checkpoint["channel_versions"]
        paths = [self._value_path(thread, namespace, *version) for version in versions.items()]
        paths += self._paths(self._writes_folder(thread, namespace, checkpoint["id"]))
        texts = read_many(self._ranch, paths, self._phext)
        checkpoint["channel_values"] = {
            channel: self._unpack(json.loads(text))
            for channel, text in zip(versions, texts, strict=False)
            if text is not None
        }
        parent_id = record["parent_id"]
        return CheckpointTuple(
            config=_config(thread, namespace, checkpoint["id"]),
            checkpoint=checkpoint,
            metadata=self._unpack(record["metadata"]),
            parent_config=_config(thread, namespace, parent_id) if parent_id else None,
            pending_writes=self._pending_writes(texts[len(versions) :]),
        )

    def _pending_writes(self, texts: Iterable[str | None]) -> builtins.list[tuple[str, str, Any]]:
        """Return the writes of tasks in the order in which LangGraph applies them."""
        tasks = [json.loads(text) for text in texts if text is not None]
        return [
            (task["id"], write["channel"], self._unpack(write))
            for task in sorted(tasks, key=lambda task: (task["path"], task["id"]))
            for _, write in sorted(task["writes"].items(), key=lambda item: int(item[0]))
        ]

    def _pack(self, value: object) -> dict[str, Any]:
        kind, data = self.serde.dumps_typed(value)
        return {"type": kind, "base64": base64.b64encode(data).decode()}

    def _unpack(self, packed: dict[str, Any]) -> Any:
        return self.serde.loads_typed((packed["type"], base64.b64decode(packed["base64"])))


def _thread(config: RunnableConfig) -> tuple[str, str]:
    configurable = config["configurable"]
    return str(configurable["thread_id"]), configurable.get("checkpoint_ns", "")


def _config(thread: str, namespace: str, checkpoint_id: str) -> RunnableConfig:
    names = {"thread_id": thread, "checkpoint_ns": namespace, "checkpoint_id": checkpoint_id}
    return {"configurable": names}


def _descending(checkpoint_id: str) -> str:
    """Return a word for an id. The words have the opposite order of their ids."""
    return bytes(255 - byte for byte in checkpoint_id.encode()).hex() + _END
