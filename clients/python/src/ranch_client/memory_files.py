"""The file commands of Claude's memory tool, on scrolls.

`/memories/notes/todo.md` is the scroll at the path `memories/notes/todo.md`. Directories exist as
long as they contain files. This module needs no SDK; `ranch_client.claude` connects it with
Anthropic's.
"""

from __future__ import annotations

import unicodedata
from typing import TYPE_CHECKING, Any

from ._arguments import named
from ._errors import ChangedError, RanchError
from ._many import OPS_MAX, folder_prefix, root_prefix
from ._paths import literal
from ._types import Delete, Entry

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from ._sync import Ranch

_ROOT = "/memories"
_LEVELS = 2
_LINES_MAX = 999_999
_NUMBER_WIDTH = 6
_CONTEXT_LINES = 2
# Types of arguments that are no texts.
_TYPES: dict[str, type] = {"insert_line": int, "view_range": list}


class CommandError(Exception):
    """A command that failed. The message is for the model."""


class MemoryFiles:
    """Carries out the commands of one memory, for one agent or several.

    `folder` replaces `memories` in paths: with `agents/ann`, the file `/memories/todo.md` is the
    scroll `agents/ann/todo.md`.
    """

    def __init__(self, ranch: Ranch, *, folder: str = "memories", phext: str | None = None) -> None:
        self._ranch = ranch
        self._prefix = root_prefix(folder)
        self._phext = named("the phext", phext)

    def run(self, command: Mapping[str, Any]) -> str:
        """Carry out the input of a `tool_use` block and return the content of its result.

        Raises `CommandError` if the result is an error.
        """
        commands: dict[str, tuple[Callable[..., str], tuple[str, ...]]] = {
            "view": (self.view, ("path",)),
            "create": (self.create, ("path", "file_text")),
            "str_replace": (self.str_replace, ("path", "old_str")),
            "insert": (self.insert, ("path", "insert_line", "insert_text")),
            "delete": (self.delete, ("path",)),
            "rename": (self.rename, ("old_path", "new_path")),
        }
        name = command.get("command")
        if name not in commands:
            raise CommandError(f"Error: Unknown command {name!r}. Use {', '.join(commands)}.")
        function, required = commands[name]
        missing = [field for field in required if command.get(field) is None]
        if missing:
            raise CommandError(f"Error: The command {name} needs {', '.join(missing)}.")
        optional = {"view": ("view_range",), "str_replace": ("new_str",)}.get(name, ())
        arguments = {
            field: command[field]
            for field in (*required, *optional)
            if command.get(field) is not None
        }
        unknown = [
            field
            for field, value in command.items()
            if value is not None and field not in ("command", *arguments)
        ]
        # These commands remove text, which a misspelt argument may have been meant to keep.
        if unknown and (name == "delete" or (name == "str_replace" and "new_str" not in arguments)):
            raise CommandError(f"Error: The command {name} does not take {', '.join(unknown)}.")
        for field, value in arguments.items():
            kind = _TYPES.get(field, str)
            if not isinstance(value, kind):
                raise CommandError(f"Error: {field} must be of type {kind.__name__}.")
        try:
            return function(**arguments)
        except (RanchError, ValueError) as error:
            raise CommandError(f"Error: {error}") from error

    def view(self, path: str, view_range: list[int] | None = None) -> str:
        """Return the lines of a file, or the files in a directory."""
        scroll_path = self._scroll_path(path)
        is_root = path.rstrip("/") == _ROOT
        scroll = None if is_root else self._ranch.read(scroll_path, phext=self._phext)
        if scroll is None:
            return self._view_directory(path.rstrip("/"), scroll_path)
        lines = scroll.text.split("\n")
        if len(lines) > _LINES_MAX:
            raise CommandError(f"File {path} exceeds maximum line limit of {_LINES_MAX:,} lines.")
        try:
            first, last = view_range or (1, -1)
        except ValueError:
            raise CommandError(
                "Error: view_range must be the first and the last line, such as [1, 20]"
            ) from None
        first = max(first, 1)
        shown = lines[first - 1 : None if last == -1 else last]
        return f"Here's the content of {path} with line numbers:\n{_numbered(shown, first)}"

    def create(self, path: str, file_text: str) -> str:
        """Create a file."""
        try:
            self._ranch.write(
                self._file_path(path), _content(file_text), phext=self._phext, if_revision=0
            )
        except ChangedError:
            raise CommandError(f"Error: File {path} already exists") from None
        return f"File created successfully at: {path}"

    def str_replace(self, path: str, old_str: str, new_str: str | None = None) -> str:
        """Replace a text that occurs once."""
        changed: list[str] = []

        def replace(text: str) -> str:
            self._require(path, text)
            places = _occurrences(text, old_str)
            if not places:
                raise CommandError(
                    f"No replacement was performed, old_str `{old_str}` did not appear verbatim "
                    f"in {path}."
                )
            lines = [text.count("\n", 0, place) + 1 for place in places]
            if len(places) > 1:
                raise CommandError(
                    f"No replacement was performed. Multiple occurrences of old_str `{old_str}` "
                    f"in lines: {', '.join(map(str, lines))}. Please ensure it is unique"
                )
            after = _content(text.replace(old_str, new_str or "", 1))
            first = max(lines[0] - _CONTEXT_LINES, 1)
            last = lines[0] + (new_str or "").count("\n") + _CONTEXT_LINES
            changed[:] = [_numbered(after.split("\n")[first - 1 : last], first)]
            return after

        self._ranch.edit(self._file_path(path), replace, phext=self._phext)
        return (
            "The memory file has been edited. Here is the snippet showing the change "
            f"(with line numbers):\n{changed[0]}"
        )

    def insert(self, path: str, insert_line: int, insert_text: str) -> str:
        """Insert text after a line; 0 is the beginning."""

        def insert(text: str) -> str:
            self._require(path, text)
            lines = text.removesuffix("\n").split("\n")
            if not 0 <= insert_line <= len(lines):
                raise CommandError(
                    f"Error: Invalid `insert_line` parameter: {insert_line}. It should be within "
                    f"the range of lines of the file: [0, {len(lines)}]"
                )
            lines.insert(insert_line, insert_text.removesuffix("\n"))
            return "\n".join(lines) + "\n"

        self._ranch.edit(self._file_path(path), insert, phext=self._phext)
        return f"The file {path} has been edited."

    def delete(self, path: str) -> str:
        """Delete a file, or a directory with everything in it."""
        file_path = self._file_path(path)
        if not self._ranch.delete(file_path, phext=self._phext):
            entries = self._below(file_path)
            if not entries:
                raise CommandError(f"Error: The path {path} does not exist")
            self._delete_all(entries)
        return f"Successfully deleted {path}"

    def clear(self) -> str:
        """Delete all files."""
        if not self._prefix:
            raise CommandError("Error: A memory without a folder cannot be cleared")
        self._delete_all(self._below(self._prefix))
        return "All memory cleared"

    def rename(self, old_path: str, new_path: str) -> str:
        """Move a file, or a directory with everything in it."""
        old, new = self._file_path(old_path), self._file_path(new_path)
        if f"{new}/".startswith(f"{old}/"):
            raise CommandError(
                f"Error: Cannot move {old_path} to {new_path}, which is inside of it"
            )
        is_file = self._ranch.read(old, phext=self._phext) is not None
        if not is_file and not self._below(old):
            raise CommandError(f"Error: The path {old_path} does not exist")
        if self._ranch.read(new, phext=self._phext) or self._below(new):
            raise CommandError(f"Error: The destination {new_path} already exists")
        slash = "" if is_file else "/"
        self._ranch.move(literal(old + slash), literal(new + slash), phext=self._phext)
        return f"Successfully renamed {old_path} to {new_path}"

    def _scroll_path(self, path: str) -> str:
        words = path.rstrip("/").split("/")
        if words[:2] != ["", "memories"] or any(word in ("", ".", "..") for word in words[2:]):
            raise CommandError(f"Error: The path {path} is invalid. Use a path below {_ROOT}")
        return self._prefix + unicodedata.normalize("NFC", "/".join(words[2:]))

    def _file_path(self, path: str) -> str:
        if path.rstrip("/") == _ROOT:
            raise CommandError(f"Error: {_ROOT} itself cannot be changed. Use a path below it")
        return self._scroll_path(path)

    def _below(self, directory: str) -> list[Entry]:
        prefix = folder_prefix(directory)
        entries = self._ranch.list(literal(prefix) if prefix else "", phext=self._phext)
        # The list can have scrolls that earlier versions stored under another spelling.
        return [entry for entry in entries if entry.path.startswith(prefix)]

    def _delete_all(self, entries: list[Entry]) -> None:
        for start in range(0, len(entries), OPS_MAX):
            part = entries[start : start + OPS_MAX]
            try:
                self._ranch.batch(Delete(entry.path, self._phext) for entry in part)
            except RanchError as error:
                raise CommandError(
                    f"Error: Stopped after deleting {start} of {len(entries)} files: {error}"
                ) from error

    def _require(self, path: str, text: str) -> None:
        if not text:
            raise CommandError(
                f"Error: The path {path} does not exist. Please provide a valid path."
            )

    def _view_directory(self, path: str, scroll_path: str) -> str:
        sizes = {path: 0}
        entries = self._below(scroll_path)
        if not entries and path != _ROOT:
            self._require(path, "")
        for entry in entries:
            words = entry.path.removeprefix(folder_prefix(scroll_path)).split("/")
            if any(word.startswith(".") or word == "node_modules" for word in words):
                continue
            sizes[path] += entry.size
            for level in range(1, min(len(words), _LEVELS) + 1):
                is_directory = level < len(words)
                name = "/".join([path, *words[:level]]) + "/" * is_directory
                sizes[name] = sizes.get(name, 0) + entry.size
        lines = [f"{_size(size)}\t{name}" for name, size in sizes.items()]
        return (
            f"Here're the files and directories up to {_LEVELS} levels deep in {path}, excluding "
            "hidden items and node_modules:\n" + "\n".join(lines)
        )


def _content(text: str) -> str:
    """Return the text of a scroll for a file. An empty scroll would not exist."""
    return text or "\n"


def _numbered(lines: list[str], first: int) -> str:
    numbered = (f"{number:{_NUMBER_WIDTH}}\t{line}" for number, line in enumerate(lines, first))
    return "\n".join(numbered)


def _occurrences(text: str, part: str) -> list[int]:
    places = []
    place = text.find(part) if part else -1
    while place >= 0:
        places.append(place)
        place = text.find(part, place + 1)
    return places


def _size(size: int) -> str:
    """Format a size as `du -h` does."""
    amount = float(size)
    for unit in "BKM":
        if amount < 1024:  # noqa: PLR2004 (bytes of the next unit)
            return f"{amount:.1f}".removesuffix(".0") + unit
        amount /= 1024
    return f"{amount:.1f}G"
