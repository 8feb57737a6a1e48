"""Items that expire, and the clocks and cancellations of locks. See also clients/cases."""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace

import anyio
import pytest
from libraries import Python
from server import DROPPED, FREE, WRITTEN, Answer, Server, wait_until

from ranch_client import (
    AsyncRanch,
    LockLostError,
    Ranch,
    _lock,
    _steps,
)
from ranch_client.langgraph import RanchStore

HOUR = 3600


def hours_left(ranch: Ranch, path: str) -> int | None:
    scroll = ranch.read(path)
    assert scroll
    return scroll.ttl_s and round(scroll.ttl_s / HOUR)


def wait_for_renewals(ranch: Ranch, path: str) -> None:
    for _ in range(2):
        assert ranch.touch(path, 2 * HOUR)
        wait_until(lambda: hours_left(ranch, path) == 1)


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

    with (
        Server(FREE, Answer(200, b"", {"X-Ranch-Revision": "7"}), *[DROPPED] * 1000) as server,
        Ranch(server.url, patience=0) as ranch,
    ):
        with pytest.raises(LockLostError, match="renewed"), ranch.lock("job", ttl_s=1) as lock:
            expire(lock)
        server.answers.clear()
    assert server.received[2].headers["if-match"] == '"7"'


@pytest.mark.anyio
async def test_an_asynchronous_lock_is_renewed_and_always_released(
    ranch: Ranch, phext: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    Python(monkeypatch).renew_quickly()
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


@pytest.mark.anyio
@pytest.mark.parametrize("kind", ["asyncio", "anyio"])
async def test_a_call_that_is_cancelled_at_any_moment_leaves_no_lock(phext: str, kind: str) -> None:
    async def hold(path: str) -> None:
        async with client.lock(path, ttl_s=HOUR):
            pass

    async with AsyncRanch(phext=phext) as client:
        await hold("first")
        began = time.monotonic()
        await hold("timed")
        usual_s = time.monotonic() - began
        for number in range(100):
            limit_s = usual_s * number / 80
            if kind == "asyncio":
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(hold(f"job{number}"), limit_s)
            else:
                with anyio.move_on_after(limit_s):
                    await hold(f"job{number}")
        assert [entry.path async for entry in client.list()] == []


@pytest.mark.parametrize("interrupted", ["claim", "release"])
def test_an_interrupted_call_releases_its_lock(interrupted: str) -> None:
    def press_ctrl_c() -> None:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

    unanswered = replace(DROPPED, before=press_ctrl_c)
    changes = [unanswered, WRITTEN] if interrupted == "claim" else [WRITTEN, unanswered]
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with (
            Server(FREE, *changes, WRITTEN) as server,
            pytest.raises(KeyboardInterrupt),
            Ranch(server.url).lock("job", ttl_s=HOUR),
        ):
            pass
    finally:
        signal.signal(signal.SIGINT, handler)
    claims = {it.headers["idempotency-key"] for it in server.received if it.method == "PUT"}
    release = server.received[-1]
    assert (len(claims), release.method, release.headers["if-match"]) == (1, "DELETE", '"7"')
