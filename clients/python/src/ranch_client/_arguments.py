"""Checks arguments. An empty value must not select a default."""

from __future__ import annotations

import re

# What a header carries unchanged.
_IDEMPOTENCY_KEY = re.compile("(?! )[ -~]{1,255}(?<! )")


def named(what: str, value: str | None) -> str | None:
    """Return a value that is `None` or names something. A blank one may be an unset variable."""
    if value is None:
        return None
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a string, not {type(value).__name__}")
    if not value.strip():
        raise ValueError(f"{what} is empty, which is invalid: give it a value, or leave it out")
    return value


def checked_key(key: str | None) -> str | None:
    """Return the caller's idempotency key, if there is one."""
    if named("the idempotency key", key) and not _IDEMPOTENCY_KEY.fullmatch(key or ""):
        rule = "up to 255 printable ASCII characters, without a space at either end"
        raise ValueError(f"the idempotency key must be {rule}")
    return key
