"""The commands of the OpenClaw skill `sq-memory`: remember, recall, forget and list.

Memories are at the same coordinates as those of the skill, so both see what the other one stored.
`ranch-memory` offers the commands to shells.
"""

from __future__ import annotations

import argparse
import os
import re
import sys

from ._arguments import named
from ._errors import RanchError
from ._paths import canonical
from ._sync import Ranch

_NAME = re.compile("[A-Za-z0-9_][A-Za-z0-9_-]{0,63}")
_NINE_NUMBERS = re.compile(r"\d+\.\d+\.\d+(/\d+\.\d+\.\d+){2}")
_ARMS = 3
_ARM_LEN = 3


class Memory:
    """The memory of one agent, or of several that share a namespace.

    Keys are paths such as `user/preferences/theme`.
    """

    def __init__(
        self, ranch: Ranch, namespace: str = "default-agent", *, phext: str | None = None
    ) -> None:
        if not _NAME.fullmatch(namespace) or namespace.isdigit():
            raise ValueError(
                f"invalid namespace {namespace!r}: use up to 64 letters, digits, _ and -, and at "
                "least one that is not a digit"
            )
        self._ranch = ranch
        self._namespace = namespace
        self._phext = named("the phext", phext)

    def remember(self, key: str, text: str) -> None:
        """Store a text, replacing the one that the key had. Raises `ValueError` if it is empty."""
        if not text:
            raise ValueError(
                f"the text is empty, so {key!r} is unchanged; to delete it, use forget"
            )
        self._ranch.write(self._path(key), text, phext=self._phext)

    def recall(self, key: str) -> str | None:
        """Return the text of a key; `None` if there is none."""
        scroll = self._ranch.read(self._path(key), phext=self._phext)
        return scroll.text if scroll else None

    def forget(self, key: str) -> bool:
        """Delete a text. Return whether there was one."""
        return self._ranch.delete(self._path(key), phext=self._phext)

    def list(self, prefix: str = "") -> list[str]:
        """List the keys that begin with a prefix."""
        patterns = (f"{self._namespace}.1.1", f"{self._namespace}/")
        paths = [
            entry.path
            for pattern in patterns
            for entry in self._ranch.list(pattern, phext=self._phext)
        ]
        return sorted(key for key in map(self._key, paths) if key and key.startswith(prefix))

    def _path(self, key: str) -> str:
        """Return the address of a key.

        The skill's coordinates have one component for each word. Some keys would share one, such as
        `tasks/7` and `tasks/7/1`, and others have none. These have a path instead.
        """
        if _NINE_NUMBERS.fullmatch(key):
            return key
        key = key.strip("/")
        if not key.strip():
            raise ValueError("the memory's key is empty")
        try:
            coordinate = canonical(f"{self._namespace}.1.1/{key.replace('/', '.')}/1.1.1")
        except ValueError:
            coordinate = ""
        return coordinate if self._key(coordinate) == key else f"{self._namespace}/{key}"

    def _key(self, path: str) -> str | None:
        """Return the key of an address; `None` for scrolls that are no memories."""
        folder = f"{self._namespace}/"
        if path.startswith(folder):
            return path.removeprefix(folder)
        arms = path.split("/")
        if len(arms) != _ARMS or arms[0] != f"{self._namespace}.1.1" or arms[2] != "1.1.1":
            return None
        words = arms[1].split(".")
        # Shorter arms are padded with 1.
        while 1 < len(words) <= _ARM_LEN == arms[1].count(".") + 1 and words[-1] == "1":
            words.pop()
        return "/".join(words)


def main() -> None:
    """Run `ranch-memory`."""
    parser = argparse.ArgumentParser(
        prog="ranch-memory",
        description="Memories of agents in a ranch. $RANCH_URL and $RANCH_KEY say where.",
    )
    parser.add_argument(
        "--namespace",
        default=os.environ.get("RANCH_NAMESPACE", "default-agent"),
        help="whose memories, $RANCH_NAMESPACE by default",
    )
    commands = parser.add_subparsers(dest="command", required=True)
    remember = commands.add_parser("remember", help="store a text")
    remember.add_argument("key")
    remember.add_argument("text", nargs="?", help="standard input by default")
    commands.add_parser("recall", help="print a text").add_argument("key")
    commands.add_parser("forget", help="delete a text").add_argument("key")
    commands.add_parser("list", help="print keys").add_argument("prefix", nargs="?", default="")
    arguments = parser.parse_args()
    try:
        with Ranch() as ranch:
            sys.exit(_run(Memory(ranch, arguments.namespace), arguments))
    except (RanchError, ValueError) as error:
        sys.exit(f"ranch-memory: {error}")


def _run(memory: Memory, arguments: argparse.Namespace) -> int:
    """Carry out a command and return the exit status, 1 for a key without a text."""
    if arguments.command == "remember":
        text = sys.stdin.read() if arguments.text is None else arguments.text
        memory.remember(arguments.key, text)
    elif arguments.command == "recall":
        text = memory.recall(arguments.key)
        if text is None:
            return 1
        sys.stdout.write(text if text.endswith("\n") else f"{text}\n")
    elif arguments.command == "forget":
        return 0 if memory.forget(arguments.key) else 1
    else:
        sys.stdout.writelines(f"{key}\n" for key in memory.list(arguments.prefix))
    return 0


if __name__ == "__main__":
    main()
