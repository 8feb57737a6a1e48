"""Locks: scrolls that expire unless their holder renews them."""

from __future__ import annotations

import math
import os
import secrets
import socket
import threading
import time
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING, Any

import anyio

from . import _process
from ._errors import ChangedError, LockLostError, LockTimeoutError, RanchError, UnavailableError
from ._operations import Operations
from ._paths import canonical
from ._routers import in_background
from ._steps import Moment, Pause, Steps, moment, seconds_since

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from ._types import Scroll

# The longest poll. Many proxies end a request after a minute of silence.
_POLL_MAX_S = 50
# The least time between polls that fail, or that end while the same holder has the lock. Changes
# below the lock's path end them too.
_POLL_INTERVAL_S = 1.0
# The time between reads in the last second of a wait, which is too short for a poll.
_READ_INTERVAL_S = 0.2
# The time that a cancelled call takes to release what it may have acquired.
_ABANDON_S = 5.0
_RETRY_S = 0.1
# A lock is renewed this often within its time to live.
_RENEWALS = 3


class Lock:
    """A lock that this process has acquired.

    `token` is its fencing token, the revision of its scroll. Each holder gets a higher one.
    A child process does not hold it, and neither renews nor releases it.
    """

    def __init__(self, path: str, token: int, ttl_s: int, renewed: Moment) -> None:
        self.path = path
        self.token = token
        self._ttl_s = ttl_s
        # The server counts from a moment after the request was sent.
        self._renewed = renewed
        self._has_ended = False
        self._holder = _process.current()

    @property
    def held(self) -> bool:
        """Whether the lock cannot have expired, and was not found to be lost."""
        is_fresh = seconds_since(self._renewed) < self._ttl_s
        return self._is_own() and not self._has_ended and is_fresh

    def _is_own(self) -> bool:
        return self._holder == _process.current()


class Lease:
    """The steps that acquire, renew and release one lock."""

    # ruff: noqa: SLF001 (`Lock` is the public part of this class)

    def __init__(self, operations: Operations, path: str, ttl_s: int, phext: str | None) -> None:
        if ttl_s < 1:
            raise ValueError("ttl_s of a lock must be at least 1")
        self._operations = operations
        self._phext = phext
        self.lock = Lock(path, 0, ttl_s, (-math.inf, -math.inf))
        # The idempotency key of a claim whose outcome is not known yet.
        self._open_claim: str | None = None
        self._is_released = False

    @contextmanager
    def hold(self, run: Callable[[Steps[Any]], Any]) -> Iterator[Lock]:
        """Hold the acquired lock for a block, while a thread renews it. `run` carries out steps."""
        lock, ended, lost = self.lock, threading.Event(), None

        def keep() -> None:
            while (pause := self.pause()) and not ended.wait(pause):
                run(self.renew())

        renewals = threading.Thread(target=keep, name=f"lock {lock.path}", daemon=True)
        try:
            renewals.start()
            yield lock
        finally:
            # A child lacks the thread, which may have held the mutex of the event at the fork.
            if lock._is_own():
                ended.set()
                lost = run(self.release())
                renewals.join()
        if lost:
            raise lost

    @asynccontextmanager
    async def async_hold(self, run: Callable[[Steps[Any]], Awaitable[Any]]) -> AsyncIterator[Lock]:
        """Hold the acquired lock for a block, while a task renews it. `run` carries out steps."""
        lock, lost = self.lock, None
        failure: BaseException | None = None

        async def keep() -> None:
            while pause := self.pause():
                await anyio.sleep(pause)
                if not lock._is_own():
                    return
                await run(self.renew())

        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(keep)
                try:
                    yield lock
                # The task group would wrap these. Only a cancellation must pass through it.
                except (Exception, GeneratorExit, KeyboardInterrupt, SystemExit) as error:  # noqa: BLE001
                    failure = error
                tasks.cancel_scope.cancel()
        finally:
            if lock._is_own():
                with anyio.CancelScope(shield=True):
                    lost = await run(self.release())
        if failure := failure or lost:
            raise failure

    def abandon(self, run: Callable[[Steps[Any]], Any]) -> None:
        """Release what an interrupted call may have acquired. If that fails, the lock expires."""

        def release() -> None:
            with suppress(RanchError, RuntimeError):
                run(self._abandon())

        # A blocking request has no time limit of its own.
        if self._may_hold() and (thread := in_background(release)):
            thread.join(_ABANDON_S)

    async def async_abandon(self, run: Callable[[Steps[Any]], Awaitable[Any]]) -> None:
        """Do the same as `abandon`, even in a cancelled task."""
        if self._may_hold():
            with anyio.move_on_after(_ABANDON_S, shield=True), suppress(RanchError, RuntimeError):
                await run(self._abandon())

    def _may_hold(self) -> bool:
        is_claimed = bool(self._open_claim or self.lock.token)
        return is_claimed and not self._is_released and self.lock._is_own()

    def _abandon(self) -> Steps[None]:
        lock = self.lock
        lock._has_ended = True
        operations = Operations(self._operations.phext, min(self._operations.patience, _ABANDON_S))
        # A repetition gets the claim's result. If it is refused, the claim cannot arrive later.
        if self._open_claim:
            yield from self._write(operations)
        if lock.token:
            yield from operations.delete(lock.path, self._phext, lock.token)

    def acquire(self, wait_s: float | None) -> Steps[Lock]:
        """Create the scroll as soon as there is none."""
        lock = self.lock
        waiter = _Waiter(self._operations.phext_or_own(self._phext), lock.path, wait_s)
        while True:
            holder: Scroll | None = yield from self._operations.read(lock.path, self._phext)
            if holder is None:
                if (yield from self._claim()):
                    return lock
            elif not waiter.left_s():
                raise LockTimeoutError(f"{lock.path} is locked by {holder.text[:100]!r}")
            else:
                yield from waiter.until_change(holder.revision)

    def _claim(self) -> Steps[bool]:
        lock = self.lock
        try:
            lock._renewed, self._open_claim = moment(), secrets.token_hex(16)
            yield from self._write(self._operations)
            # A slow response may have used up much of the time.
            if seconds_since(lock._renewed) > lock._ttl_s / _RENEWALS:
                yield from self._touch(self._operations)
        except ChangedError:
            lock.token, self._open_claim = 0, None
            return False
        return True

    def _write(self, operations: Operations) -> Steps[None]:
        lock, text = self.lock, f"process {os.getpid()} on {socket.gethostname()}"
        lock.token = yield from operations.write(
            lock.path, text, self._phext, 0, lock._ttl_s, key=self._open_claim
        )
        self._open_claim = None

    def _touch(self, operations: Operations) -> Steps[None]:
        lock, sent = self.lock, moment()
        yield from operations.touch(lock.path, lock._ttl_s, self._phext, lock.token)
        lock._renewed = sent

    def pause(self) -> float | None:
        """Return the seconds until the next renewal; `None` if the lock is lost."""
        lock = self.lock
        left = lock._ttl_s / _RENEWALS - seconds_since(lock._renewed)
        return None if lock._has_ended else max(left, _RETRY_S)

    def renew(self) -> Steps[None]:
        """Try once to renew the lock."""
        try:
            yield from self._touch(Operations(self._operations.phext, 0))
        except UnavailableError:
            pass
        except RanchError:
            self.lock._has_ended = True

    def release(self) -> Steps[LockLostError | None]:
        """Delete the scroll. Return an error if somebody else may have held the lock meanwhile."""
        lock = self.lock
        was_held, lock._has_ended = lock.held, True
        lost = None
        try:
            yield from self._operations.delete(lock.path, self._phext, lock.token)
        except ChangedError:
            lost = LockLostError(f"the lock {lock.path} has expired, or was changed or deleted")
        except RanchError as error:
            # The scroll expires by itself.
            if not was_held:
                lost = LockLostError(f"the lock {lock.path} could not be renewed: {error}")
        self._is_released = True
        return lost


class _Waiter:
    """Sleeps in long polls. A poll is only a hint: a read follows each one, and decides."""

    def __init__(self, phext: str | None, path: str, wait_s: float | None) -> None:
        self._operations = Operations(phext, 0)
        self._path = path
        self._deadline = time.monotonic() + (math.inf if wait_s is None else wait_s)
        # A revision of the tenant from before the last read.
        self._cursor: int | None = None
        # The token of the holder for which the last poll has waited, and when that poll began.
        self._last_poll = 0, 0.0

    def left_s(self) -> float:
        return max(0.0, self._deadline - time.monotonic())

    def until_change(self, token: int) -> Steps[None]:
        if self.left_s() < _POLL_INTERVAL_S:
            yield Pause(min(self.left_s(), _READ_INTERVAL_S))
            return
        if self._last_poll[0] == token:
            yield Pause(max(0.0, self._last_poll[1] + _POLL_INTERVAL_S - time.monotonic()))
        # The first poll only asks for the revision. One from an old token would scan many changes.
        since, wait_s = None, 0
        if self._cursor is not None:
            since, wait_s = max(self._cursor, token), int(min(self.left_s(), _POLL_MAX_S))
            self._last_poll = token, time.monotonic()
        try:
            pattern = canonical(self._path)
            self._cursor = yield from self._operations.poll(pattern, None, since, wait_s)
        except RanchError:
            self._cursor = None
            yield Pause(min(self.left_s(), _POLL_INTERVAL_S))
