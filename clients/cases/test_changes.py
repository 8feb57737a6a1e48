"""Searches, watches, histories and phexts, with a real ranch."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from libraries import Connect

    from ranch_client import Ranch


def test_search(ranch: Ranch, phext: str) -> None:
    ranch.write("horses/ann", "Ann likes hay.\u2028And öats!")
    ranch.write("horses/bob", "Bob likes carrots.")
    (hit,) = ranch.search("oats ann")
    assert (hit.phext, hit.path) == (phext, "horses/ann")
    assert hit.parts == ("", "Ann", " likes hay.\u2028And ", "öats", "!")
    assert hit.snippet == "Ann likes hay.\u2028And öats!"
    assert {hit.path for hit in ranch.search("likes -hay")} == {"horses/bob"}
    assert len(list(ranch.search("l.kes", regex=True, pattern="horses/", limit=1))) == 1
    assert list(ranch.search("ANN", case=True)) == []


def test_watch(ranch: Ranch, phext: str) -> None:
    ready: list[int] = []
    first = ranch.write("horses/ann", "hay\u2028oats\n")
    watch = ranch.watch("horses/", since=0, texts=True, on_ready=ready.append)
    change = next(watch)
    assert (change.phext, change.path, change.revision) == (phext, "horses/ann", first)
    assert change.text == "hay\u2028oats\n"
    ranch.edit("horses/ann", lambda text: f"{text}bran")
    assert next(watch).text == "hay\u2028oats\nbran"
    ranch.write("elsewhere", "x")
    ranch.delete("horses/ann")
    change = next(watch)
    assert (change.op, change.path) == ("delete", "horses/ann")
    assert len(ready) == 1
    assert next(ranch.watch(since=first)).path == "elsewhere"


def test_a_watch_delivers_texts_that_are_too_large_for_an_event(ranch: Ranch) -> None:
    texts = [letter * (1 << 20) + "ä" for letter in "ab"]
    first, _ = (ranch.write("a", text) for text in texts)
    watch = ranch.watch(since=first - 1, texts=True, every=True)
    assert [next(watch).text == text for text in texts] == [True, True]


def test_a_watch_covers_the_phext_that_reads_use(
    connect: Connect, ranch: Ranch, phext: str
) -> None:
    since = ranch.write(phext, "hay") - 1
    with connect() as default:
        default.write(phext, "oats")
        assert next(default.watch(phext, since=since)).phext == "index"
        assert next(default.watch(phext, since=since, phext="*")).phext == phext
        assert [hit.phext for hit in ranch.search("oats", pattern=phext, phext="*")] == ["index"]
        default.delete(phext)


def test_history(ranch: Ranch) -> None:
    first = ranch.write("notes/todo", "hay")
    ranch.append("notes/todo", " and oats")
    ranch.delete("notes/todo")
    versions = list(ranch.history("notes/todo"))
    assert [version.op for version in versions] == ["delete", "append", "write"]
    assert versions[-1].revision == first
    earlier = ranch.read("notes/todo", at=versions[1].revision)
    assert earlier is not None
    assert (earlier.text, earlier.revision) == ("hay and oats", versions[1].revision)
    restored = ranch.restore("notes/todo", first)
    now = ranch.read("notes/todo")
    assert now is not None
    assert (now.text, now.revision) == ("hay", restored)


def test_phexts(ranch: Ranch, phext: str) -> None:
    revision = ranch.write("a", "hay")
    (mine,) = (found for found in ranch.phexts() if found.name == phext)
    assert (mine.scrolls, mine.size, mine.revision) == (1, 3, revision)
