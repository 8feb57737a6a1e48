"""The adapters give the same results as LangGraph's SQLite store and Anthropic's memory tool."""

from __future__ import annotations

import re
import uuid
from datetime import datetime, timezone
from importlib.metadata import requires
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from anthropic.lib.tools import ToolError
from anthropic.lib.tools._beta_builtin_memory_tool import BetaLocalFilesystemMemoryTool
from langgraph.store.base import GetOp, PutOp
from langgraph.store.memory import InMemoryStore
from langgraph.store.sqlite import SqliteStore
from packaging.requirements import Requirement
from packaging.version import Version

from ranch_client.claude import MemoryTool
from ranch_client.langgraph import RanchStore

if TYPE_CHECKING:
    from anthropic.lib.tools import BetaAbstractMemoryTool
    from langgraph.store.base import BaseStore

    from ranch_client import Ranch

NOW = datetime(2026, 1, 2, 3, 4, 5, 6, tzinfo=timezone.utc)
DEEP = tuple(letter * 200 for letter in "abcd")
MANY = tuple(f"n{number}" for number in range(40))
ITEMS: list[tuple[tuple[str, ...], str, dict[str, Any]]] = [
    (("users", "ann"), "food", {"n": 1, "owner": {"name": "ann", "age": 7}, "tags": ["a", "b"]}),
    (("users", "ann"), "k" * 300, {"n": 2, "at": NOW, "local": NOW.replace(tzinfo=None)}),
    (("users", "bob", "notes"), "https://example.org/a?b", {"n": 3, "id": uuid.UUID(int=7)}),
    (("users", "ü" * 200), "food", {"n": 4, "owner": {"name": "bob", "age": 9}}),
    (DEEP, "k" * 250, {"n": 5, "time": NOW.time(), "pair": (1, 2), "none": None}),
    (("other",), "", {}),
    ((*DEEP, "e" * 200), "k", {"n": 6}),
    ((*DEEP, "e" * 200, "f"), "k", {"n": 7}),
    ((*DEEP, "g" * 150), "k", {"n": 8}),
    ((*DEEP, "g" * 150), "k" * 100, {"n": 9}),
    (MANY[:30], "k", {"price": "10"}),
    (MANY[:31], "k", {"price": 9.5}),
    (MANY, "k", {"price": "8"}),
]
FILTERS: list[dict[str, Any]] = [
    {},
    {"owner.name": "ann"},
    {"owner.age": {"$gt": 7}},
    {"owner.name.first": "ann"},
    {"n": {"$gte": 2, "$lt": 4}},
    {"tags": ["a", "b"]},
    {"pair": (1, 2)},
    {"owner": None},
    {"price": {"$gt": 9}},
]
NAMESPACE_OPTIONS: list[dict[str, Any]] = [
    {},
    {"max_depth": 2},
    {"prefix": ("users",), "limit": 2, "offset": 1},
    {"prefix": ("*", "ü" * 200)},
    {"prefix": ("users",), "suffix": ("notes",), "max_depth": 1},
    {"prefix": MANY[:35]},
    {"prefix": ("*",) * 5, "max_depth": 33},
    {"prefix": (*DEEP, "e" * 200)},
    {"limit": -1},
]
COMMANDS: list[dict[str, Any]] = [
    {"command": "create", "path": "/memories/a/b.md", "file_text": "one\r\ntwo\nthree"},
    {"command": "create", "path": "/memories/a/b.md", "file_text": "again"},
    {"command": "str_replace", "path": "/memories/a/b.md", "old_str": "two", "new_str": "2"},
    {"command": "str_replace", "path": "/memories/a/b.md", "old_str": "e", "new_str": ""},
    {"command": "insert", "path": "/memories/a/b.md", "insert_line": 1, "insert_text": "1½\n"},
    {"command": "insert", "path": "/memories/a/b.md", "insert_line": 9, "insert_text": "x"},
    {"command": "delete", "path": "/memories/*"},
    {"command": "rename", "old_path": "/memories/*", "new_path": "/memories/c"},
    {"command": "rename", "old_path": "/memories/a", "new_path": "/memories/c"},
    {"command": "view", "path": "/memories/c/b.md"},
    {"command": "view", "path": "/memories/c/b.md", "view_range": [2, 3]},
    {"command": "delete", "path": "/memories"},
    {"command": "delete", "path": "/memories/c"},
    {"command": "view", "path": "/memories/c/b.md"},
]


def use_store(store: BaseStore) -> list[object]:
    for namespace, key, value in ITEMS:
        store.put(namespace, key, value)
    items = (store.get(namespace, key) for namespace, key, _ in ITEMS)
    results: list[object] = [item and (item.namespace, item.key, item.value) for item in items]
    found = [store.search((), filter=wanted, limit=-1) for wanted in FILTERS]
    found += [store.search(namespace, limit=99) for namespace, _, _ in ITEMS]
    results += [{(item.namespace, item.key) for item in matches} for matches in found]
    results += [store.list_namespaces(**options) for options in NAMESPACE_OPTIONS]
    for namespace, key, _ in ITEMS[1:]:
        store.delete(namespace, key)
    return [*results, store.list_namespaces()]


def test_the_store_behaves_like_sqlite(ranch: Ranch) -> None:
    with SqliteStore.from_conn_string(":memory:") as reference:
        reference.setup()
        assert use_store(RanchStore(ranch)) == use_store(reference)


LONE = "half of \ud83d, \\\udc00 and \\ud800"
NUMBER: Any = 7
BATCHES = {
    "many": lambda: [PutOp(("n",), str(key), {"n": key}) for key in range(10_001)],
    "large": lambda: [PutOp(("n",), str(key), {"text": '"\n' * 700_000}) for key in range(9)],
    "one large": lambda: [PutOp(("n",), "k", {"text": "x" * (17 << 20)}), PutOp(("n",), "l", {})],
    "surrogates": lambda: [PutOp((LONE,), LONE * count, {LONE: [LONE]}) for count in (1, 99)],
    "number as key": lambda: [PutOp(("n",), NUMBER, {"n": 7})],
}


@pytest.mark.parametrize("name", BATCHES)
def test_the_store_accepts_what_the_one_in_memory_accepts(ranch: Ranch, name: str) -> None:
    def use(store: BaseStore) -> list[object]:
        puts = BATCHES[name]()
        store.batch(puts)
        items: Any = store.batch(GetOp(put.namespace, put.key) for put in puts)
        results = [[(item.namespace, str(item.key), item.value) for item in items]]
        namespaces = store.list_namespaces()
        store.batch(put._replace(value=None) for put in puts)
        return [results, namespaces, store.search(())]

    is_same = use(RanchStore(ranch)) == use(InMemoryStore())
    assert is_same


def test_an_item_that_lives_longer_than_a_scroll_can_does_not_expire(ranch: Ranch) -> None:
    RanchStore(ranch).put(("n",), "k", {}, ttl=100 * 365 * 24 * 60)
    assert [entry.ttl_s for entry in ranch.list()] == [None]


def use_tool(tool: BetaAbstractMemoryTool) -> list[object]:
    def call(command: dict[str, Any]) -> object:
        try:
            return tool.call(command)
        except ToolError:
            return "an error"

    return [*map(call, COMMANDS), call(COMMANDS[0]), tool.clear_all_memory(), call(COMMANDS[0])]


def test_the_memory_tool_behaves_like_that_of_the_sdk(ranch: Ranch, tmp_path: Path) -> None:
    assert use_tool(MemoryTool(ranch)) == use_tool(BetaLocalFilesystemMemoryTool(str(tmp_path)))


def test_the_oldest_versions_that_are_allowed_are_tested() -> None:
    # deepagents needs newer packages than the second file has, so it is only in the first.
    files = (Path(__file__).parents[1] / f"requirements{end}.txt" for end in ("", "-oldest"))
    lines = "".join(file.read_text(encoding="utf-8") for file in files)
    pinned = dict(re.findall(r"^(\S+)==(\S+)", lines, re.MULTILINE))
    declared = requires("ranch-client")
    assert declared
    for requirement in map(Requirement, declared):
        (bound,) = (one.version for one in requirement.specifier if one.operator == ">=")
        assert Version(pinned[requirement.name]) == Version(bound), requirement
