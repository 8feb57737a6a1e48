"""One job at one size with one client, and the data that it shares with other trials."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from subprocess import Popen
from tempfile import TemporaryDirectory
from typing import Any, TypeVar

from measurements.support.common import IN_MEMORY

from . import interfaces, peers
from .inputs import Inputs, Texts
from .meter import Cost, metered
from .stores import EtcdCluster, EtcdStore, GitStore, RanchCluster, RanchStore, SqliteStore, Store

LIBRARIES = ("python", "typescript")
# Each client's system, and its class.
CLIENTS: dict[str, tuple[str, Callable[..., interfaces.Client[Any]]]] = {
    "http": ("Ranch", interfaces.Http),
    "cli": ("Ranch", interfaces.Cli),
    "python": ("Ranch", interfaces.Library),
    "typescript": ("Ranch", interfaces.Library),
    "mcp": ("Ranch", interfaces.Mcp),
    "etcd": ("etcd", peers.Etcd),
    "etcdctl": ("etcd", peers.Etcdctl),
    "git": ("git", peers.Git),
    "rsync": ("files", peers.Rsync),
    "ripgrep": ("files", peers.Ripgrep),
    "FTS5": ("SQLite", peers.Fts5),
    "sqlite3": ("SQLite", peers.Sqlite3),
}
# The number of texts that a check compares, besides all paths.
CHECKED_TEXTS = 100
Shared = TypeVar("Shared")


class World:
    """The clusters and the data of one size in one round. Everything ends with `stack`."""

    def __init__(self, stack: ExitStack, inputs: Inputs) -> None:
        self._stack, self.inputs = stack, inputs
        self.scratch = Path(stack.enter_context(TemporaryDirectory(dir=IN_MEMORY)))
        self._disk = Path(stack.enter_context(TemporaryDirectory()))
        self.shared = defaultdict[str, dict[object, Any]](dict)

    @cached_property
    def _ranch(self) -> RanchCluster:
        return RanchCluster(self._stack)

    @cached_property
    def _etcd(self) -> EtcdCluster:
        return EtcdCluster(self._stack)

    def new_store(self, system: str, *, on_disk: bool) -> Store:
        """Make an empty store. `on_disk` is for a folder, which is otherwise in memory."""
        if system == "Ranch":
            return RanchStore(self.scratch, self._ranch)
        if system == "etcd":
            return EtcdStore(self.scratch, self._etcd)
        if system == "SQLite":
            return SqliteStore(self._disk)
        if system == "git":
            return GitStore(self.scratch)
        return Store(self.scratch, self._disk if on_disk else None)


@dataclass
class Trial:
    """What a job's function works with.

    `cost` is that of its last step. To take a later step without counting it, use a copy.
    """

    world: World
    client: str
    application: Popen[str] | None
    cost: Cost = field(default_factory=Cost)

    @property
    def inputs(self) -> Inputs:
        """The inputs of this size."""
        return self.world.inputs

    def new_store(self, texts: Texts | None = None, *, on_disk: bool = False) -> Store:
        """Make a store in the client's system."""
        store = self.world.new_store(CLIENTS[self.client][0], on_disk=on_disk)
        if texts:
            store.put(texts)
        return store

    def shared(self, make: Callable[["Trial"], Shared]) -> Shared:
        """Return what `make` has made for an earlier trial with this system, or call it."""
        known = self.world.shared[CLIENTS[self.client][0]]
        if make not in known:
            known[make] = make(self)
        made: Shared = known[make]
        return made

    def step(self, store: Store, name: str, *arguments: object) -> Any:
        """Let the client take a step, and measure it."""
        _, make = CLIENTS[self.client]
        client = make(store, self.application) if self.application else make(store)
        client.prepare(name, arguments)
        with metered(client.cost, store.pids):
            result = client.run()
        self.cost = client.cost
        return list(result) if isinstance(result, Iterator) else result


def expect(actual: object, expected: object) -> None:
    """Fail if a job has the wrong result."""
    if actual != expected:
        raise RuntimeError(f"wrong result: {actual!r:.300} instead of {expected!r:.300}")


def expect_items(actual: Sequence[Any], expected: Sequence[Any] | Texts) -> None:
    """Fail unless a result has these items, in any order."""
    expect(len(actual), len(expected))
    expect(sorted(actual), sorted(expected))


def expect_texts(store: Store, texts: Texts) -> None:
    """Fail unless the store has a sample of these texts."""
    paths = list(texts)[:: 1 + len(texts) // CHECKED_TEXTS]
    expect(store.get(paths), [texts[path] for path in paths])


def expect_folder(store: Store, folder: str, texts: Texts) -> None:
    """Fail unless a folder has exactly these paths, and a sample of their texts."""
    expect_items(store.paths(folder), texts)
    if texts:
        expect_texts(store, texts)


def stored_notes(trial: Trial) -> Store:
    """Store all notes. A job that changes them must change them back."""
    return trial.new_store(trial.inputs.notes)
