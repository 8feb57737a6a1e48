"""The checkpointer for LangGraph. `_checkpoint_reader.py` describes its scrolls."""

from __future__ import annotations

import asyncio
import itertools
import json
import secrets
from functools import cache, partial
from typing import TYPE_CHECKING, Any

from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    CheckpointTuple,
    get_checkpoint_id,
    get_checkpoint_metadata,
)

from ._arguments import named
from ._cache import Cache
from ._checkpoint_reader import KINDS, Namespace, Node, Reader, descending
from ._checkpoint_writer import Writer
from ._errors import ChangedError
from ._many import OPS_MAX, read_many, root_prefix
from ._types import Delete
from ._values import Log, Stored, Values, pack, unpack
from ._words import to_word

if TYPE_CHECKING:
    import builtins
    from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence

    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import (
        ChannelVersions,
        Checkpoint,
        CheckpointMetadata,
        DeltaChannelHistory,
    )
    from langgraph.checkpoint.serde.base import SerializerProtocol
    from langgraph.checkpoint.serde.types import _Transcript, _TranscriptRef

    from ._sync import Ranch

# Checkpoints that `list` reads in one request.
_PAGE = 100
# Namespaces of a page whose tasks are read one by one. For more, `list` lists all tasks once.
_NAMESPACES_MAX = 3
# Attempts to store a checkpoint while other runs of the thread change the same scrolls.
_ATTEMPTS_MAX = 3


class RanchSaver(BaseCheckpointSaver[str]):
    """Stores the checkpoints of graphs in a ranch. Threads, processes and machines may share it.

    The saver caches about `cache_bytes` of the threads that it has used, so that their next turns
    transfer only what is new. The cache never hides the checkpoints of other savers.
    """

    def __init__(
        self,
        ranch: Ranch,
        *,
        folder: str = "checkpoints",
        phext: str | None = None,
        serde: SerializerProtocol | None = None,
        cache_bytes: int = 64 << 20,
    ) -> None:
        super().__init__(serde=serde)
        self._ranch = ranch
        self._prefix = root_prefix(folder)
        self._phext = named("the phext", phext)
        # The keys are paths:
        # - a checkpoint: its `Node`
        # - the folder of a log: its records
        # - the folder of a channel: the value from which the next one takes its difference
        # - the folder of a namespace's checkpoints: the step of the last replay of its deltas
        # - a transcript and a checkpoint id: the transcript's scroll, which `list` has read ahead
        self._cache = Cache(cache_bytes)

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Return the checkpoint that `config` names, or else the newest of its thread."""
        node = self._find(config)
        if node is None:
            return None
        for channel, stored in node.values.items():
            self._values().offer_base(node.namespace.channel(channel), stored)
        return self._load(node, self._fetch_logs([node]))

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002 (the name in LangGraph)
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """List checkpoints, newest first."""
        for nodes in self._pages(config, filter or {}, before, limit):
            logs = self._fetch_logs(nodes)
            self._read_transcripts_ahead(nodes)
            yield from (self._load(node, logs) for node in nodes)

    def get_delta_channel_history(
        self, *, config: RunnableConfig, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        """Return the nearest stored value of each channel, and the writes since then."""
        histories: dict[str, DeltaChannelHistory] = {name: {"writes": []} for name in channels}
        namespace, checkpoint_id = self._namespace(config), get_checkpoint_id(config)
        node = self._cache.get(namespace.checkpoint(checkpoint_id)) if checkpoint_id else None
        if not channels or not (node := node or self._find(config)):
            return histories
        remaining = set(channels)
        seeds: dict[str, Stored] = {}
        for ancestor in self._reader().ancestors(node, remaining, self._expected(node, channels)):
            for task_id, write in reversed(ancestor.writes()):
                if (channel := write["channel"]) in remaining:
                    histories[channel]["writes"].append((task_id, channel, self._unpack(write)))
            seeds |= {name: seed for name in remaining if (seed := ancestor.values.get(name))}
            remaining -= seeds.keys()
            if not remaining:
                break
        logs = self._values().fetch(
            (namespace.folder("logs"), seed.content) for seed in seeds.values()
        )
        for channel, history in histories.items():
            history["writes"].reverse()
            if seed := seeds.get(channel):
                history["seed"] = self._value(namespace, seed, logs)
                self._values().offer_base(namespace.channel(channel), seed)
        return histories

    def get_transcript(self, *, config: RunnableConfig, ref: _TranscriptRef) -> _Transcript:
        """Read the messages of a `TranscriptChannel`."""
        from . import _transcripts  # noqa: PLC0415 (needs langgraph-checkpoint 4.4)

        namespace = self._namespace(config)
        path = namespace.transcript(ref.transcript_id)
        stored = self._cache.pop(f"{path}/{get_checkpoint_id(config)}")
        stored = stored or self._reader().read_stored([path]).get(path)
        data = self._values().read(namespace.folder("logs"), stored)
        return _transcripts.decode(ref, data, self._values().serde.loads_typed)

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Store a checkpoint, with the differences of the channels that have changed."""
        namespace, values = self._namespace(config), checkpoint["channel_values"]
        record = {
            "thread_id": namespace.thread,
            "checkpoint_ns": namespace.name,
            "parent_id": get_checkpoint_id(config),
            "checkpoint": self._pack({**checkpoint, "channel_values": {}}),
            "metadata": self._pack(get_checkpoint_metadata(config, metadata)),
            # Readers need not look for the values of these channels.
            "empty": [channel for channel in new_versions if channel not in values],
        }
        for attempt in range(1, _ATTEMPTS_MAX + 1):
            # After a conflict, the values begin new logs.
            writer = Writer(
                namespace, self._reader(), self._values(), self._phext, extend=attempt == 1
            )
            try:
                writer.store(self._ranch, checkpoint, record, new_versions)
                break
            except ChangedError:
                if attempt == _ATTEMPTS_MAX:
                    raise
        self._cache.pop(namespace.checkpoint(checkpoint["id"]))
        return _config(namespace, checkpoint["id"])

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

        namespace, checkpoint_id = self._namespace(config), config["configurable"]["checkpoint_id"]
        path = namespace.writes(checkpoint_id) + to_word(task_id)
        try:
            self._ranch.write(path, merge(""), phext=self._phext, if_revision=0)
        except ChangedError:
            self._ranch.edit(path, merge, phext=self._phext)
        self._cache.pop(namespace.checkpoint(checkpoint_id))

    def delete_thread(self, thread_id: str) -> None:
        """Delete the checkpoints of a thread, and then their values and writes."""
        for kind in KINDS:
            paths = self._paths(self._folder(str(thread_id), kind))
            while page := [*itertools.islice(paths, OPS_MAX)]:
                self._ranch.batch(Delete(path, self._phext) for path in page)
        self._cache.forget(self._folder(str(thread_id)))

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
        found = self.list(config, filter=filter, before=before, limit=limit)
        while checkpoint := await asyncio.to_thread(next, found, None):
            yield checkpoint

    async def aget_delta_channel_history(
        self, *, config: RunnableConfig, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        """Call `get_delta_channel_history` in a thread."""
        return await asyncio.to_thread(
            self.get_delta_channel_history, config=config, channels=channels
        )

    async def aget_transcript(self, *, config: RunnableConfig, ref: _TranscriptRef) -> _Transcript:
        """Call `get_transcript` in a thread."""
        return await asyncio.to_thread(self.get_transcript, config=config, ref=ref)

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

    # LangGraph copies a saver and replaces its `serde`, so these two are not attributes.

    def _reader(self) -> Reader:
        return Reader(self._ranch, self._phext, self._prefix, self.serde, self._cache)

    def _values(self) -> Values:
        return Values(self._ranch, self._phext, self.serde, self._cache)

    def _namespace(self, config: RunnableConfig) -> Namespace:
        names = config["configurable"]
        return Namespace(self._prefix, str(names["thread_id"]), names.get("checkpoint_ns", ""))

    def _folder(self, *words: str) -> str:
        return self._prefix + "".join(f"{to_word(word)}/" for word in words)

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
        only = wanted.get("checkpoint_id") and descending(wanted["checkpoint_id"])
        before_id = get_checkpoint_id(before) if before else None
        start = descending(before_id) if before_id else ""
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

    def _find(self, config: RunnableConfig) -> Node | None:
        configurable = {"checkpoint_ns": "", **config["configurable"]}
        pages = self._pages({"configurable": configurable}, {}, None, 1)
        return next(itertools.chain.from_iterable(pages), None)

    def _pages(
        self,
        config: RunnableConfig | None,
        wanted: dict[str, Any],
        before: RunnableConfig | None,
        limit: int | None,
    ) -> Iterator[builtins.list[Node]]:
        """Read the checkpoints that match, with their tasks and values."""
        reader, listed_tasks = self._reader(), cache(partial(self._list_tasks, config))
        paths = iter(self._checkpoint_paths(config, before, None if wanted else limit))
        while (limit is None or limit > 0) and (
            page := [*itertools.islice(paths, _PAGE if wanted else min(limit or _PAGE, _PAGE))]
        ):
            texts = read_many(self._ranch, page, self._phext)
            nodes = [reader.parse(text) for text in texts if text is not None]
            nodes = [node for node in nodes if self._is_match(node, wanted)][:limit]
            if len({node.namespace for node in nodes}) <= _NAMESPACES_MAX:
                reader.read_tasks(nodes)
            else:
                reader.read_listed_tasks(nodes, listed_tasks())
            reader.read_values(nodes)
            yield nodes
            limit = limit and limit - len(nodes)

    def _list_tasks(self, config: RunnableConfig | None) -> dict[str, builtins.list[str]]:
        """Return the paths of the tasks of one thread or of all, by their folders."""
        thread = config["configurable"].get("thread_id") if config else None
        threads = f"{self._prefix}*/" if thread is None else self._folder(str(thread))
        listed: dict[str, builtins.list[str]] = {}
        for path in self._paths(f"{threads}writes/"):
            listed.setdefault(f"{path.rpartition('/')[0]}/", []).append(path)
        return listed

    def _is_match(self, node: Node, wanted: dict[str, Any]) -> bool:
        metadata = self._unpack(node.record["metadata"]) if wanted else {}
        return all(metadata.get(name) == value for name, value in wanted.items())

    def _expected(self, node: Node, channels: Sequence[str]) -> int:
        """Estimate how many ancestors a replay has to read; 0 if this is unknown."""
        metadata = self._unpack(node.record["metadata"])
        counters = metadata.get("counters_since_delta_snapshot") or {}
        steps: int = max((counters[name][1] for name in channels if name in counters), default=0)
        key, step = node.namespace.folder("checkpoints"), metadata.get("step")
        if isinstance(step, int):
            last = self._cache.get(key)
            self._cache.put(key, step)
            if last is not None and 0 < step - last < steps:
                return int(step - last)
        return steps

    def _fetch_logs(self, nodes: Sequence[Node]) -> dict[str, Log]:
        return self._values().fetch(
            (node.namespace.folder("logs"), stored.content)
            for node in nodes
            for stored in node.values.values()
            if stored
        )

    def _load(self, node: Node, logs: dict[str, Log]) -> CheckpointTuple:
        checkpoint = self._unpack(node.record["checkpoint"])
        checkpoint["channel_values"] = {
            channel: self._value(node.namespace, stored, logs)
            for channel, stored in node.values.items()
            if stored
        }
        parent_id = node.record["parent_id"]
        return CheckpointTuple(
            config=_config(node.namespace, node.id),
            checkpoint=checkpoint,
            metadata=self._unpack(node.record["metadata"]),
            parent_config=_config(node.namespace, parent_id) if parent_id else None,
            pending_writes=[
                (task_id, write["channel"], self._unpack(write)) for task_id, write in node.writes()
            ],
        )

    def _value(self, namespace: Namespace, stored: Stored, logs: dict[str, Log]) -> Any:
        values = self._values()
        typed = values.decode(namespace.folder("logs"), stored.content, logs)
        return values.serde.loads_typed(typed)

    def _read_transcripts_ahead(self, nodes: Sequence[Node]) -> None:
        """Read the transcripts of a page at once. LangGraph asks for them one by one."""
        wanted = [
            (node, node.namespace.transcript(name))
            for node in nodes
            for name, _ in node.record.get("transcripts", {}).values()
        ]
        read = self._reader().read_stored(path for _, path in wanted)
        found = [(node, read[path]) for node, path in wanted if path in read]
        self._values().fetch((node.namespace.folder("logs"), one.content) for node, one in found)
        for node, stored in found:
            self._cache.put(f"{stored.path}/{node.id}", stored, len(stored.content["base64"]))

    def _pack(self, value: object) -> dict[str, Any]:
        return pack(self.serde.dumps_typed(value))

    def _unpack(self, packed: dict[str, Any]) -> Any:
        return self.serde.loads_typed(unpack(packed))


def _config(namespace: Namespace, checkpoint_id: str) -> RunnableConfig:
    names = {"thread_id": namespace.thread, "checkpoint_ns": namespace.name}
    return {"configurable": {**names, "checkpoint_id": checkpoint_id}}
