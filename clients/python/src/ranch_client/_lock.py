"""Locks: scrolls that expire unless their holder renews them."""

from __future__ import annotations

import math
import os
import socket
import threading
import time
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Any

import anyio

from . import _process
from ._errors import ChangedError, LockLostError, LockTimeoutError, RanchError, UnavailableError
from ._operations import Operations
from ._steps import Moment, Pause, Steps, jitter, moment, seconds_since

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from ._types import Scroll

_POLL_S = 0.2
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

    def acquire(self, wait_s: float | None) -> Steps[Lock]:
        """Create the scroll as soon as there is none."""
        lock, began = self.lock, time.monotonic()
        while True:
            holder: Scroll | None = yield from self._operations.read(lock.path, self._phext)
            if holder is None:
                if (yield from self._claim()):
                    return lock
            elif wait_s is not None and time.monotonic() - began >= wait_s:
                raise LockTimeoutError(f"{lock.path} is locked by {holder.text[:100]!r}")
            else:
                yield Pause(_POLL_S * jitter(0.5, 1.5))

    def _claim(self) -> Steps[bool]:
        lock, operations = self.lock, self._operations
        text = f"process {os.getpid()} on {socket.gethostname()}"
        try:
            lock._renewed = moment()
            lock.token = yield from operations.write(lock.path, text, self._phext, 0, lock._ttl_s)
            # A slow response may have used up much of the time.
            if seconds_since(lock._renewed) > lock._ttl_s / _RENEWALS:
                yield from self._touch(operations)
        except ChangedError:
            return False
        return True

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
        try:
            yield from self._operations.delete(lock.path, self._phext, lock.token)
        except ChangedError:
            return LockLostError(f"the lock {lock.path} has expired, or was changed or deleted")
        except RanchError as error:
            # The scroll expires by itself.
            if not was_held:
                return LockLostError(f"the lock {lock.path} could not be renewed: {error}")
        return None
