"""What the client does when a request fails."""

from __future__ import annotations

import json
import time

import pytest
from server import DROPPED, Answer, Server, json_answer

from ranch_client import AsyncRanch, ChangedError, Ranch, RanchError, UnavailableError, Write

WRITTEN = Answer(200, b"Updated 3 bytes", {"X-Ranch-Revision": "7"})
OF_RANCH = {"Content-Type": "text/plain; charset=utf-8", "X-Request-Id": "1"}
BUSY = Answer(503, b"no leader", {"Retry-After": "0", **OF_RANCH})
PROBLEM = {"type": "urn:ranch:error:changed", "detail": "the scroll is at revision 9", "failed": 1}


def test_a_write_is_repeated_with_one_key() -> None:
    with (
        Server(DROPPED, BUSY, Answer(502, b"<html>"), WRITTEN) as server,
        Ranch(server.url) as ranch,
    ):
        assert ranch.write("notes/todo", "hay") == 7
    keys = {request.headers["idempotency-key"] for request in server.received}
    bodies = {request.body for request in server.received}
    assert (len(server.received), len(keys), bodies) == (4, 1, {b"hay"})


def test_writes_have_different_keys() -> None:
    with Server(WRITTEN, WRITTEN) as server, Ranch(server.url) as ranch:
        ranch.write("a", "hay")
        ranch.write("a", "hay")
    keys = {request.headers["idempotency-key"] for request in server.received}
    assert len(keys) == 2


@pytest.mark.anyio
async def test_the_asynchronous_client_repeats_as_well() -> None:
    with Server(DROPPED, BUSY, WRITTEN) as server:
        async with AsyncRanch(server.url) as ranch:
            assert await ranch.write("notes/todo", "hay") == 7


def test_retry_after_is_obeyed(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(time, "sleep", pauses.append)
    with (
        Server(Answer(429, b"slow down", {"Retry-After": "1"}), WRITTEN) as server,
        Ranch(server.url) as ranch,
    ):
        ranch.write("a", "hay")
    assert sum(pauses) >= 1


def test_a_long_wait_is_an_error_at_once() -> None:
    limit = Answer(429, b"no calls left today", {"Retry-After": "3600"})
    with Server(limit) as server, Ranch(server.url) as ranch:
        with pytest.raises(UnavailableError, match="no calls left today") as caught:
            ranch.write("a", "hay")
        assert (caught.value.status, caught.value.outcome_unknown) == (429, False)


def test_an_unknown_outcome_is_reported() -> None:
    unknown = json_answer({"type": "urn:ranch:error:outcome-unknown", "detail": "unknown"}, 503)
    of_proxies = [(Answer(status, b"<html>", {"Retry-After": "0"}), True) for status in (503, 524)]
    for answer, expected in ((DROPPED, True), (unknown, True), (BUSY, False), *of_proxies):
        with Server(answer) as server, Ranch(server.url, patience=0) as ranch:
            with pytest.raises(UnavailableError) as caught:
                ranch.write("a", "hay")
            assert caught.value.outcome_unknown is expected


def test_a_refusal_does_not_hide_an_earlier_attempt() -> None:
    with (
        Server(DROPPED, Answer(401, b"Unauthorized")) as server,
        Ranch(server.url) as ranch,
        pytest.raises(UnavailableError, match=r"401\); the change may have been made"),
    ):
        ranch.append("a", "hay")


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


def test_nobody_listens() -> None:
    with Server() as server:
        url = server.url
    with (
        Ranch(url, patience=0.2) as ranch,
        pytest.raises(UnavailableError, match="no answer") as caught,
    ):
        ranch.write("a", "hay")
    assert not caught.value.outcome_unknown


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
