"""The caller's own idempotency keys, in a real ranch."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from ranch_client import Append, AsyncRanch, ChangedError, Ranch, RanchError

if TYPE_CHECKING:
    from collections.abc import Callable

# Each takes a client, an idempotency key, and the first revision of `a/b`.
CHANGES: dict[str, Callable[[Ranch, str, int], object]] = {
    "write": lambda it, key, _: it.write("a/b", "x", idempotency_key=key),
    "merge": lambda it, key, base: it.merge("a/b", "oats", base, idempotency_key=key).revision,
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
    "restore_all": lambda it, key, at: it.restore_all("a/", at, idempotency_key=key),
    "erase_history": lambda it, key, _: it.erase_history("a/b", idempotency_key=key),
}


@pytest.mark.parametrize("name", CHANGES)
def test_a_repetition_changes_nothing(ranch: Ranch, phext: str, name: str) -> None:
    revision = ranch.write("a/b", "hay")
    first = CHANGES[name](ranch, phext, revision)
    ranch.write("a/b", "later")
    entries, versions = list(ranch.list()), list(ranch.history("a/b"))
    with Ranch(phext=phext) as other:
        assert CHANGES[name](other, phext, revision) == first
    assert (list(ranch.list()), list(ranch.history("a/b"))) == (entries, versions)


def test_a_new_process_repeats_a_refused_change(ranch: Ranch, phext: str) -> None:
    ranch.write("a", "hay")
    with pytest.raises(ChangedError):
        ranch.write("a", "oats", if_revision=0, idempotency_key=phext)
    ranch.delete("a")
    write = f"write('a', 'oats', if_revision=0, idempotency_key={phext!r})"
    program = f"from ranch_client import Ranch; Ranch(phext={phext!r}, patience=0).{write}"
    subprocess.run([sys.executable, "-c", program], check=True)  # noqa: S603
    assert str(ranch.read("a")) == "oats"


@pytest.mark.anyio
async def test_a_key_is_for_one_change(phext: str) -> None:
    async with AsyncRanch(phext=phext) as ranch:
        await ranch.append("a", "hay", idempotency_key=phext)
        with pytest.raises(RanchError, match="another request"):
            await ranch.append("a", "oats", idempotency_key=phext)
        for key in ("", " a", "a\n", "ä", "a" * 256):
            with pytest.raises(ValueError, match="idempotency key"):
                await ranch.append("a", "oats", idempotency_key=key)
        assert str(await ranch.read("a")) == "hay"
