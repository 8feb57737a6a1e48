"""The administration of tenants, for an admin key."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, TypedDict
from urllib.parse import quote

from ._errors import document
from ._events import parse_time
from ._ranges import flags
from ._steps import Pause, Request, Steps, success, unless

if TYPE_CHECKING:
    from datetime import datetime

_PAGE = 1000
# Time between two checks of a purge that continues in the background.
_PURGE_POLL_S = 1.0


class TenantSettings(TypedDict, total=False):
    """The settings of a tenant. `None` removes a limit, or restores the default."""

    quota_mb: float | None
    rate_per_s: float | None
    calls_per_day: int | None
    child_keys_per_hour: int | None
    child_keys_max: int | None
    weight: int | None
    history_s: int | None
    language: str | None
    home_zone: str | None
    profile: Literal["sq", "memory"] | None
    admin_email: str | None


@dataclass(frozen=True, slots=True)
class NewTenant:
    """A tenant that was just added, and the secret of its first key."""

    id: str
    secret: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class Tenant:
    """A tenant with its settings. A limit of `None` is no limit."""

    id: str
    status: Literal["active", "disabled", "restoring", "purging"]
    created: datetime
    # The number of keys that are not revoked.
    keys: int
    quota_mb: float | None
    rate_per_s: float | None
    calls_per_day: int | None
    child_keys_per_hour: int
    child_keys_max: int
    weight: int
    history_s: int
    language: str
    home_zone: str | None
    profile: Literal["sq", "memory"]
    admin_email: str | None


@dataclass(frozen=True, slots=True)
class TenantStats:
    """What a tenant stores, with the bytes `used` of its quota, and its calls in this UTC day."""

    scrolls: int
    phexts: int
    used: int
    calls_today: int
    last_active: datetime | None


def path(tenant: str) -> str:
    """Return a tenant's path. URLs would lose some ids, and lead to another endpoint."""
    if not tenant.strip(". "):
        raise ValueError(f"the tenant's id {tenant!r} is empty or invalid")
    return f"admin/tenants/{quote(tenant, safe='')}"


def add(
    tenant: str, settings: TenantSettings, key: str | None, patience: float
) -> Steps[NewTenant]:
    """Create a tenant with a key."""
    request = Request("POST", "admin/tenants/add", content=_body({**settings, "tenant_id": tenant}))
    added = document((yield from success(request.once(key), patience)), "api_key")
    return NewTenant(added["tenant_id"], added["api_key"])


def find(tenant: str, patience: float) -> Steps[Tenant | None]:
    """Ask for a tenant's settings."""
    response = yield from unless("no-tenant", Request("GET", path(tenant)), patience)
    return None if response is None else _tenant(document(response, "tenant_id"))


def list_all(patience: float) -> Steps[list[Tenant]]:
    """List the tenants, page by page."""
    tenants: list[Tenant] = []
    params = {"limit": str(_PAGE)}
    while True:
        response = yield from success(Request("GET", "admin/tenants", params), patience)
        page = document(response, "tenants")
        tenants += map(_tenant, page["tenants"])
        if not page.get("next"):
            return tenants
        params = {**params, "after": page["next"]}


def stats(tenant: str, patience: float) -> Steps[TenantStats]:
    """Ask for a tenant's storage and calls."""
    response = yield from success(Request("GET", f"{path(tenant)}/stats"), patience)
    found = document(response, "storage_used_bytes")
    return TenantStats(
        scrolls=found["scrolls"],
        phexts=found["phexts"],
        used=found["storage_used_bytes"],
        calls_today=found["api_calls_today"],
        last_active=parse_time(found["last_active"]) if found["last_active"] else None,
    )


def change(
    tenant: str, fields: dict[str, Any], key: str | None, patience: float, *, force: bool = False
) -> Steps[Tenant]:
    """Change the given fields."""
    request = Request("PATCH", path(tenant), flags(force=force), content=_body(fields))
    return _tenant(document((yield from success(request.once(key), patience)), "tenant_id"))


def purge(tenant: str, key: str | None, patience: float, *, force: bool) -> Steps[bool]:
    """Delete a tenant, and wait until it is gone."""
    request = Request("DELETE", path(tenant), flags(purge=True, force=force))
    response = yield from unless("no-tenant", request.once(key), patience)
    if response is None:
        return False
    status = document(response, "tenant_id")["status"]
    while status == "purging":
        yield Pause(_PURGE_POLL_S)
        found = yield from find(tenant, patience)
        status = found and found.status
    return True


def _body(fields: dict[str, Any]) -> bytes:
    return json.dumps(fields, allow_nan=False).encode()


def _tenant(item: dict[str, Any]) -> Tenant:
    # Servers of 0.9.0 have fixed limits, and do not show them.
    item = {"child_keys_per_hour": 100, "child_keys_max": 100, **item}
    return Tenant(
        id=item["tenant_id"],
        status=item["status"],
        created=parse_time(item["created"]),
        keys=item["keys"],
        **{name: item[name] for name in TenantSettings.__annotations__},
    )
