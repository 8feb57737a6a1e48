"""A cache with a limit on its bytes, for the adapters."""

from __future__ import annotations

import threading
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Any

from ._process import PerProcess

# The estimated memory of an entry without its content, in bytes.
_ENTRY_BYTES = 500


@dataclass(slots=True)
class _State:
    entries: OrderedDict[str, tuple[Any, int]] = field(default_factory=OrderedDict)
    size: int = 0
    mutex: threading.RLock = field(default_factory=threading.RLock)


class Cache:
    """Keeps the most recently used values. Threads may share it.

    A child process begins with an empty cache, because a thread may have been changing it.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._state = PerProcess(_State)

    def get(self, key: str) -> Any:
        """Return a value; `None` if the cache lacks it."""
        state = self._state.get()
        with state.mutex:
            if key not in state.entries:
                return None
            state.entries.move_to_end(key)
            return state.entries[key][0]

    def put(self, key: str, value: object, size: int = 0) -> None:
        """Replace a value. `size` is the bytes of its content."""
        state, size = self._state.get(), size + _ENTRY_BYTES
        with state.mutex:
            self.pop(key)
            if size > self._bytes_max:
                return
            state.entries[key] = value, size
            state.size += size
            while state.size > self._bytes_max:
                self.pop(next(iter(state.entries)))

    def pop(self, key: str) -> Any:
        """Remove a value and return it; `None` if the cache lacks it."""
        state = self._state.get()
        with state.mutex:
            value, size = state.entries.pop(key, (None, 0))
            state.size -= size
            return value

    def forget(self, prefix: str) -> None:
        """Remove the values whose keys begin with a prefix."""
        state = self._state.get()
        with state.mutex:
            for key in [key for key in state.entries if key.startswith(prefix)]:
                self.pop(key)
