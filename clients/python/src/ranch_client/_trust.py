"""The CAs that a client trusts."""

from __future__ import annotations

import os
import ssl
from functools import partial
from pathlib import Path
from typing import Any


class Trust:
    """The CAs of the caller, a file, a PEM text or the system. It can be pickled."""

    def __init__(self, file: str | None, pem: str | None, *, given: ssl.SSLContext | bool) -> None:
        self._given = given
        self._file = file and str(Path(file).absolute())
        self._pem = pem
        # A forked child uses it, too, because it may have lost the right to read the file.
        self._loaded: ssl.SSLContext | bool | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        if isinstance(self._given, ssl.SSLContext):
            raise TypeError("an SSLContext in `verify` cannot be pickled: use $RANCH_CA instead")
        return partial(Trust, given=self._given), (self._file, self._pem)

    def context(self) -> ssl.SSLContext | bool:
        """Return the argument `verify` of httpx."""
        if self._loaded is None:
            self._loaded = self._load() if self._given is True else self._given
        return self._loaded

    def _load(self) -> ssl.SSLContext | bool:
        try:
            if self._file:
                return ssl.create_default_context(cafile=self._file)
            return ssl.create_default_context(cadata=self._pem) if self._pem else _of_system()
        except OSError as error:
            source = f"{self._file}, which $RANCH_CA names" if self._file else "the context"
            raise ValueError(f"cannot load CA certificates from {source}: {error}") from error


def _of_system() -> ssl.SSLContext | bool:
    """Load the system's CAs. If it has none, as some containers, httpx uses those of certifi."""
    context, folder = ssl.create_default_context(), ssl.get_default_verify_paths().capath
    # The certificates of a folder are loaded on demand, so they are not counted.
    has_folder = folder and os.access(folder, os.R_OK) and any(Path(folder).iterdir())
    return context if has_folder or context.cert_store_stats()["x509"] else True
