"""Chooses the proxy for a router, by the same rules as the command line."""

from __future__ import annotations

import os
import re
import urllib.request
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import quote

import httpx

_PORT_MAX = 65535


class Proxy:
    """A proxy, and the setting that names it. An invalid one fails only when it is used.

    httpx quotes credentials in its errors, so those raised here do not even keep them as context.
    """

    def __init__(self, url: str, source: str) -> None:
        self._url = url
        self._source = source
        self._invalid = f"invalid proxy in {source}: write it as http://[USER:PASSWORD@]HOST[:PORT]"

    def for_httpx(self) -> httpx.Proxy:
        """Return the setting for a client, or raise the class of error that httpx would."""
        url = self._parsed()
        if not 0 <= (url.port or 0) <= _PORT_MAX:
            raise httpx.InvalidURL(f"{self._invalid}, with a port of at most {_PORT_MAX}")
        with suppress(ValueError):
            return httpx.Proxy(url)
        raise ValueError(self._invalid)

    def is_loopback(self) -> bool:
        """Whether the proxy is on this machine."""
        return is_loopback(str(self._parsed()))

    def hint(self) -> str:
        """Describe the proxy for a connection error, without its credentials."""
        server = self._parsed().netloc.decode()
        return f"through the proxy {server}; see {self._source} and NO_PROXY"

    def _parsed(self) -> httpx.URL:
        with suppress(httpx.InvalidURL):
            return httpx.URL(self._url)
        raise httpx.InvalidURL(self._invalid)


def for_router(url: str) -> Proxy | None:
    """Return the proxy that the environment names for a URL, even if that is on loopback."""
    router = httpx.URL(url)
    # Without TLS, a proxy would see the key and the texts.
    if router.scheme != "https":
        return None
    port = router.port or 443
    entries = re.split(r"[, ]", _variable("no").lower())
    if any(_is_exception(entry, router.host, port) for entry in entries):
        return None
    proxy = _variable("https") or _variable("all")
    if not proxy:
        return None
    scheme, _, rest = proxy.partition("://") if "://" in proxy else ("http", "", proxy)
    user, at, server = rest.rpartition("@")
    names = "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"
    source = next((it for it in names if os.environ.get(it) == proxy), "the system's settings")
    return Proxy(f"{scheme}://{quote(user, safe='%:')}{at}{server}", source)


def is_loopback(url: str) -> bool:
    """Whether a URL names this machine."""
    host = httpx.URL(url).host
    address = parse_address(host)
    return address.is_loopback if address else host == "localhost"


def parse_address(host: str) -> IPv4Address | IPv6Address | None:
    """Return `None` for a host name."""
    try:
        return ip_address(host)
    except ValueError:
        return None


def _variable(scheme: str) -> str:
    # `getproxies` adds the settings of macOS and Windows.
    name = f"{scheme}_proxy"
    upper = os.environ.get(name.upper())
    return os.environ.get(name) or upper or urllib.request.getproxies().get(scheme, "")


def _is_exception(entry: str, host: str, port: int) -> bool:
    """Whether an entry of `NO_PROXY` names a host, its domain or its network."""
    if entry == "*":
        return True
    entry = entry.rpartition("://")[2].removesuffix(f":{port}").lstrip("*.").strip("[]")
    address = parse_address(host)
    if not address:
        return bool(entry) and f".{host}".endswith(f".{entry}")
    try:
        return address in ip_network(entry, strict=False)
    except ValueError:
        return False
