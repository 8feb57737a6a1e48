"""`RanchSaver`, with LangGraph's conformance tests and with real graphs."""

from __future__ import annotations

import operator
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, TypedDict

import httpx
import pytest
from langgraph.checkpoint.base import empty_checkpoint
from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.checkpoint.conformance.capabilities import BASE_CAPABILITIES
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt
from ports import reserve_port

from ranch_client.langgraph import RanchSaver

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import BaseCheckpointSaver

    from ranch_client import Ranch

EXAMPLE = Path(__file__).parents[1] / "examples/durable_graph.py"


class State(TypedDict):
    """A list to which nodes add."""

    log: Annotated[list[str], operator.add]


@pytest.mark.anyio
async def test_all_required_conformance_tests_pass(ranch: Ranch) -> None:
    @checkpointer_test(name="RanchSaver")
    async def saver() -> AsyncGenerator[RanchSaver, None]:
        yield RanchSaver(ranch, folder=f"checkpoints-{os.urandom(4).hex()}")

    report = await validate(saver)
    for capability in BASE_CAPABILITIES:
        result = report.results[capability.value]
        assert result.passed, result.failures
        assert result.tests_passed > 0


def use_graph(saver: BaseCheckpointSaver[str], thread: str) -> list[object]:
    """Run parallel nodes and a subgraph that asks twice, and then fork the thread."""
    inner = StateGraph(State).add_edge(START, "ask")
    inner.add_node("ask", lambda _: {"log": [interrupt("hay?"), interrupt("oats?")]})
    outer = StateGraph(State).add_node("inner", inner.compile()).add_edge(START, "inner")
    outer.add_node("beside", lambda _: {"log": ["\x17\0🐎"]}).add_edge(START, "beside")
    graph = outer.compile(checkpointer=saver)
    config: RunnableConfig = {"configurable": {"thread_id": thread}}
    inputs: list[Any] = [{"log": ["start"]}, Command(resume="yes"), Command(resume="no")]
    results: list[object] = [graph.invoke(given, config)["log"] for given in inputs]
    states = list(graph.get_state_history(config))
    fork = graph.update_state(states[1].config, {"log": ["fork"]}, as_node="beside")
    results += [graph.get_state(at).values for at in (fork, config, states[0].config)]
    results += [(state.values, state.next) for state in states]
    results += [len(list(saver.list(config))), len(list(saver.list(None, filter={"step": 0})))]
    saver.delete_thread(thread)
    return [*results, saver.get_tuple(config)]


@pytest.mark.parametrize("thread", ["7", "a/b *;1.1.1", "ü" * 300], ids=range(3))
def test_graphs_behave_as_in_memory(ranch: Ranch, thread: str) -> None:
    assert use_graph(RanchSaver(ranch), thread) == use_graph(InMemorySaver(), thread)
    assert not list(ranch.list())


def test_a_state_may_be_larger_than_a_batch(ranch: Ranch) -> None:
    saver, checkpoint = RanchSaver(ranch), empty_checkpoint()
    checkpoint["channel_values"] = {"image": os.urandom(13 << 20), "title": "hay"}
    checkpoint["channel_versions"] = {"image": 1, "title": 1}
    config: RunnableConfig = {"configurable": {"thread_id": "t"}}
    saver.put(config, checkpoint, {}, checkpoint["channel_versions"])
    assert saver.get(config) == checkpoint


@pytest.fixture
def three_nodes(tmp_path: Path) -> Iterator[str]:
    """Start a ranch whose nodes may be killed, and return its address."""
    router, *peers = (f"127.0.0.1:{reserve_port()}" for _ in range(4))
    config = f"[cluster]\nshards = 1\n[router]\nlisten = '{router}'\n"
    for number, peer in enumerate(peers, 1):
        name = f"'node{number}'"
        config += f"[[node]]\nid = {number}\nname = {name}\naddr = '{peer}'\ndata_dir = {name}\n"
    (tmp_path / "ranch.toml").write_text(config)
    binary = Path(os.environ["RANCH_BINARY"]).resolve()
    command: list[str | Path] = [binary, "up"]
    command += ["--config", tmp_path / "ranch.toml", "--data-dir", tmp_path]
    env = {name: text for name, text in os.environ.items() if not name.startswith("RANCH")}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env) as up:  # noqa: S603
        try:
            assert any(line.startswith("Ctrl-C") for line in up.stdout or [])
            yield f"http://{router}"
        finally:
            up.terminate()
            up.communicate()


def test_a_graph_continues_after_its_process_and_the_leader_were_killed(
    three_nodes: str, tmp_path: Path
) -> None:
    key, admin_key = ((tmp_path / f"{name}.key").read_text().strip() for name in ("demo", "admin"))
    headers = {"Authorization": f"Bearer {admin_key}"}
    command = [sys.executable, str(EXAMPLE), "monday"]
    env = {**os.environ, "RANCH_URL": three_nodes, "RANCH_KEY": key}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env) as first:  # noqa: S603
        assert "feeding horse 4\n" in (first.stdout or [])
        first.kill()
    cluster = httpx.get(f"{three_nodes}/api/v2/admin/cluster", headers=headers).json()
    (leader,) = (node for node in cluster["nodes"] if node["id"] == cluster["shards"][0]["leader"])
    os.kill(leader["pid"], signal.SIGKILL)
    *fed, result = subprocess.check_output(command, text=True, env=env).splitlines()  # noqa: S603
    assert result == str([*range(1, 11)])
    assert 0 < len(fed) <= 7, "completed steps are not repeated"
