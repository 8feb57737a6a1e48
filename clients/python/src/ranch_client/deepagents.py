"""The files of LangChain's deep agents, on scrolls: `pip install ranch-client[deepagents]`.

The file `/notes/todo.md` is the scroll `FOLDER/notes/todo.md`. Directories exist as long as they
contain files. Texts are stored as texts, and empty or binary files as files with a media type.
"""

from __future__ import annotations

import base64
import itertools
import re
import time
import unicodedata
from contextlib import suppress
from functools import wraps
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from deepagents.backends.protocol import (
    FILE_NOT_FOUND,
    INVALID_PATH,
    IS_DIRECTORY,
    PERMISSION_DENIED,
    BackendProtocol,
    DeleteResult,
    EditResult,
    FileData,
    FileDownloadResponse,
    FileInfo,
    FileUploadResponse,
    GlobResult,
    GrepMatch,
    GrepResult,
    LsResult,
    ReadResult,
    WriteResult,
)
from deepagents.backends.utils import (
    _get_backend_read_file_type,
    compile_grep_include_glob,
    perform_string_replacement,
    slice_read_response,
)
from langgraph.runtime import get_runtime

from ._errors import ChangedError, RanchError, UnavailableError
from ._many import children, folder_prefix, one_phext, read_many, root_prefix, write_many
from ._types import Delete, File

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from langgraph.runtime import Runtime

    from ._sync import Ranch
    from ._types import Entry

__all__ = ["RanchBackend"]

P = ParamSpec("P")
T = TypeVar("T")

# The beginning of the texts in which earlier releases stored empty and binary files.
_DATA_URL = b"data:application/octet-stream;base64,"
# A text with one of these characters may have to be stored as a file.
_CONTROL = re.compile(r"[\x00-\x08\x0e-\x1f]")
# The model is shown each of these as a line feed.
_LINE_END = re.compile(r"\r\n|\r(?!\n)|(?<!\r)\n")
# Files that `grep` reads in one request.
_GREP_PAGE = 100
# Characters of a pattern that the server searches for. They must fit into a URL.
_SEARCHED_MAX = 100
# The codes of deepagents for the server's statuses.
_CODES = {400: INVALID_PATH, 403: PERMISSION_DENIED}


def _reporting(result: Callable[..., T]) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Report errors to the model. An outage ends the run instead, so that it can be resumed."""

    def decorate(method: Callable[P, T]) -> Callable[P, T]:
        @wraps(method)
        def call(*arguments: P.args, **options: P.kwargs) -> T:
            try:
                return method(*arguments, **options)
            except UnavailableError:
                raise
            except (RanchError, ValueError) as error:
                return result(error=f"Error: {str(error).removeprefix('Error: ')}")

        return call

    return decorate


class RanchBackend(BackendProtocol):
    """A file system for `create_deep_agent(backend=…)`. Agents on any machines may share it.

    `folder` may be a function of LangGraph's `Runtime`, to give each user a folder. The
    asynchronous methods call the blocking ones in a thread.
    """

    def __init__(
        self,
        ranch: Ranch,
        *,
        folder: str | Callable[[Runtime[Any]], str] = "files",
        phext: str | None = None,
    ) -> None:
        self._ranch = ranch
        self._folder = root_prefix(folder) if isinstance(folder, str) else folder
        self._phext = one_phext(ranch, phext)

    @_reporting(LsResult)
    def ls(self, path: str) -> LsResult:
        """List the files and directories in a directory."""
        folder = folder_prefix(self._scroll_path(path))
        sizes = children(self._ranch, folder, self._phext)
        entries = [
            FileInfo(path=self._file_path(name), is_dir=name.endswith("/"), size=size)
            for name, size in sorted(sizes.items())
        ]
        return LsResult(entries=entries)

    @_reporting(ReadResult)
    def read(self, file_path: str, offset: int = 0, limit: int = 2000) -> ReadResult:
        """Return lines of a text, or all bytes of a picture or another medium."""
        content = _content(self._find(file_path))
        if _get_backend_read_file_type(file_path) == "text":
            text = _text(file_path, content)
            return slice_read_response(FileData(content=text, encoding="utf-8"), offset, limit)
        encoded = base64.b64encode(_bytes(content)).decode()
        return ReadResult(file_data=FileData(content=encoded, encoding="base64"))

    @_reporting(WriteResult)
    def write(self, file_path: str, content: str) -> WriteResult:
        """Create or replace a file."""
        self._store(file_path, content.encode())
        return WriteResult(path=file_path)

    @_reporting(EditResult)
    def edit(
        self,
        file_path: str,
        old_string: str,
        new_string: str,
        replace_all: bool = False,  # noqa: FBT001, FBT002 (the signature in deepagents)
    ) -> EditResult:
        """Replace a text. If another agent changes the file meanwhile, both changes are kept."""
        pauses = self._ranch._operations.edit_pauses()  # noqa: SLF001 (part of the client)
        while True:
            file = self._find(file_path)
            text = _text(file_path, _content(file))
            edited, occurrences = _replace(text, old_string, new_string, every=replace_all)
            try:
                self._store(file_path, edited.encode(), replaced=file)
                return EditResult(path=file_path, occurrences=occurrences)
            except ChangedError:
                if (pause := next(pauses, None)) is None:
                    raise
            time.sleep(pause)

    @_reporting(DeleteResult)
    def delete(self, file_path: str) -> DeleteResult:
        """Delete a file, or a directory with everything in it."""
        entries = self._entries(self._scroll_path(file_path))
        deletions = [Delete(entry.path, self._phext) for entry in entries]
        if not deletions:
            raise _not_found(file_path)
        write_many(self._ranch, deletions)
        return DeleteResult(path=file_path)

    @_reporting(GlobResult)
    def glob(self, pattern: str, path: str | None = None) -> GlobResult:
        """Find files by their names, the most recently changed first."""
        root = self._scroll_path(path or "/")
        is_wanted = _matcher(root, pattern)
        entries = [entry for entry in self._entries(root) if is_wanted(entry.path)]
        matches = [
            FileInfo(
                path=self._file_path(entry.path),
                is_dir=False,
                size=entry.size,
                modified_at=entry.modified.isoformat(),
            )
            for entry in sorted(entries, key=lambda entry: entry.revision, reverse=True)
        ]
        return GlobResult(matches=matches)

    @_reporting(GrepResult)
    def grep(
        self,
        pattern: str,
        path: str | None = None,
        glob: str | None = None,
        *,
        max_count: int | None = None,
        ignore_case: bool = False,
    ) -> GrepResult:
        """Find the lines that contain a text. Reads only the files in which the server finds it."""
        root = self._scroll_path(path or "/")
        paths = self._containing(pattern, root, ignore_case=ignore_case)
        wanted = re.compile(re.escape(pattern), re.IGNORECASE if ignore_case else 0)
        lines = self._lines(filter(_matcher(root, glob), paths) if glob else paths, wanted)
        matches = list(itertools.islice(lines, None if max_count is None else max(max_count, 0)))
        return GrepResult(matches=matches, truncated=next(lines, None) is not None)

    def upload_files(self, files: list[tuple[str, bytes]]) -> list[FileUploadResponse]:
        """Create or replace files. Each one succeeds or fails on its own."""
        responses = [FileUploadResponse(path) for path, _ in files]
        for response, (path, content) in zip(responses, files, strict=True):
            try:
                self._store(path, content)
            except (RanchError, ValueError) as error:  # noqa: PERF203 (a request takes far longer)
                response.error = _code(error)
        return responses

    def download_files(self, paths: list[str]) -> list[FileDownloadResponse]:
        """Return the bytes of files. Each one succeeds or fails on its own."""
        responses = [FileDownloadResponse(path) for path in paths]
        for response in responses:
            try:
                if file := self._read(response.path):
                    response.content = _bytes(_content(file))
                elif next(self._entries(self._scroll_path(response.path)), None):
                    response.error = IS_DIRECTORY
                else:
                    response.error = FILE_NOT_FOUND
            except (RanchError, ValueError) as error:  # noqa: PERF203 (a request takes far longer)
                response.error = _code(error)
        return responses

    def _prefix(self) -> str:
        if isinstance(self._folder, str):
            return self._folder
        folder = self._folder(get_runtime())
        # With a missing user id, `users/{id}` would be the folder of all users.
        if any(word in ("", ".", "..") for word in folder.split("/")):
            raise ValueError(f"the folder {folder!r} has an empty or invalid part")
        return folder_prefix(folder)

    def _scroll_path(self, path: str) -> str:
        """Return the path of a file or directory in the ranch. That of the root ends in a slash."""
        words = [word for word in path.split("/") if word not in ("", ".")]
        if ".." in words:
            raise ValueError(f"the path '{path}' must not contain '..'")
        return self._prefix() + unicodedata.normalize("NFC", "/".join(words))

    def _own_path(self, file_path: str) -> str:
        path = self._scroll_path(file_path)
        if path == self._prefix():
            raise ValueError(f"'{file_path}' is the root directory, not a file")
        return path

    def _file_path(self, scroll_path: str) -> str:
        return f"/{scroll_path.removeprefix(self._prefix())}"

    def _read(self, file_path: str) -> File | None:
        path = self._own_path(file_path)
        try:
            text = self._ranch.read(path, phext=self._phext)
        except RanchError as error:
            if error.kind != "is-file":
                raise
            return self._ranch.read_file(path, phext=self._phext)
        if text is None:
            return None
        return File(path, text.text.encode(), None, text.revision, ttl_s=text.ttl_s)

    def _find(self, file_path: str) -> File:
        if file := self._read(file_path):
            return file
        raise _not_found(file_path)

    def _store(self, file_path: str, data: bytes, replaced: File | None = None) -> None:
        path, content = self._own_path(file_path), _decode(data)
        options: dict[str, Any] = {"phext": self._phext}
        if replaced:
            options |= {"if_revision": replaced.revision, "keep_ttl": bool(replaced.ttl_s)}
        if data.startswith(_DATA_URL):
            self._ranch.write_file(path, data, media_type="text/plain", **options)
        elif content and isinstance(content, str) and not _CONTROL.search(content):
            self._ranch.write(path, content, **options)
        else:
            self._ranch.write_file(path, data, **options)

    def _entries(self, root: str) -> Iterator[Entry]:
        """List a file, or all files below a directory."""
        entries = self._ranch.list(root, phext=self._phext)
        return (entry for entry in entries if _is_within(entry.path, root))

    def _containing(self, text: str, root: str, *, ignore_case: bool) -> Iterator[str]:
        """Return the paths of at least the files that contain a text."""
        if not text:
            return (entry.path for entry in self._entries(root))
        literal = re.sub(
            "[^A-Za-z0-9]", lambda one: f"\\x{{{ord(one[0]):x}}}", text[:_SEARCHED_MAX]
        )
        hits = self._ranch.search(
            literal,
            regex=True,
            case=not ignore_case,
            pattern=root,
            phext=self._phext,
            order="coordinate",
            limit=None,
        )
        return (hit.path for hit in hits if _is_within(hit.path, root) and not hit.media_type)

    def _lines(self, paths: Iterator[str], wanted: re.Pattern[str]) -> Iterator[GrepMatch]:
        while page := list(itertools.islice(paths, _GREP_PAGE)):
            for path, content in zip(page, self._contents(page), strict=True):
                lines = _lines_of(content) if isinstance(content, str) else []
                for number, line in enumerate(lines, 1):
                    if wanted.search(line):
                        yield GrepMatch(path=self._file_path(path), line=number, text=line)

    def _contents(self, paths: list[str]) -> Iterator[str | bytes | None]:
        """Read scrolls, in one request if all are texts."""
        try:
            texts = read_many(self._ranch, paths, self._phext)
        except RanchError as error:
            if error.kind != "is-file":
                raise
            files = (self._ranch.read_file(path, phext=self._phext) for path in paths)
            return (_content(file) if file else None for file in files)
        return (text and _decode(_unwrap(text.encode())) for text in texts)


def _is_within(path: str, root: str) -> bool:
    """Whether a scroll is the root or below it. The server may take the root for a pattern."""
    return path == root or path.startswith(folder_prefix(root))


def _matcher(root: str, glob: str) -> Callable[[str], bool]:
    """Return a test for the paths within a root."""
    matches = compile_grep_include_glob(glob)
    folder = folder_prefix(root)
    return lambda path: matches(path.rpartition("/")[2] if path == root else path[len(folder) :])


def _text(file_path: str, content: str | bytes) -> str:
    if isinstance(content, str):
        return content
    raise ValueError(f"File '{file_path}' is binary, or a text in another encoding than UTF-8")


def _lines_of(text: str) -> list[str]:
    """Split a text into lines, whatever system has written it."""
    lines = _LINE_END.split(text)
    return lines if lines[-1] else lines[:-1]


def _replace(text: str, old: str, new: str, *, every: bool) -> tuple[str, int]:
    """Replace a part of a text as the model has seen it, and keep the text's line ends."""
    shown, old, new = (_LINE_END.sub("\n", one) for one in (text, old, new))
    result = perform_string_replacement(shown, old, new, every)
    if isinstance(result, str):
        raise ValueError(result)  # noqa: TRY004 (a message for the model)
    expected, occurrences = result
    if "\r" not in text:
        return result
    pattern = f"(?:{_LINE_END.pattern})".join(map(re.escape, old.split("\n")))
    new = new.replace("\n", next(_LINE_END.finditer(text))[0])
    edited = re.sub(pattern, lambda _: new, text)
    # With mixed line ends, a carriage return can meet a line feed, and a line would be lost.
    return edited if _LINE_END.sub("\n", edited) == expected else expected, occurrences


def _content(file: File) -> str | bytes:
    """Return the text of a file, or its bytes if it is binary."""
    return _decode(file.data if file.media_type else _unwrap(file.data))


def _unwrap(text: bytes) -> bytes:
    """Return the bytes that a text stands for."""
    if text.startswith(_DATA_URL):
        with suppress(ValueError):
            return base64.b64decode(text.removeprefix(_DATA_URL), validate=True)
    return text


def _decode(data: bytes) -> str | bytes:
    with suppress(UnicodeDecodeError):
        return data.decode()
    return data


def _bytes(content: str | bytes) -> bytes:
    return content.encode() if isinstance(content, str) else content


def _not_found(file_path: str) -> ValueError:
    return ValueError(f"File '{file_path}' not found")


def _code(error: Exception) -> str:
    """Return the error of an upload or download. Raises an outage again."""
    if isinstance(error, UnavailableError):
        raise error
    return _CODES.get(error.status, str(error)) if isinstance(error, RanchError) else INVALID_PATH
