"""A service that keeps the notes of its customers' agents: `python agent_service.py CUSTOMER`.

Each customer is a tenant, each user a folder, and each session a key that expires. The program
takes one customer from sign-up to departure. It needs `$RANCH_URL` and `$RANCH_ADMIN_KEY`.
"""

# ruff: noqa: INP001, T201 (a script)

import os
import re
import sys
import uuid
from datetime import datetime, timedelta, timezone

from ranch_client import Key, Ranch, Rule

SESSION = timedelta(minutes=15)


def sign_up(admin: Ranch, customer: str, request_id: str) -> str:
    """Return a new customer's key. A request that is repeated after a crash gets the same one."""
    return admin.add_tenant(
        customer,
        quota_mb=100,
        child_keys_per_hour=3000,
        child_keys_max=1000,
        idempotency_key=request_id,
    ).secret


def open_session(customer: Ranch, user: str) -> Key:
    """Return a key for one user's folder. Keep its id: an undo needs no other record of the key."""
    # A rule is a pattern, so a user named `*` would get everybody's folders.
    if not re.fullmatch(r"[a-z][a-z0-9-]*", user):
        raise ValueError(f"{user!r} is not a user name; use lower-case letters, digits and hyphens")
    end = datetime.now(timezone.utc) + SESSION
    return customer.add_child_key(f"session of {user}", scope=[Rule(f"{user}/")], expires_at=end)


def run_agent(session: Key, user: str, note: str) -> None:
    """Do an agent's work. It cannot see other users, and its changes can be undone."""
    with Ranch(key=session.secret) as agent, agent.lock(f"{user}/lock"):
        agent.append(f"{user}/notes.md", note, new_line=True)
        # A tool's output may have any bytes, so it is a file.
        agent.write_file(f"{user}/tool.log", b"ok\x1c", media_type="text/plain")


def main(name: str) -> None:
    """Take a customer from sign-up to departure."""
    with (
        Ranch(key=os.environ["RANCH_ADMIN_KEY"]) as admin,
        Ranch(key=sign_up(admin, name, str(uuid.uuid4()))) as customer,
    ):
        run_agent(open_session(customer, "ann"), "ann", "likes hay")
        run_agent(open_session(customer, "bob"), "bob", "likes oats")

        # An agent goes wrong: stop it, and undo its session.
        began, wrong = customer.snapshot("ann/").revision, open_session(customer, "ann")
        run_agent(wrong, "ann", "likes thistles")
        customer.revoke_child_key(wrong.id)
        customer.restore_all("ann/", began, by=wrong.id)

        # A user asks for their data, and then to be forgotten.
        for file in customer.export("ann/").files:
            print(file.path, file.data)
        print(customer.delete_all("ann/", erase=True).deleted, "scrolls erased")
        print(admin.tenant_stats(name).scrolls, "scrolls left")

        # The customer stops paying, and later leaves.
        print(admin.disable_tenant(name).status)
        admin.purge_tenant(name)


if __name__ == "__main__":
    main(sys.argv[1])
