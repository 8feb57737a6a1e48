"""The server's JSON, from its OpenAPI document. Made by clients/generate.py."""

from typing import Literal, TypedDict

from typing_extensions import NotRequired


class BatchResult(TypedDict):
    """One of the `results` of the answer of `batch`."""

    error: NotRequired[str]
    revision: int
    status: int
    text: NotRequired[str]


class Batch(TypedDict):
    """The answer of `batch`."""

    results: list[BatchResult]


class HistoryResult(TypedDict):
    """One of the `results` of the answer of `history`."""

    bytes: int
    modified: str
    op: Literal["write", "append", "delete"]
    revision: int


class History(TypedDict):
    """The answer of `history`."""

    next: str | None
    results: list[HistoryResult]


class ListResult(TypedDict):
    """One of the `results` of the answer of `list`."""

    bytes: NotRequired[int]
    coordinate: NotRequired[str]
    folder: NotRequired[bool]
    group: NotRequired[str]
    modified: NotRequired[str]
    revision: NotRequired[int]
    scrolls: NotRequired[int]
    size: NotRequired[int]


class List(TypedDict):
    """The answer of `list`."""

    next: str | None
    results: list[ListResult]


class PhextsResult(TypedDict):
    """One of the `results` of the answer of `phexts`."""

    bytes: int
    modified: str
    p: str
    revision: int
    scrolls: int


class Phexts(TypedDict):
    """The answer of `phexts`."""

    next: str | None
    results: list[PhextsResult]


class SearchResult(TypedDict):
    """One of the `results` of the answer of `search`."""

    coordinate: str
    match: NotRequired[str]
    offset: int
    p: str
    parts: list[str]
    revision: int
    score: float


class Search(TypedDict):
    """The answer of `search`."""

    complete: bool
    next: str | None
    results: list[SearchResult]
    revision: int


class WatchChange(TypedDict):
    """One of the `changes` of the answer of `watch`."""

    bytes: int
    coordinate: str
    cursor: NotRequired[str]
    modified: str
    op: Literal["write", "delete"]
    p: str
    revision: int
    text: NotRequired[str]


class Watch(TypedDict):
    """The answer of `watch`."""

    changes: list[WatchChange]
    revision: int
