"""Lists with texts, of one level, and with a revision, in a real ranch."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from server import Server, json_answer

from ranch_client import Child, Ranch, Write, _listings, _pages

if TYPE_CHECKING:
    from libraries import Connect
    from relays import Spy

PNG = b"\x89PNG\r\n\x1a\n"


def test_a_list_has_texts_of_any_size(ranch: Ranch) -> None:
    texts = {
        "./1.2/a*": "star",
        "a/bom": "\ufeffhäy",
        "a/large": "\ufeff" + "h" * (17 << 20),
        "a/z": "oats",
    }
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
    phext: str, other: Ranch, spy: Spy, connect: Connect, ranch: Ranch
) -> None:
    def change() -> None:
        other.delete("a")
        other.write("b", "longer")
        other.write_file("c", PNG)

    ranch.batch([Write(path, "hay") for path in "abcde"])
    spy.before["batch"] = change
    entries = list(connect(spy.url, phext=phext).list(texts=True, limit=3))
    assert [(it.path, it.text) for it in entries] == [("b", "longer"), ("c", None), ("d", "hay")]
    listed = ranch.list(limit=3)
    assert [(it.revision, it.size, it.hash, it.media_type) for it in entries] == [
        (it.revision, it.size, it.hash, it.media_type) for it in listed
    ]


def test_long_lists_take_few_requests(phext: str, spy: Spy, connect: Connect, ranch: Ranch) -> None:
    ranch.batch([Write(f"many/n{number}", str(number)) for number in range(2500)])
    ranch.batch([Write("log", str(number)) for number in range(1100)])
    ranch, asked = connect(spy.url, phext=phext), spy.asked
    texts = [(it.path, it.text) for it in ranch.list("many/", texts=True)]
    assert texts == sorted((f"many/n{number}", str(number)) for number in range(2500))
    assert asked == ["list", "batch", "list", "batch", "batch"]
    asked.clear()
    assert len({version.revision for version in ranch.history("log")}) == 1100
    assert asked == ["history"] * 2
    assert [len(list(ranch.history("log", limit=n))) for n in (150, 1050)] == [150, 1050]
    assert len(ranch.list_folder("many")) == 2500


def test_one_level(ranch: Ranch, monkeypatch: pytest.MonkeyPatch) -> None:
    paths = ["a", "a/b", "a/c/d", "a/c/e/f", "./a*/g", "ab/h", "./1.2/i", "1.2.1/1.1.1/1.1.1"]
    revision = ranch.batch([Write(path, "hay") for path in paths])[-1].revision
    monkeypatch.setattr(_pages, "LIST", (1, 2))
    expected = [Child("a/b", False, 1, 3), Child("a/c/", True, 2, 6)]  # noqa: FBT003
    assert ranch.list_folder("a") == ranch.list_folder("a/") == expected
    top = {it.path: it.scrolls for it in ranch.list_folder()}
    assert [name for name in top if name != "1.2/"] == [
        "1.2.1/1.1.1/1.1.1",
        "a",
        "a/",
        "a*/",
        "ab/",
    ]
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
    assert len(ranch.list_folder(top.path)) == 2


def test_a_watch_continues_a_snapshot(
    phext: str, other: Ranch, spy: Spy, connect: Connect, ranch: Ranch
) -> None:
    ranch.batch([Write("a/old", "hay"), Write("a/gone", "oats"), Write("b", "bran")])
    changes = [Write("a/old", "straw"), Write("a/gone", ""), Write("a/new", "carrots")]
    spy.before["list"] = lambda: other.batch(changes)
    snapshot = connect(spy.url, phext=phext).snapshot("a/", texts=True)
    assert {it.path: it.text for it in snapshot.entries} == {"a/old": "hay", "a/gone": "oats"}
    watch = ranch.watch("a/", since=snapshot.revision, texts=True)
    assert [(it.path, it.text or "") for it, _ in zip(watch, changes[1:], strict=False)] == [
        (it.path, it.text) for it in changes[:2]
    ]


def test_a_snapshot_of_all_phexts_is_refused(connect: Connect, ranch: Ranch) -> None:
    with pytest.raises(ValueError, match="one phext"):
        ranch.snapshot(phext="*")
    for call in (ranch.list, ranch.list_folder, ranch.delete_all):
        with pytest.raises(ValueError, match="one phext"):
            call("a/", phext="*")
    with connect(phext="*") as everywhere, pytest.raises(ValueError, match="one phext"):
        everywhere.snapshot()


def test_a_snapshot_needs_no_history(connect: Connect) -> None:
    entry = {"coordinate": "a", "size": 3, "revision": 8, "modified": "2026-01-02T03:04:05Z"}
    with (
        Server(
            json_answer({"changes": [], "revision": 7}),
            json_answer({"type": "urn:ranch:error:history-dropped"}, 410),
            json_answer({"results": [entry], "next": None}),
        ) as server,
        connect(server.url) as ranch,
    ):
        snapshot = ranch.snapshot()
    assert (snapshot.revision, [it.revision for it in snapshot.entries]) == (7, [8])
    assert [request.params.get("at") for request in server.received] == [None, "7", None]


def test_texts_in_several_batches_and_an_empty_snapshot(
    connect: Connect, phext: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_listings, "_READ_BYTES_MAX", 5)
    with connect(phext=phext) as ranch:
        empty = ranch.snapshot()
        ranch.batch([Write("a/b", "hay"), Write("c", "oats")])
        assert [it.text for it in ranch.list(texts=True)] == ["hay", "oats"]
        assert [it.path for it in ranch.list_folder()] == ["a/", "c"]
        assert (empty.entries, (next(ranch.watch(since=empty.revision))).path) == ([], "a/b")
