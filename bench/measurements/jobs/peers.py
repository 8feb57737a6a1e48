"""The clients of the peers, with the same steps as those of Ranch."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

from measurements.support import etcd
from measurements.support.corpus import any_word
from measurements.support.etcd import KV, WATCH
from measurements.support.grpc import connect_grpc, encode
from measurements.support.network import SITES
from measurements.support.searches import select

from .inputs import Texts
from .interfaces import IDLE_S, LOCK_TTL_S, Client, InProcess, receive_until
from .meter import run_command
from .stores import EtcdStore, GitStore, SqliteStore, Store, repeated, revision_of


def line_keys(path: str, lines: list[str]) -> Texts:
    """Give each line of a log its own key, because etcd cannot append."""
    return {f"{path}/{number:09}": line for number, line in enumerate(lines)}


class Etcd(InProcess[EtcdStore]):
    """gRPC calls on one connection. Decoding a result does not count, which favours etcd."""

    def __init__(self, store: EtcdStore) -> None:
        super().__init__(store)
        self._keys = store.connect()
        self._call = self._keys.channel.call

    def write(self, texts: Texts) -> None:
        for path, text in texts.items():
            self._call(KV + b"Put", encode({1: self._keys.key(path), 2: text.encode()}))

    def read(self, paths: list[str], at: str | None) -> Iterator[str]:
        answers = [self._keys.range(path, at or "0") for path in paths]
        return (text for answer in answers for _, text in self._keys.pairs(answer))

    def append(self, path: str, lines: list[str]) -> None:
        self.write(line_keys(path, lines))

    def lock(self, path: str, count: int) -> list[int]:
        granted = self._call(b"etcdserverpb.Lease/LeaseGrant", encode({1: LOCK_TTL_S}))
        request, tokens = encode({1: self._keys.key(path), 2: next(repeated(granted, 2))}), []
        for _ in range(count):
            answer = self._call(b"v3lockpb.Lock/Lock", request)
            tokens.append(revision_of(answer))
            self._call(b"v3lockpb.Lock/Unlock", encode({1: next(repeated(answer, 2))}))
        return tokens

    def add_keys(self, labels: list[str]) -> Iterator[str]:
        without_password = encode({1: True})
        for label in labels:
            self._call(
                b"etcdserverpb.Auth/UserAdd", encode({1: label.encode(), 3: without_password})
            )
        return map(bytes.decode, repeated(self._call(b"etcdserverpb.Auth/UserList", b""), 2))

    def write_batches(self, texts: Texts) -> None:
        self._keys.put(texts)

    def export(self, folder: str) -> Iterator[tuple[str, str]]:
        return self._keys.pairs(self._keys.range(folder))

    def read_batches(self, folder: str, _paths: list[str]) -> Iterator[str]:
        return (text for _, text in self.export(folder))

    def list_all(self, folder: str) -> Iterator[str]:
        return (path for path, _ in self._keys.pairs(self._keys.range(folder, keys_only=True)))

    def list_level(self, folder: str) -> Iterator[str]:
        return (f"{path.rpartition('/')[0]}/" for path in self.list_all(folder))

    def watch(self, count: int) -> Iterator[str]:
        self._call(WATCH, encode({1: encode(self._keys.select("") | {3: 1})}), is_stream=True)
        events = list[bytes]()
        while len(events) < count:
            events += repeated(self._keys.channel.receive(), 11)
        return (self._keys.pair(next(repeated(event, 2)))[0] for event in events)

    def notify(self, path: str, texts: list[str], count: int) -> None:
        watchers = [connect_grpc(self.store.cluster.leader.port) for _ in range(count)]
        for watcher in watchers:
            watcher.sendall(etcd.watch(self._keys.key(path)))
            # The field `created`.
            receive_until(watcher, "\x18\x01")
        for text in texts:
            self.write({path: text})
            for watcher in watchers:
                receive_until(watcher, text)

    def copy(self, source: str, target: str) -> None:
        self._keys.put({target + it.removeprefix(source): text for it, text in self.export(source)})

    def move(self, source: str, target: str) -> None:
        self.copy(source, target)
        self.delete_all(source)

    def delete_all(self, folder: str) -> None:
        self._call(KV + b"DeleteRange", encode(self._keys.select(folder)))

    def restore_all(self, folder: str, at: str) -> None:
        self._keys.put(dict(self._keys.pairs(self._keys.range(folder, at))))


class Etcdctl(Client[EtcdStore]):
    """etcd's commands, each in a new process."""

    def _run(self, words: str, *more: str | Path, program: str = "etcdctl") -> str:
        variables = {"ETCDCTL_ENDPOINTS": self.store.cluster.leader.url}
        return run_command(self.cost, [program, *words.split(), *more], self.store.root, variables)

    def start(self) -> None:
        self.store.cluster.start()

    def idle(self) -> None:
        time.sleep(IDLE_S)

    def write(self, texts: Texts) -> None:
        for path, text in texts.items():
            self._run("put --", self.store.prefix + path, text)

    def read(self, paths: list[str], at: str | None) -> list[str]:
        words = f"get --print-value-only --rev {at or 0}"
        return [self._run(words, self.store.prefix + path).removesuffix("\n") for path in paths]

    def append(self, path: str, lines: list[str]) -> None:
        self.write(line_keys(path, lines))

    def lock(self, path: str, count: int) -> list[int]:
        words = f"lock {self.store.prefix}{path} printenv ETCD_LOCK_REV"
        return [int(self._run(words)) for _ in range(count)]

    def add_keys(self, labels: list[str]) -> list[str]:
        for label in labels:
            self._run("user add --no-password", label)
        return self._run("user list").split()

    def back_up(self, target: Path) -> None:
        self._run("snapshot save", target)

    def restore(self, backup: Path) -> int:
        for site in range(SITES):
            self._run(f"snapshot restore --data-dir member{site}", backup, program="etcdutl")
        # The status counts revisions and a few internal keys, and is not part of the job.
        checker = Etcdctl(self.store)
        status = checker._run("snapshot status -w json member0/member/snap/db", program="etcdutl")
        return int(json.loads(status)["totalKey"])


class Git(Client[GitStore]):
    """git in a local repository. It pushes nowhere."""

    def _run(self, words: str) -> str:
        return self.store.git(self.cost, *words.split())

    def history(self, path: str) -> list[str]:
        return self._run(f"log --format=%H,%ct -- {path}").split()

    def recent(self, calls: int) -> list[str]:
        return [self._run("log -50 --name-only --format=").split()[0] for _ in range(calls)]

    def diff(self, folder: str, at: str) -> list[str]:
        return self._run(f"diff --name-only {at} HEAD -- {folder}").split()

    def patch(self, folder: str, at: str) -> str:
        return self._run(f"diff {at} HEAD -- {folder}")

    def undo(self, _folder: str, at: str, _by: str) -> None:
        self._run(f"revert --no-edit {at}..HEAD")

    def erase(self, _folder: str) -> None:
        """Drop all earlier commits, which is git's cheapest way to erase."""
        root = self._run("commit-tree -m erased HEAD^{tree}").strip()
        self._run(f"update-ref HEAD {root}")
        self._run("reflog expire --expire=now --all")
        self._run("prune")

    def merge(self, texts: Texts, bases: Texts) -> None:
        ours, older = self.store.root / ".git/ours", self.store.root / ".git/base"
        for path, text in texts.items():
            ours.write_text(text)
            older.write_text(self._run(f"show {bases[path]}:{path}"))
            self._run(f"merge-file {path} .git/base .git/ours")

    def sync(self, _folder: str) -> None:
        self.store.commit(self.cost)

    def sync_unchanged(self, _folder: str) -> None:
        if changes := self._run("status --porcelain"):
            raise RuntimeError(f"git reports changes: {changes[:200]}")


class Rsync(Client[Store]):
    """rsync between two local folders, with the delta transfer that it uses over a network."""

    def _run(self, source: str | Path, target: str | Path) -> None:
        command = ["rsync", "-a", "--no-whole-file", "--mkpath", "--modify-window=-1", "--fsync"]
        run_command(self.cost, [*command, source, target], self.store.root, {})

    def edit(self, path: str, _old: str, _new: str, edited: Path) -> None:
        self._run(edited, path)

    def upload(self, path: str, file: Path) -> None:
        self._run(file, path)

    def download(self, path: str, file: Path) -> None:
        self._run(path, file)

    def import_folder(self, folder: str) -> None:
        self._run(f"{self.store.local}/{folder}", folder)

    def export_folder(self, folder: str, target: Path) -> None:
        self._run(folder, target)

    sync, sync_down = import_folder, export_folder

    def back_up(self, target: Path) -> None:
        self._run("./", target)

    def restore_in_place(self, backup: Path) -> None:
        self._run(f"{backup}/", ".")


class Ripgrep(Client[Store]):
    """ripgrep in a folder, and sed to change what it finds."""

    def _run(self, *command: str) -> list[str]:
        return run_command(self.cost, command, self.store.root, {}).splitlines()

    def _find(self, *arguments: str) -> list[str]:
        lines = self._run("rg", "--max-count=1", *arguments, ".")
        return [line.removeprefix("./").partition(":")[0] for line in lines]

    def grep(self, expression: str) -> list[str]:
        return self._find("-e", expression)

    def backlinks(self, paths: list[str]) -> list[list[str]]:
        return [self._find("--fixed-strings", f"[[{Path(path).stem}]]") for path in paths]

    def rename(self, pairs: list[tuple[str, str]]) -> None:
        for source, target in pairs:
            script = rf"s/\[\[{Path(source).stem}]]/[[{Path(target).stem}]]/g"
            self._run("sed", "-i", script, *self.backlinks([source])[0])
            self._run("mv", source, target)


def statements(queries: list[str], match: str) -> list[str]:
    return [select(any_word(it) if match == "any" else it) for it in queries]


class Fts5(InProcess[SqliteStore]):
    """SQLite as a library. Each appended line is a new row."""

    def append(self, path: str, lines: list[str]) -> None:
        for line in lines:
            self.store.put({path: line})

    def search(self, queries: list[str], match: str) -> list[list[str]]:
        answers = map(self.store.database.execute, statements(queries, match))
        return [[self.store.rows[number] for number, _ in rows] for rows in answers]

    def first_search(self, queries: list[str], match: str) -> list[list[str]]:
        with self.store.database as database:
            database.execute("INSERT INTO texts(texts) VALUES ('rebuild')")
        return self.search(queries, match)


class Sqlite3(Client[SqliteStore]):
    """SQLite's shell, in a new process for each statement."""

    def _run(self, statement: str) -> list[str]:
        command = ["sqlite3", "-json", str(self.store.file), statement]
        rows = json.loads(run_command(self.cost, command, self.store.root, {}) or "[]")
        return [self.store.rows[row["rowid"]] for row in rows]

    def append(self, path: str, lines: list[str]) -> None:
        for line in lines:
            self._run(f"INSERT INTO texts(rowid, text) VALUES ({len(self.store.rows)}, '{line}')")
            self.store.rows.append(path)

    def search(self, queries: list[str], match: str) -> list[list[str]]:
        return [self._run(statement) for statement in statements(queries, match)]
