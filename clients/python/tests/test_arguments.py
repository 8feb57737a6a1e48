"""Empty arguments of the adapters. See also clients/cases."""

from __future__ import annotations

from typing import Any

import pytest

from ranch_client import Ranch, RanchError
from ranch_client.deepagents import RanchBackend
from ranch_client.langgraph import RanchSaver, RanchStore
from ranch_client.memory_files import MemoryFiles
from ranch_client.sq_memory import Memory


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


def test_an_empty_name_forgets_nothing(ranch: Ranch) -> None:
    ranch.write("a", "hay")
    for blank in ("", " \n"):
        with pytest.raises((ValueError, RanchError), match="is empty"):
            Memory(ranch).forget(blank)
    assert [entry.path for entry in ranch.list()] == ["a"]
