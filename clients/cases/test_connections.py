"""Watches leave connections for other calls, no error shows a key, and bodies are compressed."""

from __future__ import annotations

import gzip
import traceback
from typing import TYPE_CHECKING

import pytest
from libraries import Python
from server import NO_PHEXTS, Answer, Server

from ranch_client import RanchError

if TYPE_CHECKING:
    from libraries import Connect, Library

KEY = "pmb-v1-5a5a5a5a5a"
# More than httpx allows by default.
MANY = 110


def test_watches_do_not_block_other_calls(connect: Connect, phext: str) -> None:
    with connect(phext=phext, timeout=20, patience=0) as ranch:
        ranch.write("a", "hay")
        ready: list[int] = []
        watches = [ranch.watch(since=0, on_ready=ready.append) for _ in range(MANY)]
        assert {next(watch).path for watch in watches} == {"a"}
        ranch.write("b", "oats")
        assert {next(watch).path for watch in watches} == {"b"}
        assert len(ready) == MANY


@pytest.mark.parametrize("key", [f"{KEY}\n", f" {KEY}\r\n", f"\ufeff{KEY}"])
def test_a_key_from_a_file_is_accepted(connect: Connect, key: str) -> None:
    with Server(NO_PHEXTS) as server:
        assert not list(connect(server.url, key).phexts())
    assert server.received[0].headers["authorization"] == f"Bearer {KEY}"


@pytest.mark.parametrize("key", [f"{KEY}\nx", f"{KEY}\0", f"{KEY}ä", f"“{KEY}”", "\n"])
def test_an_invalid_key_is_refused_and_not_quoted(
    library: Library, connect: Connect, key: str
) -> None:
    url = "http://127.0.0.1:1"
    # httpx can use a password in a URL, but `fetch` cannot.
    with_password = [] if isinstance(library, Python) else [(f"http://a:{KEY}@127.0.0.1:1",)]
    for arguments in [(url, key), (key, url), (KEY,), *with_password]:
        with pytest.raises(ValueError, match=r"invalid|is empty") as raised:
            connect(*arguments)
        assert KEY not in "".join(traceback.format_exception(raised.value)) + repr(raised.value)


def test_a_key_that_a_proxy_quotes_is_hidden(library: Library, connect: Connect) -> None:
    refused = Answer(400, f"unknown token {KEY}".encode())
    with Server(refused) as server, connect(server.url, KEY) as ranch:
        with pytest.raises(RanchError, match=r"unknown token \*\*\*"):
            ranch.read("a")
        assert KEY not in library.show(ranch)


def test_a_body_that_cannot_be_decompressed_is_requested_again(connect: Connect) -> None:
    broken = Answer(200, b"hay", {"Content-Encoding": "gzip"})
    with Server(broken, NO_PHEXTS) as server, connect(server.url) as ranch:
        assert not list(ranch.phexts())


def test_a_body_is_compressed_only_while_the_router_offers_that(connect: Connect) -> None:
    plain, text = Answer(200, b"", {"X-Ranch-Revision": "7"}), "hay " * 2000
    offer = Answer(200, b"", {**plain.headers, "Accept-Encoding": "gzip"})
    with Server(offer, offer, Answer(415), plain, plain) as server, connect(server.url) as ranch:
        assert [ranch.write("a", text) for _ in range(4)] == [7] * 4
    codings = [it.headers.get("content-encoding") for it in server.received]
    assert codings == [None, "gzip", "gzip", None, None]
    assert gzip.decompress(server.received[1].body) == server.received[3].body == text.encode()
