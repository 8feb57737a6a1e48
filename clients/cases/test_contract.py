"""Searches, watches, histories and phexts: what is sent, and what answers mean."""

from __future__ import annotations

from datetime import datetime, timezone

import pytest
from libraries import Connect, Library, Python
from server import DROPPED, Answer, Server, events, json_answer

from ranch_client import (
    Change,
    GoneError,
    Hit,
    Phext,
    RanchError,
    Scroll,
    UnavailableError,
    Version,
)

TIME = "2026-01-02T03:04:05Z"
MODIFIED = datetime(2026, 1, 2, 3, 4, 5, tzinfo=timezone.utc)


def change(revision: int, text: str = "") -> tuple[str, dict[str, object]]:
    data = {"op": "write", "p": "notes", "coordinate": "a/b", "bytes": 5, "modified": TIME}
    return "change", {"revision": revision, **data, "text": text}


def hit(revision: int) -> dict[str, object]:
    place = {"p": "notes", "coordinate": "a", "revision": revision, "offset": 4}
    return {**place, "score": 3.5, "parts": ["buy ", "hay", " now"]}


def test_search_pages_until_the_limit(library: Library, connect: Connect) -> None:
    with (
        Server(
            json_answer({"results": [hit(1), hit(2)], "next": "x", "complete": True}),
            json_answer({"results": [], "next": "y", "complete": False}),
            json_answer({"results": [hit(3)], "next": "z", "complete": True}),
        ) as server,
        connect(server.url) as ranch,
    ):
        hits = list(ranch.search("hay", pattern="notes/", phext="notes", limit=3))
        assert hits[0] == Hit("notes", "a", 3.5, 1, 4, ("buy ", "hay", " now"))
        assert ([found.revision for found in hits], hits[0].snippet) == ([1, 2, 3], "buy hay now")
    first, second, third = (request.params for request in server.received)
    order = {"order": "rank"} if isinstance(library, Python) else {}
    assert first == {"q": "hay", "in": "notes/", "p": "notes", "limit": "3", **order}
    assert [second, third] == [{**first, "limit": "1", "after": after} for after in "xy"]


def test_a_regular_expression_is_sent_as_such(connect: Connect) -> None:
    with Server(json_answer({"results": [], "next": None})) as server, connect(server.url) as ranch:
        assert list(ranch.search("ha+y", regex=True, case=True, order="newest")) == []
    expected = {"re": "ha+y", "case": "true", "order": "newest", "limit": "20"}
    assert server.received[0].params == expected


def test_history_and_earlier_texts(connect: Connect) -> None:
    versions = [{"revision": 9, "op": "append", "bytes": 5, "modified": TIME}]
    restored = Answer(200, b"Restored 5 bytes", {"X-Ranch-Revision": "10"})
    with (
        Server(
            json_answer({"results": versions, "next": None}),
            Answer(200, "\ufeffhello".encode(), {"X-Ranch-Revision": "8"}),
            restored,
        ) as server,
        connect(server.url) as ranch,
    ):
        assert list(ranch.history("notes/todo")) == [Version(9, "append", 5, MODIFIED)]
        assert ranch.read("notes/todo", at=MODIFIED) == Scroll("notes/todo", "\ufeffhello", 8)
        assert ranch.restore("notes/todo", 8) == 10
    assert server.received[1].params == {"at": "2026-01-02T03:04:05.000Z"}
    assert (server.received[2].method, server.received[2].params) == ("POST", {"at": "8"})
    assert "idempotency-key" in server.received[2].headers


def test_phexts(connect: Connect) -> None:
    phext = {"p": "notes", "scrolls": 3, "bytes": 120, "revision": 17, "modified": TIME}
    with (
        Server(json_answer({"results": [phext], "next": None})) as server,
        connect(server.url) as ranch,
    ):
        assert list(ranch.phexts()) == [Phext("notes", 3, 120, 17, MODIFIED)]


def test_a_watch_resumes_after_the_last_event(connect: Connect) -> None:
    ready: list[int] = []
    # Python's `splitlines` would end a line at U+2028.
    text = "hay\u2028oats\n"
    with (
        Server(
            events(change(3, text), ("ready", {"revision": 4})),
            DROPPED,
            Answer(503, b"no leader", {"Retry-After": "0"}),
            events(("bookmark", {"revision": 8}), ("ready", {"revision": 8})),
            events(change(9)),
        ) as server,
        connect(server.url) as ranch,
    ):
        watch = ranch.watch("notes/", since=0, texts=True, every=True, on_ready=ready.append)
        first, second = next(watch), next(watch)
    assert first == Change(3, "write", "notes", "a/b", 5, MODIFIED, text)
    assert (second.revision, ready) == (9, [4])
    assert server.received[0].params == {
        "p": "index",
        "in": "notes/",
        "from": "0",
        "texts": "true",
        "every": "true",
    }
    assert [request.params["from"] for request in server.received[1:]] == ["4", "4", "4", "8"]


def test_a_listing_resumes_with_its_cursor(connect: Connect) -> None:
    name, data = change(3)
    with (
        Server(events((name, {**data, "cursor": "3-90"})), events(change(91))) as server,
        connect(server.url) as ranch,
    ):
        watch = ranch.watch(since="2-90")
        assert [next(watch).cursor, next(watch).cursor] == ["3-90", None]
    assert [request.params["from"] for request in server.received] == ["2-90", "3-90"]


def test_a_watch_ends_with_a_final_refusal(connect: Connect) -> None:
    gone = {"type": "urn:ranch:error:gone", "detail": "begin again with from=0", "revision": 99}
    with Server(json_answer(gone, 410)) as server, connect(server.url) as ranch:
        with pytest.raises(GoneError, match="begin again") as caught:
            next(ranch.watch(since=5))
        assert caught.value.revision == 99
    with (
        Server(Answer(401, b"Unauthorized")) as server,
        connect(server.url) as ranch,
        pytest.raises(RanchError, match="does not know the key"),
    ):
        next(ranch.watch())


def test_a_watch_that_never_connected_gives_up(connect: Connect) -> None:
    with (
        Server(DROPPED) as server,
        connect(server.url, patience=0) as ranch,
        pytest.raises(UnavailableError, match="no answer"),
    ):
        next(ranch.watch())


def test_a_stream_without_events_is_no_success(connect: Connect) -> None:
    of_proxy = Answer(200, b"retry: 2000\n\n", {"Content-Type": "text/event-stream"})
    with (
        Server(of_proxy) as server,
        connect(server.url, patience=0) as ranch,
        pytest.raises(UnavailableError),
    ):
        next(ranch.watch())


def test_a_large_operation_is_continued_under_one_key(connect: Connect) -> None:
    def report(scrolls: int, *, done: bool) -> Answer:
        counts = {"scrolls": scrolls, "total": 9, "bytes": 0, "created": 0, "replaced": 0}
        rest = {"deleted": scrolls, "skipped": 0, "revision": 20, "undo_at": 11, "changes": []}
        return json_answer({"done": done, **counts, **rest})

    progress: list[int] = []
    with (
        Server(report(4, done=False), DROPPED, report(9, done=True)) as server,
        connect(server.url) as ranch,
    ):
        last = ranch.delete_all("notes/", on_progress=lambda now: progress.append(now.scrolls))
    assert (progress, last.scrolls, last.undo_at) == ([4], 9, 11)
    assert len({request.headers["idempotency-key"] for request in server.received}) == 1


def test_waiting_asks_until_the_operation_has_ended(connect: Connect) -> None:
    counts = dict.fromkeys(["scrolls", "total", "bytes", "created", "replaced", "deleted"], 9)
    report = {**counts, "skipped": 0, "revision": 20, "undo_at": 11, "changes": []}
    move = {"id": "ab", "kind": "move", "p": "notes", "from": "a/", "to": "b/", "started": TIME}
    running, done = ({**move, "state": state, "report": report} for state in ("running", "done"))
    with (
        Server(*map(json_answer, ({"operations": [running]}, running, done))) as server,
        connect(server.url) as ranch,
    ):
        (listed,) = ranch.operations()
        ended = ranch.wait(listed.id)
    assert ended
    assert (ended.state, ended.source, ended.target, ended.report.undo_at) == (
        "done",
        "a/",
        "b/",
        11,
    )
    assert server.received[2].path == "/api/v2/operations/ab"


def test_a_server_that_ignores_the_moment_is_an_error(connect: Connect) -> None:
    with (
        Server(json_answer({"results": [], "next": None})) as server,
        connect(server.url) as ranch,
        pytest.raises(RanchError, match="too old"),
    ):
        list(ranch.list(deleted=True))


def test_a_watch_without_a_start_resumes_as_well(connect: Connect) -> None:
    with Server(events(change(3)), DROPPED, events(change(5))) as server:
        watch = connect(server.url).watch()
        assert [next(watch).revision, next(watch).revision] == [3, 5]
    assert [request.params.get("from") for request in server.received] == [None, "3", "3"]


def test_a_search_can_demand_a_similarity(connect: Connect) -> None:
    with Server(json_answer({"results": [{**hit(1), "similarity": 0}], "next": None})) as server:
        (found,) = connect(server.url).search(
            "oats", match="any", order="similarity", min_similarity=0
        )
    assert found.similarity == 0
    asked = {"q": "oats", "match": "any", "order": "similarity", "min_similarity": "0"}
    assert server.received[0].params == {**asked, "limit": "20"}
