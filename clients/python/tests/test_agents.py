"""Twenty agents share a memory through two routers while leaders are killed. Nothing gets lost.

Half of them use MCP. `$RANCH_AGENTS_SECONDS` is the duration, 8 by default.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import anyio
import httpx
import pytest
from mcp import Client
from mcp.client.streamable_http import streamable_http_client
from mcp.shared._httpx_utils import create_mcp_http_client

from ranch_client import AsyncRanch

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from pathlib import Path

SECONDS = float(os.environ.get("RANCH_AGENTS_SECONDS", "8"))
KILL_INTERVAL_S = 5
# Of an agent, between two rounds. All of them share this process.
PAUSE_S = 0.2
START_MAX_S = 60
AGENTS = 20
# All agents append to the first scroll and edit their number in the second one.
LOG, BOARD = "memory/log", "memory/board"


@dataclass
class Cluster:
    """Three nodes and two routers on this machine."""

    urls: list[str]
    key: str
    admin_key: str
    kills: int = 0

    async def kill_leader(self) -> None:
        """Kill the leader of the shard. It is restarted at once."""
        headers = {"Authorization": f"Bearer {self.admin_key}"}
        async with httpx.AsyncClient(headers=headers, timeout=30) as http:
            cluster = (await http.get(f"{self.urls[0]}/api/v2/admin/cluster")).json()
        leader = cluster["shards"][0]["leader"]
        pids = [node["pid"] for node in cluster["nodes"] if node["id"] == leader]
        if pids and pids[0]:
            os.kill(pids[0], signal.SIGKILL)
            self.kills += 1


@contextmanager
def running(command: list[str], url: str, log: Path) -> Iterator[None]:
    """Run a program that serves `url`."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("RANCH_")}
    with (
        log.open("w") as output,
        subprocess.Popen(  # noqa: S603 (our own program)
            command, stdout=output, stderr=output, env=environment
        ) as process,
    ):
        try:
            deadline = time.monotonic() + START_MAX_S
            while not is_ready(url):
                assert process.poll() is None, log.read_text()
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(0.1)
            yield
        finally:
            process.terminate()


def is_ready(url: str) -> bool:
    try:
        return httpx.get(f"{url}/health/ready").is_success
    except httpx.TransportError:
        return False


def read_key(file: Path) -> str:
    """Wait for a key. `ranch up` creates the tenant `demo` after its router is ready."""
    deadline = time.monotonic() + START_MAX_S
    while not (file.exists() and (key := file.read_text().strip())):
        assert time.monotonic() < deadline, f"{file.name} is missing"
        time.sleep(0.1)
    return key


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(5)]
    first, second, *nodes = (f"127.0.0.1:{one.getsockname()[1]}" for one in sockets)
    urls = [f"http://{first}", f"http://{second}"]
    for one in sockets:
        one.close()
    config = f'[cluster]\nshards = 1\n[router]\nlisten = "{first}"\n'
    for number, address in enumerate(nodes, 1):
        config += f'[[node]]\nid = {number}\nname = "n{number}"\naddr = "{address}"\n'
        config += f'data_dir = "n{number}"\n'
    (tmp_path / "ranch.toml").write_text(config)
    options = ["--config", str(tmp_path / "ranch.toml"), "--data-dir", str(tmp_path)]
    binary = os.environ["RANCH_BINARY"]
    other = [binary, "router", *options, "--listen", second]
    with (
        running([binary, "up", *options], urls[0], tmp_path / "up.log"),
        running(other, urls[1], tmp_path / "router.log"),
    ):
        key, admin_key = (read_key(tmp_path / name) for name in ("demo.key", "admin.key"))
        yield Cluster(urls, key, admin_key)


class McpAgent:
    """Changes the memory with tools."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def append(self, word: str) -> None:
        async def is_done() -> bool:
            return LOG in (await self._use("search_scrolls", query=f'"{word}"'))[0]

        await self._change("append_scroll", is_done, coordinate=LOG, text=f"{word}\n")

    async def edit(self, before: str, after: str) -> None:
        async def is_done() -> bool:
            return after in (await self._use("read_scroll", coordinate=BOARD))[1]

        arguments = {"coordinate": BOARD, "old_text": before, "new_text": after}
        await self._change("edit_scroll", is_done, **arguments)

    async def _change(
        self, tool: str, is_done: Callable[[], Awaitable[bool]], **arguments: Any
    ) -> None:
        """Carry out a change once. If its outcome is unknown, reading settles it."""
        while "outcome: unknown" in (await self._use(tool, **arguments))[0]:
            if await is_done():
                return

    async def _use(self, tool: str, **arguments: Any) -> list[str]:
        while True:
            result = await self._client.call_tool(tool, arguments)
            texts = [block.text for block in result.content if block.type == "text"]
            if not result.is_error or "outcome: unknown" in texts[0]:
                return texts
            assert "try again" in texts[0], texts
            await anyio.sleep(0.05)


class ClientAgent:
    """Changes the memory with this client."""

    def __init__(self, ranch: AsyncRanch) -> None:
        self._ranch = ranch

    async def append(self, word: str) -> None:
        await self._ranch.append(LOG, f"{word}\n")

    async def edit(self, before: str, after: str) -> None:
        await self._ranch.edit(BOARD, lambda text: text.replace(before, after))


async def work(agent: McpAgent | ClientAgent, name: str, counts: dict[str, int]) -> None:
    """Change the memory until the time is over, and count the changes."""
    end = anyio.current_time() + SECONDS
    while anyio.current_time() < end:
        number = counts[name] + 1
        await agent.append(f"{name}x{number}")
        await agent.edit(f"{name}={number - 1};", f"{name}={number};")
        counts[name] = number
        await anyio.sleep(PAUSE_S)


async def use_mcp(url: str, key: str, name: str, counts: dict[str, int]) -> None:
    headers = {"Authorization": f"Bearer {key}"}
    async with (
        create_mcp_http_client(headers=headers) as http,
        Client(streamable_http_client(f"{url}/mcp", http_client=http)) as client,
    ):
        await work(McpAgent(client), name, counts)


async def use_client(url: str, key: str, name: str, counts: dict[str, int]) -> None:
    # On a busy machine, tools change the scroll many times before this process can.
    async with AsyncRanch(url, key, patience=SECONDS + 60) as ranch:
        await work(ClientAgent(ranch), name, counts)


@pytest.mark.anyio
async def test_nothing_is_lost_or_duplicated(cluster: Cluster) -> None:
    counts = {f"agent{number}": 0 for number in range(AGENTS)}
    async with AsyncRanch(cluster.urls[1], cluster.key) as ranch:
        await ranch.write(BOARD, "\n".join(f"{name}=0;" for name in counts))
        async with anyio.create_task_group() as tasks:
            for number, name in enumerate(counts):
                use = use_mcp if number % 2 else use_client
                tasks.start_soon(use, cluster.urls[number // 2 % 2], cluster.key, name, counts)
            for _ in range(int(SECONDS / KILL_INTERVAL_S)):
                await anyio.sleep(KILL_INTERVAL_S)
                await cluster.kill_leader()
        log, board = await ranch.read(LOG), await ranch.read(BOARD)
    assert log is not None
    assert board is not None
    words = log.text.split()
    for name, count in counts.items():
        assert count > 0, f"{name} did nothing"
        own = [word for word in words if word.startswith(f"{name}x")]
        assert own == [f"{name}x{number}" for number in range(1, count + 1)]
    assert board.text.split() == [f"{name}={count};" for name, count in counts.items()]
    assert cluster.kills
    print(f"{len(words)} additions and as many edits, {cluster.kills} leaders killed")  # noqa: T201
