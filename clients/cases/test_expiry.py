"""Scrolls that expire, and locks."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from libraries import HOUR, Connect, Library
from server import DROPPED, FREE, WRITTEN, Answer, Server, json_answer, wait_until

from ranch_client import (
    ChangedError,
    LockLostError,
    LockTimeoutError,
    Ranch,
    RanchError,
    Read,
    Touch,
    Write,
)

if TYPE_CHECKING:
    from relays import Spy


def hours_left(ranch: Ranch, path: str) -> int | None:
    scroll = ranch.read(path)
    assert scroll
    return scroll.ttl_s and round(scroll.ttl_s / HOUR)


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
    assert ranch.batch([Touch("a", 1)])[0].ttl_s == 1
    assert next(ranch.watch("a", since=revision)).cause == "expiry"


def test_a_lock_excludes_others_and_is_renewed(library: Library, ranch: Ranch) -> None:
    library.renew_quickly()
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


def test_a_lock_reports_its_holder_and_its_loss(library: Library, ranch: Ranch) -> None:
    library.renew_quickly()
    with pytest.raises(KeyError), ranch.lock("job"):
        raise KeyError

    def lose() -> None:
        with ranch.lock("job", ttl_s=HOUR, wait_s=0) as lock:
            with pytest.raises(LockTimeoutError, match="process"), ranch.lock("job", wait_s=0):
                pass
            ranch.write("job", "taken over")
            wait_until(lambda: not lock.held)
            with pytest.raises(ChangedError):
                ranch.batch([Read("job", if_revision=lock.token), Write("result", "late")])

    with pytest.raises(LockLostError):
        lose()
    assert (str(ranch.read("job")), ranch.read("result")) == ("taken over", None)


# A poll that misses a change lasts 50 s.
WAKE_S = 25


def hold_briefly(client: Ranch, path: str, **options: float) -> int:
    with client.lock(path, **options) as lock:  # type: ignore[arg-type]
        return lock.token


def test_a_waiter_sleeps_in_one_poll_that_outlasts_its_timeout(
    phext: str, spy: Spy, connect: Connect, ranch: Ranch
) -> None:
    waiter = connect(spy.url, phext=phext, timeout=1)
    with ThreadPoolExecutor() as threads:
        with ranch.lock("job", ttl_s=HOUR) as lock:
            waiting = threads.submit(hold_briefly, waiter, "job")
            wait_until(lambda: spy.asked.count("watch") == 2)
            # Neither a renewal nor another scroll may wake the waiter.
            ranch.touch("job", HOUR)
            ranch.write("job2", "hay")
            ranch.write("job", "hay", phext=f"{phext}-other")
            time.sleep(2.5)
        assert waiting.result(WAKE_S) > lock.token
    assert spy.asked == ["read", "watch", "read", "watch", "read", "write", "delete"]


@pytest.mark.parametrize("path", ["1.2.1/1.1.1/1.1.1", "./1.2", "a*/ b ", "agent.1.1/notes.x/1"])
def test_a_waiter_notices_an_expiry_at_any_address(
    phext: str, spy: Spy, connect: Connect, ranch: Ranch, path: str
) -> None:
    ranch.write(path, "somebody")
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(hold_briefly, connect(spy.url, phext=phext), path)
        wait_until(lambda: spy.asked.count("watch") == 2)
        ranch.touch(path, 1)
        assert waiting.result(WAKE_S)
    assert spy.asked.count("watch") == 2


def test_a_release_just_before_a_poll_is_not_missed(
    phext: str, other: Ranch, spy: Spy, connect: Connect, ranch: Ranch
) -> None:
    def release_before_next_poll() -> None:
        spy.before["watch"] = lambda: other.delete("job")

    for first in (lambda: other.delete("job"), release_before_next_poll):
        ranch.write("job", "somebody")
        spy.before["watch"] = first
        began = time.monotonic()
        assert hold_briefly(connect(spy.url, phext=phext), "job")
        assert time.monotonic() - began < WAKE_S


def test_changes_below_a_lock_wake_its_waiter_rarely(
    phext: str, spy: Spy, connect: Connect, ranch: Ranch
) -> None:
    ranch.write("job", "somebody")
    began = time.monotonic()
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(hold_briefly, connect(spy.url, phext=phext), "job", wait_s=3.5)
        while not waiting.done():
            ranch.append("job/log", "hay")
            time.sleep(0.02)
    assert isinstance(waiting.exception(), LockTimeoutError)
    assert time.monotonic() - began >= 3.5
    assert spy.asked.count("watch") <= 5


def test_a_failed_poll_does_not_end_the_wait(connect: Connect) -> None:
    held, at_9 = Answer(200, b"somebody", {"ETag": '"5"'}), json_answer({"revision": 9})
    gone = json_answer({"type": "urn:ranch:error:gone"}, 410)
    answers = [held, at_9, held, gone, held, DROPPED, held, at_9, FREE, WRITTEN, WRITTEN]
    with Server(*answers) as server:
        assert hold_briefly(connect(server.url), "job", ttl_s=HOUR) == 7
    polls = [it.params for it in server.received if it.path.endswith("watch")]
    assert [(it.get("from"), it["wait"]) for it in polls] == [
        (None, "0"),
        ("9", "50"),
        *[(None, "0")] * 2,
    ]
