"""Lists with texts, of one level, and with a revision, in a real ranch."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

import httpx
import pytest
from server import Server, json_answer

from ranch_client import AsyncRanch, Child, Ranch, Write, _listings, _pages

if TYPE_CHECKING:
    from collections.abc import Callable

PNG = b"\x89PNG\r\n\x1a\n"


def spy(monkeypatch: pytest.MonkeyPatch, before: Callable[[str], object]) -> None:
    """Call a function with the endpoint of each request, before it is sent."""
    send = httpx.Client.send

    def spying(http: httpx.Client, request: httpx.Request, **options: Any) -> httpx.Response:
        before(request.url.path.split("/")[3])
        return send(http, request, **options)

    monkeypatch.setattr(httpx.Client, "send", spying)


def before_first(monkeypatch: pytest.MonkeyPatch, endpoint: str, change: Callable[[], Any]) -> None:
    changes = [change]
    spy(monkeypatch, lambda it: changes.pop()() if changes and it == endpoint else None)


def test_a_list_has_texts_of_any_size(ranch: Ranch) -> None:
    texts = {"./1.2/a*": "star", "a/bom": "\ufeffhäy", "a/large": "h" * (17 << 20), "a/z": "oats"}
    for path, text in texts.items():
        ranch.write(path, text)
    ranch.write_file("a/horse.png", PNG)
    entries = list(ranch.list(texts=True))
    assert {it.path.removeprefix("./"): it.text for it in entries} == {
        **{path.removeprefix("./"): text for path, text in texts.items()},
        "a/horse.png": None,
    }
    assert [replace(it, text=None) for it in entries] == list(ranch.list())
    before = ranch.write("a/z", "bran")
    ranch.delete("a/z")
    assert [it.text for it in ranch.list("a/z", at=before, texts=True)] == ["bran"]
    with pytest.raises(ValueError, match="no texts"):
        ranch.list(deleted=True, texts=True)


def test_an_entry_describes_its_text_despite_changes(
    ranch: Ranch, monkeypatch: pytest.MonkeyPatch
) -> None:
    def change() -> None:
        ranch.delete("a")
        ranch.write("b", "longer")
        ranch.write_file("c", PNG)

    ranch.batch([Write(path, "hay") for path in "abcde"])
    before_first(monkeypatch, "batch", change)
    entries = list(ranch.list(texts=True, limit=3))
    assert [(it.path, it.text) for it in entries] == [("b", "longer"), ("c", None), ("d", "hay")]
    listed = ranch.list(limit=3)
    assert [(it.revision, it.size, it.hash, it.media_type) for it in entries] == [
        (it.revision, it.size, it.hash, it.media_type) for it in listed
    ]


def test_long_lists_take_few_requests(ranch: Ranch, monkeypatch: pytest.MonkeyPatch) -> None:
    ranch.batch([Write(f"many/n{number}", str(number)) for number in range(2500)])
    ranch.batch([Write("log", str(number)) for number in range(1100)])
    asked: list[str] = []
    spy(monkeypatch, asked.append)
    texts = {it.path: it.text for it in ranch.list("many/", texts=True)}
    assert texts == {f"many/n{number}": str(number) for number in range(2500)}
    assert asked == ["list", "batch", "list", "batch", "batch"]
    asked.clear()
    assert len({version.revision for version in ranch.history("log")}) == 1100
    assert asked == ["history"] * 2
    assert [len(list(ranch.history("log", limit=n))) for n in (150, 1050)] == [150, 1050]


def test_one_level(ranch: Ranch, monkeypatch: pytest.MonkeyPatch) -> None:
    paths = ["a", "a/b", "a/c/d", "a/c/e/f", "./a*/g", "ab/h", "./1.2/i", "1.2.1/1.1.1/1.1.1"]
    revision = ranch.batch([Write(path, "hay") for path in paths])[-1].revision
    monkeypatch.setattr(_pages, "LIST", (1, 2))
    expected = [Child("a/b", False, 1, 3), Child("a/c/", True, 2, 6)]  # noqa: FBT003
    assert ranch.list_folder("a") == ranch.list_folder("a/") == expected
    top = {it.path: it.scrolls for it in ranch.list_folder()}
    assert top == {"1.2.1/1.1.1/1.1.1": 1, "1.2/": 1, "a": 1, "a/": 3, "a*/": 1, "ab/": 1}
    assert [it.path for name in ("a*/", "1.2/") for it in ranch.list_folder(name)] == [
        "a*/g",
        "1.2/i",
    ]
    ranch.delete_all("a/")
    assert (ranch.list_folder("a"), ranch.list_folder("a", at=revision)) == ([], expected)


def test_a_folder_of_named_coordinates_can_be_opened(ranch: Ranch) -> None:
    ranch.batch([Write(path, "hay") for path in ("agent.1.1/notes.x.1/1.1.1", "./agent.1.1/x")])
    (top,) = ranch.list_folder()
    assert (top.path, top.scrolls) == ("agent.1.1/", 2)
    assert sum(it.scrolls for it in ranch.list_folder(top.path)) == 2


def test_a_watch_continues_a_snapshot(ranch: Ranch, monkeypatch: pytest.MonkeyPatch) -> None:
    ranch.batch([Write("a/old", "hay"), Write("a/gone", "oats"), Write("b", "bran")])
    changes = [Write("a/old", "straw"), Write("a/gone", ""), Write("a/new", "carrots")]
    before_first(monkeypatch, "list", lambda: ranch.batch(changes))
    snapshot = ranch.snapshot("a/", texts=True)
    assert {it.path: it.text for it in snapshot.entries} == {"a/old": "hay", "a/gone": "oats"}
    watch = ranch.watch("a/", since=snapshot.revision, texts=True)
    assert [(it.path, it.text or "") for it, _ in zip(watch, changes[1:], strict=False)] == [
        (it.path, it.text) for it in changes[:2]
    ]


def test_a_snapshot_of_all_phexts_is_refused(ranch: Ranch) -> None:
    with pytest.raises(ValueError, match="one phext"):
        ranch.snapshot(phext="*")
    for call in (ranch.list, ranch.list_folder, ranch.delete_all):
        with pytest.raises(ValueError, match="one phext"):
            call("a/", phext="*")
    with Ranch(phext="*") as everywhere, pytest.raises(ValueError, match="one phext"):
        everywhere.snapshot()


def test_a_snapshot_needs_no_history() -> None:
    entry = {"coordinate": "a", "size": 3, "revision": 8, "modified": "2026-01-02T03:04:05Z"}
    with (
        Server(
            json_answer({"changes": [], "revision": 7}),
            json_answer({"type": "urn:ranch:error:history-dropped"}, 410),
            json_answer({"results": [entry], "next": None}),
        ) as server,
        Ranch(server.url) as ranch,
    ):
        snapshot = ranch.snapshot()
    assert (snapshot.revision, [it.revision for it in snapshot.entries]) == (7, [8])
    assert [request.params.get("at") for request in server.received] == [None, "7", None]


@pytest.mark.anyio
async def test_asynchronous_listings(phext: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_listings, "_READ_BYTES_MAX", 5)
    async with AsyncRanch(phext=phext) as ranch:
        empty = await ranch.snapshot()
        await ranch.batch([Write("a/b", "hay"), Write("c", "oats")])
        assert [it.text async for it in ranch.list(texts=True)] == ["hay", "oats"]
        assert [it.path for it in await ranch.list_folder()] == ["a/", "c"]
        assert (empty.entries, (await anext(ranch.watch(since=empty.revision))).path) == ([], "a/b")
