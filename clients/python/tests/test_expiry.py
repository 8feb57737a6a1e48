"""Scrolls and items that expire, and locks."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from server import DROPPED, Answer, Server, json_answer

from ranch_client import (
    AsyncRanch,
    ChangedError,
    LockLostError,
    LockTimeoutError,
    Ranch,
    RanchError,
    Read,
    Touch,
    Write,
)
from ranch_client.langgraph import RanchStore

if TYPE_CHECKING:
    from collections.abc import Callable

HOUR = 3600


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def hours_left(ranch: Ranch, path: str) -> int | None:
    scroll = ranch.read(path)
    assert scroll
    return scroll.ttl_s and round(scroll.ttl_s / HOUR)


def test_writes_set_and_keep_the_expiry(ranch: Ranch) -> None:
    ranch.write("a", "hay", ttl_s=HOUR)
    ranch.append("a", " and oats")
    revision = ranch.edit("a", str.upper)
    assert hours_left(ranch, "a") == 1
    assert ranch.touch("a", 2 * HOUR, if_revision=revision)
    assert [round((entry.ttl_s or 0) / HOUR) for entry in ranch.list()] == [2]
    assert not ranch.touch("missing", 5)
    with pytest.raises(ChangedError):
        ranch.touch("a", 5, if_revision=revision + 1)
    with pytest.raises(RanchError, match="ttl_s"):
        ranch.write("a", "x", ttl_s=-1)
    results = ranch.batch([Touch("a", 0), Write("b", "x", ttl_s=1), Read("b")])
    assert [result.ttl_s for result in results] == [None, 1, 1]
    change = next(ranch.watch(since=results[1].revision))
    assert (change.path, change.op, change.cause) == ("b", "delete", "expiry")
    assert next(ranch.history("b")).cause == "expiry"


def test_a_lock_excludes_others_and_is_renewed(ranch: Ranch) -> None:
    tokens: list[int] = []

    def work(seconds: float) -> None:
        with ranch.lock("locks/job", ttl_s=2) as lock:
            tokens.append(lock.token)
            time.sleep(seconds)
            tokens.append(lock.token)
            assert lock.held
        assert not lock.held

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(work, [2.5, 0.1, 0.1]))
    assert tokens == sorted(tokens)
    assert (len(set(tokens)), ranch.read("locks/job")) == (3, None)


def test_a_lock_reports_its_holder_and_its_loss(ranch: Ranch) -> None:
    def lose() -> None:
        with ranch.lock("job", ttl_s=2) as lock:
            with pytest.raises(LockTimeoutError, match="process"), ranch.lock("job", wait_s=0):
                pass
            ranch.write("job", "taken over")
            wait_until(lambda: not lock.held)
            with pytest.raises(ChangedError):
                ranch.batch([Read("job", if_revision=lock.token), Write("result", "late")])

    with pytest.raises(LockLostError):
        lose()
    assert (str(ranch.read("job")), ranch.read("result")) == ("taken over", None)


def test_a_lock_is_not_held_once_it_may_have_expired() -> None:
    free = json_answer({"type": "urn:ranch:error:no-scroll"}, 404)
    with (
        Server(free, Answer(200, b"", {"X-Ranch-Revision": "7"}), *[DROPPED] * 1000) as server,
        Ranch(server.url, patience=0) as ranch,
    ):
        with pytest.raises(LockLostError, match="renewed"), ranch.lock("job", ttl_s=1) as lock:
            wait_until(lambda: not lock.held)
        server.answers.clear()
    assert server.received[2].headers["if-match"] == '"7"'


@pytest.mark.anyio
async def test_an_asynchronous_lock_is_renewed_and_always_released(phext: str) -> None:
    async with AsyncRanch(phext=phext) as ranch:

        async def work(seconds: float) -> None:
            async with ranch.lock("job", ttl_s=2) as lock:
                await asyncio.sleep(seconds)
                raise KeyError(lock.held)

        with pytest.raises(KeyError, match="True"):
            await work(2.5)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(work(60), 1)
        assert await ranch.read("job") is None


def test_items_expire_unless_they_are_read(ranch: Ranch) -> None:
    store = RanchStore(ranch, ttl={"default_ttl": 120})
    for key in ("got", "found", "unread"):
        store.put(("n",), key, {"name": key})
        ranch.touch(f"langgraph/n/{key}", HOUR)
    store.put(("n",), "kept", {}, ttl=None)
    store.put(("n",), "brief", {}, ttl=1 / 60)
    assert store.get(("n",), "got")
    assert store.get(("n",), "kept")
    assert store.get(("n",), "unread", refresh_ttl=False)
    assert len(store.search(("n",), filter={"name": "found"})) == 1
    left = [hours_left(ranch, f"langgraph/n/{key}") for key in ("got", "found", "unread", "kept")]
    assert left == [2, 2, 1, None]
    wait_until(lambda: store.get(("n",), "brief", refresh_ttl=False) is None)
    assert (store.sweep_ttl(), store.sweep_ttl()) == (1, 0)
