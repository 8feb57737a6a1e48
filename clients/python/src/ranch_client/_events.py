"""Following changes: server-sent events, and how a watch resumes."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING, Any

import httpx

from ._errors import GoneError, UnavailableError
from ._steps import Pause, Reply, Retry, Steps
from ._times import from_ms
from ._types import Change

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from ._operations import Operations
    from ._schema import WatchChange

# The server sends a bookmark every 10 seconds, so a longer silence is a broken connection.
SILENCE_MAX_S = 35.0
_OK = 200
# The pause between the attempts to read a text during an outage.
_OUTAGE_PAUSE_S = 1.0


def parse_time(text: str) -> datetime:
    """Parse a time as in `2026-01-02T03:04:05Z`."""
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


class Follower:
    """The state of a watch: what to ask for next, and what the events mean."""

    def __init__(
        self, params: dict[str, str], patience: float, on_ready: Callable[[int], object] | None
    ) -> None:
        self._params = params
        self._retry = Retry(patience)
        self._on_ready = on_ready
        self._rest = b""
        self._event: dict[str, str] = {}

    def build(self, http: httpx.Client | httpx.AsyncClient) -> httpx.Request:
        """Make the request for everything after the last event."""
        self._rest, self._event = b"", {}
        return http.build_request(
            "GET",
            "watch",
            params=self._params,
            headers={"Accept": "text/event-stream"},
            timeout=httpx.Timeout(http.timeout.connect, read=SILENCE_MAX_S),
        )

    def is_open(self, response: httpx.Response) -> bool:
        """Whether events follow."""
        is_stream = response.headers.get("content-type", "").startswith("text/event-stream")
        return response.status_code == _OK and is_stream

    def pause(self, reply: Reply | None) -> float:
        """Return the seconds until the next request; `None` stands for an ended stream.

        Raises the refusal if it is final.
        """
        return self._retry.pause(reply or httpx.ReadError("the stream ended"))

    def receive(self, data: bytes) -> Iterator[Change]:
        """Return the changes that a piece of the stream completes."""
        # Not `str.splitlines`, which also splits at U+2028 and others that texts may contain.
        *lines, self._rest = (self._rest + data).split(b"\n")
        for raw in lines:
            line = raw.removesuffix(b"\r").decode()
            if line:
                name, _, value = line.partition(":")
                value = value.removeprefix(" ")
                if name == "data" and "data" in self._event:
                    value = f"{self._event['data']}\n{value}"
                self._event[name] = value
                continue
            event, self._event = self._event, {}
            change = self._handle(event)
            if change:
                yield change

    def lacks_text(self, change: Change) -> bool:
        """Whether the server has omitted a requested text, because it is too large for an event."""
        is_text = change.op == "write" and not change.media_type
        return "texts" in self._params and is_text and change.text is None

    def _handle(self, event: dict[str, str]) -> Change | None:
        data: Any = json.loads(event.get("data") or "{}")
        cursor = data.get("cursor", data.get("revision", event.get("id")))
        if cursor is not None:
            self._params["from"] = str(cursor)
        name = event.get("event")
        if name:
            # A proxy may answer in place of a router, with a stream that has no events.
            self._retry.succeeded()
        if name == "ready" and self._on_ready:
            self._on_ready(int(self._params.get("from", 0)))
            # A watch that resumes is not ready a second time.
            self._on_ready = None
        if name != "change":
            return None
        change: WatchChange = data
        moved = change.get("folder_move")
        return Change(
            revision=change["revision"],
            op=change["op"],
            phext=change["p"],
            path=change["coordinate"],
            size=change["bytes"],
            modified=parse_time(change["modified"]),
            text=change.get("text"),
            cursor=change.get("cursor"),
            cause=change.get("cause"),
            key_id=change.get("key_id"),
            media_type=change.get("media_type"),
            mtime=from_ms(change.get("mtime_ms")),
            executable=change.get("executable", False),
            hash=change.get("hash"),
            folder_move=(moved["from"], moved["to"]) if moved else None,
        )


def with_text(operations: Operations, change: Change) -> Steps[Change]:
    """Read the text of a change. Like the watch itself, this outlasts any outage."""
    while True:
        try:
            # The history need not reach back to the revision of a scroll that is unchanged.
            for at in (None, change.revision):
                file = yield from operations.read_file(change.path, change.phext, at)
                if file and file.revision == change.revision:
                    return replace(change, text=file.data.decode())
        except GoneError:
            pass
        except UnavailableError:
            yield Pause(_OUTAGE_PAUSE_S)
            continue
        return change
