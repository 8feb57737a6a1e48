"""Exports have the contents of one revision."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING

import pytest

from ranch_client import GoneError, Ranch, Rule, Write

if TYPE_CHECKING:
    from libraries import Connect
    from relays import Spy

MTIME = datetime(2019, 5, 6, tzinfo=timezone.utc)


def test_an_export_has_all_bytes_despite_changes(ranch: Ranch) -> None:
    files = {
        "ann/a*.md": ("\ufeffhäy".encode(), None),
        "ann/empty.md": (b"", "text/markdown"),
        "ann/horse.png": (bytes(range(256)), "image/png"),
        "ann/large.bin": (b"\xff" * (17 << 20), "application/octet-stream"),
        "ann/z": (b"oats", None),
    }
    for path, (data, media_type) in files.items():
        ranch.upload(path, data, media_type=media_type, mtime=MTIME, executable=True)
    last = ranch.write("anna/a", "not Ann's")
    export = ranch.export("ann/")
    ranch.write("ann/new", "bran")
    first = next(export.files)
    ranch.move("ann/z", "ann/b")
    ranch.delete("ann/large.bin")
    found = [first, *export.files]
    assert {it.path: (it.data, it.media_type) for it in found} == files
    assert {(it.mtime, it.executable) for it in found} == {(MTIME, True)}
    assert max(it.revision for it in found) < last <= export.revision
    assert next(ranch.watch("ann/", since=export.revision)).path == "ann/new"


def test_many_scrolls_take_few_requests(
    ranch: Ranch, connect: Connect, spy: Spy, phext: str
) -> None:
    ranch.batch([Write(f"many/{number}", str(number)) for number in range(1, 2501)])
    export = connect(spy.url, phext=phext).export("many/")
    assert [int(it.data) for it in export.files] == list(range(1, 2501))
    assert spy.asked == ["watch", "list", "batch", "list", "batch", "batch"]


def test_all_phexts_are_exported_as_they_were(admin: Ranch, connect: Connect, phext: str) -> None:
    ranch = connect(key=admin.add_tenant(phext).secret)
    ranch.batch([Write("ann/a", name, name) for name in ("chats", "index", "notes")])
    ranch.write("bob/a", "hay", phext="others")
    export = ranch.export("ann/", phext="*")
    ranch.delete_all("*", phext="notes")
    ranch.write("ann/a", "later", phext="new")
    expected = [(name, name.encode()) for name in ("chats", "index", "notes")]
    assert [(it.phext, it.data) for it in export.files] == expected
    earlier = ranch.export("ann/", phext="*", at=export.revision)
    assert [(it.phext, it.data) for it in earlier.files] == expected
    assert [it.phext for it in ranch.export("ann/", at=timedelta(0)).files] == ["index"]
    assert not list(ranch.export("nobody/", phext="*").files)
    scoped = connect(key=ranch.add_child_key("bob", scope=[Rule("bob/")]).secret)
    assert [it.path for it in scoped.export("*", phext="*").files] == ["bob/a"]


def test_an_export_that_loses_a_version_fails(admin: Ranch, connect: Connect, phext: str) -> None:
    ranch = connect(key=admin.add_tenant(phext, history_s=0).secret)
    ranch.batch([Write(path, "hay") for path in ("ann/a", "ann/b", "bob/a")])
    export = ranch.export("ann/")
    ranch.write("bob/a", "oats")
    assert [it.data for it in export.files] == [b"hay"] * 2
    export = ranch.export("ann/")
    ranch.write("ann/b", "oats")
    ranch.erase_history("ann/b")
    with pytest.raises(GoneError):
        list(export.files)


def test_an_empty_pattern_exports_nothing(ranch: Ranch) -> None:
    ranch.write("ann/a", "hay")
    for pattern in ("", "/", " "):
        with pytest.raises(ValueError, match="is empty"):
            ranch.export(pattern)
