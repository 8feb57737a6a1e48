"""The connections of one process, and the settings of httpx."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Generic, TypeVar
from weakref import WeakKeyDictionary

import httpx

from ._monitor import Monitor
from ._routers import Route, Routers
from ._watches import Watches

if TYPE_CHECKING:
    from ._connection import Connection

Client = TypeVar("Client", httpx.Client, httpx.AsyncClient)
# `None` for blocking calls and for Trio, whose connections belong to no event loop.
Loop = asyncio.AbstractEventLoop | None

# Further calls wait for a connection, so thousands of tasks do not exhaust the file descriptors.
_CALLS_MAX = 100
_IDLE_MAX = 20
_IDLE_S = 5.0


def closed() -> RuntimeError:
    """Make the error of a closed client."""
    return RuntimeError("Cannot send a request, as the client has been closed.")


class Pools(Generic[Client]):
    """Two pools for each route: one with a queue for ordinary calls, and an unlimited one.

    The second is for requests that would block others, such as watches, and for lock renewals,
    which others must not block.
    """

    def __init__(self, kind: type[Client], connection: Connection, timeout: float) -> None:
        self.routers = Routers(connection)
        self.monitor = Monitor(self.routers)
        self.watches = Watches()
        # Whether the last response has offered it.
        self.accepts_gzip = False
        self._kind: type[Client] = kind
        self._connection = connection
        self._timeout = timeout
        self._by_loop: dict[Loop, WeakKeyDictionary[Route, dict[bool, Client]]] = {}

    def check_open(self) -> None:
        """Raise an error if the client is closed."""
        if self.watches.have_ended:
            raise closed()

    def pool(self, route: Route, *, is_queued: bool) -> Client:
        """Return one of a route's pools."""
        self.check_open()
        pools = self._by_route().setdefault(route, {})
        size = _CALLS_MAX if is_queued else None
        return pools.get(is_queued) or pools.setdefault(is_queued, self._create(route, size))

    def retire(self) -> list[Client]:
        """End the watches, refuse further requests, and return the pools to close."""
        self.watches.end()
        return [pool for pools in self._by_route().values() for pool in pools.values()]

    def _by_route(self) -> WeakKeyDictionary[Route, dict[bool, Client]]:
        """Return the running event loop's pools. Another loop's connection fails after sending."""
        loop = None
        if issubclass(self._kind, httpx.AsyncClient):
            with suppress(RuntimeError):
                loop = asyncio.get_running_loop()
        if loop not in self._by_loop:
            for other in self._by_loop.copy():
                if other and other.is_closed():
                    self._by_loop.pop(other, None)
        return self._by_loop.setdefault(loop, WeakKeyDictionary())

    def _create(self, route: Route, size: int | None) -> Client:
        return self._kind(
            base_url=f"{route.url}/api/v2/",
            headers={**self._connection.headers, **route.headers},
            timeout=self._timeout,
            verify=self._connection.trust.context(),
            limits=httpx.Limits(
                max_connections=size, max_keepalive_connections=_IDLE_MAX, keepalive_expiry=_IDLE_S
            ),
            # A redirect would turn a POST into a GET.
            follow_redirects=False,
            proxy=route.proxy.for_httpx() if route.proxy else None,
            trust_env=False,
        )
