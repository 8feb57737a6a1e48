"""A client that several event loops use. See also clients/cases."""

from __future__ import annotations

import asyncio
import gc

import pytest

from ranch_client import AsyncRanch, Ranch


# The connections of a loop that has ended are left to the garbage collector.
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_client_outlasts_its_event_loop(ranch: Ranch, phext: str) -> None:
    client = AsyncRanch(phext=phext)
    for letter in "hay":
        asyncio.run(client.append("a", letter))
    asyncio.run(client.close())
    gc.collect()
    assert str(ranch.read("a")) == "hay"
