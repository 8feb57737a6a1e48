"""Tells a process from its children, which inherit its sockets and mutexes after a `fork`."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

# The process ids of the ancestors. A process can get the id of one that has ended.
_ancestors: list[int] = []
_inherited: list[object] = []

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _ancestors.append(os.getppid()))


def current() -> tuple[int, int]:
    """Identify this process. The id also reveals forks in C code, which run no hooks."""
    return os.getpid(), len(_ancestors)


def abandon(*objects: object) -> None:
    """Keep objects of the parent forever, because their finalizers could disturb it."""
    _inherited.extend(objects)


class PerProcess(Generic[T]):
    """A value that each process creates for itself, after a `fork` and after unpickling."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        # Those of ancestors stay unused and open. Threads need no mutex for `setdefault`.
        self._values = {current(): create()}

    def __reduce__(self) -> tuple[Any, ...]:
        return PerProcess, (self._create,)

    def get(self) -> T:
        """Return the value of this process."""
        process = current()
        if process in self._values:
            return self._values[process]
        return self._values.setdefault(process, self._create())
