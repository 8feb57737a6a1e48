"""Chooses the proxy for a router, by the same rules as the command line."""

from __future__ import annotations

import os
import re
import urllib.request
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import quote

import httpx


def for_router(url: str) -> str | None:
    """Return the proxy that the environment names for a URL, even if that is on loopback."""
    router = httpx.URL(url)
    port = router.port or (443 if router.scheme == "https" else 80)
    entries = re.split(r"[, ]", _variable("no").lower())
    if any(_is_exception(entry, router.host, port) for entry in entries):
        return None
    proxy = _variable(router.scheme) or _variable("all")
    if not proxy:
        return None
    scheme, _, rest = proxy.partition("://") if "://" in proxy else ("http", "", proxy)
    user, at, server = rest.rpartition("@")
    return f"{scheme}://{quote(user, safe='%:')}{at}{server}"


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
    # `getproxies` adds the settings of macOS and Windows, and distrusts the HTTP_PROXY of CGI.
    name = f"{scheme}_proxy"
    upper = os.environ.get(name.upper()) if scheme != "http" else None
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
