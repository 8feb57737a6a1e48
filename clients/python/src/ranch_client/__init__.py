"""Client of Ranch, a replicated storage cluster for texts.

`Ranch` and `AsyncRanch` are the client. `ranch_client.langgraph`, `ranch_client.deepagents`,
`ranch_client.claude` and `ranch_client.sq_memory` give agents a memory in a ranch.
"""

from ._async import AsyncRanch
from ._errors import (
    ChangedError,
    GoneError,
    LockLostError,
    LockTimeoutError,
    OutOfScopeError,
    RanchError,
    UnavailableError,
)
from ._keys import Key, Rule
from ._lock import Lock
from ._paths import canonical, literal
from ._sync import Ranch
from ._types import (
    Append,
    Change,
    Delete,
    Difference,
    Entry,
    Erased,
    Erasure,
    File,
    Hit,
    Kept,
    LinkChange,
    Meaning,
    Op,
    Operation,
    Passage,
    Phext,
    Read,
    Report,
    Result,
    Scroll,
    Touch,
    Usage,
    Version,
    Write,
    WriteFile,
)

__all__ = [
    "Append",
    "AsyncRanch",
    "Change",
    "ChangedError",
    "Delete",
    "Difference",
    "Entry",
    "Erased",
    "Erasure",
    "File",
    "GoneError",
    "Hit",
    "Kept",
    "Key",
    "LinkChange",
    "Lock",
    "LockLostError",
    "LockTimeoutError",
    "Meaning",
    "Op",
    "Operation",
    "OutOfScopeError",
    "Passage",
    "Phext",
    "Ranch",
    "RanchError",
    "Read",
    "Report",
    "Result",
    "Rule",
    "Scroll",
    "Touch",
    "UnavailableError",
    "Usage",
    "Version",
    "Write",
    "WriteFile",
    "canonical",
    "literal",
]
