"""Regenerate the tables of docs/reference/performance.md.

Runs each block of the page that has a command of this program, and replaces the tables after the
block with the output. It saves the page after each command. If a command fails, its tables stay,
and the other commands still run.

A selection is a heading, such as `"Distant machines"`, or the beginning of commands in whole words,
such as `"compare --h2load"`. Omit a leading `repeat`. Commands that need COLLECTIONS run only if it
is set, or if selected.
"""

import os
import re
import subprocess
import sys
import time
from argparse import ArgumentParser
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/reference/performance.md"
# A command, and the tables that follow it.
BLOCK = re.compile(
    r"```sh\n(?P<command>scripts/measure (?:repeat )?(?P<words>[^`]*))```\n"
    r"(?P<tables>(?:\n(?:\|.*\n)+)*)"
)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("selections", metavar="SELECTION", nargs="*", help="only these parts")


def regenerate(command: str) -> bool:
    """Replace the tables of one command, and tell whether it has succeeded."""
    print(command, end="", file=sys.stderr)
    began = time.monotonic()
    run = subprocess.run(
        ["bash", "-uc", command], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False
    )
    print(f"{run.stdout}\ntook {time.monotonic() - began:.0f} s\n", file=sys.stderr)
    if run.returncode:
        return False
    # The page may have been edited meanwhile.
    text = PAGE.read_text()
    start, end = next(it.span("tables") for it in BLOCK.finditer(text) if it["command"] == command)
    PAGE.write_text(f"{text[:start]}\n{run.stdout.strip()}\n{text[end:]}")
    return True


def selects(selection: str, block: re.Match[str]) -> bool:
    """Tell whether a selection is a block's section or subsection, or begins its command."""
    section = block.string[: block.start()].rpartition("\n## ")[2]
    headings = (it.partition("\n")[0] for it in (section, section.rpartition("\n### ")[2]))
    words = selection.split()
    return selection in headings or block["words"].split()[: len(words)] == words


def main(selections: list[str]) -> None:
    """Run the commands in the order of the page."""
    blocks = list(BLOCK.finditer(PAGE.read_text()))
    if unknown := [it for it in selections if not any(selects(it, block) for block in blocks)]:
        sys.exit(f"the page has no table of {', '.join(unknown)}")
    if not (selections or "COLLECTIONS" in os.environ):
        blocks = [block for block in blocks if "$COLLECTIONS" not in block["command"]]
    chosen = (block for block in blocks if any(selects(it, block) for it in selections or [""]))
    if failed := [block["command"] for block in chosen if not regenerate(block["command"])]:
        sys.exit(f"these commands have failed, and keep their tables:\n{''.join(failed)}".strip())
