"""The places in which Ranch and its peers keep a job's data.

Jobs use them to prepare and check, never within a measured step. So Ranch and its peer get the same
data, and pass the same check.
"""

import copy
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Any, Self

from measurements.support.client import Tenant
from measurements.support.cluster import BINARY, absolute, local_configuration, run_ranch
from measurements.support.etcd import KV, Etcd
from measurements.support.grpc import Channel, decode, encode
from measurements.support.network import Network

from .inputs import Texts, write_files
from .meter import Cost, run_command, settle

JSON = "Accept: application/json"
# The operations in a batch, and etcd's limit for a transaction.
BATCH_OPS, TRANSACTION_OPS = 1_000, 128
# The moves in one request.
MOVES = 500


class RanchCluster:
    """Three nodes and a router, whose data outlasts `stop`."""

    def __init__(self, stack: ExitStack) -> None:
        self._settings = (*local_configuration(), stack.enter_context(TemporaryDirectory()))
        self._running = stack.enter_context(ExitStack())
        self.start()

    def start(self) -> None:
        """Start all processes, and wait until they serve."""
        self.ranch = self._running.enter_context(run_ranch(absolute(BINARY), *self._settings))
        self.pids = self.ranch.pids

    def stop(self) -> None:
        """Kill all processes."""
        self._running.close()
        self.pids = list


class EtcdCluster:
    """Three members. Clients connect to the leader."""

    def __init__(self, stack: ExitStack) -> None:
        self._network = Network(stack)
        self._etcd = Etcd(self._network)
        self.leader = self._network.places[self._etcd.leader()]

    def pids(self) -> list[int]:
        """List the running members."""
        return [it.pid for it in self._network.nodes.values() if it.poll() is None]

    def start(self) -> None:
        """Start all members, and wait until they serve."""
        for site in range(self._network.sites):
            self._etcd.start(site)
        self.leader = self._network.places[self._etcd.leader()]

    def stop(self) -> None:
        """Kill all members."""
        for member in self._network.nodes.values():
            member.kill()
            member.wait()


class Store:
    """Texts by path, in a folder unless a subclass has a better place."""

    def __init__(self, scratch: Path, disk: Path | None = None) -> None:
        self.root = Path(mkdtemp(dir=disk or scratch))
        # The user's files, which a job transfers from or to the store.
        self.local = Path(mkdtemp(dir=scratch))

    def pids(self) -> list[int]:
        """List the servers."""
        return []

    def stop(self) -> None:
        """Kill the servers."""

    def as_agent(self, _label: str) -> Self:
        """Return the same store, for changes by another author."""
        return self

    def put(self, texts: Texts) -> str:
        """Write texts, and return the resulting revision, if the store has revisions."""
        write_files(self.root, texts)
        return ""

    def put_versions(self, path: str, texts: Sequence[str]) -> None:
        """Write one text after the other."""
        for text in texts:
            self.put({path: text})

    def put_file(self, path: str, data: bytes) -> None:
        """Write a large text or file."""
        (self.root / path).write_bytes(data)

    def get_file(self, path: str) -> bytes:
        """Read a large text or file."""
        return (self.root / path).read_bytes()

    def get(self, paths: Sequence[str]) -> list[str]:
        """Read texts."""
        return [self.get_file(path).decode() for path in paths]

    def revisions(self, paths: Sequence[str]) -> Texts:
        """Return the revisions of texts."""
        raise NotImplementedError

    def has_version(self, path: str, revision: str) -> bool:
        """Tell whether the text that a path had at a revision is still stored."""
        raise NotImplementedError

    def move(self, targets: Texts) -> None:
        """Move each path to its target."""
        for source, target in targets.items():
            (self.root / target).parent.mkdir(parents=True, exist_ok=True)
            (self.root / source).rename(self.root / target)

    def paths(self, folder: str) -> list[str]:
        """List all paths below a folder."""
        return files_in(self.root, folder)


def files_in(root: Path, folder: str) -> list[str]:
    """List the files below a subfolder, except for the hidden state of commands."""
    start = len(f"{root}/")
    paths = (str(it)[start:] for it in (root / folder).rglob("*") if it.is_file())
    return [it for it in paths if "/." not in f"/{it}"]


class RanchStore(Store):
    """A tenant."""

    def __init__(self, scratch: Path, cluster: RanchCluster) -> None:
        super().__init__(scratch)
        self.cluster, self.name = cluster, self.root.name.replace("_", "x")
        self.key = cluster.ranch.add_tenant(self.name).key

    def connect(self) -> Tenant:
        """Open a connection."""
        return Tenant(self.cluster.ranch.port, self.key)

    def pids(self) -> list[int]:
        return self.cluster.pids()

    def stop(self) -> None:
        self.cluster.stop()

    def as_agent(self, label: str) -> Self:
        agent = copy.copy(self)
        agent.key = self.connect().call("keys", {"label": label})["api_key"]
        return agent

    def _write(self, pairs: Sequence[tuple[str, str]]) -> str:
        tenant = self.connect()
        ops = [{"op": "write", "c": path, "text": text} for path, text in pairs]
        tenant.batch(ops[:-1], BATCH_OPS)
        revision = tenant.call("batch", {"ops": ops[-1:]})["results"][0]["revision"]
        settle(self.pids())
        return str(revision)

    def put(self, texts: Texts) -> str:
        return self._write(list(texts.items()))

    def put_versions(self, path: str, texts: Sequence[str]) -> None:
        self._write([(path, text) for text in texts])

    def put_file(self, path: str, data: bytes) -> None:
        self.connect().send(f"files/{path}", data, "PUT")
        settle(self.pids())

    def get_file(self, path: str) -> bytes:
        return self.connect().send(f"files/{path}")

    def _read(self, paths: Sequence[str]) -> Any:
        ops = [{"op": "read", "c": path} for path in paths]
        return self.connect().call("batch", {"ops": ops})["results"]

    def get(self, paths: Sequence[str]) -> list[str]:
        return [it.get("text") for it in self._read(paths)]

    def revisions(self, paths: Sequence[str]) -> Texts:
        return dict(zip(paths, (str(it["revision"]) for it in self._read(paths)), strict=True))

    def has_version(self, path: str, revision: str) -> bool:
        try:
            self.connect().send(f"read/{path}?at={revision}")
        except RuntimeError as error:
            # There was no such scroll, or the history no longer has it.
            if error.args[0].startswith((b"HTTP/1.1 404", b"HTTP/1.1 410")):
                return False
            raise
        return True

    def move(self, targets: Texts) -> None:
        tenant, moves = self.connect(), [{"from": it, "to": to} for it, to in targets.items()]
        for start in range(0, len(moves), MOVES):
            tenant.send("moves", {"moves": moves[start : start + MOVES]})
        settle(self.pids())

    def paths(self, folder: str) -> list[str]:
        return self.connect().send(f"list/{folder}").decode().splitlines()


class Keys:
    """A connection to etcd, for the keys with one prefix. The numbers are those of rpc.proto."""

    def __init__(self, port: int, prefix: str) -> None:
        self.channel, self.prefix = Channel(port), prefix

    def key(self, path: str) -> bytes:
        """Return the key of a path."""
        return f"{self.prefix}{path}".encode()

    def select(self, path: str) -> dict[int, bytes | int]:
        """Make the fields that select a key, or the keys of a folder."""
        key = self.key(path)
        return {1: key, 2: key[:-1] + b"0"} if key.endswith(b"/") else {1: key}

    def range(self, path: str, at: str = "0", *, keys_only: bool = False) -> bytes:
        """Read a key or a folder, without decoding the answer."""
        fields = self.select(path) | {4: int(at), 8: keys_only}
        return self.channel.call(KV + b"Range", encode(fields))

    def pair(self, key_value: bytes) -> tuple[str, str]:
        """Decode a path and its text."""
        fields = dict(decode(key_value))
        return fields[1].decode().removeprefix(self.prefix), fields.get(5, b"").decode()

    def pairs(self, answer: bytes) -> Iterator[tuple[str, str]]:
        """Decode the answer of `range`."""
        return map(self.pair, repeated(answer, 2))

    def put(self, texts: Texts) -> str:
        """Write in transactions, and return the last revision."""
        puts = [encode({1: self.key(path), 2: text.encode()}) for path, text in texts.items()]
        ops = [encode({2: encode({2: put})}) for put in puts]
        for start in range(0, len(ops), TRANSACTION_OPS):
            answer = self.channel.call(KV + b"Txn", b"".join(ops[start : start + TRANSACTION_OPS]))
        return str(revision_of(answer))


def repeated(message: bytes, field: int) -> Iterator[Any]:
    """Decode the values of one field."""
    return (value for number, value in decode(message) if number == field)


def revision_of(answer: bytes) -> int:
    """Decode the revision in the header of etcd's answer."""
    return int(next(repeated(next(repeated(answer, 1)), 3)))


class EtcdStore(Store):
    """The keys with one prefix."""

    def __init__(self, scratch: Path, cluster: EtcdCluster) -> None:
        super().__init__(scratch)
        self.cluster, self.prefix = cluster, f"{self.root.name}/"

    def connect(self) -> Keys:
        """Open a connection."""
        return Keys(self.cluster.leader.port, self.prefix)

    def pids(self) -> list[int]:
        return self.cluster.pids()

    def stop(self) -> None:
        self.cluster.stop()

    def put(self, texts: Texts) -> str:
        revision = self.connect().put(texts)
        settle(self.pids())
        return revision

    def get(self, paths: Sequence[str]) -> list[str]:
        keys = self.connect()
        return [text for path in paths for _, text in keys.pairs(keys.range(path))]

    def paths(self, folder: str) -> list[str]:
        keys = self.connect()
        return [path for path, _ in keys.pairs(keys.range(folder, keys_only=True))]


class GitStore(Store):
    """A repository. Its working tree has the user's files."""

    def __init__(self, scratch: Path) -> None:
        super().__init__(scratch)
        self.local = self.root
        self.git(Cost(), "init", "--initial-branch=main")
        # Otherwise, a commit would leave a process in the background.
        settings = "[gc]\nauto = 0\n[maintenance]\nauto = false\n"
        with (self.root / ".git/config").open("a") as config:
            config.write(f"{settings}[user]\nname = test\nemail = test@example.invalid\n")

    def git(self, cost: Cost, *words: str, **options: Path) -> str:
        """Run a git command."""
        variables = {"GIT_CONFIG_NOSYSTEM": "1"}
        return run_command(cost, ["git", *words], self.root, variables, **options)

    def commit(self, cost: Cost) -> None:
        """Commit all files."""
        self.git(cost, "add", "--all")
        self.git(cost, "commit", "--quiet", "--message=change")

    def put(self, texts: Texts) -> str:
        super().put(texts)
        self.commit(Cost())
        return self._head()

    def _head(self) -> str:
        return self.git(Cost(), "rev-parse", "HEAD").strip()

    def revisions(self, paths: Sequence[str]) -> Texts:
        return dict.fromkeys(paths, self._head())

    def has_version(self, path: str, revision: str) -> bool:
        # Only in this mode does git tell a missing object from a failure.
        name = self.root / ".git/wanted"
        name.write_text(f"{revision}:{path}\n")
        return not self.git(Cost(), "cat-file", "--batch-check", source=name).endswith(" missing\n")

    def move(self, targets: Texts) -> None:
        super().move(targets)
        self.commit(Cost())

    def put_versions(self, path: str, texts: Sequence[str]) -> None:
        head = "commit refs/heads/main\ncommitter test <test@example.invalid> now\ndata 0\n"
        commits = [f"{head}M 644 inline {path}\ndata {len(text)}\n{text}\n" for text in texts]
        commits[0] = commits[0].replace(head, f"{head}from refs/heads/main^0\n")
        stream = self.root / ".git/commits"
        stream.write_text("".join(commits))
        self.git(Cost(), "fast-import", "--date-format=now", source=stream)

    def paths(self, folder: str) -> list[str]:
        return self.git(Cost(), "ls-tree", "-r", "--name-only", "HEAD", folder).splitlines()


class SqliteStore(Store):
    """An FTS5 table. `rows` has the path of each row."""

    def __init__(self, scratch: Path) -> None:
        super().__init__(scratch)
        self.file, self.rows = self.root / "fts.db", list[str]()
        self.database = sqlite3.connect(self.file)
        self.database.execute("PRAGMA journal_mode = WAL")
        self.database.execute("PRAGMA cache_size = -500000")
        self.database.execute("CREATE VIRTUAL TABLE texts USING fts5(text)")

    def put(self, texts: Texts) -> str:
        with self.database:
            rows = enumerate(texts.values(), len(self.rows))
            self.database.executemany("INSERT INTO texts(rowid, text) VALUES (?, ?)", rows)
        self.rows += texts
        return ""
