"""Compresses requests while the router offers that (RFC 7694). httpx decodes responses."""

from __future__ import annotations

import gzip
from dataclasses import replace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._steps import Request

# Smaller bodies gain little, and only a fast link makes an upload's requests larger.
_SIZES = range((4 << 10) + 1, 4 << 20)
_SAMPLE_BYTES = 4 << 10
_LEVEL = 4
# Base64 shrinks to three quarters, which is not worth the time.
_RATIO_MAX = 0.7
# The statuses for damaged or unsupported gzip. The router has changed nothing.
REFUSALS = (400, 415)


def is_eligible(request: Request) -> bool:
    """Whether a body has a suitable size, and cannot contain a key."""
    return len(request.content or b"") in _SIZES and not request.path.startswith("admin/")


def compressed(request: Request) -> Request:
    """Add the compressed body, unless a sample shows that this does not pay."""
    content = request.content or b""
    start = (len(content) - _SAMPLE_BYTES) // 2
    sample = content[start : start + _SAMPLE_BYTES]
    if len(gzip.compress(sample, _LEVEL)) > _RATIO_MAX * len(sample):
        return request
    return replace(request, packed=gzip.compress(content, _LEVEL, mtime=0))
