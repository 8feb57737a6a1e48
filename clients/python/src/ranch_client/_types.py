"""What requests consist of and answer."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Generic, Literal, TypeVar

if TYPE_CHECKING:
    from datetime import datetime

Files = TypeVar("Files")

# Why a scroll was changed, unless a client wrote or deleted it.
Cause = Literal["expiry", "move", "copy", "restore"]


@dataclass(frozen=True, slots=True)
class Scroll:
    """A text and its revision. `ttl_s` is the time until it expires, if it does."""

    path: str
    text: str
    revision: int
    modified: datetime | None = None
    ttl_s: int | None = None

    def __str__(self) -> str:
        return self.text


@dataclass(frozen=True, slots=True)
class File:
    """The bytes of a file or a text. The `media_type` of a text is `None`."""

    path: str
    data: bytes = field(repr=False)
    media_type: str | None
    revision: int
    modified: datetime | None = None
    ttl_s: int | None = None
    # The time of modification that the writer has stated.
    mtime: datetime | None = None
    executable: bool = False
    # The XXH3-128 of the contents in hexadecimal, if the server knows it.
    hash: str | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class ExportedFile(File):
    """A file or a text in an export."""

    phext: str = field(kw_only=True)


@dataclass(frozen=True)
class Export(Generic[Files]):
    """The scrolls as they were at one `revision`. Iterating `files` fetches them."""

    revision: int
    files: Files


@dataclass(frozen=True, slots=True)
class Entry:
    """A scroll in a list. `size` is in bytes. Only a file has a `media_type`."""

    path: str
    size: int
    revision: int
    modified: datetime
    ttl_s: int | None = None
    media_type: str | None = None
    # The time of modification that the writer has stated.
    mtime: datetime | None = None
    executable: bool = False
    # The XXH3-128 of the contents in hexadecimal, if the server knows it.
    hash: str | None = field(default=None, compare=False)
    # Given if the list asks for texts, except for a file.
    text: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class Child:
    """A scroll or a subfolder in a folder. A subfolder's `path` ends with a slash.

    `scrolls` and `size`, in bytes, include everything below a subfolder.
    """

    path: str
    is_folder: bool
    scrolls: int
    size: int


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A list, and the `revision` since which a watch delivers all later changes."""

    revision: int
    entries: list[Entry]


@dataclass(frozen=True, slots=True)
class Phext:
    """A phext, which is a named set of scrolls. `size` is in bytes."""

    name: str
    scrolls: int
    size: int
    revision: int
    modified: datetime


@dataclass(frozen=True, slots=True)
class Passage:
    """A part of a text, in bytes of UTF-8, with the Markdown heading above it."""

    start: int
    end: int
    heading: str | None = None


@dataclass(frozen=True, slots=True)
class Meaning:
    """Whether a search has `used` vectors, how many scrolls wait for theirs, and what is wrong.

    `rejected` counts the scrolls with a passage that the model has rejected so far.
    """

    used: bool
    pending: int
    error: str | None = None
    rejected: int = 0


@dataclass(frozen=True, slots=True)
class Hit:
    """A search result. Every second element of `parts` is a match; `offset` is that of the first.

    `offset` counts bytes of the UTF-8 text. A `partial` result was found by any word or
    `by_meaning`, not by all words. A search by meaning names the `passage` of each result.
    """

    phext: str
    path: str
    score: float
    revision: int
    offset: int
    parts: tuple[str, ...]
    partial: bool = False
    # Given for a file. Its name is searched instead of its bytes.
    media_type: str | None = None
    by_meaning: bool = False
    passage: Passage | None = None
    # The cosine between the query and the closest passage. It does not depend on other scrolls.
    similarity: float | None = None
    modified: datetime | None = field(default=None, compare=False)

    @property
    def snippet(self) -> str:
        """The text around the matches."""
        return "".join(self.parts)


@dataclass(frozen=True, slots=True)
class Version:
    """An earlier or the current version of a scroll. `size` is in bytes.

    A version from before a move has the `phext` and `path` where the scroll was then.
    """

    revision: int
    op: Literal["write", "append", "delete"]
    size: int
    modified: datetime
    cause: Cause | None = None
    # The key that made the change.
    key_id: str | None = None
    key_label: str | None = None
    phext: str | None = None
    path: str | None = None
    # Given if the version is a file.
    media_type: str | None = None
    # The time of modification that the writer has stated.
    mtime: datetime | None = None
    executable: bool = False
    # Whether the history has dropped the contents, so that they cannot be read or restored.
    dropped: bool = False


@dataclass(frozen=True, slots=True)
class Difference:
    """A scroll that differs between two moments, or that a dry run would change.

    `before` and `after` are the revisions of its versions in a `diff`. `source` is the path from
    which a move or copy takes the text.
    """

    phext: str
    path: str
    change: Literal["created", "replaced", "deleted"]
    before: int | None = None
    after: int | None = None
    source: str | None = None
    # In a `diff` with `by`: why a restore would not undo all of the key's changes.
    kept: Literal["changed-later", "changed-between", "moved-here"] | None = None


@dataclass(frozen=True, slots=True)
class KeptChange:
    """A scroll in which a restore with `by` has not undone all of the key's changes."""

    phext: str
    path: str
    reason: Literal["changed-later", "changed-between", "moved-here"]


@dataclass(frozen=True, slots=True)
class LinkChange:
    """A link in the note at `path` that a move would change from `old` to `new`."""

    path: str
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class Erased:
    """The number of versions that an erasure has removed at one address."""

    phext: str
    path: str
    versions: int


@dataclass(frozen=True, slots=True)
class Kept:
    """An address that may still have an erased text."""

    phext: str
    path: str
    reason: Literal["copy", "current", "read-only", "other-versions"]


@dataclass(frozen=True, slots=True)
class Erasure:
    """Where versions were erased, and what stays. If it is not `complete`, there is more."""

    erased: tuple[Erased, ...]
    kept: tuple[Kept, ...]
    complete: bool


@dataclass(frozen=True, slots=True)
class Report:
    """What an operation on many scrolls has changed: `scrolls` of `total`, with `size` bytes.

    `restore_all` at `undo_at` undoes it. A dry run has its first 100 `changes`. A restore has
    `skipped` the scrolls whose versions have expired or are lost. A move with `update_links` has
    changed `links`, and `skipped` the notes that are too large; its dry run has 100 `link_changes`.
    """

    scrolls: int
    total: int
    size: int
    created: int
    replaced: int
    deleted: int
    skipped: int
    revision: int
    undo_at: int
    changes: tuple[Difference, ...] = ()
    links: int = 0
    link_changes: tuple[LinkChange, ...] = ()
    # Given for an erasure.
    erasure: Erasure | None = None
    # Given if links that were written during a move could not be updated.
    link_warning: str | None = None
    # Given while the operation runs, for `wait` and `cancel`.
    id: str | None = field(default=None, compare=False)
    # Whether the history has all that an undo needs.
    undoable: bool | None = field(default=None, compare=False)
    # For a restore with `by`: the first 100 such scrolls. `diff` lists all.
    kept: tuple[KeptChange, ...] = ()
    # Likewise: the phexts and paths of scrolls whose earlier version is gone, or that may expire.
    missed: tuple[tuple[str, str], ...] = ()
    # Likewise: whether the history has forgotten changes from that period.
    may_be_incomplete: bool = False


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation on many scrolls. The server finishes it, even if its client has ended."""

    id: str
    kind: Literal["move", "copy", "delete", "restore", "erase"]
    state: Literal["running", "done", "cancelled", "failed"]
    phext: str
    source: str
    started: datetime
    report: Report
    to_phext: str | None = None
    target: str | None = None
    key_id: str | None = None
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Usage:
    """The storage of a tenant in bytes, which a key with a scope does not see.

    A restore to the revision `complete_from` or a later one finds every version.
    """

    complete_from: int
    complete_since: datetime | None = None
    scrolls: int | None = None
    used: int | None = None
    uploads: int | None = None
    history: int | None = None
    quota: int | None = None


@dataclass(frozen=True, slots=True)
class Change:
    """A change of a scroll. `text` is given if the watch asks for texts.

    Only a text over 1 MiB that was replaced and has left the history is missing.
    A new watch continues after it with `since=change.cursor or change.revision`.
    """

    revision: int
    op: Literal["write", "delete"]
    phext: str
    path: str
    size: int
    modified: datetime
    text: str | None = None
    cursor: str | None = None
    cause: Cause | None = None
    # The key that made the change.
    key_id: str | None = None
    # Given for a file, which never has a `text`.
    media_type: str | None = None
    # The time of modification that the writer has stated.
    mtime: datetime | None = None
    executable: bool = False
    # The XXH3-128 of the contents in hexadecimal, if the server knows it.
    hash: str | None = field(default=None, compare=False)
    # The old and the new folder, if the scroll was moved with its folder and the key may read both.
    folder_move: tuple[str, str] | None = None


@dataclass(frozen=True, slots=True)
class Read:
    """Reads a scroll in a batch. `if_revision` 0 requires that there is none."""

    path: str
    phext: str | None = None
    if_revision: int | None = None


@dataclass(frozen=True, slots=True)
class Write:
    """Replaces a scroll in a batch. An empty text deletes it. `keep_ttl` keeps its expiry."""

    path: str
    text: str
    phext: str | None = None
    if_revision: int | None = None
    ttl_s: int | None = None
    keep_ttl: bool = False
    mtime: datetime | None = None
    # `None` keeps the flag.
    executable: bool | None = None


@dataclass(frozen=True, slots=True)
class WriteFile:
    """Stores any bytes in a batch, as `write_file` does."""

    path: str
    data: bytes = field(repr=False)
    phext: str | None = None
    if_revision: int | None = None
    ttl_s: int | None = None
    keep_ttl: bool = False
    media_type: str | None = None
    mtime: datetime | None = None
    # `None` keeps the flag.
    executable: bool | None = None


@dataclass(frozen=True, slots=True)
class Append:
    """Appends to a scroll in a batch."""

    path: str
    text: str
    phext: str | None = None
    if_revision: int | None = None
    ttl_s: int | None = None
    # Whether a line break comes first, unless the scroll is empty or ends with one.
    new_line: bool = False


@dataclass(frozen=True, slots=True)
class Touch:
    """Sets the expiry of a scroll in a batch."""

    path: str
    ttl_s: int
    phext: str | None = None
    if_revision: int | None = None


@dataclass(frozen=True, slots=True)
class Delete:
    """Deletes a scroll in a batch."""

    path: str
    phext: str | None = None
    if_revision: int | None = None


Op = Read | Write | WriteFile | Append | Touch | Delete


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one operation of a batch.

    `status` is an HTTP status. `error` says why the operation failed. `revision` is that of the
    scroll, 0 if there is none. A file has a `media_type`, and `data` instead of `text`.
    """

    status: int
    revision: int
    text: str | None = None
    error: str | None = None
    ttl_s: int | None = None
    data: bytes | None = field(default=None, repr=False)
    media_type: str | None = None
    # The time of modification that the writer has stated.
    mtime: datetime | None = None
    executable: bool = False

    @property
    def ok(self) -> bool:
        """Whether the operation succeeded."""
        return self.error is None
