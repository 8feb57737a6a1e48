"""Compare the requests and bytes of a turn of the LangGraph checkpointer with SQLite's.

A chat graph adds a question and an answer of 300 characters in each turn, with each of LangGraph's
three channels for messages. The bytes of Ranch are those of URLs and bodies. SQLite's requests are
its statements, and its bytes those of their parameters and rows. The last turn of each length is
measured. Then a new saver, which has cached nothing, takes the next turn and lists all checkpoints.
These are counts, so the machine need not be idle.
"""

import subprocess
from argparse import ArgumentParser
from pathlib import Path

from .support.cluster import TARGET, start_ranch
from .support.common import positive

CLIENT = Path(__file__).parents[2] / "clients/python"


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument(
        "--turns", type=positive, nargs="+", default=[10, 100, 1000], help="lengths of the thread"
    )
    parser.add_argument(
        "--python",
        default=f"{TARGET}/clients/python/bin/python",
        help="a Python with clients/python/requirements.txt, by default that of scripts/clients",
    )


def main(turns: list[int], python: str) -> None:
    """Run the graphs in a Python that has LangGraph."""
    with start_ranch(nodes=1) as ranch:
        environment = ranch.environment() | {"RANCH_KEY": ranch.add_tenant("chats").key}
        environment |= {"PYTHONPATH": str(CLIENT / "src"), "PYTHONDONTWRITEBYTECODE": "1"}
        command = [python, str(CLIENT / "tests/measure_checkpoints.py"), *map(str, turns)]
        subprocess.run(command, env=environment, check=True)
