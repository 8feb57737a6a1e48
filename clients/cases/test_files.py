"""Scrolls that hold any bytes."""

from __future__ import annotations

import pytest
from libraries import HOUR

from ranch_client import ChangedError, Ranch, RanchError, Read, Write, WriteFile

PICTURE = b"\x89PNG\r\n\x1a\n" + bytes(range(256)) * 5000


def test_files_come_back_byte_for_byte(ranch: Ranch) -> None:
    files = {
        "horse.png": (PICTURE, "image/png"),
        "empty.md": (b"", "text/markdown"),
        "marked.md": (b"\xef\xbb\xbfhay\r\n", None),
    }
    for path, (data, media_type) in files.items():
        revision = ranch.write_file(path, data, if_revision=0)
        file = ranch.read_file(path)
        assert file
        assert (file.data, file.media_type, file.revision) == (data, media_type, revision)
    listed = {entry.path: (entry.size, entry.media_type) for entry in ranch.list()}
    assert listed == {path: (len(data), kind) for path, (data, kind) in files.items()}
    assert ranch.read_file("missing") is None
    with pytest.raises(ChangedError):
        ranch.write_file("empty.md", PICTURE, if_revision=0)
    with pytest.raises(TypeError, match=r"must be (bytes|a Uint8Array)"):
        ranch.write_file("horse.png", None)  # type: ignore[arg-type]
    assert [ranch.delete("empty.md"), ranch.delete("empty.md")] == [True, False]


def test_methods_for_texts_refuse_a_file_but_fill_an_empty_note(ranch: Ranch) -> None:
    ranch.write_file("horse.png", PICTURE)
    for call in (ranch.read, lambda path: ranch.edit(path, str.upper)):
        with pytest.raises(RanchError) as raised:
            call("horse.png")
        assert raised.value.kind == "is-file"
    ranch.write_file("new.md", b"")
    ranch.edit("new.md", lambda text: text + "hay")
    assert str(ranch.read("new.md")) == "hay"


def test_versions_changes_and_hits_have_media_types(ranch: Ranch) -> None:
    first = ranch.write_file("horse", b"oats", media_type="image/x-horse")
    change = next(ranch.watch(since=0, texts=True))
    assert (change.media_type, change.text) == ("image/x-horse", None)
    assert [hit.media_type for hit in ranch.search("horse")] == ["image/x-horse"]
    assert not list(ranch.search("oats"))
    ranch.write("horse", "hay")
    assert [version.media_type for version in ranch.history("horse")] == [None, "image/x-horse"]
    earlier = ranch.read_file("horse", at=first)
    assert earlier
    assert earlier.data == b"oats"
    assert not list(ranch.search("horse hay"))
    assert [hit.path for hit in ranch.search("horse hay", titles=True)] == ["horse"]


def test_batches_carry_files_and_keep_expiries(ranch: Ranch) -> None:
    ranch.batch([WriteFile("a.png", PICTURE, ttl_s=HOUR), Write("b", "hay", ttl_s=HOUR)])
    ranch.batch([WriteFile("a.png", b"", keep_ttl=True), Write("b", "oats", keep_ttl=True)])
    file, text = ranch.batch([Read("a.png"), Read("b")], files=True)
    assert (file.data, file.media_type, file.text) == (b"", "image/png", None)
    assert (text.data, text.media_type, text.text) == (None, None, "oats")
    assert file.ttl_s
    ranch.batch([WriteFile("b.png", PICTURE)])
    assert ranch.batch([Read("b.png")], files=True)[0].data == PICTURE
    assert text.ttl_s


def test_the_advice_for_a_delimiter_byte_works(ranch: Ranch) -> None:
    output = "a tool's\x1coutput"
    for write in (ranch.write, ranch.append):
        with pytest.raises(
            RanchError, match=r"as a file.*call write_?[fF]ile\(.*text/plain"
        ) as caught:
            write("logs/tool", output)
        assert caught.value.kind == "delimiter"
    ranch.write_file("logs/tool", output.encode(), media_type="text/plain")
    file = ranch.read_file("logs/tool")
    assert file
    assert (file.data.decode(), file.media_type) == (output, "text/plain")
