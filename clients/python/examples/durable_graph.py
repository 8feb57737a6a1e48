"""A graph that continues where it was killed: `python durable_graph.py THREAD`.

Kill this program, or the leader of its shard, at any time, and run it again with the same thread.
It needs the package `langgraph`, and `$RANCH_URL` and `$RANCH_KEY`.
"""

# ruff: noqa: INP001, T201 (a script)

import operator
import sys
import time
from typing import Annotated, TypedDict

from langchain_core.runnables import RunnableConfig
from langgraph.graph import END, START, StateGraph

from ranch_client import Ranch
from ranch_client.langgraph import RanchSaver

HORSES = 10


class Stable(TypedDict):
    """The state of the graph."""

    fed: Annotated[list[int], operator.add]


def feed(state: Stable) -> Stable:
    """Feed the next horse."""
    horse = len(state["fed"]) + 1
    print(f"feeding horse {horse}", flush=True)
    time.sleep(0.2)
    return {"fed": [horse]}


builder = StateGraph(Stable).add_node(feed).add_edge(START, "feed")
builder.add_conditional_edges("feed", lambda state: "feed" if len(state["fed"]) < HORSES else END)
graph = builder.compile(checkpointer=RanchSaver(Ranch()))

config: RunnableConfig = {"configurable": {"thread_id": sys.argv[1]}}
# Without an input, a graph continues from its last checkpoint.
start: Stable | None = None if graph.get_state(config).values else {"fed": []}
print(graph.invoke(start, config, durability="sync")["fed"])
