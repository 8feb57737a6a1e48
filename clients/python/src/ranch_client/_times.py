"""Times of modification, which the server gives in milliseconds since the Unix epoch."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MILLISECOND = timedelta(milliseconds=1)


def from_ms(ms: int | str | None) -> datetime | None:
    """Convert a member of JSON or a header, if there is one."""
    return None if ms is None else _EPOCH + int(ms) * _MILLISECOND


def to_ms(time: datetime) -> int:
    """Convert a time. One without a zone is local."""
    return (time.astimezone(timezone.utc) - _EPOCH) // _MILLISECOND
