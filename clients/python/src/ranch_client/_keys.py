"""The keys of a tenant, for an admin key, or the descendants of the client's key."""

from __future__ import annotations

import json
from dataclasses import dataclass, field, replace
from datetime import timezone
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote

from . import _tenants
from ._errors import document
from ._events import parse_time
from ._steps import Request, Steps, success, unless

if TYPE_CHECKING:
    from collections.abc import Iterable
    from datetime import datetime

Role = Literal["rw", "ro", "metrics"]
# The path of the client's child keys.
CHILDREN = "keys"


@dataclass(frozen=True, slots=True)
class Rule:
    """Allows access to the scrolls that `pattern` selects in `phext`. `None` stands for all.

    In `add_child_key`, `phext` is that of the client by default, and `*` stands for all. Without
    `role`, the rule has that of its key.
    """

    pattern: str | None = None
    phext: str | None = None
    role: Literal["rw", "ro"] | None = None


@dataclass(frozen=True, slots=True)
class Key:
    """A key of a tenant. Only `add_key` and `add_child_key` return its `secret`."""

    id: str
    role: Role
    scope: tuple[Rule, ...] | None
    label: str | None
    expires_at: datetime | None
    created: datetime
    secret: str = field(default="", repr=False)
    erases_history: bool = False
    manages_keys: bool = False
    # The id of the key that has created a child key.
    parent: str | None = None


def add(
    path: str,
    *,
    role: Role,
    scope: Iterable[Rule] | None,
    label: str | None,
    expires_at: datetime | None,
    erases_history: bool | None,
    manages_keys: bool | None,
    idempotency_key: str | None,
    patience: float,
) -> Steps[Key]:
    """Create a key."""
    body: dict[str, Any] = {"role": role, "label": label}
    if scope is not None:
        rules = ({"p": rule.phext, "in": rule.pattern, "role": rule.role} for rule in scope)
        body["scope"] = [
            {name: value for name, value in rule.items() if value is not None} for rule in rules
        ]
    if expires_at is not None:
        body["expires_at"] = expires_at.astimezone(timezone.utc).isoformat()
    if erases_history is not None:
        body["erases_history"] = erases_history
    if manages_keys is not None:
        body["manages_keys"] = manages_keys
    request = Request("POST", path, content=json.dumps(body).encode()).once(idempotency_key)
    return _key(document((yield from success(request, patience)), "api_key"))


def in_phext(rule: Rule, default: str | None) -> Rule:
    """Give a rule without a phext the client's. An empty rule stays empty, so it is refused."""
    phext = default if rule.phext is None and rule.pattern is not None else rule.phext
    return replace(rule, phext=None if phext == "*" else phext)


def list_all(path: str, patience: float) -> Steps[list[Key]]:
    """List the keys that are not revoked."""
    response = yield from success(Request("GET", path), patience)
    return [_key(key) for key in document(response, "keys")["keys"]]


def revoke(path: str, key_id: str, idempotency_key: str | None, patience: float) -> Steps[bool]:
    """Revoke a key, and return whether there was one."""
    # This may be a secret, which must appear in neither a URL nor a message.
    if not key_id.startswith("k-"):
        keys = yield from list_all(path, patience)
        if key_id.startswith("pmb-") or any(key.label == key_id for key in keys):
            raise ValueError("nothing was revoked: pass the key's `id`, not its label or secret")
        return False
    request = Request("DELETE", f"{path}/{quote(key_id, safe='')}").once(idempotency_key)
    response = yield from unless("no-key", request, patience)
    if response is None:
        return False
    document(response, "key_id")
    return True


def of_tenant(tenant: str) -> str:
    """Return the path of a tenant's keys."""
    return f"{_tenants.path(tenant)}/keys"


def _key(key: dict[str, Any]) -> Key:
    rules = [Rule(rule.get("in"), rule.get("p"), rule.get("role")) for rule in key.get("scope", ())]
    return Key(
        id=key["key_id"],
        role=key["role"],
        scope=tuple(rules) or None,
        label=key["label"],
        expires_at=parse_time(key["expires_at"]) if key["expires_at"] else None,
        created=parse_time(key["created"]),
        secret=key.get("api_key", ""),
        erases_history=key.get("erases_history", key["role"] == "rw"),
        manages_keys=key.get("manages_keys", False),
        parent=key.get("parent"),
    )
