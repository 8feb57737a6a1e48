"""Searches of a ranch and of FTS5."""

from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

from .cluster import Ranch
from .common import wait_until


class Searched:
    """A tenant that is searched."""

    def __init__(self, ranch: Ranch, name: str, texts: list[str]) -> None:
        self._tenant = ranch.add_tenant(name)
        self.write(0, texts)

    def write(self, start: int, texts: list[str]) -> None:
        """Store texts under consecutive numbers."""
        ops = [
            {"op": "write", "p": "texts", "c": f"texts/n{number:06}", "text": text}
            for number, text in enumerate(texts, start)
        ]
        self._tenant.batch(ops, 32)

    def page(self, **query: str) -> Any:
        """Get a page of ten results."""
        return self._tenant.call(f"search?limit=10&{urlencode(query)}")

    def best(self, **query: str) -> list[int]:
        """Find the numbers of the ten best of all texts."""
        page = self.page(**query)
        if not page["complete"]:
            raise TimeoutError(query)
        return [int(result["coordinate"][-6:]) for result in page["results"]]


def select(words: str) -> str:
    """Ask FTS5 for what a search returns: the ten best texts with snippets."""
    columns = "rowid, snippet(texts, 0, '[', ']', '', 25)"
    return f"SELECT {columns} FROM texts WHERE texts MATCH '{words}' ORDER BY rank LIMIT 10"


def _index_mib(ranch: Ranch) -> float:
    """Sum the sizes of the open files without names."""
    total = 0
    for file in (file for process in ranch.processes() for file in process.glob("fd/*")):
        with suppress(FileNotFoundError):
            total += file.stat().st_size if file.stat().st_nlink == 0 else 0
    return total / (1 << 20)


def _is_searching(ranch: Ranch) -> bool:
    """Tell whether the thread of a search, which also builds the index, still runs."""
    with suppress(OSError):
        names = (name for process in ranch.processes() for name in process.glob("task/*/comm"))
        return any(name.read_text() == "search\n" for name in names)
    return True


def wait_for_index(ranch: Ranch) -> tuple[float, float]:
    """Wait for the index that a search has begun to build. Return its seconds and its MiB."""
    return wait_until(lambda: not _is_searching(ranch), 0.05), _index_mib(ranch)
