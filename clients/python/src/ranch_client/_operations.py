"""The requests of each method, and the meaning of their answers."""

from __future__ import annotations

import base64
import json
import re
import time
from datetime import datetime, timedelta, timezone
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from . import _pages, _ranges
from ._arguments import named
from ._errors import ChangedError, RanchError, document, not_ranch
from ._events import parse_time
from ._pages import Pages
from ._paths import encode
from ._steps import PATIENCE_MAX_S, Call, Pause, Request, Steps, jitter, success, unless
from ._times import from_ms, to_ms
from ._types import (
    Append,
    Child,
    Delete,
    Difference,
    Entry,
    File,
    Hit,
    Meaning,
    Op,
    Passage,
    Phext,
    Read,
    Report,
    Result,
    Scroll,
    Touch,
    Usage,
    Version,
    Write,
    WriteFile,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    import httpx

    from . import _schema as schema
    from ._ranges import OnProgress

T = TypeVar("T")

Order = Literal["rank", "coordinate", "newest", "similarity"]
Match = Literal["all", "any", "auto"]
# A revision, a time, or an age such as `timedelta(minutes=10)` or "10m".
At = int | datetime | timedelta | str

DEFAULT_PHEXT = "index"
# A longer question is sent in the body, because proxies limit the length of URLs.
_QUESTION_URL_BYTES_MAX = 1024
# With longer pauses, an edit hardly succeeds while others change the scroll all the time.
_EDIT_PAUSE_MAX_S = 0.1
_NAMES = {
    Read: "read",
    Write: "write",
    WriteFile: "write",
    Append: "append",
    Touch: "touch",
    Delete: "delete",
}
_MEDIA_TYPE = "x-ranch-media-type"


class Operations:
    """Makes the steps of each method."""

    def __init__(self, phext: str | None, patience: float) -> None:
        if not 0 <= patience <= PATIENCE_MAX_S:
            raise ValueError(f"patience must be from 0 to {PATIENCE_MAX_S:g} seconds")
        self.phext = named("the phext", phext)
        self.patience = patience

    def phext_or_own(self, phext: str | None) -> str | None:
        """Return the phext that a call names, or else the client's."""
        return named("the phext", phext) or self.phext

    def params(self, phext: str | None, **more: str | None) -> dict[str, str]:
        """Return the parameters that are given, with the phext."""
        given = {"p": self.phext_or_own(phext), **more}
        return {name: value for name, value in given.items() if value is not None}

    def check_one_phext(self, phext: str | None) -> None:
        """Refuse `*` where it would not stand for all phexts, but for one with this name."""
        if self.phext_or_own(phext) == "*":
            raise ValueError("this call covers one phext: name it, or repeat it for all `phexts()`")

    def params_at(self, phext: str | None, at: At | None) -> dict[str, str]:
        """Return the parameters for a read now, or at a moment."""
        return self.params(phext, at=_moment(at))

    def read(
        self, path: str, phext: str | None, at: At | None = None, *, stale: bool = False
    ) -> Steps[Scroll | None]:
        """Read a text."""
        file = yield from self.read_file(path, phext, at, stale=stale, route="read")
        return _as_text(file)

    def read_file(
        self,
        path: str,
        phext: str | None,
        at: At | None = None,
        *,
        stale: bool = False,
        route: Literal["files", "read"] = "files",
    ) -> Steps[File | None]:
        """Read the bytes of a scroll."""
        response = yield from self.find(path, phext, at, stale=stale, route=route)
        if response is None:
            return None
        entry = self.entry_of(path, response, len(response.content))
        return File(
            path=path,
            data=response.content,
            media_type=entry.media_type,
            revision=entry.revision,
            modified=entry.modified if "last-modified" in response.headers else None,
            ttl_s=entry.ttl_s,
            mtime=entry.mtime,
            executable=entry.executable,
            hash=entry.hash,
        )

    def find(
        self,
        path: str,
        phext: str | None,
        at: At | None,
        *,
        stale: bool = False,
        route: Literal["files", "read"] = "files",
    ) -> Steps[httpx.Response | None]:
        """Do the same as `read_file`, but return the response."""
        params = self.params(phext, at=_moment(at), consistency="stale" if stale else None)
        return unless("no-scroll", Request("GET", f"{route}/{encode(path)}", params), self.patience)

    @staticmethod
    def entry_of(path: str, response: httpx.Response, size: int) -> Entry:
        """Return what the headers of a read say about the scroll."""
        headers, modified = response.headers, response.headers.get("last-modified")
        return Entry(
            path=path,
            size=size,
            revision=revision_of(response),
            modified=parsedate_to_datetime(modified) if modified else datetime.now(timezone.utc),
            ttl_s=int(ttl) if (ttl := headers.get("x-ranch-ttl")) else None,
            media_type=headers.get(_MEDIA_TYPE),
            mtime=from_ms(headers.get("x-ranch-mtime-ms")),
            executable=headers.get("x-ranch-executable") == "true",
            hash=headers.get("x-ranch-hash"),
        )

    def write(
        self,
        path: str,
        text: str,
        phext: str | None,
        if_revision: int | None = None,
        ttl_s: int | None = None,
        *,
        keep_ttl: bool = False,
        key: str | None = None,
    ) -> Steps[int]:
        """Replace a scroll with a text."""
        return self.put(
            "write", WriteFile(path, text.encode(), phext, if_revision, ttl_s, keep_ttl), key
        )

    def merge(
        self, path: str, text: str, base: int, phext: str | None, key: str | None
    ) -> Steps[Scroll]:
        """Write a text that is based on a revision, and return the result."""
        op = WriteFile(path, text.encode(), phext, keep_ttl=True)
        response = yield from self.send_put("write", op, key, merge_base=str(base))
        if "x-ranch-merged" not in response.headers:
            return Scroll(path, text, revision_of(response))
        return (yield from self.read(path, phext)) or Scroll(path, "", 0)

    def write_file(self, op: WriteFile, key: str | None) -> Steps[int]:
        """Replace a scroll with any bytes."""
        # Without this check, `None` would become an empty file.
        if not isinstance(op.data, (bytes, bytearray, memoryview)):
            raise TypeError(f"the data must be bytes, not {type(op.data).__name__}")
        return self.put("files", op, key)

    def put(
        self, route: Literal["write", "files"], op: WriteFile, key: str | None, **more: str
    ) -> Steps[int]:
        """Store the data of `op`, or the contents of the complete upload that `more` names."""
        return revision_of((yield from self.send_put(route, op, key, **more)))

    def send_put(
        self, route: Literal["write", "files"], op: WriteFile, key: str | None, **more: str
    ) -> Steps[httpx.Response]:
        """Do the same as `put`, but return the response."""
        ttl = None if op.ttl_s is None else str(op.ttl_s)
        flags = _ranges.flags(keep_ttl=op.keep_ttl)
        params = self.params(op.phext, ttl_s=ttl, media_type=op.media_type, **more, **flags)
        params |= {name: json.dumps(value) for name, value in _attributes(op).items()}
        path, headers = f"{route}/{encode(op.path)}", _condition(op.if_revision)
        request = Request("PUT", path, params, headers, bytes(op.data))
        return success(request.once(key), self.patience)

    def append(
        self,
        path: str,
        text: str,
        phext: str | None,
        ttl_s: int | None = None,
        *,
        new_line: bool = False,
        key: str | None = None,
    ) -> Steps[int]:
        """Append to a scroll.

        Uses a batch because `insert` replaces the scroll for tenants with the profile `memory`.
        """
        op = Append(path, text, phext, ttl_s=ttl_s, new_line=new_line)
        results = yield from self.batch([op], atomic=True, key=key)
        return results[0].revision

    def touch(
        self,
        path: str,
        ttl_s: int,
        phext: str | None,
        if_revision: int | None,
        key: str | None = None,
    ) -> Steps[bool]:
        """Set the expiry of a scroll. Doing this twice does no harm."""
        params = self.params(phext, ttl_s=str(ttl_s))
        headers = _condition(if_revision)
        request = Request("POST", f"touch/{encode(path)}", params, headers, is_write=True)
        if key is not None:
            request = request.once(key)
        response = yield from unless("no-scroll", request, self.patience)
        if response is not None:
            revision_of(response)
        return response is not None

    def delete(
        self, path: str, phext: str | None, if_revision: int | None, key: str | None = None
    ) -> Steps[bool]:
        """Delete a scroll."""
        headers = _condition(if_revision)
        request = Request("DELETE", f"delete/{encode(path)}", self.params(phext), headers)
        response = yield from success(request.once(key), self.patience)
        revision_of(response)
        # A file may be empty.
        return _MEDIA_TYPE in response.headers or not response.text.startswith("Removed 0 ")

    def edit(self, path: str, change: Callable[[str], Any], phext: str | None) -> Steps[int]:
        """Read, change and write a scroll until nobody else changes it meanwhile."""
        pauses = self.edit_pauses()
        while True:
            scroll = yield from self._read_editable(path, phext)
            before, revision = (scroll.text, scroll.revision) if scroll else ("", 0)
            after = yield Call(change, before)
            if not isinstance(after, str):
                raise TypeError(f"the function must return the new text, not {after!r}")
            if after == before:
                return revision
            try:
                expires = bool(scroll and scroll.ttl_s)
                return (yield from self.write(path, after, phext, revision, keep_ttl=expires))
            except ChangedError:
                if (pause := next(pauses, None)) is None:
                    raise
            yield Pause(pause)

    def edit_pauses(self) -> Iterator[float]:
        """Return the seconds between the attempts of an edit, until its patience has run out."""
        deadline = time.monotonic() + self.patience

        def pauses() -> Iterator[float]:
            pause = 0.0
            while time.monotonic() <= deadline:
                yield jitter(0, pause)
                pause = min(pause * 2 + 0.01, _EDIT_PAUSE_MAX_S)

        return pauses()

    def _read_editable(self, path: str, phext: str | None) -> Steps[Scroll | None]:
        """Read a text. An empty file, such as a new note, counts as an empty text."""
        try:
            return (yield from self.read(path, phext))
        except RanchError as error:
            if error.kind != "is-file":
                raise
            file = yield from self.read_file(path, phext)
            if file and file.media_type and file.data:
                raise
        return _as_text(file)

    def batch(
        self,
        ops: Iterable[Op],
        *,
        atomic: bool,
        at: At | None = None,
        files: bool = False,
        key: str | None = None,
    ) -> Steps[list[Result]]:
        """Carry out several operations."""
        ops = list(ops)
        body = {"ops": [self._op(op) for op in ops], "atomic": atomic}
        if files:
            body["files"] = True
        content = json.dumps(body, ensure_ascii=False).encode()
        moment = _moment(at)
        request = Request("POST", "batch", {"at": moment} if moment else {}, content=content)
        if not all(isinstance(op, Read) for op in ops):
            request = request.once(key)
        response = yield from success(request, self.patience)
        answer: schema.Batch = document(response, "results")
        return [
            Result(
                item["status"],
                item["revision"],
                item.get("text"),
                item.get("error"),
                item.get("ttl_s"),
                data=base64.b64decode(item["base64"]) if "base64" in item else None,
                media_type=item.get("media_type"),
                mtime=from_ms(item.get("mtime_ms")),
                executable=item.get("executable", False),
            )
            for item in answer["results"]
        ]

    def batch_bytes(self, op: Op) -> int:
        """Return how many bytes an operation adds to the body of a batch."""
        return len(json.dumps([self._op(op)], ensure_ascii=False).encode())

    def read_range(
        self, first: str, last: str, phext: str | None, limit: int
    ) -> Steps[dict[str, str]]:
        """Read the texts from one path to another."""
        # The server trims these parameters. The slash protects a blank at the beginning.
        ends = {"from": f"/{first}", "to": f"/{last}"}
        params = self.params(phext, limit=str(limit), **ends)
        response = yield from success(Request("GET", "query", params), self.patience)
        return {item["coordinate"]: item["scroll"] for item in response.json()}

    def _op(self, op: Op) -> dict[str, Any]:
        given = {
            "op": _NAMES[type(op)],
            "p": self.phext_or_own(op.phext),
            "c": op.path,
            "text": getattr(op, "text", None),
            "if_rev": op.if_revision,
            "ttl_s": getattr(op, "ttl_s", None),
            "keep_ttl": getattr(op, "keep_ttl", None) or None,
            "base64": base64.b64encode(op.data).decode() if isinstance(op, WriteFile) else None,
            "media_type": getattr(op, "media_type", None),
            "new_line": getattr(op, "new_line", None) or None,
            **(_attributes(op) if isinstance(op, (Write, WriteFile)) else {}),
        }
        return {name: value for name, value in given.items() if value is not None}

    def restore(self, path: str, at: At, phext: str | None, key: str | None = None) -> Steps[int]:
        """Write an earlier version again."""
        params = self.params(phext, at=_moment(at))
        request = Request("POST", f"restore/{encode(path)}", params)
        response = yield from success(request.once(key), self.patience)
        return revision_of(response)

    def transfer(
        self,
        verb: Literal["move", "copy"],
        source: str,
        target: str | None,
        *,
        phext: str | None,
        to_phext: str | None,
        overwrite: bool,
        dry_run: bool,
        on_progress: OnProgress,
        key: str | None,
        update_links: bool = False,
    ) -> Steps[Report]:
        """Move or copy scrolls."""
        flags = _ranges.flags(overwrite=overwrite, dry_run=dry_run, update_links=update_links)
        # Without `from`, the whole phext would move.
        if not isinstance(source, str):
            raise TypeError(f"the source must be a string, not {type(source).__name__}")
        more = {"from": source, **flags}
        params = self.params(phext, to=target, to_p=named("`to_phext`", to_phext), **more)
        return _ranges.run(Request("POST", verb, params), self.patience, on_progress, key)

    def delete_all(
        self,
        pattern: str,
        phext: str | None,
        on_progress: OnProgress,
        *,
        dry_run: bool,
        key: str | None,
        erase: bool = False,
    ) -> Steps[Report]:
        """Delete the scrolls of a pattern."""
        self.check_one_phext(phext)
        params = self.params(phext, **_ranges.flags(recursive=True, dry_run=dry_run, erase=erase))
        request = Request("DELETE", f"delete/{encode(pattern)}", params)
        return _ranges.run(request, self.patience, on_progress, key)

    def restore_all(
        self,
        pattern: str,
        at: At,
        phext: str | None,
        on_progress: OnProgress,
        *,
        dry_run: bool,
        skip_lost: bool,
        until: At | None,
        key: str | None,
        operation: bool = False,
        by: str | None = None,
    ) -> Steps[Report]:
        """Put the scrolls of a pattern back."""
        flags = _ranges.flags(
            recursive=True, dry_run=dry_run, skip_lost=skip_lost, operation=operation
        )
        params = self.params(phext, at=_moment(at), until=_moment(until), by=by, **flags)
        request = Request("POST", f"restore/{encode(pattern)}", params)
        return _ranges.run(request, self.patience, on_progress, key)

    def erase_versions(
        self, path: str, phext: str | None, *, recursive: bool | None, key: str | None
    ) -> Steps[Report]:
        """Erase the earlier versions of a scroll, or of the scrolls of a pattern."""
        flag = None if recursive is None else str(recursive).lower()
        request = Request("DELETE", f"history/{encode(path)}", self.params(phext, recursive=flag))
        return _ranges.run(request, self.patience, None, key)

    def diff(
        self, pattern: str, at: At, until: At | None, phext: str | None, by: str | None = None
    ) -> Pages[Difference]:
        """List the scrolls that differ between two moments."""
        params = self.params(phext, at=_moment(at), until=_moment(until), by=by)
        request = Request("GET", f"diff/{encode(pattern)}" if pattern else "diff", params)
        return self._paged(request, _ranges.difference, limit=None)

    def list(
        self,
        pattern: str,
        phext: str | None,
        limit: int | None,
        after: str | None = None,
        *,
        at: At | None = None,
        deleted: bool = False,
        hashes: bool = False,
    ) -> Pages[Entry]:
        """List scrolls."""
        self.check_one_phext(phext)
        path = f"list/{encode(pattern)}" if pattern else "list"

        def entry(item: schema.ListResult) -> Entry:
            return Entry(
                item["coordinate"],
                item["size"],
                item["revision"],
                parse_time(item["modified"]),
                item.get("ttl_s"),
                item.get("media_type"),
                from_ms(item.get("mtime_ms")),
                item.get("executable", False),
                item.get("hash"),
            )

        moment = _moment(0 if deleted and at is None else at)
        params = self.params(
            phext, after=after, at=moment, **_ranges.flags(deleted=deleted, hashes=hashes)
        )
        request = Request("GET", path, params)
        return self._paged(request, entry, limit=limit)

    def groups(self, pattern: str, phext: str | None, at: At | None) -> Pages[Child]:
        """Count the scrolls of a folder by subfolder."""
        self.check_one_phext(phext)

        def child(item: schema.ListResult) -> Child:
            return Child(item["group"], item.get("folder", False), item["scrolls"], item["bytes"])

        # With all nine components, each numeric coordinate is a group.
        params = self.params(phext, at=_moment(at), group="9")
        request = Request("GET", f"list/{encode(pattern)}" if pattern else "list", params)
        pages = self._paged(request, child, limit=None)
        pages.names_revision = False
        return pages

    def search(
        self,
        query: str,
        *,
        regex: bool,
        case: bool,
        pattern: str | None,
        phext: str | None,
        order: Order,
        limit: int | None,
        match: Match = "all",
        language: str | None = None,
        prefix: bool = False,
        field: str | None = None,
        titles: bool = False,
        meaning: bool = True,
        on_meaning: Callable[[Meaning], object] | None = None,
        min_similarity: float | None = None,
    ) -> Pages[Hit]:
        """Search texts."""
        more: dict[str, str | None] = {"re" if regex else "q": query}
        more |= {"in": pattern or None, "order": order}
        more |= {"match": None if match == "all" else match, "language": language, "field": field}
        more["min_similarity"] = None if min_similarity is None else str(min_similarity)
        more |= _ranges.flags(case=case, prefix=prefix, titles=titles)
        params = self.params(phext, **more, meaning=None if meaning else "false")
        _widen(params)

        def hit(item: schema.SearchResult) -> Hit:
            part = item.get("passage")
            return Hit(
                phext=item["p"],
                path=item["coordinate"],
                score=item["score"],
                revision=item["revision"],
                offset=item["offset"],
                parts=tuple(item["parts"]),
                media_type=item.get("media_type"),
                partial=item.get("match") in ("any", "meaning"),
                by_meaning=item.get("match") == "meaning",
                passage=Passage(part["start"], part["end"], part.get("heading")) if part else None,
                similarity=item.get("similarity"),
                modified=parse_time(item["modified"]) if "modified" in item else None,
            )

        request = Request("GET", "search", params)
        if match != "all" and not regex and len(query.encode()) > _QUESTION_URL_BYTES_MAX:
            request = Request("POST", "search", params, content=params.pop("q").encode())
        pages = self._paged(request, hit, sizes=_pages.SEARCH, limit=limit)
        pages.on_meaning = on_meaning
        return pages

    def history(self, path: str, phext: str | None, limit: int | None) -> Pages[Version]:
        """List the versions of a scroll."""

        def version(item: schema.HistoryResult) -> Version:
            modified = parse_time(item["modified"])
            return Version(
                item["revision"],
                item["op"],
                item["bytes"],
                modified,
                item.get("cause"),
                key_id=item.get("key_id"),
                key_label=item.get("key_label"),
                phext=item.get("p"),
                path=item.get("c"),
                media_type=item.get("media_type"),
                mtime=from_ms(item.get("mtime_ms")),
                executable=item.get("executable", False),
                dropped=item.get("dropped", False),
            )

        request = Request("GET", f"history/{encode(path)}", self.params(phext))
        return self._paged(request, version, sizes=_pages.HISTORY, limit=limit)

    def phexts(self, at: int | None = None) -> Pages[Phext]:
        """List phexts."""

        def phext(item: schema.PhextsResult) -> Phext:
            modified = parse_time(item["modified"])
            return Phext(item["p"], item["scrolls"], item["bytes"], item["revision"], modified)

        params = {} if at is None else {"at": str(at)}
        pages = self._paged(Request("GET", "phexts", params), phext, limit=None)
        pages.names_revision = False
        return pages

    def usage(self) -> Steps[Usage]:
        """Ask for the storage of the tenant."""
        response = yield from success(Request("GET", "usage"), self.patience)
        answer = document(response, "history_complete_from")
        storage, since = answer["storage"] or {}, answer["history_complete_since"]
        return Usage(
            complete_from=answer["history_complete_from"],
            complete_since=parse_time(since) if since else None,
            scrolls=storage.get("scrolls"),
            used=storage.get("used_bytes"),
            uploads=storage.get("upload_bytes"),
            history=storage.get("history_bytes"),
            quota=storage.get("quota_bytes"),
        )

    def watch_params(
        self,
        pattern: str | None,
        phext: str | None,
        since: int | str | None,
        *,
        texts: bool,
        every: bool,
    ) -> dict[str, str]:
        """Return the parameters of a watch."""
        more = {"in": pattern or None, "from": None if since is None else str(since)}
        flags = {"texts": "true" if texts else None, "every": "true" if every else None}
        return _widen({"p": DEFAULT_PHEXT, **self.params(phext, **more, **flags)})

    def poll(
        self, pattern: str, phext: str | None, since: int | None = None, wait_s: int = 0
    ) -> Steps[int]:
        """Wait for a change since a revision, or for `wait_s`. Return the tenant's revision."""
        params = self.watch_params(pattern, phext, since, texts=False, every=False)
        request = Request("GET", "watch", {**params, "wait": str(wait_s)})
        answer: schema.Watch = document((yield from success(request, self.patience)), "revision")
        return answer["revision"]

    def _paged(
        self,
        request: Request,
        parse: Callable[[Any], T],
        *,
        limit: int | None,
        sizes: _pages.Sizes = _pages.LIST,
    ) -> Pages[T]:
        return Pages(request, parse, sizes=sizes, limit=limit, patience=self.patience)


def _widen(params: dict[str, str]) -> dict[str, str]:
    """Remove the phext `*`. Without a phext, a search or a watch covers all."""
    if params.get("p") == "*":
        del params["p"]
    return params


def _as_text(file: File | None) -> Scroll | None:
    if file is None:
        return None
    return Scroll(file.path, file.data.decode(), file.revision, file.modified, file.ttl_s)


def _attributes(op: Write | WriteFile) -> dict[str, int | bool]:
    given = {"mtime_ms": to_ms(op.mtime) if op.mtime else None, "executable": op.executable}
    return {name: value for name, value in given.items() if value is not None}


def _condition(if_revision: int | None) -> dict[str, str]:
    if if_revision is None:
        return {}
    return {"If-Match": f'"{if_revision}"'} if if_revision else {"If-None-Match": "*"}


def revision_of(response: httpx.Response) -> int:
    """Return the revision in an answer about a scroll. Without one, the answer is not Ranch's."""
    header = response.headers.get("x-ranch-revision") or response.headers.get("etag", "")
    # Proxies that compress an answer add to its entity tag.
    found = re.fullmatch(r'(?:W/)?"?(\d+)(?:-(?:gzip|br|zstd))?"?', header)
    if not found:
        raise not_ranch(response)
    return int(found[1])


def _moment(at: At | None) -> str | None:
    if isinstance(at, timedelta):
        return f"{round(at.total_seconds())}s"
    if isinstance(at, datetime):
        return at.astimezone(timezone.utc).isoformat(timespec="milliseconds")[:-6] + "Z"
    return None if at is None else named("the revision or time", str(at))
