"""Finds the address, the key and the CA: in arguments, variables, or a context of `ranch login`."""

from __future__ import annotations

import json
import os
import re
import sys
import warnings
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

import httpx

from ._arguments import named
from ._trust import Trust

if TYPE_CHECKING:
    import ssl
    from collections.abc import Mapping, Sequence

_DEFAULT_URL = "http://127.0.0.1:1337"
# The version of the file of contexts that this library reads.
_FORMAT = 1


@dataclass(frozen=True, slots=True)
class Connection:
    """The settings of an HTTP client."""

    urls: list[str]
    headers: dict[str, str] = field(repr=False)
    trust: Trust


@dataclass(frozen=True, slots=True)
class _Context:
    urls: list[str]
    key: str = field(repr=False)
    ca: str | None
    is_admin: bool


def connection(
    url: str | Sequence[str] | None,
    key: str | None,
    name: str | None,
    *,
    verify: ssl.SSLContext | bool,
) -> Connection:
    """Combine the settings. Arguments win over variables, and these over the context."""
    variables: Mapping[str, str] = {} if name else os.environ

    def variable(name: str) -> str | None:
        return named(f"${name}", variables.get(name))

    url = variable("RANCH_URL") if url is None else url
    key = named("the key", key) or variable("RANCH_KEY")
    name = named("the context", name) or variable("RANCH_CONTEXT")
    # A program that has its own key is not redirected because somebody has logged in.
    context = _context(name) if name or not key else None
    urls = _split((context.urls if context else _DEFAULT_URL) if url is None else url)
    stored = context.urls if context else []
    own = [it for it in urls if _canonical(it) in map(_canonical, stored)]
    only_for = f"is only for {','.join(stored)}, not {','.join(it for it in urls if it not in own)}"
    if not own:
        if name and not key:
            raise ValueError(f"the key of the context {name} {only_for}")
        context = None
    elif not key and own != urls:
        warnings.warn(f"the stored key {only_for}: add addresses with `ranch login`", stacklevel=3)
        urls = own
    # Without HTTPS, no CAs are loaded. No redirect can lead to another scheme.
    verify = any(it.startswith("https://") for it in urls) and verify
    ca_file = variable("RANCH_CA") if verify is True else None
    trust = Trust(ca_file, context.ca if context else None, given=verify)
    key = key or (context.key if context else None)
    authorization = {"Authorization": f"Bearer {_sendable(key)}"} if key is not None else {}
    headers = {"Accept": "application/json", "User-Agent": "ranch-client", **authorization}
    return Connection(urls, headers, trust)


def _split(given: str | Sequence[str]) -> list[str]:
    """Split a list of URLs. A path may contain commas, so only one before a scheme separates."""
    items = re.split(r",(?=[^,]*://)", given) if isinstance(given, str) else given
    urls = [it.strip(", \t\r\n").rstrip("/") for it in items]
    if not urls or not all(re.match(r"https?://([^/]*@)?[^/,]+(/|$)", it) for it in urls):
        # It is not quoted, because it may be a key in the wrong place.
        raise ValueError(
            "invalid address in `url` or $RANCH_URL: begin it with http:// or https://"
        )
    return urls


def _canonical(url: str) -> tuple[str, str, int | None, bytes]:
    parsed = httpx.URL(url)
    return parsed.scheme, parsed.host, parsed.port, parsed.raw_path.rstrip(b"/")


def _sendable(key: str) -> str:
    """Remove the line break of a key from a file. httpx would quote an invalid key in its error."""
    key = key.removeprefix("\ufeff").strip()
    if not (key and key.isascii() and key.isprintable()):
        raise ValueError("invalid key: it must be one line of printable ASCII characters")
    return key


def _context(name: str | None) -> _Context | None:
    """Return the context of this name, or else the current one unless it has an admin key."""
    current, contexts = _read_contexts()
    if not name:
        context = contexts.get(current)
        return None if context and context.is_admin else context
    if name not in contexts:
        known = ", ".join(contexts) or "none; `ranch login` stores one"
        raise ValueError(f"no context is named {name!r}; there are: {known}")
    return contexts[name]


def _read_contexts() -> tuple[str, dict[str, _Context]]:
    """Return the name of the current context, and all contexts."""
    directory = _directory()
    # Unlike `Path.exists`, this accepts a home that the user cannot enter.
    if not directory or not os.path.exists(directory / "contexts.json"):  # noqa: PTH110
        return "", {}
    path = directory / "contexts.json"
    try:
        data = path.read_bytes()
        if not data.strip():
            return "", {}
        # `json` detects UTF-16 and byte order marks.
        stored = json.loads(data)
        if stored["ranch_contexts"] == _FORMAT:
            return stored.get("current") or "", {
                name: _Context(
                    [it["url"], *it.get("other_urls", [])],
                    it["key"].strip(),
                    it.get("ca"),
                    bool(it.get("admin")),
                )
                for name, it in stored["contexts"].items()
            }
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        # Such an error may quote a key.
        pass
    raise ValueError(f"cannot read the contexts in {path}: `ranch context list` shows why")


def _directory() -> Path | None:
    def absolute(variable: str, *names: str) -> Path | None:
        path = Path(os.environ.get(variable, ""), *names)
        return path if path.is_absolute() else None

    if chosen := named("$RANCH_CONFIG_DIR", os.environ.get("RANCH_CONFIG_DIR")):
        return Path(chosen)
    usual = {
        "win32": absolute("APPDATA", "ranch"),
        "darwin": absolute("HOME", "Library", "Application Support", "ranch"),
    }
    elsewhere = absolute("XDG_CONFIG_HOME", "ranch") or absolute("HOME", ".config", "ranch")
    return usual.get(sys.platform, elsewhere)
