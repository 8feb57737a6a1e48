"""Chooses the router that gets a client's requests, by the same rules as the command line."""

from __future__ import annotations

import ipaddress
import queue
import socket
import threading
import time
import urllib.request
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import httpx

if TYPE_CHECKING:
    from collections.abc import Callable

    from ._connection import Connection

# Host names are resolved again after the first time. Requests wait at most the second for that.
_LOOKUP_INTERVAL_S = 10.0
_LOOKUP_WAIT_S = 0.3
# Time for a route to pass its check before the others are probed, too.
_HEAD_START_S = 0.25
# A healthy router delays a probe for this long if it waits for a silent node.
_NODE_TIMEOUT_S = 1.0
# The minimum and maximum time for a route to answer a probe.
GRACE_S = 1.5
_PROBE_TIMEOUT_S = 5.0


def in_background(work: Callable[..., object], *arguments: object) -> threading.Thread | None:
    """Start a thread that does not delay the program's exit, unless it is already exiting."""
    thread = threading.Thread(target=work, args=arguments, name="ranch failover", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread


class Route:
    """A URL that the user gave, or one of its host's addresses."""

    def __init__(self, url: str, address: str | None = None) -> None:
        named = httpx.URL(url)
        self.address = address
        self.url = str(named.copy_with(host=address)) if address else url
        self.headers = {"Host": named.netloc.decode()} if address else {}
        self.extensions = {"sni_hostname": named.raw_host.decode()} if address else {}
        self.connect_timeout_s = GRACE_S
        self.has_answered = False
        # The socket of each of httpcore's streams.
        self.sockets: WeakKeyDictionary[object, Any] = WeakKeyDictionary()


class Routers:
    """The routes of one process. It keeps to one until that fails."""

    def __init__(self, connection: Connection) -> None:
        self._verify = connection.trust.context()
        self._by_url = {url: [Route(url)] for url in connection.urls}
        self._named = [url for url in self._by_url if not _is_address(httpx.URL(url).host)]
        self._current: Route | None = None
        self._resolved_at = float("-inf")
        self._resolving = threading.Lock()

    def routes(self) -> list[Route]:
        """Return all routes in the order to try them, beginning with the current one."""
        routes = [route for routes in self._by_url.values() for route in routes]
        first = next((at for at, route in enumerate(routes) if route is self._current), 0)
        return routes[first:] + routes[:first]

    def choose(self, route: Route) -> None:
        """Send further requests over this route."""
        self._current = route

    def leave(self, failed: Route) -> None:
        """Move on to the next route, unless another request has already left this one."""
        first, *others = self.routes()
        if first is failed and others:
            self.choose(others[0])

    def must_resolve(self) -> bool:
        """Whether a lookup of the host names is due."""
        return bool(self._named) and time.monotonic() > self._resolved_at + _LOOKUP_INTERVAL_S

    def resolve(self) -> None:
        """Look up the host names. A slow lookup continues in the background."""
        with self._resolving:
            if self.must_resolve():
                deadline = time.monotonic() + _LOOKUP_WAIT_S
                lookups = [in_background(self._look_up, url) for url in self._named]
                for lookup in filter(None, lookups):
                    lookup.join(deadline - time.monotonic())
                self._resolved_at = time.monotonic()

    def _look_up(self, url: str) -> None:
        parsed = httpx.URL(url)
        has_proxy = urllib.request.getproxies().keys() & {parsed.scheme, "all"}
        if has_proxy and not urllib.request.proxy_bypass(parsed.netloc.decode()):
            return
        # During a DNS outage, the known addresses stay.
        with suppress(OSError, UnicodeError):
            found = socket.getaddrinfo(parsed.raw_host.decode(), None, type=socket.SOCK_STREAM)
            distinct = list(dict.fromkeys(str(entry[4][0]) for entry in found))
            # A URL cannot name the interface that a link-local address needs.
            usable: list[str | None] = [it for it in distinct if not it.startswith("fe80:")]
            addresses = usable if len(usable) > 1 else [None]
            kept = {it.address: it for it in self._by_url[url] if it.address in addresses}
            added = [Route(url, address) for address in addresses if address not in kept]
            self._by_url[url] = [*kept.values(), *added]

    def replacement(self, suspect: Route) -> Route | None:
        """Return a healthy route if the suspect fails a health check."""
        results: queue.SimpleQueue[tuple[Route, bool]] = queue.SimpleQueue()

        def probe(route: Route) -> None:
            results.put((route, self._is_healthy(route)))

        began = time.monotonic()
        if own := in_background(probe, suspect):
            own.join(_HEAD_START_S)
        pending = {suspect} if results.empty() else set()
        if not pending and results.get()[1]:
            return None
        for other in set(self.routes()) - {suspect}:
            pending.add(other)
            in_background(probe, other)
        healthy, allowed = None, _PROBE_TIMEOUT_S
        with suppress(queue.Empty):
            while suspect in pending or (pending and not healthy):
                route, is_healthy = results.get(timeout=max(0, began + allowed - time.monotonic()))
                pending.remove(route)
                if is_healthy and route is suspect:
                    return None
                if is_healthy and not healthy:
                    # A slow link delays all probes, so the suspect gets twice the other's time.
                    healthy = route
                    allowed = max(GRACE_S, 2 * (time.monotonic() - began) - _NODE_TIMEOUT_S)
        return healthy

    def _is_healthy(self, route: Route) -> bool:
        """Whether a router reaches a majority. The probe has no key, so no tenant limit applies."""
        with (
            suppress(httpx.HTTPError, ValueError, KeyError, TypeError),
            httpx.Client(
                verify=self._verify, trust_env=not route.address, timeout=_PROBE_TIMEOUT_S
            ) as http,
        ):
            url = f"{route.url}/health"
            health = http.get(url, headers=route.headers, extensions=route.extensions).json()
            return bool(2 * health["nodes_up"] > health["nodes"])
        return False


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
