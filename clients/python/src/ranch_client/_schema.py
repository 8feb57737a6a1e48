"""The server's JSON, from its OpenAPI document. Made by clients/generate.py."""

from typing import Literal, TypedDict

from typing_extensions import NotRequired


class BatchResult(TypedDict):
    """One of the `results` of the answer of `batch`."""

    base64: NotRequired[str]
    error: NotRequired[str]
    executable: NotRequired[bool]
    media_type: NotRequired[str]
    mtime_ms: NotRequired[int]
    revision: int
    status: int
    text: NotRequired[str]
    ttl_s: NotRequired[int]


class Batch(TypedDict):
    """The answer of `batch`."""

    results: list[BatchResult]


class HistoryResultOrigin(TypedDict):
    """The `origin` of one of the `results` of the answer of `history`."""

    c: str
    coordinate: str
    p: str
    revision: int


class HistoryResult(TypedDict):
    """One of the `results` of the answer of `history`."""

    bytes: int
    c: NotRequired[str]
    cause: NotRequired[Literal["expiry", "move", "copy", "restore"]]
    coordinate: NotRequired[str]
    dropped: NotRequired[bool]
    executable: NotRequired[bool]
    hash: NotRequired[str]
    key_id: NotRequired[str]
    key_label: NotRequired[str]
    media_type: NotRequired[str]
    modified: str
    mtime_ms: NotRequired[int]
    op: Literal["write", "append", "delete"]
    origin: NotRequired[HistoryResultOrigin]
    p: NotRequired[str]
    revision: int


class History(TypedDict):
    """The answer of `history`."""

    next: str | None
    results: list[HistoryResult]


class ListResult(TypedDict):
    """One of the `results` of the answer of `list`."""

    bytes: int
    cause: NotRequired[Literal["expiry", "move", "copy", "restore"]]
    coordinate: NotRequired[str]
    executable: NotRequired[bool]
    folder: NotRequired[bool]
    group: NotRequired[str]
    hash: NotRequired[str]
    media_type: NotRequired[str]
    modified: NotRequired[str]
    mtime_ms: NotRequired[int]
    revision: NotRequired[int]
    scrolls: NotRequired[int]
    size: NotRequired[int]
    ttl_s: NotRequired[int]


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


class SearchMeaning(TypedDict):
    """The `meaning` of the answer of `search`."""

    error: NotRequired[str]
    pending: int
    rejected: NotRequired[int]
    used: bool


class SearchResultPassage(TypedDict):
    """The `passage` of one of the `results` of the answer of `search`."""

    end: int
    heading: NotRequired[str]
    start: int


class SearchResult(TypedDict):
    """One of the `results` of the answer of `search`."""

    coordinate: str
    match: NotRequired[str]
    media_type: NotRequired[str]
    modified: NotRequired[str]
    offset: int
    p: str
    parts: list[str]
    passage: NotRequired[SearchResultPassage]
    revision: int
    score: float
    similarity: NotRequired[float]


class Search(TypedDict):
    """The answer of `search`."""

    complete: bool
    meaning: NotRequired[SearchMeaning]
    next: str | None
    results: list[SearchResult]
    revision: int


# The `folder_move` of one of the `changes` of the answer of `watch`.
WatchChangeFolderMove = TypedDict(
    "WatchChangeFolderMove",
    {
        "from": str,
        "to": str,
    },
)


class WatchChange(TypedDict):
    """One of the `changes` of the answer of `watch`."""

    bytes: int
    cause: NotRequired[Literal["expiry", "move", "copy", "restore"]]
    coordinate: str
    cursor: NotRequired[str]
    executable: NotRequired[bool]
    expires: NotRequired[bool]
    folder_move: NotRequired[WatchChangeFolderMove]
    hash: NotRequired[str]
    key_id: NotRequired[str]
    media_type: NotRequired[str]
    modified: str
    mtime_ms: NotRequired[int]
    op: Literal["write", "delete"]
    p: str
    revision: int
    text: NotRequired[str]
    undo_at: NotRequired[int]


class Watch(TypedDict):
    """The answer of `watch`."""

    changes: list[WatchChange]
    revision: int
