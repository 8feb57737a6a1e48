"""Checks arguments for which an empty value must not select a default."""

from __future__ import annotations


def named(what: str, value: str | None) -> str | None:
    """Return a value that is `None` or names something. A blank one may be an unset variable."""
    if value is None:
        return None
    if not isinstance(value, str):
        raise TypeError(f"{what} must be a string, not {type(value).__name__}")
    if not value.strip():
        raise ValueError(f"{what} is empty, which is invalid: give it a value, or leave it out")
    return value
