"""Makes one call of a case with the Python library. Arguments: call, patience, text, [async]."""

import asyncio
import sys
from collections.abc import Callable

from ranch_client import AsyncRanch, Ranch, RanchError

call, patience, text, *is_async = sys.argv[1:]
ranch = (AsyncRanch if is_async else Ranch)(patience=float(patience), timeout=3600)
calls: dict[str, Callable[[], object]] = {
    "write": lambda: ranch.write("a.md", text),
    "read": lambda: ranch.read("a.md"),
    "revoke": lambda: ranch.revoke_key("ann", "k-1"),
}
try:
    result = calls[call]()
    if asyncio.iscoroutine(result):
        result = asyncio.run(result)
except RanchError as error:
    is_unknown = getattr(error, "outcome_unknown", False)
    sys.exit(f"ranch: {error}{'; this request may have been applied' * is_unknown}")
assert result
