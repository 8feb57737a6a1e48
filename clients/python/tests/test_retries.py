"""What the client does when a request fails. See also clients/cases."""

from __future__ import annotations

import json
import socket
import time
from typing import Any

import pytest
from server import DROPPED, Answer, Server, events, json_answer

from ranch_client import ChangedError, Ranch, RanchError, UnavailableError, Write

WRITTEN = Answer(200, b"Updated 3 bytes", {"X-Ranch-Revision": "7"})
PROBLEM = {"type": "urn:ranch:error:changed", "detail": "the scroll is at revision 9", "failed": 1}
READY = ("ready", {"revision": 4})
SCROLL = {"p": "notes", "coordinate": "a", "bytes": 5, "modified": "2026-01-02T03:04:05Z"}
CHANGE = ("change", {"revision": 7, "op": "write", **SCROLL})


def test_writes_have_different_keys() -> None:
    with Server(WRITTEN, WRITTEN) as server, Ranch(server.url) as ranch:
        ranch.write("a", "hay")
        ranch.write("a", "hay")
    keys = {request.headers["idempotency-key"] for request in server.received}
    assert len(keys) == 2


def test_retry_after_is_obeyed(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(time, "sleep", pauses.append)
    with (
        Server(Answer(429, b"slow down", {"Retry-After": "1"}), WRITTEN) as server,
        Ranch(server.url) as ranch,
    ):
        ranch.write("a", "hay")
    assert sum(pauses) >= 1


def test_a_running_watch_outlasts_a_proxys_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(time, "sleep", pauses.append)
    maintenance = Answer(503, b"", {"Retry-After": "7200"})
    pages = [Answer(it, b"<html></html>", {"Content-Type": "text/html"}) for it in (403, 500)]
    with (
        Server(events(READY), maintenance, *pages, events(CHANGE)) as server,
        Ranch(server.url) as ranch,
    ):
        assert next(ranch.watch()).path == "a"
    assert sum(pauses) < 10


def test_a_running_watch_ends_when_its_key_is_revoked() -> None:
    with (
        Server(events(READY), Answer(401, b"Unauthorized")) as server,
        Ranch(server.url) as ranch,
        pytest.raises(RanchError, match="does not know the key"),
    ):
        next(ranch.watch())


def test_a_long_wait_is_an_error_at_once() -> None:
    limit = Answer(429, b"no calls left today", {"Retry-After": "3600"})
    with Server(limit) as server, Ranch(server.url) as ranch:
        with pytest.raises(UnavailableError, match="no calls left today") as caught:
            ranch.write("a", "hay")
        assert (caught.value.status, caught.value.outcome_unknown) == (429, False)


def test_a_write_is_not_repeated_after_the_machine_has_slept(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    later = time.time() + 3600
    monkeypatch.setattr(time, "sleep", lambda _: monkeypatch.setattr(time, "time", lambda: later))
    with (
        Server(DROPPED) as server,
        Ranch(server.url) as ranch,
        pytest.raises(UnavailableError, match=r"no answer: .* may have been made"),
    ):
        ranch.append("a", "hay")
    assert len(server.received) == 1


def test_a_retry_is_not_sent_if_the_machine_sleeps_while_it_connects(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def connect(*arguments: Any, **options: Any) -> socket.socket:
        if server.received:
            monkeypatch.setattr(time, "time", lambda: later)
        return real(*arguments, **options)

    later, real = time.time() + 3600, socket.create_connection
    with Server(DROPPED) as server, Ranch(server.url) as ranch:
        monkeypatch.setattr(socket, "create_connection", connect)
        with pytest.raises(UnavailableError, match=r"too late .* may have been made"):
            ranch.append("a", "hay")
    assert len(server.received) == 1


def test_an_operation_is_not_continued_after_the_machine_has_slept(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    counts = ("scrolls", "total", "bytes", "created", "replaced", "deleted", "skipped", "revision")
    running = {**dict.fromkeys(counts, 0), "undo_at": 1, "changes": [], "done": False}
    later = time.time() + 3600
    with (
        Server(json_answer(running)) as server,
        Ranch(server.url) as ranch,
        pytest.raises(UnavailableError, match="may have been made"),
    ):
        ranch.delete_all(
            "a/", on_progress=lambda _: monkeypatch.setattr(time, "time", lambda: later)
        )
    assert len(server.received) == 1


def test_other_refusals_are_final() -> None:
    with Server(json_answer(PROBLEM, 412)) as server, Ranch(server.url) as ranch:
        with pytest.raises(ChangedError, match="the scroll is at revision 9") as caught:
            ranch.batch([Write("a", "hay", if_revision=3)])
        assert (caught.value.kind, caught.value.failed) == ("changed", 1)
    body = json.loads(server.received[0].body)
    assert body == {
        "ops": [{"op": "write", "c": "a", "text": "hay", "if_rev": 3}],
        "atomic": True,
    }
    with (
        Server(Answer(401, b"Unauthorized")) as server,
        Ranch(server.url) as ranch,
        pytest.raises(RanchError, match=r"set \$RANCH_KEY \(HTTP 401\)"),
    ):
        ranch.read("a")


def test_invalid_settings() -> None:
    with pytest.raises(ValueError, match="begin it with http"):
        Ranch("localhost:1337")
    with pytest.raises(ValueError, match="patience must be from 0 to 540"):
        Ranch(patience=3600)
