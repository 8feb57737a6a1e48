"""Ends the watches of a client when it is closed, whatever they are waiting for.

Where the logic differs, a method `async_NAME` has a blocking twin `NAME`.
"""

from __future__ import annotations

from concurrent import futures
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

import anyio

from ._monitor import shut_down
from ._routers import in_background

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    import httpx

    from ._monitor import Attempt

    Opened = tuple[Attempt, httpx.Response]


class Watches:
    """The watches of one process."""

    def __init__(self) -> None:
        self._ended: futures.Future[Any] = futures.Future()
        # Each function interrupts one wait.
        self._interruptions: set[Callable[[], object]] = set()

    @property
    def have_ended(self) -> bool:
        """Whether the client is closed."""
        return self._ended.done()

    def end(self) -> None:
        """Interrupt all watches."""
        try:
            self._ended.set_result(None)
        except futures.InvalidStateError:
            return
        for interrupt in self._interruptions.copy():
            interrupt()

    @contextmanager
    def reading(self, response: httpx.Response) -> Iterator[None]:
        """Make reads fail at the end. Closing a socket does not wake a thread that waits for it."""
        # A response that an application's tests have mocked has no socket.
        stream = response.extensions.get("network_stream")
        connection = stream and stream.get_extra_info("socket")
        with self._interrupted_by(partial(shut_down, connection) if connection else lambda: None):
            yield

    def pause(self, seconds: float) -> None:
        """Sleep, at most until the end."""
        futures.wait([self._ended], seconds)

    async def async_pause(self, seconds: float) -> None:
        """Do the same as `pause`."""
        with anyio.CancelScope() as scope, self._interrupted_by(scope.cancel):
            await anyio.sleep(seconds)

    def open(self, connect: Callable[[], Opened]) -> Opened | None:
        """Return `None` if the end comes first. A handshake cannot be interrupted in its thread."""
        opened: futures.Future[Opened] = futures.Future()

        def run() -> None:
            try:
                opened.set_result(connect())
            except Exception as error:  # noqa: BLE001 (the future passes it on)
                opened.set_exception(error)

        if not in_background(run):
            run()
        is_wanted = False
        try:
            futures.wait([opened, self._ended], return_when=futures.FIRST_COMPLETED)
            is_wanted = not self.have_ended
        finally:
            if not is_wanted:
                opened.add_done_callback(_discard)
        return opened.result() if is_wanted else None

    async def async_open(self, connect: Callable[[], Awaitable[Opened]]) -> Opened | None:
        """Return `None` if the end comes first."""
        with anyio.CancelScope() as scope, self._interrupted_by(scope.cancel):
            try:
                return await connect()
            except Exception:
                if not self.have_ended:
                    raise
        return None

    @contextmanager
    def _interrupted_by(self, interrupt: Callable[[], object]) -> Iterator[None]:
        self._interruptions.add(interrupt)
        try:
            if self.have_ended:
                interrupt()
            yield
        finally:
            self._interruptions.discard(interrupt)


def _discard(opened: futures.Future[Opened]) -> None:
    if not opened.exception():
        opened.result()[1].close()
