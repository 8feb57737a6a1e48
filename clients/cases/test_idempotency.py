"""The caller's own idempotency keys, in a real ranch."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from ranch_client import Append, ChangedError, Ranch, RanchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from libraries import Connect, Library

# Each takes a client, an idempotency key, and the first revision of `a/b`.
CHANGES: dict[str, Callable[[Ranch, str, int], object]] = {
    "write": lambda it, key, _: it.write("a/b", "x", idempotency_key=key),
    "merge": lambda it, key, base: it.merge("a/b", "oats", base, idempotency_key=key),
    "write_file": lambda it, key, _: it.write_file("a/b", b"\xff", idempotency_key=key),
    "small upload": lambda it, key, _: it.upload("a/b", b"\xff", idempotency_key=key),
    "large upload": lambda it, key, _: it.upload("a/b", b"\xff" * 600_000, idempotency_key=key),
    "append": lambda it, key, _: it.append("a/b", "x", idempotency_key=key),
    "touch": lambda it, key, _: it.touch("a/b", 600, idempotency_key=key),
    "delete": lambda it, key, _: it.delete("a/b", idempotency_key=key),
    "batch": lambda it, key, _: it.batch([Append("a/b", "x")], idempotency_key=key),
    "restore": lambda it, key, at: it.restore("a/b", at, idempotency_key=key),
    "move": lambda it, key, _: it.move("a/", "c/", idempotency_key=key),
    "copy": lambda it, key, _: it.copy("a/", "c/", idempotency_key=key),
    "delete_all": lambda it, key, _: it.delete_all("a/", idempotency_key=key),
    "erasing delete_all": lambda it, key, _: it.delete_all("a/", erase=True, idempotency_key=key),
    "restore_all": lambda it, key, at: it.restore_all("a/", at, idempotency_key=key),
    "erase_history": lambda it, key, _: it.erase_history("a/b", idempotency_key=key),
}


@pytest.mark.parametrize("name", CHANGES)
def test_a_repetition_changes_nothing(
    connect: Connect, ranch: Ranch, phext: str, name: str
) -> None:
    revision = ranch.write("a/b", "hay")
    first = CHANGES[name](ranch, phext, revision)
    ranch.write("a/b", "later")
    entries, versions = list(ranch.list()), list(ranch.history("a/b"))
    assert CHANGES[name](connect(phext=phext, patience=0), phext, revision) == first
    assert (list(ranch.list()), list(ranch.history("a/b"))) == (entries, versions)


def test_a_new_client_repeats_a_refused_change(phext: str, connect: Connect, ranch: Ranch) -> None:
    ranch.write("a", "hay")
    with pytest.raises(ChangedError):
        ranch.write("a", "oats", if_revision=0, idempotency_key=phext)
    ranch.delete("a")
    connect(phext=phext, patience=0).write("a", "oats", if_revision=0, idempotency_key=phext)
    assert str(ranch.read("a")) == "oats"


def test_a_key_is_for_one_change(phext: str, library: Library, ranch: Ranch) -> None:
    ranch.append("a", "hay", idempotency_key=phext)
    with pytest.raises(RanchError, match="another request"):
        ranch.append("a", "oats", idempotency_key=phext)
    for key in ("", " a", "a\n", "ä", "a" * 256):
        with pytest.raises(library.invalid, match=r"idempotency ?[kK]ey"):
            ranch.append("a", "oats", idempotency_key=key)
    assert str(ranch.read("a")) == "hay"
