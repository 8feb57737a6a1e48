"""The examples of README.md print what their comments say, and the example service works."""

from __future__ import annotations

import os
import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest
from server import Server, claude_message

from ranch_client import Ranch

README = (Path(__file__).parents[1] / "README.md").read_text(encoding="utf-8")
EXAMPLES = re.findall(r"^```python\n(.*?)^```", README, re.MULTILINE | re.DOTALL)


def _run(command: list[str], **environment: str) -> list[str]:
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(  # noqa: S603 (our own examples)
        command,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PATH": path, **environment},
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("source", EXAMPLES, ids=range(len(EXAMPLES)))
def test_python(source: str) -> None:
    expected = re.findall(r"^ *print\(.*\)  # (.*)", source, re.MULTILINE)
    assert expected
    command = [sys.executable, "-c", source]
    if "anthropic" not in source:
        assert _run(command) == expected
        return
    # The tests run once for each set of dependencies.
    with Ranch() as ranch:
        ranch.delete("memories/ann.md")
    # Claude's side of the conversation.
    create = {"command": "create", "path": "/memories/ann.md", "file_text": "Ann likes hay."}
    call = {"type": "tool_use", "id": "t", "name": "memory", "input": create}
    end = {"type": "text", "text": "I will remember it."}
    answers = (claude_message(call, stop="tool_use"), claude_message(end, stop="end_turn"))
    with Server(*answers) as claude:
        assert _run(command, ANTHROPIC_BASE_URL=claude.url, ANTHROPIC_API_KEY="none") == expected
    assert b"File created successfully" in claude.received[1].body


def test_the_example_service(phext: str) -> None:
    example = Path(__file__).parents[1] / "examples/agent_service.py"
    assert _run([sys.executable, str(example), phext]) == [
        "ann/notes.md b'likes hay'",
        r"ann/tool.log b'ok\x1c'",
        "2 scrolls erased",
        "2 scrolls left",
        "disabled",
    ]
    with Ranch(key=os.environ["RANCH_ADMIN_KEY"]) as admin:
        assert admin.tenant(phext) is None


@pytest.mark.parametrize("user", ["*", "a*", "", "ann/x"])
def test_the_service_refuses_names_that_reach_other_folders(user: str) -> None:
    example = runpy.run_path(str(Path(__file__).parents[1] / "examples/agent_service.py"))
    with pytest.raises(ValueError, match="not a user name"):
        example["open_session"](None, user)


def test_shell() -> None:
    (block,) = re.findall(r"^```sh\n(ranch-memory.*?)^```", README, re.MULTILINE | re.DOTALL)
    expected = re.findall(r"  +# (.*)", block)
    assert _run(["/bin/sh", "-ec", block]) == expected
