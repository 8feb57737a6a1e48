"""`/mcp` and `ranch mcp` with the official SDK, in versions with a handshake and without one."""

from __future__ import annotations

import os
import subprocess
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import anyio
import pytest
from mcp import Client, MCPError, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client
from mcp.client.subscriptions import ResourceUpdated
from mcp.shared._httpx_utils import create_mcp_http_client
from mcp.types import ResourceUpdatedNotification

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from mcp.client.session import IncomingMessage

    from ranch_client import Ranch

TOOLS = [
    "list_phexts",
    "phext_toc",
    "read_scroll",
    "search_scrolls",
    "write_scroll",
    "append_scroll",
    "edit_scroll",
    "move_scrolls",
    "delete_scrolls",
    "restore_scrolls",
    "scroll_history",
    "recent_changes",
]

pytestmark = [
    pytest.mark.filterwarnings("ignore:resources/(un)?subscribe is removed"),
    pytest.mark.anyio,
    pytest.mark.parametrize("mode", ["legacy", "2026-07-28"]),
    pytest.mark.parametrize("transport", ["http", "stdio"]),
]


@asynccontextmanager
async def connect(transport: str, **options: Any) -> AsyncIterator[Client]:
    if transport == "stdio":
        environment = {name: os.environ[name] for name in ("RANCH_URL", "RANCH_KEY")}
        command = os.environ["RANCH_BINARY"]
        server = StdioServerParameters(command=command, args=["mcp"], env=environment)
        async with Client(server, **options) as client:
            yield client
        return
    headers = {"Authorization": f"Bearer {os.environ['RANCH_KEY']}"}
    async with create_mcp_http_client(headers=headers) as http:
        stream = streamable_http_client(f"{os.environ['RANCH_URL']}/mcp", http_client=http)
        async with Client(stream, **options) as client:
            yield client


async def use(client: Client, tool: str, **arguments: Any) -> list[str]:
    result = await client.call_tool(tool, arguments)
    texts = [block.text for block in result.content if block.type == "text"]
    assert not result.is_error, texts
    return texts


@pytest.fixture
def own_tenant(monkeypatch: pytest.MonkeyPatch, phext: str) -> None:
    """Use a new tenant, because the list of resources has only the first scrolls of a tenant."""
    command = [os.environ["RANCH_BINARY"], "tenant", "add", phext]
    added = subprocess.run(command, capture_output=True, check=True, text=True)  # noqa: S603
    monkeypatch.setenv("RANCH_KEY", added.stdout.strip())


@pytest.mark.usefixtures("own_tenant")
async def test_tools_and_resources(transport: str, mode: str, phext: str) -> None:
    async with connect(transport, mode=mode) as client:
        assert [tool.name for tool in (await client.list_tools()).tools] == TOOLS
        await use(client, "write_scroll", phext=phext, coordinate="tödo", text="buy\n🌾")
        await use(
            client, "edit_scroll", phext=phext, coordinate="tödo", old_text="buy", new_text=""
        )
        assert (await use(client, "read_scroll", phext=phext, coordinate="tödo"))[1] == "\n🌾"
        resources = (await client.list_resources()).resources
        (uri,) = (one.uri for one in resources if one.uri.startswith(f"ranch://{phext}/t"))
        (content,) = (await client.read_resource(uri)).contents
        assert getattr(content, "text", None) == "\n🌾"
        with pytest.raises(MCPError, match="no scroll"):
            await client.read_resource(f"ranch://{phext}/none")


async def test_subscriptions(transport: str, mode: str, ranch: Ranch, phext: str) -> None:
    uri = f"ranch://{phext}/notes/todo"
    send, updates = anyio.create_memory_object_stream[str](10)

    async def receive(message: IncomingMessage) -> None:
        if isinstance(message, ResourceUpdatedNotification):
            await send.send(str(message.params.uri))

    def write() -> None:
        ranch.write("other", "x")
        ranch.write("notes/todo", "hay")

    async with connect(transport, mode=mode, message_handler=receive) as client:
        with anyio.fail_after(10):
            if mode == "legacy":
                await client.subscribe_resource(uri)
                await anyio.to_thread.run_sync(write)
                assert await updates.receive() == uri
                await client.unsubscribe_resource(uri)
                return
            async with client.listen(resource_subscriptions=[uri]) as changes:
                await anyio.to_thread.run_sync(write)
                assert await anext(changes) == ResourceUpdated(uri=uri)
