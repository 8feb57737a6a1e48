"""Closing a client ends its watches without an error, whatever they are waiting for."""

from __future__ import annotations

import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from libraries import HOUR, Connect
from server import SILENT, Answer, Server, wait_until

from ranch_client import Ranch, Write

if TYPE_CHECKING:
    from collections.abc import Iterator

    from relays import Spy

# Without the interruption, every wait takes at least 9 s.
LIMIT_S = 5
# Time for a watch to begin its wait, which nothing shows.
SETTLE_S = 0.3


@pytest.fixture(params=["changes", "response", "retry", "connection"])
def url(request: pytest.FixtureRequest) -> Iterator[str | None]:
    """Return an address at which a watch waits for the thing that the parameter names."""
    if request.param == "changes":
        yield None
    elif request.param == "connection":
        # A full backlog drops further handshakes.
        with socket.create_server(("127.0.0.1", 0), backlog=0) as full, ExitStack() as stack:
            stack.enter_context(socket.create_connection(full.getsockname()))
            yield f"http://127.0.0.1:{full.getsockname()[1]}"
    else:
        busy = Answer(503, b"no leader", {"Retry-After": "30"})
        with Server(SILENT if request.param == "response" else busy) as server:
            yield server.url
            # A busy machine may close the client before its request.
            server.answers.clear()


def test_closing_ends_a_watch_in_another_thread(
    connect: Connect, url: str | None, phext: str
) -> None:
    with ThreadPoolExecutor() as threads:
        with connect(url, "key" if url else None, phext=phext) as ranch:
            changes = threads.submit(list, ranch.watch())
            time.sleep(SETTLE_S)
            assert not changes.done()
        assert changes.result(LIMIT_S) == []


def test_a_closed_client_delivers_nothing_more(ranch: Ranch) -> None:
    ranch.batch([Write("a", "hay"), Write("b", "oats")])
    begun, unused = ranch.watch(since=0), ranch.watch(since=0)
    assert next(begun).path == "a"
    ranch.close()
    assert (list(begun), list(unused)) == ([], [])
    with pytest.raises(RuntimeError, match="closed"):
        ranch.watch()
    with pytest.raises(RuntimeError, match="closed"):
        ranch.read("a")


def test_other_clients_keep_their_watches(connect: Connect, ranch: Ranch, phext: str) -> None:
    ready = threading.Event()
    with ThreadPoolExecutor() as threads:
        change = threads.submit(next, ranch.watch(on_ready=lambda _: ready.set()))
        assert ready.wait(LIMIT_S)
        connect(phext=phext).close()
        ranch.write("a", "hay")
        assert change.result(LIMIT_S).path == "a"


def test_closing_ends_the_wait_for_a_lock(
    phext: str, spy: Spy, connect: Connect, ranch: Ranch
) -> None:
    def wait() -> None:
        with waiter.lock("job"):
            pass

    with ranch.lock("job", ttl_s=HOUR), ThreadPoolExecutor() as threads:
        with connect(spy.url, phext=phext) as waiter:
            waiting = threads.submit(wait)
            wait_until(lambda: spy.asked.count("watch") == 2)
        with pytest.raises(RuntimeError, match="closed"):
            waiting.result(LIMIT_S)
