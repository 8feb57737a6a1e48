"""Write the blocking Python client, `_sync.py`, from the asynchronous one, `_async.py`.

With `--check`, only compare. Needs ruff, in the version of python/requirements.txt.
"""

# ruff: noqa: INP001 (a script)

from __future__ import annotations

import argparse
import re
import subprocess
import sys
from pathlib import Path

PACKAGE = Path(__file__).parent / "python/src/ranch_client"
SOURCE = PACKAGE / "_async.py"
TARGET = PACKAGE / "_sync.py"

# Regular expressions and their replacements, in the order in which they are applied.
RULES = {
    # Documentation.
    r'\A""".*"""': '"""The client with blocking calls. Made by clients/generate_sync.py."""',
    r"Tasks of asyncio or Trio": "Threads",
    r"\ba task\b": "a thread",
    r"\n.*(event loop|may be asynchronous)\.(?=\n)": "",
    # Syntax. Where the logic differs, a method `async_NAME` has a blocking twin `NAME`.
    r"\b(async |await |async_|async(?=contextmanager)|Async(?=[A-Z]))": "",
    r" \| Awaitable\[\w+\]": "",
    r"\b__a(enter|exit)__": r"__\1__",
    # Libraries.
    r"\ba(close|read|iter_bytes)\(": r"\1(",
    r"\banyio\b": "time",
}
# Sorts and removes imports, and replaces loops with `yield from`.
FIX = ["check", "--fix-only", "--unsafe-fixes", "--select", "I,F401,UP028"]


def blocking(text: str) -> str:
    """Convert the source of the asynchronous client."""
    for pattern, replacement in RULES.items():
        text = re.sub(pattern, replacement, text)
    for arguments in (FIX, ["format"]):
        command = [sys.executable, "-m", "ruff", *arguments, "--quiet", "--no-cache"]
        command += ["--stdin-filename", str(TARGET)]
        text = subprocess.check_output(command, input=text, encoding="utf-8")  # noqa: S603
    return text


def main() -> None:
    """Write the file, or compare it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if the file is outdated")
    check = parser.parse_args().check
    text = blocking(SOURCE.read_text(encoding="utf-8"))
    if not check:
        TARGET.write_text(text, encoding="utf-8")
    elif TARGET.read_text(encoding="utf-8") != text:
        sys.exit(f"{TARGET} is outdated: change only {SOURCE.name}, and run `make fix`")


if __name__ == "__main__":
    main()
