"""The caller's own idempotency keys in another process. See also clients/cases."""

from __future__ import annotations

import subprocess
import sys

import pytest

from ranch_client import ChangedError, Ranch


def test_a_new_process_repeats_a_refused_change(ranch: Ranch, phext: str) -> None:
    ranch.write("a", "hay")
    with pytest.raises(ChangedError):
        ranch.write("a", "oats", if_revision=0, idempotency_key=phext)
    ranch.delete("a")
    write = f"write('a', 'oats', if_revision=0, idempotency_key={phext!r})"
    program = f"from ranch_client import Ranch; Ranch(phext={phext!r}, patience=0).{write}"
    subprocess.run([sys.executable, "-c", program], check=True)  # noqa: S603
    assert str(ranch.read("a")) == "oats"
