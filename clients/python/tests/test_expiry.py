"""Scrolls and items that expire, and locks."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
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
    _lock,
    _steps,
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


@pytest.fixture
def _quick_renewals(monkeypatch: pytest.MonkeyPatch) -> None:
    """Renew locks of an hour immediately, so that no test has to race their expiry."""
    pause = _lock.Lease.pause

    def shortened(lease: _lock.Lease) -> float | None:
        seconds = pause(lease)
        # A renewal that is scheduled too late stays late, and fails the test.
        return 0.05 if seconds and seconds < HOUR / 2 else seconds

    monkeypatch.setattr(_lock.Lease, "pause", shortened)


def wait_for_renewals(ranch: Ranch, path: str) -> None:
    for _ in range(2):
        assert ranch.touch(path, 2 * HOUR)
        wait_until(lambda: hours_left(ranch, path) == 1)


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


@pytest.mark.usefixtures("_quick_renewals")
def test_a_lock_excludes_others_and_is_renewed(ranch: Ranch) -> None:
    tokens: list[int] = []

    def work(path: str) -> None:
        with ranch.lock(path, ttl_s=HOUR) as lock:
            tokens.append(lock.token)
            wait_for_renewals(ranch, path)
            tokens.append(lock.token)
            assert lock.held
        assert not lock.held

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(work, ["locks/job"] * 3))
    assert tokens == sorted(tokens)
    assert (len(set(tokens)), ranch.read("locks/job")) == (3, None)


@pytest.mark.usefixtures("_quick_renewals")
def test_a_lock_reports_its_holder_and_its_loss(ranch: Ranch) -> None:
    def lose() -> None:
        with ranch.lock("job", ttl_s=HOUR) as lock:
            with pytest.raises(LockTimeoutError, match="process"), ranch.lock("job", wait_s=0):
                pass
            ranch.write("job", "taken over")
            wait_until(lambda: not lock.held)
            with pytest.raises(ChangedError):
                ranch.batch([Read("job", if_revision=lock.token), Write("result", "late")])

    with pytest.raises(LockLostError):
        lose()
    assert (str(ranch.read("job")), ranch.read("result")) == ("taken over", None)


# While the machine sleeps, only `time` advances.
@pytest.mark.parametrize("advancing", ["monotonic", "time"])
def test_a_lock_is_not_held_once_it_may_have_expired(
    advancing: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = SimpleNamespace(monotonic=lambda: 0, time=lambda: 0, time_ns=time.time_ns)
    monkeypatch.setattr(_steps, "time", clock)

    def expire(lock: _lock.Lock) -> None:
        wait_until(lambda: len(server.received) > 2)
        was_held = lock.held
        setattr(clock, advancing, lambda: 1)
        assert (was_held, lock.held) == (True, False)

    free = json_answer({"type": "urn:ranch:error:no-scroll"}, 404)
    with (
        Server(free, Answer(200, b"", {"X-Ranch-Revision": "7"}), *[DROPPED] * 1000) as server,
        Ranch(server.url, patience=0) as ranch,
    ):
        with pytest.raises(LockLostError, match="renewed"), ranch.lock("job", ttl_s=1) as lock:
            expire(lock)
        server.answers.clear()
    assert server.received[2].headers["if-match"] == '"7"'


@pytest.mark.anyio
@pytest.mark.usefixtures("_quick_renewals")
async def test_an_asynchronous_lock_is_renewed_and_always_released(
    ranch: Ranch, phext: str
) -> None:
    acquired = asyncio.Event()
    async with AsyncRanch(phext=phext) as holder:

        async def fail() -> None:
            async with holder.lock("job", ttl_s=HOUR) as lock:
                await asyncio.to_thread(wait_for_renewals, ranch, "job")
                raise KeyError(lock.held)

        async def hold() -> None:
            async with holder.lock("job", ttl_s=HOUR, wait_s=0):
                acquired.set()
                await asyncio.sleep(HOUR)

        with pytest.raises(KeyError, match="True"):
            await fail()
        holding = asyncio.create_task(hold())
        await asyncio.wait_for(acquired.wait(), 30)
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
        assert await holder.read("job") is None
        for kind in (SystemExit, GeneratorExit):
            with pytest.raises(kind):
                async with holder.lock("job", wait_s=0):
                    raise kind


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
