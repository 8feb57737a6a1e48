"""The inputs of all jobs, which depend only on the size and the seed."""

from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from random import Random

from measurements.support.corpus import make_lines

NOTES = "notes/"
NOTES_PER_FOLDER = 100
OPEN_TASK = "- [ ]"
Texts = Mapping[str, str]


class Inputs:
    """All counts and sizes are proportional to the number of notes."""

    def __init__(self, count: int, seed: int) -> None:
        self.count, self._seed = count, seed
        self.calls, self.tenth, self.versions = count // 200, count // 10, count // 2
        self.folders = count // NOTES_PER_FOLDER
        self.changes, self.ignored = 3 * count, 2 * count
        # At the default size, an operation on this many notes runs in steps.
        self.many = count * 6 // 5
        self.text_mb, self.file_mb = count / 1_000, count / 250

    def random(self, purpose: str) -> Random:
        """Make a generator whose results do not depend on the selection of jobs."""
        return Random(f"{self._seed} {purpose}")

    @cached_property
    def _lines(self) -> list[str]:
        return [f"{line}\n" for line in make_lines(self.random("lines"), 5 * self.count)]

    def lines(self, purpose: str, count: int) -> list[str]:
        """Choose lines of about 75 bytes."""
        return self.random(purpose).choices(self._lines, k=count)

    def long_text(self, purpose: str) -> str:
        """Make a text of `text_mb`."""
        size = round(self.text_mb * 1e6)
        return "".join(self.lines(purpose, size // 50))[: size - 1] + "\n"

    def file(self, purpose: str) -> bytes:
        """Make random bytes of `file_mb`."""
        return self.random(purpose).randbytes(round(self.file_mb * 1e6))

    @cached_property
    def notes(self) -> Texts:
        """Notes of about 2 KB, each with three links. A quarter of them have an open task."""
        rng, notes = self.random("notes"), {}
        for number in range(self.count):
            lines = rng.choices(self._lines, k=rng.randint(6, 46))
            lines += [f"[[note{rng.randrange(self.count)}]]\n" for _ in range(3)]
            lines.append(f"{rng.choice([OPEN_TASK, *['- [x]'] * 3])} call back\n")
            rng.shuffle(lines)
            notes[f"{NOTES}topic{number // NOTES_PER_FOLDER}/note{number}.md"] = "".join(lines)
        return notes

    def sample(self, purpose: str, count: int) -> Texts:
        """Choose some of the notes."""
        return dict(self.random(purpose).sample(list(self.notes.items()), count))


def moved(texts: Texts, folder: str) -> Texts:
    """Return the notes as they would be in another folder."""
    return {folder + path.removeprefix(NOTES): text for path, text in texts.items()}


def write_files(folder: Path, texts: Texts) -> None:
    """Write texts as files."""
    for parent in {path.rpartition("/")[0] for path in texts}:
        (folder / parent).mkdir(parents=True, exist_ok=True)
    for path, text in texts.items():
        (folder / path).write_bytes(text.encode())
