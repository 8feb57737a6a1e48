"""A chat graph with each of LangGraph's channels for messages, and the cost of its requests."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any, TypedDict
from unittest.mock import patch

import httpx
from langchain_core.messages import AIMessage, HumanMessage
from langgraph.channels import DeltaChannel
from langgraph.channels.transcript import TranscriptChannel
from langgraph.graph import START, StateGraph, add_messages

if TYPE_CHECKING:
    from collections.abc import Callable

    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import BaseCheckpointSaver

THREAD: RunnableConfig = {"configurable": {"thread_id": "chat", "checkpoint_ns": ""}}


def add_all(messages: Any, writes: Any) -> Any:
    return add_messages(messages, [message for write in writes for message in write])


CHANNELS: dict[str, Any] = {
    "list": add_messages,
    "delta": DeltaChannel(add_all, snapshot_frequency=10),
    "transcript": TranscriptChannel(list),
}


def text_of(name: str) -> str:
    """Return 300 characters that no other message has."""
    return hashlib.shake_128(name.encode()).hexdigest(150)


def chat(channel: str, saver: BaseCheckpointSaver[str], channels: Any = CHANNELS) -> Any:
    def reply(state: Any) -> Any:
        name = f"re {state['messages'][-1].id}"
        return {"messages": [AIMessage(text_of(name), id=name)]}

    make: Any = TypedDict
    state = make("State", {"messages": Annotated[list, channels[channel]]})
    builder = StateGraph(state).add_node("reply", reply, input_schema=state)
    return builder.add_edge(START, "reply").compile(checkpointer=saver)


def question(number: object) -> Any:
    return {"messages": [HumanMessage(text_of(f"q{number}"), id=f"q{number}")]}


def talk(graph: Any, turns: range) -> Any:
    return [graph.invoke(question(turn), THREAD) for turn in turns][-1]


@dataclass
class Cost:
    """Requests, and the bytes of their URLs and bodies."""

    requests: int = 0
    sent: int = 0
    received: int = 0


def cost_of(call: Callable[[], object]) -> Cost:
    """Count what a call sends and receives."""
    responses: list[httpx.Response] = []
    send = httpx.Client.send

    def record(*arguments: Any, **options: Any) -> httpx.Response:
        responses.append(response := send(*arguments, **options))
        return response

    with patch.object(httpx.Client, "send", record):
        call()
    sent = sum(len(str(one.request.url)) + len(one.request.content) for one in responses)
    return Cost(len(responses), sent, sum(len(one.content) for one in responses))
