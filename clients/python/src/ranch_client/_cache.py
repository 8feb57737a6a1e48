"""A cache with a limit on its bytes, for the adapters."""

from __future__ import annotations

import threading
from collections import OrderedDict
from typing import Any

# The estimated memory of an entry without its content, in bytes.
_ENTRY_BYTES = 500


class Cache:
    """Keeps the most recently used values. Threads may share it."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0
        self._entries: OrderedDict[str, tuple[Any, int]] = OrderedDict()
        self._mutex = threading.RLock()

    def get(self, key: str) -> Any:
        """Return a value; `None` if the cache lacks it."""
        with self._mutex:
            if key not in self._entries:
                return None
            self._entries.move_to_end(key)
            return self._entries[key][0]

    def put(self, key: str, value: object, size: int = 0) -> None:
        """Replace a value. `size` is the bytes of its content."""
        size += _ENTRY_BYTES
        with self._mutex:
            self.pop(key)
            if size > self._bytes_max:
                return
            self._entries[key] = value, size
            self._bytes += size
            while self._bytes > self._bytes_max:
                self.pop(next(iter(self._entries)))

    def pop(self, key: str) -> Any:
        """Remove a value and return it; `None` if the cache lacks it."""
        with self._mutex:
            value, size = self._entries.pop(key, (None, 0))
            self._bytes -= size
            return value

    def forget(self, prefix: str) -> None:
        """Remove the values whose keys begin with a prefix."""
        with self._mutex:
            for key in [key for key in self._entries if key.startswith(prefix)]:
                self.pop(key)
