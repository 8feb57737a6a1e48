"""`RanchBackend`, beside the backends of deepagents for stores and disks, and with real agents."""

from __future__ import annotations

import os
import random
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from chats import cost_of
from deepagents import create_deep_agent
from deepagents.backends import FilesystemBackend, StoreBackend, filesystem
from deepagents.backends.utils import perform_string_replacement
from langchain_core.language_models.fake_chat_models import GenericFakeChatModel
from langchain_core.messages import AIMessage, ToolMessage
from langgraph.store.memory import InMemoryStore
from server import DROPPED, Server, claude_message

from ranch_client import Ranch, Rule, UnavailableError, Write
from ranch_client.deepagents import RanchBackend
from ranch_client.langgraph import RanchSaver

if TYPE_CHECKING:
    from deepagents.backends.protocol import BackendProtocol

FILES = {
    "/plan.md": "Buy hay\nbuy oats\n\nBuy hay (a.b+[c]) \\d ü🐎\n",
    "/src/app.py": "hay = 1\n",
    "/src/__init__.py": "",
    "/src/deep/er/test1.py": "no\nhay",
    "/src.txt": "hay",
    "/.env": "hay",
    "/*/a.md": "star hay",
    "/s*/b?.md": "stars hay",
    "/50%/a%2Fb;c #.md": "odd hay",
    "/2026/12/28": "day hay",
    "/url.txt": "data:application/octet-stream;base64,AAAA",
    "/long.txt": "x" * 300 + "y\n" + "x" * 301,
}
BINARY = {"/logo.png": b"\x89PNG\xff hay", "/data.bin": b"\xff\0" * 9}
DIRECTORIES = ["/", "/src", "/src/", "/*", "/s*", "/50%", "/2026", "/missing", "/src/app.py"]
GLOBS = ["*", "*.py", "/*.md", "**/*.py", "src/**/test[0-9].py", "*.{md,txt}", ".env", "../*"]
TEXTS = ["hay", "Buy hay", "(a.b+[c]) \\d ü🐎", "a.*b", "AAAA!", "no\nhay", "x" * 300 + "y"]


def plain(result: Any) -> object:
    """Drop times, orders and the wording of errors."""
    fields = asdict(result)
    fields["error"] = bool(fields["error"])
    if data := fields.get("file_data"):
        fields["file_data"] = data["content"], data["encoding"]
    for name in ("entries", "matches"):
        if fields.get(name):
            kept = ("path", "is_dir", "line", "text")
            fields[name] = sorted([one.get(key) for key in kept] for one in fields[name])
    return fields


def use(backend: BackendProtocol) -> list[object]:
    results: list[Any] = [backend.write(path, text) for path, text in FILES.items()]
    results += backend.upload_files([*BINARY.items(), ("/up.txt", "ü".encode())])
    paths = [*FILES, *BINARY, "/up.txt", "/missing"]
    results += backend.download_files(paths)
    results += [backend.read(path) for path in paths if path != "/data.bin"]
    results += [backend.read("/plan.md", *lines) for lines in [(1, 2), (-1, 1), (0, 0), (9, 1)]]
    results += [backend.ls(path) for path in DIRECTORIES]
    results += [backend.glob(glob, path) for glob in GLOBS for path in (None, "/src", "/*")]
    results += [backend.grep(text) for text in TEXTS]
    results += [backend.grep(text.upper(), ignore_case=True) for text in TEXTS]
    results += [backend.grep("hay", path, glob) for path in DIRECTORIES for glob in (None, "*.py")]
    results += [backend.grep("Buy", "/plan.md", max_count=count) for count in (0, 1, 2)]
    edits: list[Any] = [
        ("/plan.md", "hay", "straw"),
        ("/plan.md", "hay", "straw", True),
        ("/plan.md", "", "x"),
        ("/src.txt", "hay", ""),
        ("/logo.png", "hay", "x"),
        ("/missing", "a", "b"),
    ]
    results += [backend.edit(*edit) for edit in edits]
    results += [backend.delete(path) for path in ("/*", "/s*", "/src/deep/", "/.env", "/sr")]
    results += [*backend.download_files(paths), backend.delete("/"), backend.ls("/")]
    return [plain(result) for result in results]


def test_files_behave_as_in_a_store(ranch: Ranch) -> None:
    neighbours = ["files", "files2/hay", "other/hay"]
    ranch.batch(Write(path, "hay") for path in neighbours)
    reference = StoreBackend(store=InMemoryStore(), namespace=lambda _: ("files",))
    assert use(RanchBackend(ranch)) == use(reference)
    assert [entry.path for entry in ranch.list()] == neighbours


def generated_file(chance: random.Random) -> bytes:
    """Return a file as an editor may have saved it, or a binary one."""
    words = ["hay", "oats", "ü🐎", "a.*b", "\t", "\x1b[0m", "\u2028", "x" * 9000, ""]
    ends = chance.choice([["\n"], ["\r\n"], ["\r"], ["\n", "\r\n", "\r"]])
    lines = (" ".join(chance.sample(words, 2)) + chance.choice(ends) for _ in range(5))
    text = f"# Feed{ends[0]}{''.join(lines)}{chance.choice(['', 'hay'])}"
    if chance.random() < 0.1:
        return b"\xff" + chance.randbytes(50)
    return text.encode(chance.choice(["utf-8"] * 4 + ["utf-8-sig"] * 3 + ["utf-16"]))


@pytest.mark.parametrize("seed", range(3))
def test_generated_operations_behave_as_on_a_disk(
    ranch: Ranch, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    # With ripgrep, the results of `grep` keep carriage returns, unlike those of `read`.
    monkeypatch.setattr("deepagents.backends.filesystem._resolve_ripgrep_path", lambda: None)

    # Ranch edits the text that `read` shows. `FilesystemBackend` first tries the raw line ends.
    def replace_as_shown(text: str, old: str, new: str, every: bool) -> object:  # noqa: FBT001
        text, old, new = (re.sub("\r\n?", "\n", one) for one in (text, old, new))
        return perform_string_replacement(text, old, new, every)

    monkeypatch.setattr(filesystem, "perform_string_replacement", replace_as_shown)
    chance = random.Random(seed)  # noqa: S311
    ours, theirs = RanchBackend(ranch), FilesystemBackend(tmp_path, virtual_mode=True)

    def both(method: str, *arguments: object) -> Any:
        found, expected = (getattr(one, method)(*arguments) for one in (ours, theirs))
        if isinstance(found, list):
            assert found == expected
        else:
            assert plain(found) == plain(expected), (method, arguments)
        return found

    for _ in range(40):
        path = chance.choice(["/a.md", "/notes/b.txt", "/notes/deep/c", "/d.png"])
        if chance.random() < 0.7:
            both("upload_files", [(path, generated_file(chance))])
            both("download_files", [path])
        shown = both("read", path, chance.randrange(7), chance.randrange(1, 4)).file_data
        old = shown["content"] if shown and shown["encoding"] == "utf-8" else "hay"
        old = chance.choice([old, old[1:-1], old.replace("\n", "\r\n"), "hay", "\nhay", "salt"])
        new = chance.choice(["#", "\n#", "\\1\r\n#\n"])
        # `FilesystemBackend` changes all line ends in an edit, and `read` shows those of a picture.
        if not path.endswith(".png"):
            both("edit", path, old, new, chance.random() < 0.5)
            both("read", path)
        both("grep", chance.choice(["hay", "# Feed", "a.*b", "🐎", "x" * 200]))
        method, *arguments = chance.choice(
            [("write", path, "hay\r\noats"), ("delete", path), ("glob", "**/*.{md,txt}")]
        )
        both(method, *arguments)


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_an_edit_keeps_line_ends_and_the_byte_order_mark(ranch: Ranch, end: str) -> None:
    backend = RanchBackend(ranch)
    backend.write("/todo.md", "\ufeff# Todo\n- hay\n- oats\n".replace("\n", end))
    assert backend.edit("/todo.md", "- hay\n- oats\n", "- hay\n- barley\n- salt\n").occurrences == 1
    expected = "\ufeff# Todo\n- hay\n- barley\n- salt\n".replace("\n", end)
    assert backend.download_files(["/todo.md"])[0].content == expected.encode()


def test_files_are_stored_as_they_are_and_data_urls_stay_readable(ranch: Ranch) -> None:
    backend = RanchBackend(ranch)
    uploads = {**BINARY, "/empty.md": b"", "/delimited.txt": b"hay\x17oats"}
    assert not any(upload.error for upload in backend.upload_files([*uploads.items()]))
    for path, data in uploads.items():
        file = ranch.read_file(f"files{path}")
        assert file
        assert file.data == data
    assert backend.grep("logo").matches == []
    ranch.write("files/old.bin", "data:application/octet-stream;base64,/wA=")
    assert backend.download_files(["/old.bin"])[0].content == b"\xff\0"


def test_parallel_edits_are_all_kept(ranch: Ranch) -> None:
    backend = RanchBackend(ranch)
    backend.write("/todo.md", "".join(f"[ ] {number}.\n" for number in range(24)))
    with ThreadPoolExecutor(8) as pool:
        edits = pool.map(lambda n: backend.edit("/todo.md", f"[ ] {n}.", f"[x] {n}."), range(24))
    assert [edit.occurrences for edit in edits] == [1] * 24
    assert str(ranch.read("files/todo.md")).count("[x]") == 24


def test_ls_and_grep_do_not_read_all_files(ranch: Ranch) -> None:
    ranch.batch(Write(f"files/many/n{number}.md", "oats " * 200) for number in range(1100))
    backend = RanchBackend(ranch)
    backend.write("/one.md", "hay")
    assert cost_of(lambda: backend.ls("/")).received < 1000
    assert cost_of(lambda: backend.grep("hay")).received < 1000
    assert len(backend.ls("/many").entries or []) == 1100
    assert len(backend.grep("oats", max_count=250).matches or []) == 250


def test_errors_are_reported_and_outages_are_raised(phext: str) -> None:
    with Ranch(key=os.environ["RANCH_ADMIN_KEY"]) as admin:
        key = admin.add_key("demo", scope=[Rule("files/mine/")])
        with Ranch(key=key.secret, phext=phext) as ranch:
            backend = RanchBackend(ranch)
            paths = ["/mine/a", "/theirs", "/mine/../b", "/", "/mine/\n"]
            uploads = backend.upload_files([(path, b"hay") for path in paths])
            codes = [None, "permission_denied", *["invalid_path"] * 3]
            assert [upload.error for upload in uploads] == codes
            assert [bool(backend.write(path, "hay").error) for path in paths] == [*map(bool, codes)]
            assert backend.grep("hay").matches == [{"path": "/mine/a", "line": 1, "text": "hay"}]
        admin.revoke_key("demo", key.id)
    with (
        Server(DROPPED) as server,
        Ranch(server.url, patience=0) as ranch,
        pytest.raises(UnavailableError),
    ):
        RanchBackend(ranch).write("/a", "hay")


class Scripted(GenericFakeChatModel):
    """Answers with the given messages."""

    def bind_tools(self, *_: Any, **__: Any) -> Any:
        return self


@dataclass
class User:
    """The context of a run."""

    name: str


def calls(*tools: tuple[str, dict[str, Any]]) -> AIMessage:
    made = [{"name": name, "args": args, "id": os.urandom(4).hex()} for name, args in tools]
    return AIMessage("", tool_calls=made)


@pytest.mark.anyio
@pytest.mark.parametrize("is_asynchronous", [False, True])
async def test_an_agent_works_in_the_folder_of_its_user(ranch: Ranch, is_asynchronous: Any) -> None:
    file = {"file_path": "/notes/food.md"}
    script = [
        calls(("write_file", {**file, "content": "hay\noats\n"})),
        calls(("edit_file", {**file, "old_string": "hay", "new_string": "straw"})),
        calls(("ls", {"path": "/notes"}), ("glob", {"pattern": "*.md"})),
        calls(("grep", {"pattern": "straw"}), ("read_file", file)),
        AIMessage("Done."),
        calls(("grep", {"pattern": "straw"})),
        AIMessage("Done."),
    ]
    agent = create_deep_agent(
        Scripted(messages=iter(script)),
        backend=RanchBackend(ranch, folder=lambda runtime: f"users/{runtime.context.name}"),
        context_schema=User,
        checkpointer=RanchSaver(ranch),
    )

    async def results(name: str) -> list[str]:
        arguments: Any = {"messages": [("user", "Go.")]}, {"configurable": {"thread_id": name}}
        if is_asynchronous:
            state = await agent.ainvoke(*arguments, context=User(name))
        else:
            state = agent.invoke(*arguments, context=User(name))
        return [one.text for one in state["messages"] if isinstance(one, ToolMessage)]

    *named, read = await results("ann")
    assert ["/notes/food.md" in text for text in named] == [True] * 5
    assert "straw" in read
    assert str(ranch.read("users/ann/notes/food.md")) == "straw\noats\n"
    (refused,) = await results("")
    assert "'users/' has an empty or invalid part" in refused


def test_the_guide(tmp_path: Path) -> None:
    guide = (Path(__file__).parents[3] / "docs/how-to/deep-agents.md").read_text(encoding="utf-8")
    (program,) = re.findall(r"^```python\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    _, commands = re.findall(r"^```sh\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    (tmp_path / "agent.py").write_text(program, encoding="utf-8")
    (tmp_path / "ranch").symlink_to(Path(os.environ["RANCH_BINARY"]).resolve())
    arguments = {"file_path": "/notes/ann.md", "content": "Ann likes hay.\n"}
    call = {"type": "tool_use", "id": "t", "name": "write_file", "input": arguments}
    end = {"type": "text", "text": "I have noted it."}
    answers = (claude_message(call, stop="tool_use"), claude_message(end, stop="end_turn"))
    path = os.pathsep.join([str(tmp_path), str(Path(sys.executable).parent), os.environ["PATH"]])
    with Server(*answers) as claude:
        model = {"ANTHROPIC_API_URL": claude.url, "ANTHROPIC_API_KEY": "none"}
        environment = {**os.environ, **model, "PATH": path, "LANGSMITH_TRACING": "false"}
        command = ["/bin/sh", "-ec", commands]
        output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)  # noqa: S603
    assert output.splitlines() == re.findall(r"  +# (.*)", commands)
