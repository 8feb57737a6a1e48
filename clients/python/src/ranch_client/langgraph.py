"""A long-term memory and a checkpointer for LangGraph: `pip install ranch-client[langgraph]`.

Each item of the memory is a scroll at the path `FOLDER/NAMESPACE…/KEY`, so people can read, search
and edit what agents remember. It contains JSON in which line breaks and tabs within strings are not
escaped: otherwise, a search would miss the words that follow them. A label or key that is too long
for a path, or a namespace that is too deep, is shortened with its hash; the JSON has it in full.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
import math
import re
from concurrent.futures import Future
from datetime import date, datetime, time, timezone
from enum import Enum
from operator import eq, ge, gt, le, lt, ne
from time import monotonic
from typing import TYPE_CHECKING, Any
from uuid import UUID

from langgraph.store.base import (
    BaseStore,
    GetOp,
    IndexConfig,
    Item,
    ListNamespacesOp,
    MatchCondition,
    Op,
    PutOp,
    Result,
    SearchItem,
    SearchOp,
    TTLConfig,
    validate_op_namespace,
)

from ._arguments import named
from ._checkpoints import RanchSaver
from ._errors import RanchError
from ._index import check_cluster, pointers
from ._many import LAST_WORD, OPS_MAX, read_scrolls, root_prefix, write_many
from ._paths import PATH_BYTES_MAX, WORD_BYTES_MAX
from ._ranking import ranking
from ._types import Delete, Touch, Write
from ._words import HASH_MARK, from_word, hashed, to_word

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from ._sync import Ranch
    from ._types import Scroll

__all__ = ["RanchSaver", "RanchStore"]

Namespace = tuple[str, ...]

# The server's limits: the words of a path, and the seconds until a scroll expires.
_WORDS_MAX = 32
_TTL_MAX_S = 315_360_000
_SEARCH_PAGE = 100
# Seconds after a write in which searches wait for missing vectors.
_NEW_S = 3
_NAMESPACE_PAGE = 200
_FORBIDDEN = 403
_ESCAPE = re.compile(r"\\.")
_UNESCAPED = {r"\n": "\n", r"\t": "\t"}
_OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "$eq": eq,
    "$ne": ne,
    "$gt": gt,
    "$gte": ge,
    "$lt": lt,
    "$lte": le,
}


class _Item(Item):
    """An item with the operation that renews it, if it expires."""

    renewal: Touch | None = None


class _SearchItem(SearchItem):
    renewal: Touch | None = None


class _CaughtUpError(Exception):
    """Ends a watch at the revision in its argument."""


class RanchStore(BaseStore):
    """A `BaseStore` in a ranch. Threads, processes and machines may share it.

    The `query` of `search` is plain text. If the tenant has embeddings, items are ordered by their
    similarity, which is their score. Otherwise, it is a full-text search: items whose values have
    all words come first, then those with any form of any word.

    The model gets the `fields` of `index`, or else the whole value. The `index` of `put` overrides
    this for one item, and `False` keeps the item from the model. The ranch has its own model, so
    `embed` and `dims` are ignored.

    `ttl` has the defaults for items that expire. The ranch deletes them, so no sweeper is needed.
    """

    supports_ttl = True

    def __init__(
        self,
        ranch: Ranch,
        *,
        folder: str = "langgraph",
        phext: str | None = None,
        ttl: TTLConfig | None = None,
        index: IndexConfig | None = None,
    ) -> None:
        unknown = {*(index or {})} - {"fields", "embed", "dims"}
        if unknown:
            raise ValueError(f"unknown keys in `index`: {sorted(unknown)}; use `fields`")
        self._fields = (index or {}).get("fields") or None
        # Whether the ranch is known to obey the `index` of items.
        self._obeys_index = False
        self.ttl_config = ttl
        # The revision after which `sweep_ttl` counts.
        self._swept: int | None = None
        self._written_at = -math.inf
        self._ranch = ranch
        self._prefix = root_prefix(folder)
        self._phext = named("the phext", phext)

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        """Carry out operations. Reads come first, then all writes.

        Up to 10,000 writes with 16 MiB are atomic. More are written in several steps.
        """
        ops = [_checked(op) for op in ops]
        puts = {(op.namespace, op.key): op for op in ops if isinstance(op, PutOp)}
        addresses = {(op.namespace, op.key): None for op in ops if isinstance(op, GetOp)}
        # An item keeps the time of its creation when it is replaced.
        addresses |= dict.fromkeys(address for address, op in puts.items() if op.value is not None)
        paths = [self._path(namespace, key) for namespace, key in addresses]
        items = dict(zip(addresses, self._read(paths), strict=True))
        results: list[Result] = []
        for op in ops:
            if isinstance(op, GetOp):
                results.append(items[op.namespace, op.key])
            elif isinstance(op, SearchOp):
                results.append(self._search(op))
            elif isinstance(op, ListNamespacesOp):
                results.append(self._list_namespaces(op))
            else:
                results.append(None)
        self._renew(ops, results)
        if puts:
            self._check_index(puts.values())
            writes = [self._write(*address, op, items.get(address)) for address, op in puts.items()]
            written = write_many(self._ranch, writes)
            self._swept = self._swept or written[0].revision
            self._written_at = monotonic()
        return results

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        """Carry out operations in a thread."""
        return await asyncio.to_thread(self.batch, list(ops))

    def sweep_ttl(self) -> int:
        """Return how many items have expired since the last call, or since the first `put`."""

        def stop(revision: int) -> None:
            raise _CaughtUpError(revision)

        changes = self._ranch.watch(
            self._prefix,
            phext=self._phext,
            since=self._swept,
            every=True,
            on_ready=stop,
        )
        expired = 0
        try:
            for change in changes:
                expired += change.cause == "expiry"
        except _CaughtUpError as end:
            self._swept = end.args[0] or None
        return expired

    def start_ttl_sweeper(self, sweep_interval_minutes: int | None = None) -> Future[None]:  # noqa: ARG002
        """Do nothing. Programs for LangGraph's other stores call this."""
        done: Future[None] = Future()
        done.set_result(None)
        return done

    def stop_ttl_sweeper(self, timeout: float | None = None) -> bool:  # noqa: ARG002
        """Do nothing. Programs for LangGraph's other stores call this."""
        return True

    def _renew(self, ops: list[Op], results: list[Result]) -> None:
        """Restart the time of the items that were read, unless they have been replaced since."""
        renewals = [
            item.renewal
            for op, result in zip(ops, results, strict=True)
            if isinstance(op, (GetOp, SearchOp)) and op.refresh_ttl
            for item in (result if isinstance(result, list) else [result])
            if isinstance(item, (_Item, _SearchItem)) and item.renewal
        ]
        try:
            for start in range(0, len(renewals), OPS_MAX):
                self._ranch.batch(renewals[start : start + OPS_MAX], atomic=False)
        except RanchError as error:
            # A key that may only read does not keep items alive.
            if error.status != _FORBIDDEN:
                raise

    def _index(self, op: PutOp) -> list[str] | None:
        """Return the paths of the fields that are embedded; `None` for the whole value."""
        index: object = self._fields if op.index is None else op.index
        if index is None or index is True:
            return None
        if index is False:
            return []
        if isinstance(index, (list, tuple)) and all(isinstance(path, str) for path in index):
            return None if "$" in index else [*index]
        raise TypeError(f"`index` must be False or a list of paths, not {index!r}")

    def _check_index(self, puts: Iterable[PutOp]) -> None:
        excludes = any(op.value is not None and self._index(op) is not None for op in puts)
        if excludes and not self._obeys_index:
            check_cluster(self._ranch)
            self._obeys_index = True

    def _folder(self, namespace: Namespace) -> str:
        return self._prefix + "".join(f"{to_word(label)}/" for label in namespace)

    def _path(self, namespace: Namespace, key: str) -> str:
        folder = self._folder(namespace)
        for path in (folder + to_word(key), folder + hashed(key)):
            if _fits(path):
                return path
        return f"{self._folder(self._kept(namespace))}{hashed('.'.join(namespace))}/{hashed(key)}"

    def _kept(self, namespace: Namespace) -> Namespace:
        """Return the first labels, which the paths of all items below a namespace have.

        They leave room for the hashes of a namespace and a key.
        """
        folder, hashes = self._prefix, f"{hashed('')}/{hashed('')}"
        for depth, label in enumerate(namespace):
            folder += f"{to_word(label)}/"
            if not _fits(folder + hashes):
                return namespace[:depth]
        return namespace

    def _address(self, path: str) -> tuple[Namespace, str]:
        *namespace, key = map(from_word, path.removeprefix(self._prefix).split("/"))
        return tuple(namespace), key

    def _read(self, paths: list[str]) -> list[_Item | None]:
        scrolls = read_scrolls(self._ranch, paths, self._phext)
        return [self._item(scroll) if scroll else None for scroll in scrolls]

    def _item(self, scroll: Scroll) -> _Item:
        """Parse a scroll. One that somebody else wrote is an item with its text."""
        path, text, ttl_s = scroll.path, scroll.text, None
        namespace, key = self._address(path)
        try:
            content = json.loads(text, strict=False)
            value = {**content["value"]}
            created, updated = (
                datetime.fromisoformat(content[name]) for name in ("created_at", "updated_at")
            )
            if HASH_MARK in path and "key" in content:
                namespace, key = tuple(content["namespace"]), content["key"]
            ttl_s = content.get("ttl_s")
        except (KeyError, TypeError, ValueError):
            value = {"text": text}
            created = updated = datetime.fromtimestamp(0, timezone.utc)
        item = _Item(
            value=value, key=key, namespace=namespace, created_at=created, updated_at=updated
        )
        if scroll.ttl_s and isinstance(ttl_s, int):
            item.renewal = Touch(path, ttl_s, self._phext, scroll.revision)
        return item

    def _write(
        self, namespace: Namespace, key: str, op: PutOp, before: Item | None
    ) -> Write | Delete:
        path = self._path(namespace, key)
        if op.value is None:
            return Delete(path, self._phext)
        now = datetime.now(timezone.utc)
        content: dict[str, Any] = {
            "value": dict(op.value),
            "created_at": before.created_at if before else now,
            "updated_at": now,
        }
        if (fields := self._index(op)) is not None:
            value = json.loads(json.dumps(content["value"], default=_to_json))
            # It comes first, because the ranch reads only the beginning of a long text.
            content = {"ranch_embed": pointers(value, fields) or False, **content}
        # LangGraph counts in minutes, and 5 / 60 * 60 is slightly more than 5.
        seconds = math.inf if op.ttl is None else round(op.ttl * 60, 3)
        ttl_s = math.ceil(max(1, seconds)) if seconds <= _TTL_MAX_S else None
        if ttl_s:
            content["ttl_s"] = ttl_s
        if HASH_MARK in path:
            content |= {"namespace": namespace, "key": key}
        text = json.dumps(content, ensure_ascii=False, indent=1, default=_to_json)
        readable = _ESCAPE.sub(lambda escape: _UNESCAPED.get(escape[0], escape[0]), text)
        # UTF-8 has no lone surrogates, but JSON can escape them.
        readable = readable.encode(errors="backslashreplace").decode()
        return Write(path, readable, self._phext, ttl_s=ttl_s)

    def _search(self, op: SearchOp) -> list[SearchItem]:
        matches: list[SearchItem] = []
        wanted = json.loads(json.dumps(op.filter or {}, default=_to_json))
        window = _window(op)
        for item in self._candidates(op):
            if all(_matches(_field(item.value, name), value) for name, value in wanted.items()):
                matches.append(item)
            if window.stop is not None and len(matches) >= window.stop:
                break
        return matches[window]

    def _candidates(self, op: SearchOp) -> Iterator[SearchItem]:
        """Return all items below a namespace, those that match best first."""
        prefix = op.namespace_prefix
        kept = self._kept(prefix)
        if kept != prefix:
            items = self._candidates(op._replace(namespace_prefix=kept, limit=-1))
            yield from (item for item in items if item.namespace[: len(prefix)] == prefix)
            return
        pattern = self._folder(prefix)
        scores: dict[str, float | None] = {}
        # If the name of the store's folder is `*`, the pattern also matches other folders.
        limit = None if op.filter or "*" in pattern else _window(op).stop
        if op.query:
            waits = monotonic() < self._written_at + _NEW_S
            found = ranking(self._ranch, op.query, pattern, self._phext, limit, waits=waits)
        else:
            entries = self._ranch.list(pattern, phext=self._phext, limit=limit)
            found = ((entry.path, None) for entry in entries)
        for path, score in found:
            if path.startswith(self._prefix):
                scores[path] = score
            if len(scores) == _SEARCH_PAGE:
                yield from self._with_scores(scores)
                scores = {}
        yield from self._with_scores(scores)

    def _with_scores(self, scores: dict[str, float | None]) -> Iterator[SearchItem]:
        items = self._read(list(scores))
        for item, score in zip(items, scores.values(), strict=True):
            if item:
                found = _SearchItem(
                    item.namespace,
                    item.key,
                    item.value,
                    item.created_at,
                    item.updated_at,
                    score,
                )
                found.renewal = item.renewal
                yield found

    def _list_namespaces(self, op: ListNamespacesOp) -> list[Namespace]:
        conditions = op.match_conditions or ()
        prefixes = [one.path for one in conditions if one.match_type == "prefix"]
        prefix = max(prefixes, key=len, default=())
        longest = tuple("x" * WORD_BYTES_MAX if label == "*" else label for label in prefix)
        kept = prefix[: len(self._kept(longest))]
        words = ("*" if label == "*" else to_word(label) for label in kept)
        pattern = self._prefix + "".join(f"{word}/" for word in words)
        # Labels below this depth affect neither the conditions nor the result.
        depth = None
        if op.max_depth and len(prefixes) == len(conditions):
            depth = max(op.max_depth, len(prefix))
        examples = {
            path.rpartition("/")[0]: path
            for path in self._sample(pattern, None, depth)
            if path.startswith(self._prefix)
        }
        found = [self._address(path)[0] for name, path in examples.items() if HASH_MARK not in name]
        shortened = [path for name, path in examples.items() if HASH_MARK in name]
        found += [item.namespace for item in self._read(shortened) if item]
        namespaces = {
            namespace[: op.max_depth]
            for namespace in found
            if all(_is_match(condition, namespace) for condition in conditions)
        }
        return sorted(namespaces)[_window(op)]

    def _sample(self, pattern: str, after: str | None, depth: int | None) -> Iterator[str]:
        """Return paths that include one of each namespace, down to `depth` labels.

        Skips most items of large namespaces, so the requests do not grow with their size.
        """
        while True:
            page = self._ranch.list(pattern, phext=self._phext, limit=_NAMESPACE_PAGE, after=after)
            paths = [entry.path for entry in page]
            yield from paths
            if len(paths) < _NAMESPACE_PAGE:
                return
            after = paths[-1]
            *labels, _ = after.removeprefix(self._prefix).split("/")
            folder = self._prefix + "".join(f"{label}/" for label in labels[:depth])
            # Paths in the folder are behind this one only if they begin with the same character.
            end = folder + LAST_WORD
            if not after.startswith(folder) or after >= end or len(end.encode()) > PATH_BYTES_MAX:
                continue
            if depth is not None and len(labels) >= depth:
                after = end
            elif paths[0].startswith(folder) and _fits(f"{folder}*/*"):
                yield from self._sample(f"{folder}*/*", after, depth)
                after = end


def _checked(op: object) -> Op:
    """Validate an operation. A key becomes a string, as in the methods of `BaseStore`."""
    if not isinstance(op, (GetOp, PutOp, SearchOp, ListNamespacesOp)):
        raise ValueError(f"unknown operation {type(op).__name__}")  # noqa: TRY004 (as in LangGraph)
    validate_op_namespace(op)
    if isinstance(op, (GetOp, PutOp)):
        return op._replace(namespace=tuple(op.namespace), key=str(op.key))
    if isinstance(op, SearchOp):
        return op._replace(namespace_prefix=tuple(op.namespace_prefix))
    return op


def _fits(path: str) -> bool:
    return len(path.encode()) <= PATH_BYTES_MAX and path.count("/") < _WORDS_MAX


def _window(op: SearchOp | ListNamespacesOp) -> slice:
    """Return the part of the results that is asked for. As in SQLite, limit -1 means all."""
    offset = max(op.offset, 0)
    return slice(offset, None if op.limit < 0 else offset + op.limit)


def _to_json(value: object) -> object:
    """Convert the values that LangGraph's SQLite store accepts in addition to those of JSON."""
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"cannot store a value of type {type(value).__name__}: convert it to JSON")


def _field(value: dict[str, Any], name: str) -> Any:
    """Return a field of an item. `a.b` is the field `b` of `a`, unless a field has this name."""
    if name in value:
        return value[name]
    found: Any = value
    for part in name.split("."):
        found = found.get(part) if isinstance(found, dict) else None
    return found


def _matches(actual: Any, wanted: Any) -> bool:
    """Whether a value passes a filter."""
    if isinstance(wanted, list) and isinstance(actual, list):
        return len(actual) == len(wanted) and all(map(_matches, actual, wanted))
    if not isinstance(wanted, dict):
        return bool(actual == wanted)
    if any(name.startswith("$") for name in wanted):
        return all(_compare(name, actual, value) for name, value in wanted.items())
    return isinstance(actual, dict) and all(
        _matches(actual.get(name), value) for name, value in wanted.items()
    )


def _compare(name: str, actual: Any, wanted: Any) -> bool:
    if name not in _OPERATORS:
        raise ValueError(f"unknown operator {name!r} in a filter: use {', '.join(_OPERATORS)}")
    try:
        if name not in ("$eq", "$ne") and isinstance(actual, str) != isinstance(wanted, str):
            # LangGraph's stores compare a number with a string that is a number.
            actual, wanted = float(actual), float(wanted)
        return _OPERATORS[name](actual, wanted)
    except (TypeError, ValueError):
        # Values without an order, such as a missing one and a number.
        return False


def _is_match(condition: MatchCondition, namespace: Namespace) -> bool:
    path = condition.path
    if len(path) > len(namespace):
        return False
    part = namespace[: len(path)] if condition.match_type == "prefix" else namespace[-len(path) :]
    return not path or all(want in ("*", have) for want, have in zip(path, part, strict=True))
