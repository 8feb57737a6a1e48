"""Following changes: server-sent events, and how a watch resumes."""

from __future__ import annotations

import json
from datetime import datetime
from typing import TYPE_CHECKING, Any

import httpx

from ._steps import Reply, Retry
from ._times import from_ms
from ._types import Change

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from ._schema import WatchChange

# The server sends a bookmark every 10 seconds, so a longer silence is a broken connection.
SILENCE_MAX_S = 35.0
_OK = 200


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
