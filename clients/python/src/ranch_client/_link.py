"""What uploads and downloads share: requests that adapt to the link, and lists of parts."""

from __future__ import annotations

import time
from collections.abc import Callable
from itertools import accumulate

import httpx

from ._errors import RanchError, UnavailableError, document, is_web_page, refusal
from ._parts import PART_BYTES_MAX, Part
from ._paths import encode
from ._steps import Pause, Reply, Request, Retry, Steps, success

# Is called with the bytes that have arrived, and with the size.
OnBytes = Callable[[int, int], object] | None

# Contents of up to this many bytes are not worth a comparison of parts.
SMALL_BYTES = 448 << 10
_REQUEST_BYTES_FIRST = 512 << 10
_REQUEST_BYTES_MAX = 8 << 20
# Requests grow while they take less than the first time, and shrink above the second.
_QUICK_S = 1.5
_SLOW_S = 6.0


class Link:
    """Sends the requests of one transfer. Only failures without progress use up the patience."""

    def __init__(self, patience: float) -> None:
        self._patience = patience
        self._retry = Retry(patience)
        self._limit = _REQUEST_BYTES_MAX
        self._has_failed = False
        # The most that the next request should carry.
        self.size = _REQUEST_BYTES_FIRST

    def attempt(self, request: Request, size: int) -> Steps[httpx.Response | None]:
        """Send a request that carries `size` bytes. Return `None` if another one may succeed."""
        began = time.monotonic()
        reply: Reply = yield request
        took = time.monotonic() - began
        if isinstance(reply, httpx.Response) and reply.is_success and not is_web_page(reply):
            if took < _QUICK_S:
                self._resize(self.size + (size // 16 if self._has_failed else size))
            elif took > _SLOW_S:
                self._resize(self.size // 2)
            return reply
        if _is_too_large_for_proxy(reply) and size > PART_BYTES_MAX:
            self._limit = size // 2
        else:
            yield Pause(self._retry.pause(reply))
        if size:
            self._has_failed = True
            self._resize(self.size // 2)
        return None

    def progressed(self) -> None:
        """Give the next failure the whole patience."""
        self._retry = Retry(self._patience)

    def _resize(self, size: int) -> None:
        self.size = max(PART_BYTES_MAX, min(size, self._limit))


def _is_too_large_for_proxy(reply: Reply) -> bool:
    return (
        isinstance(reply, httpx.Response)
        and reply.status_code == httpx.codes.REQUEST_ENTITY_TOO_LARGE
        and refusal(reply).kind == "not-ranch"
    )


def stored_parts(
    path: str, params: dict[str, str], patience: float
) -> Steps[tuple[int, list[Part]]]:
    """Return the revision and the parts of a version, or no parts if the server refuses."""
    request = Request("GET", f"parts/{encode(path)}", params)
    try:
        answer = document((yield from success(request, patience)), "parts")
    except UnavailableError:
        raise
    except RanchError:
        return 0, []
    starts = accumulate((part["size"] for part in answer["parts"]), initial=0)
    pairs = zip(starts, answer["parts"], strict=False)
    return answer["revision"], [Part(start, it["size"], it["digest"]) for start, it in pairs]
