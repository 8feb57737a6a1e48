"""Keys with a scope, in a real ranch."""

from __future__ import annotations

import os
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING

import pytest

from ranch_client import OutOfScopeError, Ranch, RanchError, Rule, Write

if TYPE_CHECKING:
    from libraries import Connect


def test_a_key_is_limited_to_its_scope(connect: Connect, ranch: Ranch, phext: str) -> None:
    for path in ("agents/bob/plan", "shared/rules"):
        ranch.write(path, "hay")
    scope = (Rule("agents/anna/", phext), Rule("shared/", phext, "ro"))
    with connect(key=os.environ["RANCH_ADMIN_KEY"]) as admin:
        key = admin.add_key("demo", scope=scope, label="anna")
        assert (key.erases_history, key.manages_keys) == (False, False)
        assert key.secret not in repr(key)
        with connect(key=key.secret, phext=phext) as anna:
            anna.write("agents/anna/plan", "oats")
            assert [entry.path for entry in anna.list()] == ["agents/anna/plan", "shared/rules"]
            assert [hit.path for hit in anna.search("hay")] == ["shared/rules"]
            assert next(anna.watch("agents/", since=0)).key_id == key.id
            with pytest.raises(OutOfScopeError):
                anna.read("agents/bob/plan")
            with pytest.raises(OutOfScopeError):
                anna.write("shared/rules", "x")
            with pytest.raises(OutOfScopeError) as refused:
                anna.batch([Write("agents/anna/x", "x"), Write("shared/rules", "x")])
            assert refused.value.failed == 1
            with pytest.raises(RanchError, match="may not erase"):
                anna.erase_history("agents/anna/plan")
        (version,) = ranch.history("agents/anna/plan")
        assert (version.key_id, version.key_label) == (key.id, "anna")
        assert [one.scope for one in admin.keys("demo") if one.id == key.id] == [scope]
        assert admin.revoke_key("demo", key.id)
        assert not admin.revoke_key("demo", key.id)


def test_an_empty_scope_is_not_the_whole_tenant(connect: Connect) -> None:
    with connect(key=os.environ["RANCH_ADMIN_KEY"]) as admin:
        for scope in ([], [Rule()], [Rule("")]):
            with pytest.raises(RanchError, match="is empty"):
                admin.add_key("demo", scope=scope)
        end = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(hours=1)
        key = admin.add_key("demo", role="ro", expires_at=end)
        assert (key.role, key.scope, key.expires_at) == ("ro", None, end)
        assert key.id in [one.id for one in admin.keys("demo")]
        assert admin.revoke_key("demo", key.id)


def test_child_keys_need_no_admin_key(connect: Connect, ranch: Ranch, phext: str) -> None:
    scope = [Rule("a/"), Rule("shared/", "*")]
    child, again = (
        ranch.add_child_key(phext, scope=scope, manages_keys=True, idempotency_key=phext)
        for _ in range(2)
    )
    assert child == again
    assert child.scope == (Rule("a/", phext), Rule("shared/"))
    with pytest.raises(RanchError, match="is empty"):
        ranch.add_child_key("empty", scope=[Rule()])
    with connect(key=child.secret, phext=phext) as agent:
        agent.write("a/b", "hay")
        with pytest.raises(OutOfScopeError):
            agent.write("b", "hay")
        reader = agent.add_child_key(f"{phext}-reader", role="ro")
        assert (reader.parent, reader.manages_keys, child.manages_keys) == (child.id, False, True)
        assert agent.child_keys() == [replace(reader, secret="")]
    with connect(key=reader.secret, phext=phext) as limited:
        assert [entry.text for entry in limited.snapshot(texts=True).entries] == ["hay"]
    for mistake in (phext, child.secret):
        with pytest.raises(ValueError, match="nothing was revoked"):
            ranch.revoke_child_key(mistake)
    assert not ranch.revoke_child_key("none")
    assert ranch.revoke_child_key(child.id)
    assert not ranch.revoke_child_key(reader.id)
