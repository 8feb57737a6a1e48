"""Ends requests that wait for a failed router.

httpx cannot cancel a blocking request, so a thread shuts down the route's sockets. The same works
for asynchronous requests. The thread runs only while requests with a choice of routes are open.
"""

from __future__ import annotations

import socket
import struct
import sys
import threading
import time
from contextlib import suppress
from typing import Any
from weakref import WeakSet

import httpx

from ._errors import is_web_page, refusal
from ._routers import CONNECT_TIMEOUT_MIN_S, Route, Routers, in_background
from ._steps import APPLIED_SINCE, PROXY, ROUTE_COUNT, Pieces, Reply, is_too_late

_TICK_S = 0.1
# Silence after which a request has its router checked; the second is for watches and long polls.
_SUSPICIOUS_S = 0.3
_SUSPICIOUS_IF_HELD_S = 3.0
_CONNECT_TIMEOUT_MAX_S = 10.0
# The longest time that a router lets a watch stay silent.
_HEARTBEAT_S = 10.0
# SO_LINGER with a time of zero.
_RESET_ON_CLOSE = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)
# The kinds of errors that another router may not have.
_OF_ONE_ROUTER = frozenset({"not-ranch", "unavailable", "outcome-unknown"})


class Attempt:
    """One request on one route."""

    def __init__(self, route: Route, request: httpx.Request) -> None:
        self.route = route
        self.request = request
        request.extensions[PROXY] = route.proxy
        self.response: httpx.Response | None = None
        is_watch, wait = request.url.path.endswith("/v2/watch"), request.url.params.get("wait")
        self.is_held = is_watch or wait is not None
        self._hold_s = float(wait or (_HEARTBEAT_S if is_watch else 0))
        self.is_abandoned = False
        self._bytes = 0
        self._moved_at = self.checked_at = time.monotonic()

    def trace(self, event: str, info: dict[str, Any]) -> None:
        """Follow httpcore's steps, which is the only way to get a socket before the response."""
        if event.endswith("connect_tcp.started") and self.is_abandoned:
            raise httpx.ConnectError("the router has failed", request=self.request)
        # The process may have been suspended since it decided to retry.
        applied_since = self.request.extensions.get(APPLIED_SINCE)
        if event.endswith("send_request_headers.started") and is_too_late(applied_since):
            raise httpx.ConnectError("it is too late to repeat the request", request=self.request)
        if event.endswith("connect_tcp.complete"):
            # After an ordinary close, the kernel would deliver an abandoned request minutes later.
            with suppress(OSError):
                connection = info["return_value"].get_extra_info("socket")
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        if event.endswith(("connect_tcp.complete", "start_tls.complete")):
            stream = info["return_value"]
            self.route.sockets[stream] = stream.get_extra_info("socket")

    async def async_trace(self, event: str, info: dict[str, Any]) -> None:
        """Do the same as `trace`."""
        self.trace(event, info)

    def has_moved(self) -> bool:
        """Whether bytes have moved since the last call."""
        body, before = self.request.stream, self._bytes
        self._bytes = body.sent_bytes if isinstance(body, Pieces) else 0
        self._bytes += self.response.num_bytes_downloaded if self.response else 0
        if self._bytes != before:
            self._moved_at = self.checked_at = time.monotonic()
        return self._bytes != before

    def is_overdue(self) -> bool:
        """Whether the silence is longer than the router may keep it on purpose."""
        return time.monotonic() - self._moved_at >= self._hold_s

    def needs_check(self) -> bool:
        """Whether it is time for a check. They become rarer while a slow router passes them."""
        least = _SUSPICIOUS_IF_HELD_S if self.is_held else _SUSPICIOUS_S
        pause = min(max(least, (self.checked_at - self._moved_at) / 2), _SUSPICIOUS_IF_HELD_S)
        return not self.has_moved() and time.monotonic() >= self.checked_at + pause


class Monitor:
    """The open attempts of one process."""

    def __init__(self, routers: Routers) -> None:
        self._routers = routers
        self._attempts: WeakSet[Attempt] = WeakSet()
        # The garbage collector may end a watch while its thread holds the mutex.
        self._mutex = threading.RLock()
        self._is_running = False

    def begin(self, attempt: Attempt) -> None:
        """Watch an attempt, if there is another route to move to."""
        if self._routers.routes() == [attempt.route]:
            return
        # A handshake has no socket to shut down yet, so it gets a short timeout that adapts.
        timeouts, limit = attempt.request.extensions["timeout"], attempt.route.connect_timeout_s
        timeouts["connect"] = min(timeouts["connect"] or limit, limit)
        with self._mutex:
            self._attempts.add(attempt)
            self._is_running = self._is_running or bool(in_background(self._run))

    def end(self, attempt: Attempt, reply: Reply | None) -> None:
        """Stop watching an attempt, and leave its router if that is to blame for the reply."""
        with self._mutex:
            self._attempts.discard(attempt)
        route = attempt.route
        if isinstance(reply, httpx.ConnectTimeout):
            route.connect_timeout_s = min(route.connect_timeout_s * 2, _CONNECT_TIMEOUT_MAX_S)
        elif isinstance(reply, httpx.Response):
            route.connect_timeout_s = max(route.connect_timeout_s * 0.9, CONNECT_TIMEOUT_MIN_S)
        if reply and _blames_router(reply):
            self._routers.leave(route)
            if isinstance(reply, httpx.Response):
                reply.extensions = {**reply.extensions, ROUTE_COUNT: len(self._routers.routes())}

    def _open(self) -> set[Attempt]:
        with self._mutex:
            return set(self._attempts)

    def _run(self) -> None:
        while True:
            time.sleep(_TICK_S)
            with self._mutex:
                if not self._attempts:
                    self._is_running = False
                    return
            for route in {attempt.route for attempt in self._open() if attempt.needs_check()}:
                self._check(route)

    def _check(self, route: Route) -> None:
        before = self._open()
        # While silence is normal, large probes would only multiply a watch's idle traffic.
        is_large = any(attempt.route is route and attempt.is_overdue() for attempt in before)
        healthy = self._routers.replacement(route, is_large=is_large)
        attempts = {attempt for attempt in self._open() if attempt.route is route}
        for attempt in attempts:
            attempt.checked_at = time.monotonic()
        if not healthy:
            return
        self._routers.choose(healthy)
        # A transfer that still moves may itself have delayed the probe.
        if any(not attempt.is_held and attempt.has_moved() for attempt in attempts & before):
            return
        for attempt in attempts:
            attempt.is_abandoned = True
        for reference in route.sockets.keyrefs():
            if stream := reference():
                shut_down(route.sockets[stream])


def shut_down(connection: Any) -> None:
    """Use a duplicate: `SSLSocket.shutdown` turns off encryption, and event loops wrap sockets."""
    with (
        suppress(OSError, ValueError),
        socket.fromfd(connection.fileno(), connection.family, socket.SOCK_STREAM) as duplicate,
    ):
        duplicate.shutdown(socket.SHUT_RDWR)


def _blames_router(reply: Reply) -> bool:
    """Whether another router may do better. A tenant's limits apply at all of them."""
    if not isinstance(reply, httpx.Response):
        return not isinstance(reply, httpx.PoolTimeout)
    if reply.is_success:
        return is_web_page(reply)
    return refusal(reply).kind in _OF_ONE_ROUTER
