"""Errors name a dead or invalid proxy, and never show its credentials."""

from __future__ import annotations

import asyncio
import os
import traceback

import httpx
import pytest
from ports import reserve_port
from server import NO_PHEXTS, Server

from ranch_client import AsyncRanch, Ranch, UnavailableError

Kind = type[Ranch | AsyncRanch]
pytestmark = pytest.mark.parametrize("kind", [Ranch, AsyncRanch])

# Only a proxy would look this name up.
REMOTE = "ranch.invalid"
LOGIN = "wrangler:oatmeal"


@pytest.fixture(autouse=True)
def _no_proxies(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [it for it in os.environ if it.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture
def port() -> int:
    """Return a port that refuses connections."""
    return reserve_port()


def call(kind: Kind, url: str) -> None:
    async def call_async(ranch: AsyncRanch) -> None:
        async with ranch:
            await anext(ranch.phexts(), None)

    ranch = kind(url, "key", patience=0, verify=False)
    if isinstance(ranch, AsyncRanch):
        asyncio.run(call_async(ranch))
    else:
        with ranch:
            next(ranch.phexts(), None)


def failure(kind: Kind, url: str, expected: type[Exception]) -> str:
    with pytest.raises(expected) as raised:
        call(kind, url)
    shown = "".join(traceback.format_exception(raised.value)) + repr(raised.value.__context__)
    assert not any(part in shown for part in LOGIN.split(":"))
    return str(raised.value)


@pytest.mark.parametrize(
    ("name", "url"),
    [
        ("HTTPS_PROXY", f"https://{REMOTE}"),
        ("HTTPS_PROXY", "https://127.0.0.1:{port}"),
        ("https_proxy", f"https://{REMOTE}"),
        ("ALL_PROXY", f"https://{REMOTE}"),
    ],
)
def test_a_dead_proxy_is_named(
    kind: Kind, name: str, url: str, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(name, f"http://{LOGIN}@127.0.0.1:{port}")
    message = failure(kind, url.format(port=port), UnavailableError)
    assert message.startswith("no answer: cannot connect to ")
    assert f"through the proxy 127.0.0.1:{port}; see {name} and NO_PROXY" in message


@pytest.mark.parametrize("host", [REMOTE, "127.0.0.1"])
@pytest.mark.parametrize(
    ("proxy", "expected"),
    [
        (f"http://{LOGIN}@127.0.0.1:port", httpx.InvalidURL),
        (f"http://{LOGIN}@127.0.0.1:{{too_large}}", httpx.InvalidURL),
        (f"http://{LOGIN}", httpx.InvalidURL),
        (f"ftp://{LOGIN}@127.0.0.1:{{port}}", ValueError),
    ],
)
def test_the_variable_of_an_invalid_proxy_is_named(
    *,
    kind: Kind,
    host: str,
    proxy: str,
    expected: type[Exception],
    port: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", proxy.format(port=port, too_large=port + 65536))
    assert "invalid proxy in HTTPS_PROXY" in failure(kind, f"https://{host}:{port}", expected)


def test_an_unused_proxy_is_neither_checked_nor_named(
    kind: Kind, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ALL_PROXY", "http://127.0.0.1:port")
    with Server(NO_PHEXTS) as server:
        call(kind, f"{server.url},https://{REMOTE}")
    assert "proxy" not in failure(kind, f"http://127.0.0.1:{port}", UnavailableError)
