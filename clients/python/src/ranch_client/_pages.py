"""Lists that arrive in pages."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from ._errors import RanchError, document, too_old
from ._steps import Request, Steps, success
from ._types import Meaning

if TYPE_CHECKING:
    from collections.abc import Callable

    import httpx

T = TypeVar("T")

# A search that ran out of time may need several requests for one page.
_EMPTY_PAGES_MAX = 10
# The largest `limit` that every history accepts. Without one, the server sends its largest page.
_HISTORY_LIMIT_MAX = 1000

# The sizes of the first page and of later ones. Many callers stop within the first.
Sizes = tuple[int, int | None]
LIST: Sizes = (1000, 10_000)
HISTORY: Sizes = (100, None)
SEARCH: Sizes = (100, 100)


class Paged(Protocol[T]):
    """A list that is fetched in steps."""

    @property
    def is_complete(self) -> bool:
        """Whether no results follow."""

    def fetch(self) -> Steps[list[T]]:
        """Fetch the next results."""


class Pages(Generic[T]):
    """The state of a list: what to ask for next."""

    def __init__(
        self,
        request: Request,
        parse: Callable[[Any], T],
        *,
        sizes: Sizes,
        limit: int | None,
        patience: float,
    ) -> None:
        self._request = request
        self._parse = parse
        self._size: int | None
        self._size, self._later_size = sizes
        self._left = limit
        self._patience = patience
        self._after: str | None = None
        self._has_ended = False
        self._empty = 0
        self.on_meaning: Callable[[Meaning], object] | None = None
        # Groups and phexts do not, so their moment must be a revision.
        self.names_revision = True

    @property
    def is_complete(self) -> bool:
        """Whether no page follows."""
        return self._has_ended or (self._left is not None and self._left <= 0)

    @property
    def at(self) -> str | None:
        """The moment of a list of the past. After the first page, it is a revision."""
        return self._request.params.get("at")

    def extend(self, count: int) -> None:
        """Raise the limit, because the caller has discarded results."""
        if self._left is not None:
            self._left += count

    def fetch(self) -> Steps[list[T]]:
        """Fetch the next page."""
        params = dict(self._request.params)
        size, self._size = self._size, self._later_size
        if self._left is not None and self._left < (size or _HISTORY_LIMIT_MAX):
            size = self._left
        if size:
            params["limit"] = str(size)
        if self._after is not None:
            params["after"] = self._after
        response = yield from success(replace(self._request, params=params), self._patience)
        answer = document(response, "results")
        if "at" in params and self.names_revision:
            self._pin(response, answer)
        if self.on_meaning and (meaning := answer.get("meaning")):
            error, rejected = meaning.get("error"), meaning.get("rejected", 0)
            self.on_meaning(Meaning(meaning["used"], meaning["pending"], error, rejected))
        items = list(map(self._parse, answer["results"][: self._left]))
        after = answer.get("next")
        # A name, a coordinate or a revision.
        self._after = None if after is None else str(after)
        self._has_ended = after is None
        if self._left is not None:
            self._left -= len(items)
        self._empty = 0 if items else self._empty + 1
        if self._empty > _EMPTY_PAGES_MAX and not self.is_complete:
            raise RanchError("the search makes no progress: narrow it with `pattern` or `phext`")
        return items

    def _pin(self, response: httpx.Response, answer: dict[str, Any]) -> None:
        """Read further pages at the revisions of this one, because an age moves on."""
        names = ["at", "until"]
        revisions = {name: str(answer[name]) for name in names if name in answer}
        if revision := response.headers.get("x-ranch-revision"):
            revisions["at"] = revision
        if not revisions:
            raise too_old()
        self._request.params.update(revisions)
