"""The clients of Ranch. Each has a method for every step that its interface offers.

A step has the same name, arguments and result in all clients, including those of the peers.
"""

import json
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Generic, TypeVar
from urllib.parse import urlencode

from measurements.support.client import connect, request
from measurements.support.cluster import TARGET
from measurements.support.processes import peak_mib, reset_peak

from .inputs import Texts
from .meter import Cost, run_command
from .stores import BATCH_OPS, JSON, RanchStore, Store

CLIENTS = Path(__file__).parents[3] / "clients"
RESULTS, LOCK_TTL_S, IDLE_S = 10, 15, 1
Place = TypeVar("Place", bound=Store)


class Client(Generic[Place]):
    """Takes one step in a store, and counts its own share of the cost."""

    def __init__(self, store: Place) -> None:
        self.store, self.cost = store, Cost()

    def prepare(self, step: str, arguments: Sequence[object]) -> None:
        """Do what should not count, before `run`."""
        self._step, self._arguments = step, arguments

    def run(self) -> Any:
        """Take the step. If it returns an iterator, reading that does not count."""
        return getattr(self, self._step)(*self._arguments)

    def append(self, path: str, lines: list[str]) -> None:
        raise NotImplementedError

    def search(self, queries: list[str], match: str) -> list[list[str]]:
        raise NotImplementedError

    def append_and_search(self, path: str, lines: list[str], word: str) -> list[list[str]]:
        found = []
        for line in lines:
            self.append(path, [line])
            found += self.search([word], "all")
        return found


class InProcess(Client[Place]):
    """A minimal client in this process. Its memory does not count."""

    def run(self) -> Any:
        began = time.thread_time()
        result = super().run()
        self.cost.add_client(time.thread_time() - began)
        return result


def receive_until(connection: socket.socket, text: str) -> None:
    """Discard what arrives, up to and including a text."""
    received, wanted = b"", text.encode()
    while wanted not in received:
        if not (data := connection.recv(1 << 16)):
            raise ConnectionError(received)
        received += data


def paths_of(results: list[Any]) -> list[str]:
    return [it["coordinate"] for it in results]


class Http(InProcess[RanchStore]):
    """Plain requests on one connection, without compression."""

    def __init__(self, store: RanchStore) -> None:
        super().__init__(store)
        self._tenant = store.connect()
        self._send, self._call = self._tenant.send, self._tenant.call

    def _pages(self, path: str, **query: object) -> list[Any]:
        results = []
        while True:
            page = self._call(f"{path}?{urlencode(query)}", header=JSON)
            results += page["results"]
            if page["next"] is None:
                return results
            query["after"] = page["next"]

    def write(self, texts: Texts) -> None:
        for path, text in texts.items():
            self._send(f"write/{path}", text.encode(), "PUT")

    def read(self, paths: list[str], at: str | None) -> list[str]:
        return [self._send(f"read/{it}?at={at}" if at else f"read/{it}").decode() for it in paths]

    def append(self, path: str, lines: list[str]) -> None:
        for line in lines:
            self._send(f"insert?c={path}", line.encode())

    def merge(self, texts: Texts, bases: Texts) -> None:
        for path, text in texts.items():
            self._send(f"write/{path}?merge_base={bases[path]}", text.encode(), "PUT")

    def lock(self, path: str, count: int) -> list[int]:
        take = {"op": "write", "c": path, "text": "held", "if_rev": 0, "ttl_s": LOCK_TTL_S}
        tokens = []
        for _ in range(count):
            tokens.append(self._call("batch", {"ops": [take]})["results"][0]["revision"])
            self._send(f"delete/{path}", None, "DELETE", f"If-Match: {tokens[-1]}")
        return tokens

    def add_keys(self, labels: list[str]) -> list[str]:
        for label in labels:
            self._send("keys", {"label": label})
        return [it["label"] for it in self._call("keys")["keys"]]

    def write_batches(self, texts: Texts) -> None:
        ops = [{"op": "write", "c": path, "text": text} for path, text in texts.items()]
        self._tenant.batch(ops, BATCH_OPS)

    def read_batches(self, _folder: str, paths: list[str]) -> list[str]:
        ops = [{"op": "read", "c": path} for path in paths]
        batches = (ops[start : start + BATCH_OPS] for start in range(0, len(ops), BATCH_OPS))
        return [
            it["text"] for ops in batches for it in self._call("batch", {"ops": ops})["results"]
        ]

    def list_all(self, folder: str) -> list[str]:
        return paths_of(self._pages(f"list/{folder}"))

    def list_level(self, folder: str) -> list[str]:
        return [it["group"] for it in self._pages(f"list/{folder}", group=3)]

    def watch(self, count: int) -> list[str]:
        paths, position = list[str](), 0
        while len(paths) < count:
            page = self._call(f"watch?from={position}&texts=true&wait=10")
            if not page["changes"]:
                break
            paths += paths_of(page["changes"])
            position = page.get("cursor") or page["revision"]
        return paths

    def notify(self, path: str, texts: list[str], count: int) -> None:
        watchers = [connect(self.store.cluster.ranch.port) for _ in range(count)]
        for watcher in watchers:
            watcher.sendall(request(self.store.key, f"watch?in={path}&texts=true"))
            receive_until(watcher, "event: ready")
        for text in texts:
            self.write({path: text})
            for watcher in watchers:
                receive_until(watcher, text)

    def history(self, path: str) -> list[int]:
        return [it["revision"] for it in self._pages(f"history/{path}")]

    def diff(self, folder: str, at: str) -> list[str]:
        return paths_of(self._pages(f"diff/{folder}", at=at))

    def undo(self, folder: str, at: str, by: str) -> None:
        self._send(f"restore/{folder}?recursive=true&at={at}&by={by}", b"")

    def erase(self, folder: str) -> None:
        self._send(f"history/{folder}?recursive=true", None, "DELETE")

    def copy(self, source: str, target: str) -> None:
        self._send(f"copy?from={source}&to={target}", b"")

    def move(self, source: str, target: str) -> None:
        self._send(f"move?from={source}&to={target}", b"")

    def delete_all(self, folder: str) -> None:
        self._send(f"delete/{folder}?recursive=true", None, "DELETE")

    def restore_all(self, folder: str, at: str) -> None:
        self._send(f"restore/{folder}?recursive=true&at={at}", b"")

    def search(self, queries: list[str], match: str) -> list[list[str]]:
        targets = (urlencode({"q": it, "match": match, "limit": RESULTS}) for it in queries)
        return [paths_of(self._call(f"search?{it}")["results"]) for it in targets]

    first_search = search

    def grep(self, expression: str) -> list[str]:
        return paths_of(self._pages("search", re=expression, case="true", limit=100))

    def backlinks(self, paths: list[str]) -> list[list[str]]:
        return [paths_of(self._call(f"backlinks?c={path}")["results"]) for path in paths]

    def rename(self, pairs: list[tuple[str, str]]) -> None:
        for source, target in pairs:
            self._send(f"move?from={source}&to={target}&update_links=true", b"")

    def edit(self, path: str, old: str, new: str, _edited: Path) -> None:
        text = self._send(f"read/{path}").replace(old.encode(), new.encode())
        self._send(f"write/{path}", text, "PUT")

    def upload(self, path: str, file: Path) -> None:
        self._send(f"files/{path}", file.read_bytes(), "PUT")

    def download(self, path: str, file: Path) -> None:
        file.write_bytes(self._send(f"files/{path}"))


class Mcp(InProcess[RanchStore]):
    """Tool calls over HTTP, with the largest pages that the tools allow."""

    def __init__(self, store: RanchStore) -> None:
        super().__init__(store)
        self._tenant = store.connect()

    def _tool(self, name: str, **arguments: object) -> list[str]:
        params = {"name": name, "arguments": arguments}
        message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
        header = f"{JSON}, text/event-stream\r\nMCP-Protocol-Version: 2025-06-18"
        answer = self._tenant.call("/mcp", message, header=header)
        if "error" in answer or answer["result"].get("isError"):
            raise RuntimeError(answer)
        return [it["text"] for it in answer["result"]["content"]]

    def _json(self, name: str, **arguments: object) -> Any:
        return json.loads(self._tool(name, **arguments)[0])

    def _pages(self, name: str, **arguments: object) -> list[Any]:
        results = []
        while True:
            page = self._json(name, **arguments)
            results += page["results"]
            if page["next"] is None:
                return results
            arguments["after"] = page["next"]

    def write(self, texts: Texts) -> None:
        for path, text in texts.items():
            self._tool("write_scroll", coordinate=path, text=text)

    def read(self, paths: list[str], at: str | None) -> list[str]:
        return [self._tool("read_scroll", coordinate=path, revision=at)[-1] for path in paths]

    def append(self, path: str, lines: list[str]) -> None:
        for line in lines:
            self._tool("append_scroll", coordinate=path, text=line)

    def merge(self, texts: Texts, bases: Texts) -> None:
        for path, text in texts.items():
            base = bases[path]
            self._tool("write_scroll", coordinate=path, text=text, if_revision=base, merge=True)

    def lock(self, path: str, count: int) -> list[int]:
        take = {"coordinate": path, "text": "held", "if_revision": 0, "ttl_s": LOCK_TTL_S}
        tokens = []
        for _ in range(count):
            tokens.append(self._json("write_scroll", **take)["revision"])
            self._tool("write_scroll", coordinate=path, text="", if_revision=tokens[-1])
        return tokens

    def list_all(self, folder: str) -> list[str]:
        return paths_of(self._pages("phext_toc", pattern=folder, compact=True, limit=10_000))

    def watch(self, _count: int) -> list[str]:
        return paths_of(self._pages("recent_changes", after="0"))

    def history(self, path: str) -> list[int]:
        return [it["revision"] for it in self._pages("scroll_history", coordinate=path)]

    def recent(self, calls: int) -> list[str]:
        return [paths_of(self._json("recent_changes")["results"])[-1] for _ in range(calls)]

    def undo(self, folder: str, at: str, by: str) -> None:
        self._tool("restore_scrolls", pattern=folder, at=at, by=by)

    def copy(self, source: str, target: str) -> None:
        self._tool("move_scrolls", **{"from": source}, to=target, copy=True)

    def move(self, source: str, target: str) -> None:
        self._tool("move_scrolls", **{"from": source}, to=target)

    def delete_all(self, folder: str) -> None:
        self._tool("delete_scrolls", pattern=folder)

    def restore_all(self, folder: str, at: str) -> None:
        self._tool("restore_scrolls", pattern=folder, at=at)

    def search(self, queries: list[str], _match: str) -> list[list[str]]:
        pages = (self._json("search_scrolls", query=it, limit=RESULTS) for it in queries)
        return [paths_of(page["results"]) for page in pages]

    def rename(self, pairs: list[tuple[str, str]]) -> None:
        for source, target in pairs:
            self._tool("move_scrolls", **{"from": source}, to=target, update_links=True)

    def edit(self, path: str, old: str, new: str, _edited: Path) -> None:
        self._tool("edit_scroll", coordinate=path, old_text=old, new_text=new)


class Cli(Client[RanchStore]):
    """The `ranch` commands, each in a new process."""

    def _run(self, words: str, *more: str | Path, **options: Path) -> str:
        ranch = self.store.cluster.ranch
        variables = ranch.environment() | {"RANCH_KEY": self.store.key}
        command = [ranch.binary, *words.split(), *more]
        return run_command(self.cost, command, self.store.root, variables, **options)

    def _results(self, words: str, *more: str) -> list[Any]:
        return list(json.loads(self._run(f"{words} --json", *more))["results"])

    def start(self) -> None:
        self.store.cluster.start()

    def idle(self) -> None:
        time.sleep(IDLE_S)

    def write(self, texts: Texts) -> None:
        for path, text in texts.items():
            self._run(f"write {path} --", text)

    def read(self, paths: list[str], at: str | None) -> list[str]:
        return [self._run(f"read --at {at}" if at else "read", path) for path in paths]

    def append(self, path: str, lines: list[str]) -> None:
        for line in lines:
            self._run(f"append {path} --", line)

    def lock(self, path: str, count: int) -> list[int]:
        return [int(self._run(f"lock {path} -- printenv RANCH_LOCK_TOKEN")) for _ in range(count)]

    def add_keys(self, labels: list[str]) -> list[str]:
        for label in labels:
            self._run("key add", label)
        return [it["label"] for it in json.loads(self._run("key list --json"))["keys"]]

    def list_all(self, folder: str) -> list[str]:
        return self._run("list", folder).splitlines()

    def watch(self, count: int) -> list[str]:
        lines = self._run(f"watch --from 0 --texts --json --limit {count}").splitlines()
        return paths_of([json.loads(line) for line in lines])

    def history(self, path: str) -> list[int]:
        return [it["revision"] for it in self._results("history", path)]

    def diff(self, folder: str, at: str) -> list[str]:
        return paths_of(self._results(f"diff --at {at}", folder))

    def patch(self, folder: str, at: str) -> str:
        return self._run(f"diff --patch --at {at}", folder)

    def undo(self, folder: str, at: str, by: str) -> None:
        self._run(f"revert --at {at} --by {by}", folder)

    def erase(self, folder: str) -> None:
        self._run("history --erase -r", folder)

    def copy(self, source: str, target: str) -> None:
        self._run("cp", source, target)

    def move(self, source: str, target: str) -> None:
        self._run("mv", source, target)

    def delete_all(self, folder: str) -> None:
        self._run("delete -r", folder)

    def restore_all(self, folder: str, at: str) -> None:
        self._run(f"revert -r --at {at}", folder)

    def search(self, queries: list[str], match: str) -> list[list[str]]:
        words = f"search --limit {RESULTS}" + (" --any" if match == "any" else "")
        return [paths_of(self._results(words, query)) for query in queries]

    def grep(self, expression: str) -> list[str]:
        return paths_of(self._results("search --regex --case --limit 1000000", "--", expression))

    def rename(self, pairs: list[tuple[str, str]]) -> None:
        for source, target in pairs:
            self._run("mv --update-links", source, target)

    def edit(self, path: str, _old: str, _new: str, edited: Path) -> None:
        self.upload(path, edited)

    def upload(self, path: str, file: Path) -> None:
        self._run("write", path, source=file)

    def download(self, path: str, file: Path) -> None:
        self._run(f"read {path} --output", file)

    def import_folder(self, folder: str) -> None:
        self._run(f"import --at {folder}", self.store.local / folder)

    def export_folder(self, folder: str, target: Path) -> None:
        self._run(f"export --at {folder}", f"{target}/")

    def export(self, _folder: str) -> list[tuple[str, str]]:
        lines = map(json.loads, self._run("export --format jsonl").splitlines())
        return [(it["c"], it["text"]) for it in lines]

    def sync(self, folder: str) -> None:
        self._run("sync --allow-deletions", self.store.local / folder, folder)

    def sync_unchanged(self, folder: str) -> None:
        self._run("sync", self.store.local / folder)

    def sync_down(self, folder: str, target: Path) -> None:
        self._run("sync --init", target, folder)

    def back_up(self, target: Path) -> None:
        self._run("backup --rate-mb-s 0", target)

    def restore_in_place(self, backup: Path) -> None:
        self._run(f"restore --in-place --tenant {self.store.name}", backup)

    def restore(self, backup: Path) -> int:
        words = f"restore --json --tenant {self.store.name} --as restored"
        return int(json.loads(self._run(words, backup))["scrolls"])


class Library(Client[RanchStore]):
    """A running application, which takes the steps with one of the libraries.

    It reads a line with a step and its arguments, warms up, and prints a line. After the next
    line it takes the step, and prints its CPU seconds. After the third line it prints the result.
    """

    def __init__(self, store: RanchStore, process: subprocess.Popen[str]) -> None:
        super().__init__(store)
        self._process = process

    def _exchange(self, message: object = None) -> Any:
        print(json.dumps(message, default=str), file=self._process.stdin, flush=True)
        if not (line := self._process.stdout and self._process.stdout.readline()):
            raise RuntimeError("the library's program has failed")
        return json.loads(line)

    def prepare(self, step: str, arguments: Sequence[object]) -> None:
        url = self.store.cluster.ranch.environment()["RANCH_URL"]
        self._exchange({"url": url, "key": self.store.key, "step": step, "args": arguments})
        reset_peak(self._process.pid)

    def run(self) -> Any:
        self.cost.add_client(self._exchange(), peak_mib(self._process.pid))
        return self._exchange()


@contextmanager
def application(library: str, scratch: Path) -> Iterator[subprocess.Popen[str]]:
    """Run the program for a library, with the checkout's sources and the tools of its tests."""
    tools = Path(TARGET, "clients")
    python, tsc = tools / "python/bin/python", tools / "typescript/node_modules/.bin/tsc"
    if not (python if library == "python" else tsc).exists():
        raise RuntimeError(f"{tools} lacks the tools for {library}: run scripts/clients once")
    variables = {"PATH": os.environ["PATH"], "HOME": str(scratch)}
    if library == "python":
        variables["PYTHONPATH"] = str(CLIENTS / "python/src")
        variables["PYTHONPYCACHEPREFIX"] = str(scratch / "bytecode")
        command: list[str | Path] = [python, CLIENTS / "python/tests/measure_jobs.py"]
    else:
        sources, package = CLIENTS / "typescript", scratch / "node_modules/ranch-client"
        if not package.exists():
            subprocess.run([tsc, "--project", sources, "--outDir", package / "dist"], check=True)
            shutil.copy(sources / "package.json", package)
        program = shutil.copy(sources / "tests/measure-jobs.ts", scratch / "measure-jobs.mts")
        command = ["node", program, "serve"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=variables, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield process
        finally:
            process.kill()
