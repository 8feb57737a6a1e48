"""Reads, writes and folders, with a real ranch."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING

import pytest

from ranch_client import (
    Append,
    ChangedError,
    Delete,
    LinkChange,
    Ranch,
    RanchError,
    Read,
    Write,
    canonical,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from libraries import Connect

    from ranch_client import Entry

PATHS = [
    "notes/todo",
    "notes/2026/tödo list.md",
    "1.1.1/1.1.1/1.1.2",
    "50%",
    "a+b & c=d?e#f",
    "notes%2Ftodo",
    "日記/🐎",
    "agent.1.1/notes.x/1",
    "tasks/07",
]


def test_every_path_has_its_own_scroll(ranch: Ranch) -> None:
    for path in PATHS:
        ranch.write(path, f"text of {path}")
    for path in PATHS:
        scroll = ranch.read(path)
        assert scroll is not None
        assert str(scroll) == f"text of {path}"
    assert {entry.path for entry in ranch.list()} == {canonical(path) for path in PATHS}


def test_reading_and_writing(ranch: Ranch) -> None:
    assert ranch.read("notes/todo") is None
    first = ranch.write("notes/todo", "\ufeffhay", if_revision=0)
    second = ranch.append("notes/todo", "\n🌾 oats")
    scroll = ranch.read("notes/todo")
    assert scroll is not None
    assert (scroll.text, scroll.revision) == ("\ufeffhay\n🌾 oats", second)
    assert first < second
    assert scroll.modified is not None
    assert abs(scroll.modified - datetime.now(timezone.utc)) < timedelta(minutes=1)
    with pytest.raises(ChangedError, match=f"at revision {second}"):
        ranch.write("notes/todo", "x", if_revision=first)
    assert ranch.delete("notes/todo", if_revision=second)
    assert not ranch.delete("notes/todo")
    assert ranch.read("notes/todo") is None
    # A stale read may still find the deleted scroll.
    assert ranch.read("notes/never", stale=True) is None


def test_lists_have_pages(ranch: Ranch) -> None:
    ranch.batch(Write(f"many/{number}", "x") for number in range(1, 2101))
    entries = list(ranch.list("many/"))
    assert [entry.path for entry in entries] == [f"many/{number}" for number in range(1, 2101)]
    assert len(list(ranch.list("many/", after="many/50"))) == 2050
    assert [entry.size for entry in ranch.list("many/", limit=3)] == [1, 1, 1]


def test_batches(ranch: Ranch) -> None:
    results = ranch.batch([Write("a", "1"), Append("a", "2"), Read("a"), Delete("a"), Read("a")])
    assert [result.status for result in results] == [200, 200, 200, 200, 404]
    assert (results[2].text, results[4].ok) == ("12", False)
    with pytest.raises(ChangedError) as caught:
        ranch.batch([Write("a", "1"), Delete("b", if_revision=5)])
    assert caught.value.failed == 1
    assert ranch.read("a") is None
    mixed = ranch.batch([Append("a", "1"), Read("a"), Delete("b", if_revision=5)], atomic=False)
    assert [(it.ok, it.status, it.text) for it in mixed] == [
        (True, 200, None),
        (True, 200, "1"),
        (False, 412, None),
    ]
    assert not ranch.delete("*")
    assert str(ranch.read("a")) == "1"


def test_edits_lose_nothing(ranch: Ranch) -> None:
    def add(number: int) -> int:
        return ranch.edit("log", lambda text: f"{text}{number}\n")

    with ThreadPoolExecutor(8) as threads:
        revisions = list(threads.map(add, range(40)))
    scroll = ranch.read("log")
    assert scroll is not None
    assert sorted(map(int, scroll.text.split())) == list(range(40))
    assert max(revisions) == scroll.revision
    assert ranch.edit("log", lambda text: text) == scroll.revision
    with pytest.raises(TypeError, match="must return the new text"):
        ranch.edit("log", lambda _: None)  # type: ignore[arg-type, return-value]


def test_other_tenants_and_keys(admin: Ranch, phext: str, connect: Connect) -> None:
    """The profile `memory` and read-only keys change what the server does."""
    key = admin.add_tenant(phext, profile="memory").secret
    reader = admin.add_key(phext, role="ro").secret
    with connect(key=key) as ranch:
        ranch.write("a", "hay")
        ranch.append("a", " and oats")
    with connect(key=reader) as ranch:
        assert str(ranch.read("a")) == "hay and oats"
        assert ranch.batch([Read("a")])[0].text == "hay and oats"
        with pytest.raises(RanchError, match="this key may only read") as caught:
            ranch.write("a", "x")
        assert caught.value.kind == "read-only-key"


def test_refusals_are_explained(connect: Connect, ranch: Ranch) -> None:
    with pytest.raises(RanchError, match="malformed coordinate") as caught:
        ranch.read("2.2.2")
    assert (caught.value.status, caught.value.field) == (400, "c")
    with pytest.raises(RanchError, match="phext delimiter"):
        ranch.write("a", "\x17")
    with connect(key="wrong") as stranger, pytest.raises(RanchError, match="does not know the key"):
        stranger.read("a")


def test_folders_are_moved_deleted_and_restored(ranch: Ranch, phext: str) -> None:
    def paths(entries: Iterable[Entry]) -> list[str]:
        return [entry.path for entry in entries]

    ranch.write("notes/a", "hay")
    before = ranch.write("notes/b ü.md", "oats")
    planned = ranch.move("notes/", "old/", dry_run=True).changes
    assert [(one.source, one.path) for one in planned] == [
        ("notes/a", "old/a"),
        ("notes/b ü.md", "old/b ü.md"),
    ]
    moved = ranch.move("notes/", "old/")
    assert (moved.undo_at >= before, moved.created) == (True, 2)
    assert next(ranch.watch("old/", phext=phext, since=before)).folder_move == ("notes/", "old/")
    assert [version.path for version in ranch.history("old/a")] == [None, "notes/a"]
    assert ranch.copy("old/", to_phext=f"{phext}-copy").size == len("hayoats")
    with pytest.raises(RanchError, match="exists"):
        ranch.copy("old/a", "old/b ü.md")
    assert ranch.delete_all("old/").deleted == len(planned)
    assert paths(ranch.list("old/", deleted=True)) == ["old/a", "old/b ü.md"]
    assert paths(ranch.list(at=before)) == ["notes/a", "notes/b ü.md"]
    assert ranch.batch([Read("notes/a")], at=before)[0].text == "hay"
    assert [one.change for one in ranch.diff("", before)] == ["deleted", "deleted"]
    assert ranch.restore_all("*", before).created == len(planned)
    assert paths(ranch.list(at=timedelta(0))) == ["notes/a", "notes/b ü.md"]
    erasure = ranch.erase_versions("old/a").erasure
    assert erasure is not None
    assert {(one.path, one.versions) for one in erasure.erased} == {("old/a", 1), ("notes/a", 1)}
    copies = {(one.phext, one.path) for one in erasure.kept if one.reason == "copy"}
    assert copies == {(f"{phext}-copy", "old/a"), (phext, "notes/a")}
    ranch.write("notes/a", "straw")
    assert ranch.erase_history("notes/a") == 1
    assert list(ranch.history("old/a")) == []


def test_the_history_of_a_folder_is_erased(ranch: Ranch) -> None:
    for path in ("users/103", "users/103/a", "users/103/b", "users/1030/a"):
        ranch.write(path, "secret")
    ranch.delete_all("users")
    with pytest.raises(RanchError, match="is a folder"):
        ranch.erase_versions("users/103")
    assert ranch.erase_history("users/103", recursive=False) == 1
    assert ranch.erase_history("users/103", recursive=True) == len(["a", "b"])
    assert [one.path for one in ranch.list(deleted=True)] == ["users/1030/a"]
    assert ranch.erase_history("users/1030/a") == 1


def test_a_move_updates_links_and_is_undone(ranch: Ranch) -> None:
    ranch.write("Plan.md", "hay")
    ranch.write("Home.md", "[[Plan]]")
    planned = ranch.move("Plan.md", "Goals.md", update_links=True, dry_run=True)
    assert planned.link_changes == (LinkChange("Home.md", "Plan", "Goals"),)
    done = ranch.move("Plan.md", "Goals.md", update_links=True)
    assert (done.links, ranch.batch([Read("Home.md")])[0].text) == (1, "[[Goals]]")
    ranch.write("Later.md", "oats")
    undone = ranch.restore_all("*", done.undo_at, until=done.revision)
    assert (undone.created, undone.replaced, undone.deleted) == (1, 1, 1)
    assert [entry.path for entry in ranch.list()] == ["Home.md", "Later.md", "Plan.md"]


def test_an_erasure_names_the_current_text(ranch: Ranch) -> None:
    before = ranch.write("notes/a", "hay")
    ranch.move("notes/", "old/")
    ranch.delete_all("old/")
    ranch.restore_all("*", before)
    erasure = ranch.erase_versions("old/a").erasure
    assert erasure
    assert [it.path for it in erasure.erased] == ["old/a", "notes/a"]
    assert ("notes/a", "current") in [(it.path, it.reason) for it in erasure.kept]


def test_a_folder_is_deleted_with_its_history(phext: str, connect: Connect, ranch: Ranch) -> None:
    for text in ("secret", "later"):
        before = ranch.batch([Write(it, text) for it in ("ann/a", "ann/gone", "bob/a")])[
            -1
        ].revision
    ranch.delete("ann/gone")
    ranch.copy("ann/a", "copy")
    assert ranch.delete_all("ann/", erase=True, dry_run=True).deleted == 1
    assert len(list(ranch.history("ann/a"))) == 2
    report = ranch.delete_all("ann/", erase=True)
    assert (report.deleted, report.undoable) == (1, False)
    assert report.erasure
    assert [(it.path, it.reason) for it in report.erasure.kept] == [("copy", "copy")]
    assert [len(list(ranch.history(it))) for it in ("ann/a", "ann/gone", "bob/a")] == [0, 0, 2]
    assert not list(ranch.list("ann/", deleted=True))
    assert str(ranch.read("bob/a", at=before)) == "later"
    assert ranch.delete_all("ann/", erase=True).deleted == 0
    agent = connect(key=ranch.add_child_key(phext).secret, phext=phext)
    with pytest.raises(RanchError, match="may not erase"):
        agent.delete_all("bob/", erase=True)
    assert ranch.read("bob/a")
