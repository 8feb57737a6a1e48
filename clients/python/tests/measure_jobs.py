"""The Python library's steps for `scripts/measure jobs`. Its class `Library` has the protocol."""

import json
import sys
import time
from itertools import islice
from pathlib import Path

from ranch_client import Ranch, Read, Write

BATCH_OPS, RESULTS, WARM_UP_CALLS = 1_000, 10, 10


class Steps:
    """Uses the library as its README does."""

    def __init__(self, ranch: Ranch) -> None:
        self._ranch = ranch

    def write(self, texts: dict[str, str]) -> None:
        for path, text in texts.items():
            self._ranch.write(path, text)

    def read(self, paths: list[str], at: str | None) -> list[str | None]:
        scrolls = (self._ranch.read(path, at=at) for path in paths)
        return [it.text if it else None for it in scrolls]

    def append(self, path: str, lines: list[str]) -> None:
        for line in lines:
            self._ranch.append(path, line)

    def merge(self, texts: dict[str, str], bases: dict[str, str]) -> None:
        for path, text in texts.items():
            self._ranch.merge(path, text, int(bases[path]))

    def lock(self, path: str, count: int) -> list[int]:
        tokens = []
        for _ in range(count):
            with self._ranch.lock(path) as lock:
                tokens.append(lock.token)
        return tokens

    def add_keys(self, labels: list[str]) -> list[str | None]:
        for label in labels:
            self._ranch.add_child_key(label)
        return [it.label for it in self._ranch.child_keys()]

    def write_batches(self, texts: dict[str, str]) -> None:
        ops = (Write(path, text) for path, text in texts.items())
        while batch := list(islice(ops, BATCH_OPS)):
            self._ranch.batch(batch)

    def read_batches(self, _folder: str, paths: list[str]) -> list[str | None]:
        ops, texts = map(Read, paths), []
        while batch := list(islice(ops, BATCH_OPS)):
            texts += [it.text for it in self._ranch.batch(batch)]
        return texts

    def list_all(self, folder: str) -> list[str]:
        return [it.path for it in self._ranch.list(folder)]

    def list_level(self, folder: str) -> list[str]:
        return [it.path for it in self._ranch.list_folder(folder)]

    def export(self, folder: str) -> list[tuple[str, str | None]]:
        return [(it.path, it.text) for it in self._ranch.list(folder, texts=True)]

    def watch(self, count: int) -> list[str]:
        return [it.path for it in islice(self._ranch.watch(since=0, texts=True), count)]

    def history(self, path: str) -> list[int]:
        return [it.revision for it in self._ranch.history(path)]

    def diff(self, folder: str, at: str) -> list[str]:
        return [it.path for it in self._ranch.diff(folder, at)]

    def undo(self, folder: str, at: str, by: str) -> None:
        self._ranch.restore_all(folder, at, by=by)

    def copy(self, source: str, target: str) -> None:
        self._ranch.copy(source, target)

    def move(self, source: str, target: str) -> None:
        self._ranch.move(source, target)

    def delete_all(self, folder: str) -> None:
        self._ranch.delete_all(folder)

    def restore_all(self, folder: str, at: str) -> None:
        self._ranch.restore_all(folder, at)

    def search(self, queries: list[str], match: str) -> list[list[str]]:
        searches = (
            self._ranch.search(it, match="any" if match == "any" else "all", limit=RESULTS)
            for it in queries
        )
        return [[it.path for it in hits] for hits in searches]

    def grep(self, expression: str) -> list[str]:
        return [it.path for it in self._ranch.search(expression, regex=True, case=True, limit=None)]

    def append_and_search(self, path: str, lines: list[str], word: str) -> list[list[str]]:
        found = []
        for line in lines:
            self._ranch.append(path, line)
            found += self.search([word], "all")
        return found

    def rename(self, pairs: list[tuple[str, str]]) -> None:
        for source, target in pairs:
            self._ranch.move(source, target, update_links=True)

    def edit(self, path: str, old: str, new: str, _edited: str) -> None:
        self._ranch.edit(path, lambda text: text.replace(old, new))

    def upload(self, path: str, file: str) -> None:
        self._ranch.upload(path, Path(file))

    def download(self, path: str, file: str) -> None:
        self._ranch.download(path, Path(file))


def answer(value: object) -> str:
    """Print a line of JSON, and return the next line of input."""
    sys.stdout.write(f"{json.dumps(value)}\n")
    sys.stdout.flush()
    return sys.stdin.readline()


def main() -> None:
    line = sys.stdin.readline()
    while line:
        order = json.loads(line)
        with Ranch(order["url"], order["key"]) as ranch:
            for _ in range(WARM_UP_CALLS):
                ranch.usage()
            answer(None)
            began = time.process_time()
            result = getattr(Steps(ranch), order["step"])(*order["args"])
            answer(time.process_time() - began)
            line = answer(result)


if __name__ == "__main__":
    main()
