"""An asynchronous edit, with a real ranch. See also clients/cases."""

from __future__ import annotations

import uuid

import anyio
import pytest

from ranch_client import (
    AsyncRanch,
    Read,
    Write,
)


@pytest.mark.anyio
async def test_the_asynchronous_client() -> None:
    async with AsyncRanch(phext=f"python-{uuid.uuid4()}") as ranch:

        async def add(text: str) -> str:
            await anyio.lowlevel.checkpoint()
            return f"{text}x"

        async with anyio.create_task_group() as tasks:
            for _ in range(10):
                tasks.start_soon(ranch.edit, "log", add)
        scroll = await ranch.read("log")
        assert scroll is not None
        assert scroll.text == "x" * 10
        await ranch.append("log", "y")
        results = await ranch.batch([Read("log"), Write("a/b", "c")])
        assert results[0].text == "xxxxxxxxxxy"
        assert [entry.path async for entry in ranch.list()] == ["a/b", "log"]
        assert await ranch.delete("log")
