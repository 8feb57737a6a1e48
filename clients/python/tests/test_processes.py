"""A client is shared with child processes: after a `fork`, by pickling, and in a web server."""

from __future__ import annotations

import asyncio
import gc
import multiprocessing
import pickle
import random
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import httpx
import pytest
from server import DROPPED, Answer, Server

from ranch_client import AsyncRanch, ChangedError, Ranch
from ranch_client._cache import Cache

if TYPE_CHECKING:
    from collections.abc import Callable

pytestmark = pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")

PATHS = [f"users/{number}" for number in range(24)]
LIMIT_S = 60


def fill(ranch: Ranch) -> None:
    for path in PATHS:
        ranch.write(path, path)


def read(ranch: Ranch, path: str) -> str:
    return str(ranch.read(path))


def read_async(ranch: AsyncRanch, path: str) -> str:
    return str(asyncio.run(ranch.read(path)))


def in_children(work: Callable[[], object], count: int = 1) -> None:
    """Call a function in forked processes, which inherit its objects."""
    children = [multiprocessing.get_context("fork").Process(target=work) for _ in range(count)]
    for child in children:
        child.start()
    for child in children:
        child.join(LIMIT_S)
        child.kill()
    assert [child.exitcode for child in children] == [0] * count


def sockets() -> set[str]:
    """Return the sockets of this process."""
    links = (str(path.resolve()) for path in Path("/proc/self/fd").iterdir())
    return {link.rpartition("/")[2] for link in links if "socket:" in link}


def test_forked_children_get_their_own_responses(ranch: Ranch) -> None:
    def work() -> None:
        inherited = sockets()
        assert [read(ranch, path) for path in PATHS] == PATHS
        assert sockets() > inherited
        ranch.close()
        gc.collect()

    fill(ranch)
    before = sockets()
    in_children(work, 4)
    assert read(ranch, PATHS[0]) == PATHS[0]
    assert sockets() <= before, "the parent still uses its connection"


def test_an_asynchronous_client_works_in_forked_children(ranch: Ranch, phext: str) -> None:
    async def read_all() -> None:
        assert [str(await client.read(path)) for path in PATHS] == PATHS

    async def work() -> None:
        async with client:
            await read_all()

    fill(ranch)
    client, loop = AsyncRanch(phext=phext), asyncio.new_event_loop()
    loop.run_until_complete(read_all())
    in_children(lambda: asyncio.run(work()), 3)
    loop.run_until_complete(work())
    loop.close()


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_clients_results_and_errors_can_be_pickled(ranch: Ranch, phext: str, method: str) -> None:
    fill(ranch)
    with multiprocessing.get_context(method).Pool(2) as pool:
        assert pool.map(partial(read, ranch), PATHS) == PATHS
        assert pool.apply(read_async, (AsyncRanch(phext=phext), PATHS[0])) == PATHS[0]
        assert pool.apply(ranch.read, (PATHS[0],)) == ranch.read(PATHS[0])
        with pytest.raises(ChangedError) as raised:
            pool.apply(ranch.write, (PATHS[0], "hay"), {"if_revision": 0})
    assert raised.value.status == 412


def test_a_child_neither_holds_nor_releases_a_lock(ranch: Ranch) -> None:
    def leave() -> None:
        assert not lock.held
        block.__exit__(None, None, None)

    block = ranch.lock("lock")
    with block as lock:
        in_children(leave)
        scroll = ranch.read("lock")
        assert scroll
        assert (scroll.revision, lock.held) == (lock.token, True)
    assert ranch.read("lock") is None


def test_a_child_continues_a_watch_on_its_own_connection(ranch: Ranch) -> None:
    def follow() -> None:
        assert next(changes).path == "b"

    def write_and_follow() -> None:
        ranch.write("b", "oats")
        follow()

    ranch.write("a", "hay")
    changes = ranch.watch(since=0)
    assert next(changes).path == "a"
    in_children(write_and_follow)
    ranch.write("c", "bran")
    follow()


def test_a_child_does_not_wait_for_a_thread_of_its_parent() -> None:
    class Blocking(str):
        __slots__ = ()

        def __hash__(self) -> int:
            inside.set()
            done.wait()
            return 0

    cache, inside, done = Cache(10_000), threading.Event(), threading.Event()
    threading.Thread(target=cache.get, args=(Blocking(),)).start()
    inside.wait()
    try:
        in_children(lambda: cache.put("a", 1))
    finally:
        done.set()
    assert pickle.loads(pickle.dumps(cache)).get("a") is None  # noqa: S301


def test_seeded_workers_have_their_own_idempotency_keys() -> None:
    def write() -> None:
        random.seed(1)
        state = random.getstate()
        ranch.write("a", "hay")
        assert random.getstate() == state

    written = Answer(200, b"Updated", {"X-Ranch-Revision": "7"})
    with Server(DROPPED, written, written) as server, Ranch(server.url) as ranch:
        in_children(write, 2)
    assert len({request.headers["idempotency-key"] for request in server.received}) == 2


APPLICATION = """
from ranch_client import Ranch

ranch = Ranch(phext={phext!r}, timeout=10, patience=0)
ranch.read("users/0")

def application(environ, start_response):
    start_response("200 OK", [])
    return [ranch.read(environ["PATH_INFO"][1:]).text.encode()]
"""


def test_workers_of_a_preloading_gunicorn(ranch: Ranch, phext: str, tmp_path: Path) -> None:
    fill(ranch)
    (tmp_path / "app.py").write_text(APPLICATION.format(phext=phext))
    # Workers are replaced after some requests, so they also exit and are forked later.
    options = ["--preload", "--workers=3", "--max-requests=20", "--no-control-socket", "app"]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, descriptor = f"http://127.0.0.1:{listener.getsockname()[1]}/", listener.fileno()
        command = [sys.executable, "-m", "gunicorn", f"--bind=fd://{descriptor}", *options]
        settings: dict[str, Any] = {"cwd": tmp_path, "pass_fds": [descriptor]}
        with (
            subprocess.Popen(command, **settings) as server,  # noqa: S603
            httpx.Client(base_url=url, timeout=LIMIT_S) as http,
            ThreadPoolExecutor(6) as pool,
        ):
            try:
                texts = [response.text for response in pool.map(http.get, PATHS * 5)]
            finally:
                server.terminate()
    assert texts == PATHS * 5
