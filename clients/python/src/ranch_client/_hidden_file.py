"""The file that a download fills before it replaces the target.

Its name follows from the target, so a later download can continue. A download locks the file, and
one that finds it locked uses a temporary file instead.
"""

from __future__ import annotations

import os
import secrets
import stat
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, BinaryIO

from . import _process
from ._parts import digest
from ._times import to_ms

if sys.platform == "win32":
    import msvcrt
else:
    import fcntl

if TYPE_CHECKING:
    from pathlib import Path

    from ._types import Entry


class HiddenFile:
    """A file that only this download writes to."""

    def __init__(self, target: Path) -> None:
        self._target = target
        self._process = _process.current()
        self._path = target.with_name(f".ranch-{digest(os.fsencode(target.name))[:16]}.download")
        file = self._claim()
        self._is_temporary = file is None
        if file is None:
            self._path = target.with_name(f".ranch-{secrets.token_hex(8)}.download")
            file = self._open(os.O_EXCL)
        self.file = file

    def close(self) -> None:
        """Close the file. It stays if another download can continue it."""
        try:
            self.file.close()
        finally:
            if self._is_temporary and self._process == _process.current():
                self._path.unlink(missing_ok=True)

    def replace_target(self, entry: Entry) -> None:
        """Give the complete file the attributes of its scroll, and the name of the target."""
        self.file.flush()
        os.fsync(self.file.fileno())
        # Windows renames no open file, which also protects one that another download has opened.
        if sys.platform == "win32":
            self.file.close()
        _set_attributes(self._path, self._target, entry)
        self._path.replace(self._target)

    def _claim(self) -> BinaryIO | None:
        """Open and lock the usual file. Its name is predictable, so it must be this user's own."""
        flags = os.O_EXCL
        with suppress(FileNotFoundError):
            found = self._path.lstat()
            if stat.S_ISREG(found.st_mode) and (os.name == "nt" or found.st_uid == os.geteuid()):
                flags = 0
        try:
            file = self._open(flags)
        except (FileExistsError, PermissionError):
            return None
        # Another download may have completed and renamed the file since it was opened.
        with suppress(FileNotFoundError):
            if _lock(file) and os.path.samestat(os.fstat(file.fileno()), self._path.lstat()):
                return file
        file.close()
        return None

    def _open(self, flags: int) -> BinaryIO:
        flags |= os.O_RDWR | os.O_CREAT | getattr(os, "O_BINARY", 0)
        mode = self._target.stat().st_mode & 0o666 | 0o600 if self._target.exists() else 0o666
        return os.fdopen(os.open(self._path, flags, mode), "r+b")


def _lock(file: BinaryIO) -> bool:
    """Lock a file until it is closed. Return false if another download has locked it."""
    try:
        if sys.platform == "win32":
            msvcrt.locking(file.fileno(), msvcrt.LK_NBLCK, 1)
        else:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        # On a file system without locks, the verification detects a second writer.
        return not isinstance(error, (BlockingIOError, PermissionError))
    return True


def _set_attributes(file: Path, replaced: Path, entry: Entry) -> None:
    mode = stat.S_IMODE((replaced if replaced.exists() else file).stat().st_mode)
    # Only those who may read the file may execute it, so the umask applies.
    if entry.executable:
        mode |= (mode & 0o444) >> 2
    elif entry.mtime:
        mode &= ~0o111
    # Some file systems have no executable bit, or no such time.
    with suppress(OSError):
        file.chmod(mode)
    if entry.mtime:
        with suppress(OSError):
            os.utime(file, ns=(file.stat().st_atime_ns, to_ms(entry.mtime) * 1_000_000))
