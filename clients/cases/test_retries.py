"""What a library does when a request fails. See also cases.toml."""

from __future__ import annotations

import json
import time
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from server import DROPPED, WRITTEN, Answer, Server, events, json_answer

from ranch_client import ChangedError, RanchError, UnavailableError, Write

if TYPE_CHECKING:
    from libraries import Connect, Library

PROBLEM = {"type": "urn:ranch:error:changed", "detail": "the scroll is at revision 9", "failed": 1}
READY = ("ready", {"revision": 4})
SCROLL = {"p": "notes", "coordinate": "a", "bytes": 5, "modified": "2026-01-02T03:04:05Z"}
CHANGE = ("change", {"revision": 7, "op": "write", **SCROLL})


def test_writes_have_different_keys(connect: Connect) -> None:
    with Server(WRITTEN, WRITTEN) as server, connect(server.url) as ranch:
        ranch.write("a", "hay")
        ranch.write("a", "hay")
    keys = {request.headers["idempotency-key"] for request in server.received}
    assert len(keys) == 2


def test_retry_after_is_obeyed(connect: Connect) -> None:
    began = time.monotonic()
    with (
        Server(Answer(429, b"slow down", {"Retry-After": "1"}), WRITTEN) as server,
        connect(server.url) as ranch,
    ):
        ranch.write("a", "hay")
    assert time.monotonic() - began >= 1


def test_a_running_watch_outlasts_a_proxys_pages(connect: Connect) -> None:
    began = time.monotonic()
    maintenance = Answer(503, b"", {"Retry-After": "7200"})
    pages = [Answer(it, b"<html></html>", {"Content-Type": "text/html"}) for it in (403, 500)]
    with (
        Server(events(READY), maintenance, *pages, events(CHANGE)) as server,
        connect(server.url) as ranch,
    ):
        assert next(ranch.watch()).path == "a"
    assert time.monotonic() - began < 10


def test_a_running_watch_ends_when_its_key_is_revoked(connect: Connect) -> None:
    with (
        Server(events(READY), Answer(401, b"Unauthorized")) as server,
        connect(server.url) as ranch,
        pytest.raises(RanchError, match=r"does not know the key.*HTTP 401"),
    ):
        next(ranch.watch())


def test_a_long_wait_is_an_error_at_once(connect: Connect) -> None:
    limit = Answer(429, b"no calls left today", {"Retry-After": "3600"})
    with Server(limit) as server, connect(server.url) as ranch:
        with pytest.raises(UnavailableError, match="no calls left today") as caught:
            ranch.write("a", "hay")
        assert (caught.value.status, caught.value.outcome_unknown) == (429, False)


def test_a_write_is_not_repeated_after_the_machine_has_slept(
    library: Library, connect: Connect
) -> None:
    with (
        Server(replace(DROPPED, before=library.sleep_machine)) as server,
        connect(server.url) as ranch,
        pytest.raises(UnavailableError, match=r"no answer: .* may have been made"),
    ):
        ranch.append("a", "hay")
    assert len(server.received) == 1


def test_an_operation_is_not_continued_after_the_machine_has_slept(
    library: Library, connect: Connect
) -> None:
    counts = ("scrolls", "total", "bytes", "created", "replaced", "deleted", "skipped", "revision")
    running = {**dict.fromkeys(counts, 0), "undo_at": 1, "changes": [], "done": False}
    with (
        Server(replace(json_answer(running), before=library.sleep_machine)) as server,
        connect(server.url) as ranch,
        pytest.raises(UnavailableError, match=r"too late .* may have been made"),
    ):
        ranch.delete_all("a/")
    assert len(server.received) == 1


def test_other_refusals_are_final(connect: Connect) -> None:
    with Server(json_answer(PROBLEM, 412)) as server, connect(server.url, phext="notes") as ranch:
        with pytest.raises(ChangedError, match="the scroll is at revision 9") as caught:
            ranch.batch([Write("a", "hay", if_revision=3)])
        assert (caught.value.kind, caught.value.failed) == ("changed", 1)
    body = json.loads(server.received[0].body)
    assert body == {
        "ops": [{"op": "write", "p": "notes", "c": "a", "text": "hay", "if_rev": 3}],
        "atomic": True,
    }
    with (
        Server(Answer(401, b"Unauthorized")) as server,
        connect(server.url) as ranch,
        pytest.raises(RanchError, match=r"set \$RANCH_KEY \(HTTP 401\)"),
    ):
        ranch.read("a")


def test_invalid_settings(connect: Connect) -> None:
    with pytest.raises(ValueError, match="begin it with http"):
        connect("localhost:1337")
    with pytest.raises(ValueError, match="patience must be from 0 to 540"):
        connect(patience=3600)
