"""Empty arguments, which an unset variable produces, and revisions that do not exist yet."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import pytest
from libraries import HOUR, Connect, Library, Python

from ranch_client import Delete, Ranch, RanchError

if TYPE_CHECKING:
    from collections.abc import Callable

blanks = pytest.mark.parametrize("blank", ["", " ", " \n"])


@blanks
@pytest.mark.parametrize("name", ["url", "key", "context", "phext"])
def test_a_setting_is_not_empty(library: Library, connect: Connect, name: str, blank: Any) -> None:
    cause = "is empty|invalid address" if isinstance(library, Python) else "is empty"
    with pytest.raises(ValueError, match=cause):
        connect(**{name: blank})


@blanks
@pytest.mark.parametrize("name", ["URL", "KEY", "CONTEXT", "CONFIG_DIR"])
def test_a_variable_is_not_empty(
    connect: Connect, name: str, blank: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("RANCH_KEY")
    monkeypatch.setenv(f"RANCH_{name}", blank)
    with pytest.raises(ValueError, match=f"RANCH_{name} is empty"):
        connect()


@blanks
def test_an_empty_argument_changes_nothing(library: Library, ranch: Ranch, blank: str) -> None:
    ranch.write("a", "hay")
    calls: list[Callable[[], object]] = [
        lambda: ranch.delete_all("*", phext=blank),
        lambda: ranch.write("a", "oats", phext=blank),
        lambda: ranch.batch([Delete("a", blank)]),
        lambda: ranch.move("a", "b", to_phext=blank),
        lambda: [*ranch.list(at=blank)],
        lambda: ranch.export("*", phext=blank),
    ]
    for call in calls:
        with pytest.raises(library.invalid, match="is empty"):
            call()
    with pytest.raises((ValueError, RanchError), match="is empty"):
        ranch.restore_all(blank, 0)
    assert [entry.path for entry in ranch.list()] == ["a"]


def test_a_unix_time_is_no_revision(ranch: Ranch) -> None:
    ranch.write("a", "hay")
    with pytest.raises(RanchError, match="Write a time like") as refusal:
        ranch.restore("a", int(time.time()))
    assert refusal.value.kind == "future-revision"
    with pytest.raises(RanchError) as refusal:
        ranch.read("a", at=int(time.time() - HOUR) * 1000)
    assert refusal.value.kind == "future-revision"
