"""The administration of tenants."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING

import pytest
from server import Server, json_answer

from ranch_client import RanchError, Tenant, UnavailableError

if TYPE_CHECKING:
    from libraries import Connect, Library

    from ranch_client import Ranch

SHOWN: dict[str, object] = {
    "status": "active",
    "created": "2026-01-02T03:04:05Z",
    "keys": 1,
    "profile": "sq",
}
SHOWN |= {"weight": 1, "history_s": 60, "language": "english"}
SHOWN |= dict.fromkeys(["quota_mb", "rate_per_s", "calls_per_day", "home_zone", "admin_email"])


def test_a_tenant_lives_from_its_addition_to_its_purge(
    admin: Ranch, connect: Connect, phext: str
) -> None:
    added = admin.add_tenant(phext, quota_mb=1.5, calls_per_day=500, admin_email="a@example.org")
    assert (added.id, added.secret in repr(added)) == (phext, False)
    customer = connect(key=added.secret)
    customer.write("a", "hay")
    tenant = admin.tenant(phext)
    assert tenant
    assert abs(tenant.created - datetime.now(timezone.utc)) < timedelta(minutes=1)
    assert tenant == Tenant(
        id=phext,
        status="active",
        created=tenant.created,
        keys=1,
        quota_mb=1.5,
        rate_per_s=None,
        calls_per_day=500,
        child_keys_per_hour=100,
        child_keys_max=100,
        weight=1,
        history_s=7 * 86_400,
        language="english",
        home_zone=None,
        profile="sq",
        admin_email="a@example.org",
    )
    assert tenant in admin.tenants()
    stats = admin.tenant_stats(phext)
    assert (stats.scrolls, stats.phexts, stats.used) == (1, 1, customer.usage().used)
    assert stats.last_active

    changed = admin.set_tenant(phext, calls_per_day=None, rate_per_s=900, child_keys_max=1000)
    assert changed == replace(tenant, calls_per_day=None, rate_per_s=900, child_keys_max=1000)
    assert admin.disable_tenant(phext) == replace(changed, status="disabled")
    with pytest.raises(RanchError) as refused:
        customer.read("a")
    assert refused.value.status == 403
    assert admin.enable_tenant(phext) == changed
    assert str(customer.read("a")) == "hay"

    assert [admin.purge_tenant(phext), admin.purge_tenant(phext)] == [True, False]
    assert admin.tenant(phext) is None
    assert connect(key=admin.add_tenant(phext).secret).read("a") is None


def test_a_repeated_sign_up_gets_the_same_key(admin: Ranch, phext: str) -> None:
    first, again = (admin.add_tenant(phext, idempotency_key=phext) for _ in range(2))
    assert first == again
    with pytest.raises(RanchError) as refused:
        admin.add_tenant(phext)
    assert (refused.value.status, refused.value.kind) == (409, "tenant-taken")


def test_a_wrong_argument_changes_no_tenant(
    library: Library, admin: Ranch, ranch: Ranch, phext: str
) -> None:
    admin.add_tenant(phext, quota_mb=1)
    before = admin.tenant(phext)
    for name in ("", " ", ".", ".."):
        for call in (admin.purge_tenant, admin.disable_tenant, admin.tenant, admin.keys):
            with pytest.raises(library.invalid, match="empty or invalid"):
                call(name)
    with pytest.raises((TypeError, RanchError), match=r"unknown (field|option)"):
        admin.set_tenant(phext, quota=5)  # type: ignore[call-arg]
    with pytest.raises(RanchError, match="from 1 to 3000") as refused:
        admin.set_tenant(phext, quota_mb=None, child_keys_per_hour=3001)
    assert refused.value.field == "child_keys_per_hour"
    for of_nobody in (admin.set_tenant, admin.tenant_stats):
        with pytest.raises(RanchError) as refused:
            of_nobody("nobody")
        assert refused.value.kind == "no-tenant"
    with pytest.raises(RanchError) as refused:
        ranch.purge_tenant(phext)
    assert refused.value.status == 403
    assert admin.tenant(phext) == before


def test_the_hourly_limit_on_child_keys_says_how_to_raise_it(
    admin: Ranch, connect: Connect, phext: str
) -> None:
    service = connect(key=admin.add_tenant(phext, child_keys_per_hour=1).secret)
    service.add_child_key("morning")
    with pytest.raises(UnavailableError, match="raise this limit up to 3000"):
        service.add_child_key("evening")
    admin.set_tenant(phext, child_keys_per_hour=3000)
    service.add_child_key("evening")


def test_a_quota_that_drops_history_needs_force(admin: Ranch, connect: Connect, phext: str) -> None:
    customer = connect(key=admin.add_tenant(phext).secret)
    for letter in "hay":
        customer.write("a", letter * 500_000)
    with pytest.raises(RanchError, match="earlier versions"):
        admin.set_tenant(phext, quota_mb=0.5)
    assert admin.set_tenant(phext, quota_mb=0.5, force=True).quota_mb == 0.5


def test_a_purge_waits_until_the_tenant_is_gone(connect: Connect) -> None:
    purging = {**SHOWN, "tenant_id": "ann", "status": "purging"}
    gone = json_answer({"type": "urn:ranch:error:no-tenant"}, 404)
    with Server(json_answer(purging, 202), json_answer(purging), gone) as server:
        assert connect(server.url).purge_tenant("ann", force=True)
    assert [it.method for it in server.received] == ["DELETE", "GET", "GET"]
    assert server.received[0].params == {"purge": "true", "force": "true"}


def test_tenants_are_listed_in_pages_even_by_the_previous_release(connect: Connect) -> None:
    first = json_answer({"tenants": [{**SHOWN, "tenant_id": "ann"}], "next": "ann"})
    with Server(first, json_answer({"tenants": [{**SHOWN, "tenant_id": "bob"}]})) as server:
        tenants = connect(server.url).tenants()
    assert [(it.id, it.child_keys_max) for it in tenants] == [("ann", 100), ("bob", 100)]
    assert [it.params.get("after") for it in server.received] == [None, "ann"]
