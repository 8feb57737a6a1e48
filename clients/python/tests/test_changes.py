"""Searches and watches that only Python has. See also clients/cases."""

from __future__ import annotations

import anyio
import pytest

from ranch_client import AsyncRanch, Ranch
from ranch_client.langgraph import RanchStore


def test_langgraph_search(ranch: Ranch) -> None:
    store = RanchStore(ranch)
    store.put(("n",), "a", {"text": "first line\nhay"})
    store.put(("n",), "b", {"text": "oats"})
    found = store.search((), query="hay")
    assert [(item.key, item.score is not None) for item in found] == [("a", True)]


@pytest.mark.anyio
async def test_asynchronous_watch(phext: str) -> None:
    async with AsyncRanch(phext=phext) as ranch:
        revision = await ranch.write("a", "1")
        with anyio.fail_after(10):
            async for change in ranch.watch(since=revision - 1):
                if change.path == "b":
                    break
                await ranch.write("b", "2")
