"""Translates the `index` of LangGraph into `ranch_embed`, which tells a ranch what to embed."""

# ruff: noqa: SLF001 (the adapters are part of the client)

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from langgraph.store.base import tokenize_path

from ._errors import document, too_old
from ._steps import Request, success

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from ._sync import Ranch

# The oldest cluster version that the previous release serves.
_CLUSTER_VERSION_MIN = 9


def pointers(value: dict[str, Any], fields: Iterable[str]) -> list[str]:
    """Return JSON Pointers to the parts of an item that LangGraph's paths select.

    `value` has only the types of JSON.
    """
    paths = map(tokenize_path, fields)
    return [*dict.fromkeys(found for path in paths for found in _select(value, path, "/value"))]


def _select(value: Any, path: list[str], pointer: str) -> Iterator[str]:
    if not path:
        if value is not None:
            yield pointer
        return
    token, *rest = path
    if token.startswith("{") and token.endswith("}"):
        # As in LangGraph, a group ends its path, and has neither wildcards nor indexes.
        for field in token[1:-1].split(","):
            names = tokenize_path(field.strip())
            if names and not any(name == "*" or name.startswith(("[", "{")) for name in names):
                yield from _select(value, names, pointer)
        return
    for name in _children(value, token):
        escaped = str(name).replace("~", "~0").replace("/", "~1")
        yield from _select(value[name], rest, f"{pointer}/{escaped}")


def _children(value: Any, token: str) -> Iterable[str | int]:
    """Return the keys or indexes that a token selects."""
    is_index = token.startswith("[") and token.endswith("]")
    if isinstance(value, dict) and not is_index:
        return [name for name in value if token in ("*", name)]
    if not isinstance(value, list):
        return []
    indexes = range(len(value))
    if token in ("*", "[*]"):
        return indexes
    try:
        return [indexes[int(token[1:-1])]] if is_index else []
    except (ValueError, IndexError):
        return []


def check_cluster(ranch: Ranch) -> None:
    """Refuse a server that is too old, because it could embed what an item excludes."""
    response = ranch._run(success(Request("GET", "identity"), ranch._operations.patience))
    if document(response, "cluster_version")["cluster_version"] < _CLUSTER_VERSION_MIN:
        raise too_old()
