"""The MCP tools as the SDKs of OpenAI, Google and Anthropic convert and call them.

The model is a mock on loopback. It calls every tool once, and then ends the conversation.
"""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any

import agents
import anthropic
import jsonschema
import mcp
import openai
import pytest
from agents.mcp import MCPServerStreamableHttp
from anthropic.lib.tools.mcp import async_mcp_tool
from google import genai
from server import Server, claude_message, json_answer
from test_mcp import TOOLS, connect

if TYPE_CHECKING:
    from ranch_client import Ranch

KEY = "no-key"

pytestmark = pytest.mark.anyio


@pytest.fixture
def calls(phext: str) -> list[tuple[str, dict[str, Any], str]]:
    """Return each tool with the arguments that it needs, and a part of its result."""
    at = {"phext": phext, "coordinate": "notes/todo"}
    calls: list[tuple[str, dict[str, Any], str]] = [
        ("write_scroll", {**at, "text": "hay", "if_revision": 0}, "revision"),
        ("append_scroll", {**at, "text": " and oats"}, "revision"),
        ("edit_scroll", {**at, "old_text": "hay", "new_text": "straw"}, "revision"),
        ("read_scroll", at, "straw and oats"),
        ("list_phexts", {}, "modified"),
        ("phext_toc", {"phext": phext, "limit": 5}, "first_line"),
        ("search_scrolls", {"phext": phext, "query": "straw"}, "excerpt"),
        ("scroll_history", at, "append"),
        ("recent_changes", {"phext": phext}, "notes/todo"),
        ("move_scrolls", {"phext": phext, "from": "notes/", "to": "b/", "copy": True}, "created"),
        ("delete_scrolls", {"phext": phext, "pattern": "b/"}, "undo_at"),
        ("restore_scrolls", {"phext": phext, "pattern": "b/", "at": "0s"}, "undo_at"),
    ]
    assert {name for name, _, _ in calls} == set(TOOLS)
    return calls


def check_results(model: Server, calls: list[Any], messages: str, ranch: Ranch) -> None:
    """Check that the model has received the result of each call, as the last of its messages."""
    for (name, _, part), request in zip(calls, model.received[1:], strict=True):
        assert part in json.dumps(json.loads(request.body)[messages][-1]), name
    assert str(ranch.read("notes/todo")) == "straw and oats"


async def test_openai_in_strict_mode(calls: list[Any], ranch: Ranch) -> None:
    def response(item: dict[str, Any]) -> Any:
        return json_answer({"id": "r", "object": "response", "output": [item]})

    agents.set_trace_processors([])
    agents.set_tracing_disabled(disabled=True)
    headers = {"Authorization": f"Bearer {os.environ['RANCH_KEY']}"}
    url = f"{os.environ['RANCH_URL']}/mcp"
    async with MCPServerStreamableHttp(
        {"url": url, "headers": headers}, client_session_timeout_seconds=60
    ) as server:
        names = {tool.name: tool.input_schema["properties"] for tool in await server.list_tools()}
        # A strict model sends every argument.
        sent = {name: dict.fromkeys(names[name]) | arguments for name, arguments, _ in calls}
        answers = [
            response(
                {"type": "function_call", "call_id": name, "name": name, "arguments": json.dumps(a)}
            )
            for name, a in sent.items()
        ]
        text = {"type": "output_text", "text": "done", "annotations": []}
        end = {"type": "message", "id": "m", "role": "assistant", "content": [text]}
        with Server(*answers, response(end)) as model:
            client = openai.AsyncOpenAI(api_key=KEY, base_url=model.url)
            agent = agents.Agent(
                name="ann",
                model=agents.OpenAIResponsesModel("mock", client),
                mcp_servers=[server],
                mcp_config={"convert_schemas_to_strict": True},
            )
            assert (await agents.Runner.run(agent, "go", max_turns=20)).final_output == "done"
    tools = json.loads(model.received[0].body)["tools"]
    assert [tool["name"] for tool in tools if tool["strict"]] == TOOLS
    for tool in tools:
        jsonschema.validate(sent[tool["name"]], tool["parameters"])
    check_results(model, calls, "input", ranch)


async def test_google(calls: list[Any], ranch: Ranch) -> None:
    def response(part: dict[str, Any]) -> Any:
        return json_answer({"candidates": [{"content": {"role": "model", "parts": [part]}}]})

    def as_protobuf(arguments: dict[str, Any]) -> dict[str, Any]:
        """Convert integers as `google.protobuf.Struct` does, in which Gemini returns arguments."""
        return {name: float(a) if type(a) is int else a for name, a in arguments.items()}

    answers = [response({"functionCall": {"name": n, "args": as_protobuf(a)}}) for n, a, _ in calls]
    environment = {name: os.environ[name] for name in ("RANCH_URL", "RANCH_KEY")}
    program = mcp.StdioServerParameters(
        command=os.environ["RANCH_BINARY"], args=["mcp"], env=environment
    )
    with Server(*answers, response({"text": "done"})) as model:
        gemini = genai.Client(api_key=KEY, vertexai=False, http_options={"base_url": model.url})
        async with mcp.stdio_client(program) as streams, mcp.ClientSession(*streams) as session:
            await session.initialize()
            limit = genai.types.AutomaticFunctionCallingConfig(maximum_remote_calls=20)
            config = genai.types.GenerateContentConfig(
                tools=[session], automatic_function_calling=limit
            )
            end = await gemini.aio.models.generate_content(
                model="mock", contents="go", config=config
            )
    assert end.text == "done"
    tools = json.loads(model.received[0].body)["tools"]
    functions = [function for tool in tools for function in tool["functionDeclarations"]]
    assert [function["name"] for function in functions] == TOOLS
    for function in functions:
        # Gemini rejects arguments without a type.
        for name, schema in function["parameters"]["properties"].items():
            assert "type" in schema, (function["name"], name)
    check_results(model, calls, "contents", ranch)


@pytest.mark.parametrize("strict", [False, True])
async def test_anthropic(calls: list[Any], ranch: Ranch, *, strict: bool) -> None:
    answers = [
        claude_message({"type": "tool_use", "id": name, "name": name, "input": a}, stop="tool_use")
        for name, a, _ in calls
    ]
    end = claude_message({"type": "text", "text": "done"}, stop="end_turn")
    with Server(*answers, end) as model:
        async with connect("http") as client:
            tools = (await client.list_tools()).tools
            for tool in tools if strict else []:
                tool.input_schema = anthropic.transform_schema(tool.input_schema)
            claude = anthropic.AsyncAnthropic(api_key=KEY, base_url=model.url)
            runner = claude.beta.messages.tool_runner(
                model="mock",
                max_tokens=100,
                messages=[{"role": "user", "content": "go"}],
                tools=[async_mcp_tool(tool, client.session, strict=strict) for tool in tools],
            )
            assert (await runner.until_done()).stop_reason == "end_turn"
    assert [tool["name"] for tool in json.loads(model.received[0].body)["tools"]] == TOOLS
    check_results(model, calls, "messages", ranch)
