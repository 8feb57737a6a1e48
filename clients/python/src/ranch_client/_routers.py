"""Chooses the router that gets a client's requests, by the same rules as the command line."""

from __future__ import annotations

import secrets
import socket
import threading
import time
from concurrent import futures
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import httpx

from . import _proxies

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from ._connection import Connection

# Host names are resolved again after the first time. Requests wait at most the second for that.
_LOOKUP_INTERVAL_S = 10.0
_LOOKUP_WAIT_S = 0.3
# Time for a route to pass its check before the others are probed, too.
_HEAD_START_S = 0.25
# Minimum time for a route to pass its check after another one has passed.
_GRACE_S = 1.25
_PROBE_TIMEOUT_S = 5.0
# Random bytes that make a probe fill a packet. Some firewalls refuse queries over 2 KiB.
_PADDING_BYTES = 1425
CONNECT_TIMEOUT_MIN_S = 1.5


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

    def __init__(
        self, url: str, address: str | None = None, proxy: _proxies.Proxy | None = None
    ) -> None:
        named = httpx.URL(url)
        self.address = address
        self.proxy = proxy
        self.url = str(named.copy_with(host=address)) if address else url
        self.headers = {"Host": named.netloc.decode()} if address else {}
        self.extensions = {"sni_hostname": named.raw_host.decode()} if address else {}
        self.connect_timeout_s = CONNECT_TIMEOUT_MIN_S
        self.has_answered = False
        # The socket of each of httpcore's streams.
        self.sockets: WeakKeyDictionary[object, Any] = WeakKeyDictionary()


class Routers:
    """The routes of one process. It keeps to one until that fails."""

    def __init__(self, connection: Connection) -> None:
        self._verify = connection.trust.context()
        self._headers = connection.headers
        self._by_url: dict[str, list[Route]] = {}
        # The URLs whose hosts are resolved here, and not by a proxy.
        self._named: list[str] = []
        # A sandbox has its own loopback interface, and reaches the host's through a local proxy.
        self._out_of_sandbox: list[Route] = []
        for url in dict.fromkeys(connection.urls):
            proxy = _proxies.for_router(url)
            if proxy and _proxies.is_loopback(url):
                if connection.urls == [url] and proxy.is_loopback():
                    self._out_of_sandbox = [Route(url, proxy=proxy)]
                proxy = None
            self._by_url[url] = [Route(url, proxy=proxy)]
            if not proxy and not _proxies.parse_address(httpx.URL(url).host):
                self._named.append(url)
        self._current: Route | None = None
        self._resolved_at = float("-inf")
        self._resolving = threading.Lock()

    def routes(self) -> list[Route]:
        """Return all routes in the order to try them, beginning with the current one."""
        routes = [route for routes in self._by_url.values() for route in routes]
        first = next((at for at, route in enumerate(routes) if route is self._current), 0)
        return routes[first:] + routes[:first]

    def untried(self, tried: Container[Route]) -> Route | None:
        """Return the next route for a request that could not connect over the others."""
        return next((it for it in self.routes() + self._out_of_sandbox if it not in tried), None)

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

    def replacement(self, suspect: Route, *, is_large: bool) -> Route | None:
        """Return a route that serves the tenant, if the suspect does not."""
        began, own = time.monotonic(), self._probe(suspect, is_large=is_large)
        if _passes_by(began + _HEAD_START_S, own):
            return None
        others = {self._probe(it, is_large=True): it for it in self.routes() if it is not suspect}
        ended = futures.as_completed([own, *others], _PROBE_TIMEOUT_S)
        try:
            first = next((probe for probe in ended if probe.result()), own)
        except futures.TimeoutError:
            return None
        if first is own:
            return None
        # The first probe may have failed during an election that is now over, so the suspect gets
        # another. A slow link delays all probes, so it gets at least as long as the other took.
        deadline = time.monotonic() + max(_GRACE_S, time.monotonic() - began)
        has_passed = _passes_by(deadline, own) or (
            own.done() and _passes_by(deadline, self._probe(suspect, is_large=is_large))
        )
        return None if has_passed else others[first]

    def _probe(self, route: Route, *, is_large: bool) -> futures.Future[bool]:
        result: futures.Future[bool] = futures.Future()
        in_background(lambda: result.set_result(self._serves(route, is_large=is_large)))
        return result

    def _serves(self, route: Route, *, is_large: bool) -> bool:
        """Ask a router whether it serves the tenant. With `is_large`, both ways fill a packet."""
        with (
            suppress(httpx.HTTPError, httpx.InvalidURL, ValueError, KeyError, TypeError),
            httpx.Client(
                verify=self._verify,
                proxy=route.proxy.for_httpx() if route.proxy else None,
                trust_env=False,
                timeout=_PROBE_TIMEOUT_S,
            ) as http,
        ):
            response = http.get(
                f"{route.url}/health/serving",
                params={"padding": secrets.token_urlsafe(_PADDING_BYTES)} if is_large else {},
                headers={**self._headers, **route.headers},
                extensions=route.extensions,
            )
            return bool(response.json()["status"] == "serving")
        return False


def _passes_by(deadline: float, probe: futures.Future[bool]) -> bool:
    futures.wait([probe], max(0, deadline - time.monotonic()))
    return probe.done() and probe.result()
