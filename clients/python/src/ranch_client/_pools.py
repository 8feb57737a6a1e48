"""The connections of one process, and the settings of httpx."""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar
from weakref import WeakKeyDictionary

import httpx

from ._monitor import Monitor
from ._routers import Route, Routers
from ._watches import Watches

if TYPE_CHECKING:
    from ._connection import Connection

Client = TypeVar("Client", httpx.Client, httpx.AsyncClient)

# Further calls wait for a connection, so thousands of tasks do not exhaust the file descriptors.
_CALLS_MAX = 100
_IDLE_MAX = 20
_IDLE_S = 5.0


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
        self._by_route: WeakKeyDictionary[Route, dict[bool, Client]] = WeakKeyDictionary()

    def check_open(self) -> None:
        """Raise an error if the client is closed."""
        if self.watches.have_ended:
            raise RuntimeError("Cannot send a request, as the client has been closed.")

    def pool(self, route: Route, *, is_queued: bool) -> Client:
        """Return one of a route's pools."""
        self.check_open()
        pools = self._by_route.setdefault(route, {})
        size = _CALLS_MAX if is_queued else None
        return pools.get(is_queued) or pools.setdefault(is_queued, self._create(route, size))

    def retire(self) -> list[Client]:
        """End the watches, refuse further requests, and return the pools to close."""
        self.watches.end()
        return [pool for pools in self._by_route.values() for pool in pools.values()]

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
