"""Empty arguments, which an unset variable produces, and revisions that do not exist yet."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import pytest

from ranch_client import AsyncRanch, Delete, Ranch, RanchError
from ranch_client.deepagents import RanchBackend
from ranch_client.langgraph import RanchSaver, RanchStore
from ranch_client.memory_files import MemoryFiles
from ranch_client.sq_memory import Memory

if TYPE_CHECKING:
    from collections.abc import Callable

blanks = pytest.mark.parametrize("blank", ["", " \n"])


@blanks
@pytest.mark.parametrize("name", ["url", "key", "context", "phext"])
def test_a_setting_is_not_empty(name: str, blank: Any) -> None:
    for client in (Ranch, AsyncRanch):
        with pytest.raises(ValueError, match=r"is empty|invalid address"):
            client(**{name: blank})


@blanks
@pytest.mark.parametrize("name", ["URL", "KEY", "CONTEXT", "CONFIG_DIR"])
def test_a_variable_is_not_empty(name: str, blank: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RANCH_KEY")
    monkeypatch.setenv(f"RANCH_{name}", blank)
    with pytest.raises(ValueError, match=f"RANCH_{name} is empty"):
        Ranch()


@blanks
def test_an_empty_argument_changes_nothing(ranch: Ranch, blank: str) -> None:
    ranch.write("a", "hay")
    calls: list[Callable[[], object]] = [
        lambda: ranch.delete_all("*", phext=blank),
        lambda: ranch.write("a", "oats", phext=blank),
        lambda: ranch.batch([Delete("a", blank)]),
        lambda: ranch.move("a", "b", to_phext=blank),
        lambda: ranch.restore_all(blank, 0),
        lambda: [*ranch.list(at=blank)],
        lambda: Memory(ranch).forget(blank),
    ]
    for call in calls:
        with pytest.raises((ValueError, RanchError), match="is empty"):
            call()
    assert [entry.path for entry in ranch.list()] == ["a"]


@pytest.mark.parametrize("adapter", [MemoryFiles, RanchBackend, RanchSaver, RanchStore])
def test_an_adapter_needs_names(ranch: Ranch, adapter: Any) -> None:
    for name in ("phext", "folder"):
        with pytest.raises(ValueError, match=f"the {name} is empty"):
            adapter(ranch, **{name: ""})


def test_an_adapter_deletes_in_the_default_phext(phext: str) -> None:
    with Ranch() as ranch:
        backend = RanchBackend(ranch, folder=phext)
        backend.write("/a", "hay")
        assert ranch.read(f"{phext}/a")
        backend.delete("/a")
        assert not ranch.read(f"{phext}/a")


def test_a_unix_time_is_no_revision(ranch: Ranch) -> None:
    ranch.write("a", "hay")
    with pytest.raises(RanchError, match="Write a time like") as refusal:
        ranch.restore("a", int(time.time()))
    assert refusal.value.kind == "future-revision"
